#!/usr/bin/env python3
"""Clients that mean harm, one kind after the other, while an honest one puts keys:
floods.py SERVER DIRECTORY HOST [KIND...]

Prints for each kind how the honest one fares (median and 99th percentile, and both when nobody floods) and the most
memory that the member took for it; fails when that is more than a bound, or when the honest one is refused."""
import gzip
import http.client
import json
import multiprocessing
import os
import resource
import signal
import socket
import struct
import subprocess
import sys
import time

server, directory, host, *kinds = sys.argv[1:]
PORT = 23790
PREFACE = b'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'
DATA, HEADERS, RESET, SETTINGS, PING, WINDOW, CONTINUATION = 0, 1, 3, 4, 6, 8, 9
SECONDS = 4
MEMORY_MAX = 256 << 20
# So many answers are asked for, of so many bytes, and never taken. A member keeps them up to --answer-buffer-bytes;
# as much again is for what is being read, and what has not gone back to the system yet.
STALLED = 2000
VALUE = 1 << 20
STALLED_MEMORY_MAX = 512 << 20


def frame(kind, flags, stream, payload=b''):
    return len(payload).to_bytes(3, 'big') + bytes([kind, flags]) + stream.to_bytes(4, 'big') + payload


def literal(name, value):
    return b'\0' + bytes([len(name)]) + name + bytes([len(value)]) + value


def call_of(method):
    return b''.join([
        literal(b':method', b'POST'), literal(b':scheme', b'http'), literal(b':path', method),
        literal(b':authority', b'x'), literal(b'content-type', b'application/grpc'), literal(b'te', b'trailers')])


CALL = call_of(b'/etcdserverpb.KV/Range')
WATCH = call_of(b'/etcdserverpb.Watch/Watch')
LARGE = b'\x0a\x05large'  # RangeRequest{key: "large"}
LARGE_SINCE = b'\x0a\x09' + LARGE + b'\x18\x01'  # WatchRequest{create_request{key: "large", start_revision: 1}}


def connect(settings=b''):
    connection = socket.create_connection((host, PORT), timeout=10)
    connection.sendall(PREFACE + frame(SETTINGS, 0, 0, settings))
    return connection


def message(payload, compressed=0):
    return bytes([compressed]) + struct.pack('>I', len(payload)) + payload


def rapid_reset(connection, number):
    streams = range(number * 200 + 1, number * 200 + 201, 2)
    return b''.join(frame(HEADERS, 4, one, CALL) + frame(RESET, 0, one, b'\0\0\0\x08') for one in streams)


def empty_data(connection, number):
    return (b'' if number else frame(HEADERS, 4, 1, CALL)) + frame(DATA, 0, 1) * 1000


def endless_headers(connection, number):
    begin = frame(HEADERS, 0, 1, CALL) if number == 0 else b''
    return begin + frame(CONTINUATION, 0, 1, literal(b'x-more', b'y' * 100)) * 100


def settings(connection, number):
    return frame(SETTINGS, 0, 0, b'\0\x04\0\0\xff\xff') * 1000


def pings(connection, number):
    return frame(PING, 0, 0, b'12345678') * 1000


FLOODS = {'rapid reset': rapid_reset, 'empty DATA': empty_data, 'endless headers': endless_headers,
          'SETTINGS': settings, 'PING': pings}


def flood(make):
    """Sends without reading, connection after connection."""
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        try:
            connection = connect()
            connection.settimeout(0.2)
            number = 0
            while time.monotonic() < deadline:
                connection.sendall(make(connection, number))
                number += 1
        except OSError:
            pass


def stalled(stall):
    """Calls whose large answers are never taken, since the windows of their streams are closed or nobody reads."""
    window, call, request = stall
    deadline = time.monotonic() + SECONDS
    connections = []
    while time.monotonic() < deadline:
        for _ in range(STALLED // 100):
            try:
                connection = connect(b'\0\x04' + struct.pack('>I', window))
                calls = (frame(HEADERS, 4, one, call) + frame(DATA, 1, one, message(request)) for one in range(1, 101, 2))
                connection.sendall(frame(WINDOW, 0, 0, b'\x7f\0\0\0') + b''.join(calls))
                connections.append(connection)
            except OSError:
                pass
        time.sleep(SECONDS / 4)


def slow_reader(until, taken):
    """Takes large answers at 1 MB/s, and counts those that came whole."""
    while time.monotonic() < until:
        connection = socket.socket()
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        connection.settimeout(10)
        connection.connect((host, PORT))
        body = b'{"key":"bGFyZ2U="}'
        connection.sendall(b'POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: %d\r\n\r\n' % len(body) + body)
        answer = b''
        while data := connection.recv(32 << 10):
            answer += data
            time.sleep(len(data) / 1e6)
        is_whole = len(answer) > VALUE * 4 // 3
        assert is_whole or b'too many requests' in answer, answer[:500]
        taken.value += is_whole
        time.sleep(0.1)


STALLS = {'stalled windows': (0, CALL, LARGE), 'unread sockets': (1 << 30, CALL, LARGE),
          'unread watches': (1 << 30, WATCH, LARGE_SINCE)}


def idle(_):
    connections = []
    for _ in range(5000):
        try:
            connections.append(connect())
        except OSError:
            break
    time.sleep(SECONDS)


def neighbours(_):
    """No attack: what it costs the honest one that attackers run on the member's own processors."""
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        pass


def bombs(_):
    """Thousands of messages of 12 KB, each of which unpacks to 12 MB."""
    call = CALL + literal(b'grpc-encoding', b'gzip')
    end = frame(DATA, 1, 1, message(gzip.compress(bytes(12 << 20), 9), 1))[9:]
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        try:
            connection = connect()
            connection.sendall(b''.join(frame(HEADERS, 4, one, call) + frame(DATA, 1, one, end) for one in (1, 3, 5, 7)))
            answered = 0
            with connection.makefile('rb') as answers:
                while answered < 4:
                    head = answers.read(9)
                    answers.read(int.from_bytes(head[:3], 'big'))
                    answered += head[3] == RESET or head[3] == HEADERS and head[4] & 1
        except (OSError, IndexError):
            pass


def memory(pid, what):
    with open(f'/proc/{pid}/status', encoding='ascii') as status:
        return next(int(line.split()[1]) << 10 for line in status if line.startswith(what))


def honest(until):
    """How long puts take, in ms: median, 99th percentile."""
    client = http.client.HTTPConnection(host, PORT, timeout=30)
    took = []
    while time.monotonic() < until:
        begun = time.monotonic()
        client.request('POST', '/v3/kv/put', json.dumps({'key': 'YQ==', 'value': 'YQ=='}))
        answer = client.getresponse()
        assert answer.status == 200, answer.read()
        answer.read()
        took.append(1000 * (time.monotonic() - begun))
        time.sleep(0.002)
    took.sort()
    return took[len(took) // 2], took[len(took) * 99 // 100]


def main():
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    client, peer = f'http://{host}:{PORT}', f'http://{host}:{PORT + 1}'
    log = open(f'{directory}.log', 'w', encoding='utf-8')
    member = subprocess.Popen(
        [server, '--data-dir', directory, '--listen-client-urls', client, '--advertise-client-urls', client,
         '--listen-peer-urls', peer, '--initial-advertise-peer-urls', peer, '--initial-cluster', f'default={peer}'], stderr=log)
    try:
        while True:
            try:
                put = http.client.HTTPConnection(host, PORT)
                large = {'key': 'bGFyZ2U=', 'value': 'A' * (VALUE * 4 // 3 // 4 * 4)}
                put.request('POST', '/v3/kv/put', json.dumps(large))
                assert put.getresponse().status == 200
                break
            except OSError:
                time.sleep(0.1)
        calm = honest(time.monotonic() + 2)
        print(f'nobody: {calm[0]:.1f} ms, p99 {calm[1]:.1f} ms, {memory(member.pid, "VmRSS") >> 20} MiB')
        failed = False
        for name, attack in {'busy neighbours': neighbours, **FLOODS, **STALLS, 'idle': idle, 'gzip bombs': bombs}.items():
            if kinds and name not in kinds:
                continue
            before = memory(member.pid, 'VmRSS')
            with open(f'/proc/{member.pid}/clear_refs', 'w', encoding='ascii') as peak:
                peak.write('5')
            run, argument = (flood, attack) if name in FLOODS else (stalled, attack) if name in STALLS else (attack, None)
            taken = multiprocessing.Value('i')
            reader = multiprocessing.Process(target=slow_reader, args=(time.monotonic() + SECONDS, taken))
            reader.start()
            crowd = [multiprocessing.Process(target=run, args=(argument,)) for _ in range(2)]
            for one in crowd:
                one.start()
            median, slowest = honest(time.monotonic() + SECONDS)
            for one in [*crowd, reader]:
                one.join(30)
            grown = memory(member.pid, 'VmHWM') - before
            print(f'{name}: {median:.1f} ms, p99 {slowest:.1f} ms, {grown >> 20} MiB more at most, {taken.value} slow reads')
            failed |= grown > (STALLED_MEMORY_MAX if name in STALLS else MEMORY_MAX) or not taken.value or reader.exitcode != 0
            time.sleep(1)
        after = honest(time.monotonic() + 1)
        print(f'afterwards: {after[0]:.1f} ms, p99 {after[1]:.1f} ms, {memory(member.pid, "VmRSS") >> 20} MiB')
        return int(failed)
    finally:
        member.send_signal(signal.SIGKILL)
        member.wait()


if __name__ == '__main__':
    sys.exit(main())
