#!/usr/bin/env python3
"""Unusual HTTP requests, put to one server: odd paths and methods, bodies that are
no JSON or no message, timeouts, streams. Prints a line for each answer, without what differs
between members. Compared with the real etcd by ci/odd.

    http.py HOST:PORT
"""
import json
import re
import socket
import sys

host, port = sys.argv[1].split(':')


def request(method, path, body, headers):
    head = f'{method} {path} HTTP/1.1\r\nHost: {host}:{port}\r\n'
    if body or method in ('POST', 'PUT'):
        head += f'Content-Length: {len(body)}\r\n'
    head += ''.join(f'{name}: {value}\r\n' for name, value in headers)
    return head.encode('latin1') + b'\r\n' + body


def read_head(head):
    status, *lines = head.decode('latin1').split('\r\n')
    return status.partition(' ')[2], {name.lower(): value.strip() for name, _, value in (line.partition(':') for line in lines)}


def ask(method, path, body=b'', headers=()):
    """Status line, headers in order, body."""
    with socket.create_connection((host, int(port)), timeout=10) as stream:
        stream.sendall(request(method, path, body, [('Connection', 'close'), *headers]))
        answer = b''
        while piece := stream.recv(65536):
            answer += piece
    head, _, body = answer.partition(b'\r\n\r\n')
    status, names = read_head(head)
    if names.pop('transfer-encoding', '') == 'chunked':
        whole, rest = b'', body
        while rest:
            size, _, rest = rest.partition(b'\r\n')
            whole, rest = whole + rest[:int(size, 16)], rest[int(size, 16) + 2:]
        body = whole
    return status, names, body


def show(title, answer, with_origin=False):
    status, names, body = answer
    # Go's protobuf library tosses a coin for each binary: which space follows "proto:", and whether one follows commas.
    text = body.decode('utf-8', 'backslashreplace').replace('\u00a0', ' ').strip()
    if text.startswith('{'):
        text = re.sub(r'("(?:[^"\\]|\\.)*")|, ', lambda found: found[1] or ',', text)
    text = re.sub(r'"(cluster_id|member_id|revision|raft_term)":"\d+"', r'"\1":"N"', text)
    text = re.sub(r'"etcdserver":"[0-9.]*"', '"etcdserver":"V"', text)
    # Lengths follow from the bodies; metrics differ.
    for name in ('date', 'connection', 'content-length'):
        names.pop(name, None)
    if text.startswith('# HELP'):
        text = '(metrics)'
    kept = '; '.join(f'{name}: {value}' for name, value in sorted(names.items()) if with_origin or not name.startswith('access-control'))
    print(title, status, kept, text.replace('\n', '\\n')[:2000], sep='\t')


PATHS = [
    '/v3', '/v3/', '//health', '/v3/kv/range', '/v3/kv/range/', '/v3/kv/range//', '/v3//kv/range', '//v3/kv/range',
    '/v3/kv/../kv/range', '/v3/./kv/range', '/v3beta', '/v3beta/', '/v3beta/kv/range', '/v3beta/kv/range/', '//', '/',
    '/health', '/health/', '/health//', '/healthx', '/version', '/version/', '//version', '/metrics', '/metrics/',
    '//metrics', '/livez', '/livez/', '/readyz/', '/readyz', '//livez', '/livez//', '/v3/kv//range', '/a//b',
    '/a/../b', '/a/./b', '/.', '/..', '/health/..', '/health/../health', '/v3?x=1', '//health?serializable=true',
    '/v3/kv', '/v3alpha', '/v2', '/v2/', '/debug', '/debug/pprof/', '/config/local/log', '/%2Fhealth',
    '/v3/kv%2Frange', '/v3/%6bv/range', '/v3/kv/range:x', '/v3/watch/', '/livez/foo', '/livez/serializable_read',
    '/livez/serializable_read/', 'http://x/health', '/v3/kv/range?x=1', '/v3?a=b&c', '/v3/..', '/v3/../health',
    '/h%20x//', '/v3/%zz', '/v3/kv/ra%20nge', '/livez/../readyz', '/readyz/data_corruption', '/version?x',
    '/metrics?x', '/members', '/v3x', '//h%3Fx//', '/health%2F',
]
for method in ('GET', 'POST', 'HEAD', 'PUT', 'DELETE', 'OPTIONS', 'PATCH'):
    for path in PATHS:
        body = b'{"key":"bm9uZQ=="}' if method == 'POST' else b''
        show(f'{method} {path}', ask(method, path, body))


def post(path, body, headers=()):
    shown = repr(body) if len(body) < 200 else f'{body[:60]!r}... of {len(body)}'
    title = ' '.join(['POST', path, *(f'{name}={value}' for name, value in headers), shown])
    try:
        show(title, ask('POST', path, body, headers))
    except ConnectionError:
        print(title, 'closed before it was read', sep='\t')


bodies=[b for b in r'''
null
[]
"x"
1
true
{
}
{]
{"key"
{"key":
{"key":}
{"key":"bm9uZQ=="
{"key":"bm9uZQ==",}
{"key":"bm9uZQ==",,}
{"key":"bm9uZQ==" "limit":1}
{"key":"bm9uZQ=="} x
{"key":"bm9uZQ=="}}
{"key":"bm9uZQ==" x}
{key:1}
{'key':1}
{"key":5}
{"key":true}
{"key":{}}
{"key":[]}
{"key":"not base64!"}
{"key":"bm9uZQ="}
{"key":"\u0062m9uZQ=="}
{"key":"\x"}
{"key":"\u12"}
{"key":"\ud800"}
{"key":"\ud83d\ude00"}
{"prevKv":"true"}
{"key":"bm9uZQ==","serializable":"true"}
{"key":"bm9uZQ==","serializable":1}
{"key":"bm9uZQ==","serializable":truex}
{"key":"bm9uZQ==","serializable":tru}
{"key":"bm9uZQ==","serializable":nul}
{"key":"bm9uZQ==","serializable":null}
{"key":"bm9uZQ==","limit":9223372036854775808}
{"key":"bm9uZQ==","limit":"9223372036854775808"}
{"key":"bm9uZQ==","limit":1e400}
{"key":"bm9uZQ==","limit":1e19}
{"key":"bm9uZQ==","limit":1.5}
{"key":"bm9uZQ==","limit":"1.5"}
{"key":"bm9uZQ==","limit":-0}
{"key":"bm9uZQ==","limit":01}
{"key":"bm9uZQ==","limit":+1}
{"key":"bm9uZQ==","limit":.5}
{"key":"bm9uZQ==","limit":1.}
{"key":"bm9uZQ==","limit":1e}
{"key":"bm9uZQ==","limit":-}
{"key":"bm9uZQ==","limit":--1}
{"key":"bm9uZQ==","limit":1x}
{"key":"bm9uZQ==","limit":"1x"}
{"key":"bm9uZQ==","limit":" 1"}
{"key":"bm9uZQ==","limit":""}
{"key":"bm9uZQ==","limit":"0x1"}
{"key":"bm9uZQ==","limit":NaN}
{"key":"bm9uZQ==","limit":true}
{"key":"bm9uZQ==","limit":{}}
{"key":"bm9uZQ==","limit":[1]}
{"key":"bm9uZQ==","limit":100000000000000000000000000000000000000}
{"key":"bm9uZQ==","limit":1.0e2}
{"key":"bm9uZQ==","limit":1E2}
{"key":"bm9uZQ==","limit":100e-2}
{"key":"bm9uZQ==","limit":1e-1}
{"key":"bm9uZQ==","limit":0e99999}
{"key":"bm9uZQ==","limit":0.000e5}
{"key":"bm9uZQ==","limit":1e1000000000000}
{"key":"bm9uZQ==","limit":12345678901234567890.0}
{"key":"bm9uZQ==","limit":922337203685477580.7e1}
{"key":"bm9uZQ==","limit":922337203685477580.8e1}
{"key":"bm9uZQ==","sort_order":"FOO"}
{"key":"bm9uZQ==","sort_order":99}
{"key":"bm9uZQ==","sort_order":99999999999}
{"key":"bm9uZQ==","sort_order":1.5}
{"key":"bm9uZQ==","sort_order":true}
{"key":"bm9uZQ==","sort_order":{}}
{"key":"bm9uZQ==","sort_order":"1"}
{"key":"bm9uZQ==","key":"bm9uZQ=="}
{"key":"bm9uZQ==","range_end":"AA==","rangeEnd":"AA=="}
{"key":"bm9uZQ==","range_end":null,"rangeEnd":"AA=="}
{"key":"bm9uZQ==","foo":[1,}
{"key":"bm9uZQ==","foo":{"a":tru}}
{"key":"bm9uZQ==","foo":1e}
{"key":"bm9uZQ==","foo":"\q"}
{"key":"bm9uZQ==","foo":[[[[1,2,{"x":null}]]]]}
{"key":"bm9uZQ==","foo"}
{"key":"bm9uZQ==","limit" 1}
{"key":"bm9uZQ==" , "limit" : 1 }
{"":1}
{"@type":"x"}
{"[a.b]":1}
{"key":"bm9uZQ==","limit":1}garbage
 {"key":"bm9uZQ=="}
{"key":"bm9uZQ==","limit":"9223372036854775807"}
{"Key":"bm9uZQ=="}
{"key":"bm9uZQ==",/*c*/"limit":1}
{"key":"bm9uZQ==","limit":1//
{"kéy":1}
{"key":"é"}
{"key":é}
{"key":"bm9uZQ==", é}
{"key":"bm9uZQ==","serializable":"é"}
{"key":"bm9uZQ==","a":1,"a":2}
{"key":"bm9uZQ==","limit":1 2}
{"key":"bm9uZQ==";"limit":1}
{"key":"bm9uZQ==","limit":1]
{"key":"bm9uZQ==","min_mod_revision":3.0,"minModRevision":4}
'''.split('\n') if b]
extra=[b'{"key":"bm9uZQ==",\n "limit":true}', b'{\n\n  "key":\t"bm9uZQ==",\r\n "limit":\n\ntrue}', b'{"key":"a\nb"}', b'{"key":"a\tb"}', b'{"key":"\xff"}', b'{"x\xff":1}', b'{"serializable":"\x7f"}', b'\xef\xbb\xbf{}', b'{"key":"bm9uZQ==","limit":1,\x00}', b'{"serializable":"'+b'x'*100+b'"}', b'{"limit":'+b'9'*100+b'}', b'{"serializable":"\\u00e9\\n\\""}', b'{"limit":"'+b'1'*300+b'"}', b'   ', b'\n', b'', b'{"key":"'+b'A'*40+b'!"}', b'x'*50, b'{"key":"bm9uZQ==","limit":1'+b'x'*60+b'}', b'{"key":"bm9uZQ==","limit":'+b'q'*60+b'}', b'{"key":"bm9uZQ==", "limit":"\\ud800"}', b'{"key":"unterminated', b'{"key":"bm9uZQ==\\', b'{"serializable":"caf\xc3\xa9"}', b'{\xc3\xa9}', b'{"a":1,\xe2\x82\xac}', b'{"key":\r\n"bm9uZQ==",\r\n\r\n"x"\r\n:\r\n1,\r\n,}']
extra+=['{"é":1,"key":5}'.encode(), b' \n {"key":5}', '{"a":"日本","key":5}'.encode(), b'{"key":"\\ud800abc"}', b'{"key":"\\ud800abcdefgh"}', b'{"key":"\\udc00abcdefgh"}', b'{"key":"\\ud800\\u0041xxxx"}', b'{"key":"\\ud800\\ud800xxxx"}', b'{"\\ud800":1,"key":5}', b'{"foo":"\\ud800","key":5}', b'{"foo":"\xff","key":5}', b'{"foo":{"\xff":1},"key":5}', b'{"key":5,"foo":"\xff"}', b'{"sort_order":"\xff"}', b'{"serializable":"\xff"}', b'{"k\\u0065y":5}', b'{"limit":"\\u0031"}', b'{"key":"bm9u\\nZQ=="}', b'{"key":"bm9uZQ==","limit":"1\xff"}', b'{"key":"bm9uZQ==","limit":-}', b'{"key":-x}', b'{"key":0x}', b'{"key":1.x}', b'{"key":1ex}', b'{"key":1e+x}', b'{"key":nxll}', b'{"key":nulx}', b'{"key":fxlse}', b'{"key":falsx}', b'{"key":"\\uZ"}', b'{"key" x', b'[1 2]', b'[1,]', b'[1', b'{"a":[1}', b'"abc', b'"abc" x', b'12', b'12x', b'-', b'nul', b'n', b'truex', b'{"key":"\x01"}', b'{"key":5,"key":6}', b'{"limit":1,"serializable":3,"limit":2}', '{"serializable":"日本"}'.encode(), b'{"limit":1e2147483648}',b'{"limit":-0.0}',b'{"limit":0e}', b'{"limit":00}', b'{"limit":-01}', b'{"limit":"-01"}', b'{"limit":"1."}', b'{"limit":"1e"}', b'{"limit":"NaN"}', b'{"limit":"Infinity"}', b'{"limit":"null"}', b'{"limit":"1 "}', b'{"limit":"1\\n"}', b'{"keys_only":TRUE}', b'{"key":"bm9uZQ==","limit":"1e1"}', b'{"key":"bm9uZQ==","limit":123456789012345678901234567890e-25}', b'{"key":"bm9uZQ==","limit":0.00000000000000000000001e25}', b'{"key":"bm9uZQ==","limit":1.10e1}', b'{"key":"bm9uZQ==","limit":1.11e1}', b'{"key":"bm9uZQ==","limit":1000000000000000000000e-3}']
txn=[b for b in r'''
{"success":[null]}
{"success":{}}
{"success":null}
{"success":[]}
{"success":[{}]}
{"success":[{},]}
{"success":[,{}]}
{"success":[{} {}]}
{"success":[{"request_put":{"key":"a2V5"},"requestRange":{"key":"a2V5"}}]}
{"success":[{"request_put":null,"requestRange":{"key":"bm9uZQ=="}}]}
{"success":[{"request_put":{},"request_put":{}}]}
{"success":["x"]}
{"success":[1]}
{"success":"x"}
{"success":1}
{"success":[{"request_put":1}]}
{"success":[{"request_put":"x"}]}
{"success":[{"request_put":[]}]}
{"compare":[{"result":"FOO"}]}
{"compare":[{"result":1,"target":0,"key":"a2V5","version":"x"}]}
{"compare":[{"key":"a2V5","version":1,"value":"AA=="}]}
{"compare":[{"key":"a2V5","version":1,"version":2}]}
{"compare":[{"key":"a2V5","version":null,"value":"AA=="}]}
{"compare":[{"key":"a2V5","target":"VERSION","version":99999999999999999999}]}
'''.split('\n') if b]

for body in bodies:
    post('/v3/kv/range', body.encode())
for body in extra:
    post('/v3/kv/range', body)
for body in txn:
    post('/v3/kv/txn', body.encode())


def nested(depth):
    inner = b'{"success":[{"request_put":{"key":"anNvbg==","value":"eA=="}}]}'
    return b'{"success":[{"request_txn":' * (depth - 1) + inner + b'}]}' * (depth - 1)


for depth in (1, 2, 30, 41, 42, 43, 50, 100, 127, 128, 129, 200, 257, 1000, 2500, 3333, 3334):
    post('/v3/kv/txn', nested(depth))
for depth in (10, 100, 1000, 9998, 9999):
    post('/v3/kv/range', b'{"key":"bm9uZQ==","foo":' + b'[' * depth + b']' * depth + b'}')
    post('/v3/kv/range', b'{"key":"bm9uZQ==","foo":' + b'{"a":' * depth + b'1' + b'}' * depth + b'}')
post('/v3/kv/range', b'{"key":"bm9uZQ==","foo":' + b'{"a":' * 10000 + b'1' + b'}' * 10000 + b'}')
post('/v3/kv/range', b'{"key":"bm9uZQ==","foo":' + b'[' * 1000)
for timeout in ('1n', '0n', '10S', '5000m', '1u', 'abc', '', '-1S', '1', '99999999H', '999999999H', '1s', '1.5S', ' 1n', '1n ', '0S',
                '0m', '+1n', '1M', '00000001n', '999999999n', '10h', 'n'):
    post('/v3/kv/range', b'{"key":"bm9uZQ=="}', [('Grpc-Timeout', timeout)])

# Locks and elections, each request after the ones before it; leases 77 (4d) and 78 have keys of one name.
LEADER = '"leader":{"name":"ZQ==","key":"ZS80ZA==","lease":"%s","rev":"%s"}'
status, names, body = ask('POST', '/v3/kv/put', b'{"key":"cmV2"}')
before = int(re.search(rb'"revision":"(\d+)"', body)[1])
# Two leases, a lock and its end, a lock of no name; then the candidate's key.
LED = before + 4
for path, body in [
    ('lease/grant', '{"ID":"77","TTL":"600"}'), ('lease/grant', '{"ID":"78","TTL":"600"}'),
    ('lock/lock', '{"name":"bg==","lease":"77"}'), ('lock/lock', '{"name":"bg==","lease":"77"}'),
    ('lock/lock', '{"name":"bg==","lease":"5"}'), ('lock/lock', '{"name":"bg==","lease":"-5"}'),
    ('lock/unlock', '{"key":"bi80ZA=="}'), ('lock/unlock', '{"key":"bi80ZA=="}'), ('lock/unlock', '{}'),
    ('lock/lock', '{"lease":"77"}'), ('lock/lock', '{"name":1}'), ('lock/nope', '{}'),
    ('election/campaign', '{"name":"ZQ==","lease":"77","value":"dg=="}'),
    ('election/campaign', '{"name":"ZQ==","lease":"77","value":"dw=="}'),
    ('election/campaign', '{"name":"ZQ==","lease":"77","value":"dw=="}'),
    ('election/campaign', '{"name":"ZQ==","lease":"5","value":"dw=="}'),
    ('election/leader', '{"name":"ZQ=="}'), ('election/leader', '{"name":"bm9uZQ=="}'), ('election/leader', '{}'),
    ('election/proclaim', '{%s,"value":"cA=="}' % (LEADER % (77, LED))), ('election/proclaim', '{"value":"cA=="}'),
    ('election/proclaim', '{"leader":{},"value":"cA=="}'), ('election/proclaim', '{%s,"value":"cA=="}' % (LEADER % (77, 3))),
    ('election/proclaim', '{%s,"value":"cA=="}' % (LEADER % (5, LED))),
    ('election/proclaim', '{"leader":{"key":"bm9uZQ==","rev":"0"},"value":"cA=="}'),
    ('election/leader', '{"name":"ZQ=="}'),
    ('election/resign', '{}'), ('election/resign', '{"leader":{}}'), ('election/resign', '{%s}' % (LEADER % (77, 3))),
    ('election/resign', '{%s}' % (LEADER % (77, LED))), ('election/resign', '{%s}' % (LEADER % (77, LED))),
    ('election/leader', '{"name":"ZQ=="}'), ('lock/unlock', '{"key":"LzRk"}'),
    ('lease/revoke', '{"ID":"77"}'), ('lease/revoke', '{"ID":"78"}'),
]:
    post('/v3/' + path, body.encode())

# What browsers and probes ask.
for path in ('/health', '/v3/kv/range', '/version', '/nosuch', '/metrics'):
    for method in ('GET', 'POST', 'OPTIONS'):
        for origin in ((), (('Origin', 'http://a:1'),)):
            show(f'{method} {path} {origin}', ask(method, path, b'{}' if method == 'POST' else b'', origin), with_origin=True)
for path in ('/livez', '/readyz', '/livez/serializable_read', '/readyz/non_learner', '/readyz/linearizable_read'):
    for query in ('verbose', 'verbose=false', 'exclude=serializable_read', 'exclude=non_learner&exclude=data_corruption&verbose', 'exclude=nosuch', 'allowlist=x'):
        status, names, body = ask('GET', f'{path}?{query}')
        show(f'GET {path}?{query}', (status, names, b'\n'.join(sorted(body.split(b'\n')))))
for query in ('serializable=true', 'serializable=TRUE', 'exclude=NOSPACE', 'exclude=nosuch&exclude=CORRUPT', 'exclude='):
    show(f'GET /health?{query}', ask('GET', f'/health?{query}'))
for encoding in ('gzip', 'deflate, gzip;q=0.5', 'identity', 'zstd'):
    status, names, body = ask('GET', '/metrics', headers=[('Accept-Encoding', encoding)])
    show(f'GET /metrics {encoding}', (status, names, b''))
# Every route, with a message that says nothing; those that stream or change members apart.
apart = {'/v3/watch', '/v3/lease/keepalive', '/v3/maintenance/snapshot', '/v3/election/observe', '/v3/lease/grant', '/v3/lock/lock',
         '/v3/election/campaign', '/v3/maintenance/status', '/v3/maintenance/hash', '/v3/maintenance/hashkv', '/v3/cluster/member/list',
         '/v3/lease/leases', '/v3/kv/lease/leases'}
for line in open('tests/facts/services.tsv'):
    cells = line.rstrip('\n').split('\t')
    if len(cells) > 7 and cells[7].startswith('/v3/') and cells[7] not in apart:
        post(cells[7], b'{}')
        post(cells[7], b'{}', [('Authorization', 'Bearer nobody.1')])


def call(path, **fields):
    """What must succeed."""
    status, _, body = ask('POST', '/v3/' + path, json.dumps(fields).encode())
    assert status == '200 OK', (path, status, body)
    return json.loads(body)


def begin(method, path, headers, body=b''):
    """A request whose answer goes on: status, headers, and the stream behind them."""
    stream = socket.create_connection((host, int(port)), timeout=60).makefile('rwb')
    stream.write(request(method, path, body, headers))
    stream.flush()
    head = b''
    while (line := stream.readline()).strip():
        head += line
    return *read_head(head.strip()), stream


# Who observes is told of the leader, then of what it proclaims.
call('lease/grant', ID=79, TTL=600)
leader = call('election/campaign', name='bw==', lease=79, value='dg==')['leader']
status, names, stream = begin('POST', '/v3/election/observe', (), b'{"name":"bw=="}')
for value in ('dg==', 'dw=='):
    line = b''
    while not line.endswith(b'\n'):
        line += stream.read(int(stream.readline(), 16) + 2)[:-2]
    assert json.loads(line)['result']['kv']['value'] == value, line
    show('observed', (status, names, line))
    call('election/proclaim', leader=leader, value='dw==')
stream.close()


def message(stream):
    """The next one of a websocket, from however many frames (RFC 6455, 5.2)."""
    first, size = stream.read(2)
    if size >= 126:
        size = int.from_bytes(stream.read(2 if size == 126 else 8), 'big')
    return stream.read(size) + (b'' if first & 0x80 else message(stream))


# A browser's watch with a login, of a key of 100 KiB: more than a frame of 16 bits holds, both ways. Last: auth stays on.
LARGE = 'a2V5' * (100 * 1024 // 3 + 1)
revision = call('kv/put', key=LARGE, value='dg==')['header']['revision']
create = json.dumps({'create_request': {'key': LARGE, 'start_revision': revision}}).encode()
call('auth/user/add', name='root', password='pw')
call('auth/user/grant', user='root', role='root')
call('auth/enable')
UPGRADE = [('Connection', 'Upgrade'), ('Upgrade', 'websocket'), ('Sec-WebSocket-Version', '13'), ('Sec-WebSocket-Key', 'A' * 22 + '==')]
for who, token in (('nobody', ''), ('a stranger', 'nobody.1'), ('root', call('auth/authenticate', name='root', password='pw')['token'])):
    status, names, stream = begin('GET', '/v3/watch', UPGRADE + ([('Sec-WebSocket-Protocol', f'Bearer, {token}')] if token else []))
    # One frame of text, with a mask that changes nothing.
    stream.write(b'\x81\xff' + len(create).to_bytes(8, 'big') + bytes(4) + create)
    stream.flush()
    show(f'websocket of {who}', (status, names, message(stream)))
    if who == 'root':
        event = message(stream).replace(LARGE.encode(), b'LARGE')
        assert b'"key":"LARGE"' in event, event[:300]
        show('its event', (status, {}, event))
    stream.close()
