//! Clients that are not ours, on the real binary: what they send that the HTTP/2
//! library would refuse, and so many of them that descriptors run out.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod processes;

use processes::{Cluster, PATIENCE, get, put, until};
use prost::Message;
use quorate::env::net::{Channel, HttpOptions};
use quorate::proto::etcdserverpb as pb;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const DATA: u8 = 0;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A literal header that goes into the table; `name`: its number in the static one, or 0 and spelt out.
fn literal(name: (u8, &str), value: &str) -> Vec<u8> {
    let mut out = vec![0x40 | name.0];
    if name.0 == 0 {
        out.push(name.1.len() as u8);
        out.extend(name.1.as_bytes());
    }
    out.push(value.len() as u8);
    out.extend(value.as_bytes());
    out
}

/// Reads frames until the stream has ended; its messages.
fn answer(connection: &mut TcpStream, stream: u32) -> Vec<u8> {
    let mut messages = Vec::new();
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        connection.read_exact(&mut payload).unwrap();
        let of = u32::from_be_bytes(*head.last_chunk().unwrap());
        assert!(matches!(head[3], 0..=2 | 4 | 6 | 8), "frame {} of stream {of}: {payload:?}", head[3]);
        if of == stream && head[3] == DATA {
            messages.extend(payload);
        }
        if of == stream && matches!(head[3], DATA | HEADERS) && head[4] & END_STREAM != 0 {
            return messages;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authorities_that_are_none_of_a_uri_are_served() {
    let cluster = Cluster::new("authorities", 1);
    cluster.ready(0).await;
    let client = cluster.connect(&[0]);
    client.put(put("a", "1")).await.unwrap();
    let message = get("a").encode_to_vec();
    let body = [&[0, 0, 0, 0, message.len() as u8], &message[..]].concat();
    for authority in [
        "127.0.0.1:2379",
        "#initially=[127.0.0.1:2379]",
        "%2Ftmp%2Fetcd.sock",
        "/tmp/a.sock",
        "endpoint://client-1/127.0.0.1:2379",
        "127.0.0.1:2379,127.0.0.1:22379",
        "unix:localhost:0",
    ] {
        let mut connection = TcpStream::connect(&cluster.client[0]).unwrap();
        connection.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        // POST, http, then literals; each takes the next place in the table of both ends.
        let first = [
            vec![0x83, 0x86],
            literal((4, ""), "/etcdserverpb.KV/Range"),
            literal((1, ""), authority),
            literal((31, ""), "application/grpc"),
            literal((0, "te"), "trailers"),
        ]
        .concat();
        // All of it from the table: te, content-type, authority, path.
        let second = [0x83, 0x86, 0x80 | 65, 0x80 | 64, 0x80 | 63, 0x80 | 62];
        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        sent.extend(frame(SETTINGS, 0, 0, &[]));
        // In two pieces, the authority across them.
        sent.extend(frame(HEADERS, 0, 1, &first[..30]));
        sent.extend(frame(CONTINUATION, END_HEADERS, 1, &first[30..]));
        sent.extend(frame(DATA, END_STREAM, 1, &body));
        connection.write_all(&sent).unwrap();
        let check = |messages: Vec<u8>| {
            let reply = pb::RangeResponse::decode(&messages[5..]).unwrap();
            assert_eq!(reply.kvs[0].value, "1", "{authority}");
        };
        check(answer(&mut connection, 1));
        let again = [frame(HEADERS, END_HEADERS, 3, &second), frame(DATA, END_STREAM, 3, &body)].concat();
        connection.write_all(&again).unwrap();
        check(answer(&mut connection, 3));
    }
}

/// curl 7.88 loses an answer whose stream is reset because its body was not taken in.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_waits_for_a_body_that_nobody_wants() {
    let cluster = Cluster::new("unwanted", 1);
    cluster.ready(0).await;
    let mut connection = TcpStream::connect(&cluster.client[0]).unwrap();
    connection.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let headers = [vec![0x83, 0x86], literal((4, ""), "/nowhere"), literal((1, ""), "a")].concat();
    let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    sent.extend(frame(SETTINGS, 0, 0, &[]));
    sent.extend(frame(HEADERS, END_HEADERS, 1, &headers));
    connection.write_all(&sent).unwrap();
    // Long enough for an answer that does not wait.
    tokio::time::sleep(Duration::from_millis(200)).await;
    connection.write_all(&frame(DATA, END_STREAM, 1, b"{}")).unwrap();
    assert_eq!(answer(&mut connection, 1), b"404 page not found\n");
    // What would follow on stream 1 would come before the answer to this one.
    let get = [vec![0x82, 0x86], literal((4, ""), "/version"), literal((1, ""), "a")].concat();
    connection.write_all(&frame(HEADERS, END_HEADERS | END_STREAM, 3, &get)).unwrap();
    assert!(answer(&mut connection, 3).starts_with(b"{"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_that_take_all_descriptors_leave_the_disk_some() {
    const DESCRIPTORS: u32 = 100;
    let cluster = Cluster::limited("descriptors", DESCRIPTORS);
    cluster.ready(0).await;
    let client = cluster.connect(&[0]);
    client.put(put("a", "1")).await.unwrap();
    // More than there are descriptors; those that are not accepted wait in the kernel.
    let crowd: Vec<_> = (0..2 * DESCRIPTORS).map(|_| TcpStream::connect(&cluster.client[0])).collect();
    let begun = Instant::now();
    while !cluster.log(0).contains("cannot accept connections") {
        assert!(begun.elapsed() < PATIENCE, "descriptors do not run out");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // The connection that is there is served; segments are made.
    let value = "v".repeat(1 << 20);
    for number in 0..40 {
        client.put(put(&format!("k{}", number % 3), &value)).await.unwrap();
    }
    drop(crowd);
    let begun = Instant::now();
    while let Err(error) = cluster.connect(&[0]).range(get("a")).await {
        assert!(begun.elapsed() < PATIENCE, "it does not recover: {error:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let said = cluster.log(0).lines().filter(|line| line.contains("accept connections")).count();
    assert!(said as u64 <= 2 + begun.elapsed().as_secs() / 10 + PATIENCE.as_secs() / 10, "{said} lines");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_leave_descriptors_for_peers() {
    const DESCRIPTORS: u32 = 400;
    let cluster = Cluster::limited("connections", DESCRIPTORS);
    cluster.ready(0).await;
    let _crowd: Vec<_> = (0..DESCRIPTORS).map(|_| TcpStream::connect(&cluster.client[0])).collect();
    let begun = Instant::now();
    while !cluster.log(0).contains("as many as the limit of open files allows") {
        assert!(begun.elapsed() < PATIENCE, "there is no limit: {}", cluster.log(0));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // Accepted, and ended for its silence.
    let mut peer = TcpStream::connect(cluster.peer[0].trim_start_matches("http://")).unwrap();
    peer.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(peer.read(&mut [0]).unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn txns_nest_as_deep_as_their_operations_may() {
    use pb::request_op::Request;
    let nested = |depth: usize| {
        let of = |request| pb::TxnRequest {
            success: vec![pb::RequestOp { request: Some(request) }],
            ..pb::TxnRequest::default()
        };
        let innermost = of(Request::RequestPut(put("nested", &depth.to_string())));
        (1..depth).fold(innermost, |inner, _| of(Request::RequestTxn(inner)))
    };
    let mut cluster = Cluster::new("nested", 1);
    cluster.ready(0).await;
    let client = cluster.connect(&[0]);
    let reply = client.txn(nested(128)).await.unwrap();
    assert_eq!((reply.succeeded, reply.responses.len()), (true, 1));
    for depth in [129, 200] {
        let refused = client.txn(nested(depth)).await.unwrap_err();
        assert_eq!(refused.status.message(), "etcdserver: too many operations in txn request");
    }
    // It is read back from the log.
    cluster.kill(0);
    cluster.start(0);
    cluster.ready(0).await;
    let read = cluster.connect(&[0]).range(get("nested")).await.unwrap();
    assert_eq!(read.kvs[0].value, "128");
}

/// Status and body.
fn http(address: &str, path: &str) -> (u16, String) {
    ask(address, "GET", path, "")
}

fn ask(address: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    ask_with(address, method, path, "", body)
}

/// `headers`: whole lines.
fn ask_with(address: &str, method: &str, path: &str, headers: &str, body: &str) -> (u16, String) {
    let begun = Instant::now();
    let mut stream = loop {
        match TcpStream::connect(address) {
            Ok(stream) => break stream,
            Err(error) => assert!(begun.elapsed() < PATIENCE, "{address}: {error}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let answer = String::from_utf8_lossy(&answer);
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Whether a scrape has a series with all of these labels.
fn has_series(text: &str, name: &str, labels: &str) -> bool {
    text.lines().filter_map(|line| line.strip_prefix(name)).any(|rest| {
        rest.starts_with(['{', ' '])
            && labels.split(',').all(|label| label.is_empty() || rest.contains(&format!("{label}=\"")))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrape_has_every_series_that_etcds_alerts_and_dashboard_ask_for() {
    let mut cluster = Cluster::new("scraped", 0).of(3);
    let lookout = format!("{}:{}", processes::address::host(), processes::address::port());
    cluster.flags = vec!["--metrics=extensive".to_owned(), format!("--listen-metrics-urls=http://{lookout}")];
    cluster.start(0);
    cluster.flags.clear();
    cluster.start(1);
    cluster.start(2);
    cluster.ready(0).await;
    assert_eq!(http(&lookout, "/health"), (200, "{\"health\":\"true\",\"reason\":\"\"}".to_owned()));
    assert_eq!(http(&lookout, "/version").0, 404);
    cluster.kill(2);
    let client = cluster.connect(&[0]);
    let begun = Instant::now();
    loop {
        processes::put_through(&client, "a", "b").await;
        let (status, text) = http(&lookout, "/metrics");
        assert_eq!(status, 200);
        let asked = include_str!("facts/alerts.tsv").lines().filter(|line| !line.starts_with('#')).skip(1);
        let missing: Vec<&str> = asked
            .filter(|line| {
                let cells: Vec<&str> = line.split('\t').collect();
                !has_series(&text, cells[0], cells[1])
            })
            .collect();
        if missing.is_empty() {
            break;
        }
        // Peers are pinged now and then.
        assert!(begun.elapsed() < PATIENCE, "{missing:#?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // Without a quorum this port tells why.
    cluster.kill(1);
    let no_leader = (503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n".to_owned());
    while http(&lookout, "/health") != no_leader {
        assert!(begun.elapsed() < PATIENCE, "the lost leader is not missed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(http(&lookout, "/livez").1, "ok\n");
    assert!(http(&lookout, "/metrics").1.contains("\netcd_server_has_leader 0\n"));
}

/// `tests/facts/differences.md`: after none of these is a member of etcd's as it was.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_etcds_members_fall_over_is_answered() {
    let cluster = Cluster::new("upright", 1);
    cluster.ready(0).await;
    let address = cluster.client[0].clone();
    let check = |path: &str, body: &str, expected: &str| {
        let (_, said) = ask(&address, "POST", &format!("/v3/{path}"), body);
        assert!(said.contains(expected), "{path} {body}: {said}");
    };
    let members = ask(&address, "POST", "/v3/cluster/member/list", "{}").1;
    let id = members.split("\"ID\":").nth(1).unwrap().split(',').next().unwrap().to_owned();
    for urls in ["[]", "[\"no url\"]", "[\"http://\"]"] {
        let update = format!("{{\"ID\":{id},\"peerURLs\":{urls}}}");
        check("cluster/member/update", &update, "given member URLs are invalid");
    }
    check("maintenance/alarm", r#"{"action":7}"#, "unknown alarm action");
    check("maintenance/alarm", r#"{"action":1,"memberID":7,"alarm":1}"#, "unknown alarm or member");
    check("kv/put", r#"{"key":"YQ==","value":"YQ=="}"#, "\"revision\":\"2\"");
    for put in [r#""ignore_value":true"#, r#""value":"YQ==","ignore_lease":true"#] {
        let delete = r#"{"request_delete_range":{"key":"YQ==","range_end":"AA=="}}"#;
        let txn = format!("{{\"success\":[{delete},{{\"request_put\":{{\"key\":\"YQ==\",{put}}}}}]}}");
        check("kv/txn", &txn, "etcdserver: key not found");
    }
    check("kv/compaction", r#"{"revision":"0"}"#, "\"revision\":\"2\"");
    check("maintenance/hashkv", "{}", "\"hash_revision\":\"2\"");
    check("kv/range", r#"{"key":"YQ=="}"#, "\"count\":\"1\"");
    // A candidate's lease ends while another one leads.
    check("lease/grant", r#"{"ID":1,"TTL":600}"#, "header");
    check("lease/grant", r#"{"ID":2,"TTL":600}"#, "header");
    check("election/campaign", r#"{"name":"ZQ==","lease":1}"#, "\"leader\"");
    let to = address.clone();
    let waiting = std::thread::spawn(move || {
        ask(&to, "POST", "/v3/election/campaign", r#"{"name":"ZQ==","lease":2}"#).1
    });
    let client = cluster.connect(&[0]);
    until("it waits", || async { client.range(get("e/2")).await.ok()?.kvs.pop() }).await;
    check("lease/revoke", r#"{"ID":2}"#, "header");
    check("lease/revoke", r#"{"ID":1}"#, "header");
    let said = waiting.join().unwrap();
    assert!(said.contains("election: not leader"), "{said}");
    // More keys than a first part holds, their values the other way round.
    for nth in 0..12 {
        client.put(put(&format!("s{nth:02}"), &(99 - nth).to_string())).await.unwrap();
    }
    let by_value = pb::RangeRequest { range_end: "t".into(), sort_target: 4, ..get("s") };
    let mut kv = pb::kv_client::KvClient::new(Channel::lazy(&address, HttpOptions::default()));
    let mut parts = kv.range_stream(by_value.clone()).await.unwrap().into_inner();
    let mut merged = pb::RangeStreamResponse::default();
    while let Some(part) = parts.message().await.unwrap() {
        merged.merge(&part.encode_to_vec()[..]).unwrap();
    }
    assert_eq!(merged.range_response, Some(client.range(by_value).await.unwrap()));
    check("auth/role/add", r#"{"name":"r"}"#, "header");
    for end in ["Yg==", "Yw==", "Yw=="] {
        check(
            "auth/role/grant",
            &format!(r#"{{"name":"r","perm":{{"key":"YQ==","range_end":"{end}"}}}}"#),
            "header",
        );
    }
    assert_eq!(client.role_get(pb::AuthRoleGetRequest { role: "r".into() }).await.unwrap().perm.len(), 2);
    for body in [r#"{"name":"root","password":"x"}"#, r#"{"user":"root","role":"root"}"#] {
        check(if body.contains("role") { "auth/user/grant" } else { "auth/user/add" }, body, "header");
    }
    check("auth/enable", "{}", "header");
    for txn in ["{}", r#"{"success":[{"request_txn":{}}]}"#] {
        check("kv/txn", txn, "user name is empty");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_tells_of_itself_and_is_profiled_only_if_asked_to() {
    for (flags, status) in [(&[][..], 404), (&["--enable-pprof"], 200)] {
        let cluster = Cluster::with("debug", 1, flags);
        cluster.ready(0).await;
        let address = &cluster.client[0];
        let variables: serde_json::Value = serde_json::from_str(&http(address, "/debug/vars").1).unwrap();
        assert_eq!(variables["cmdline"][0], env!("CARGO_BIN_EXE_quorate"));
        assert_eq!(variables["raft.status"]["raftState"], "StateLeader");
        assert!(variables["file_descriptor_limit"].as_u64() > Some(0));
        // The last is how gzip begins.
        for (path, part) in [("", "profile"), ("cmdline", "\0--enable-pprof"), ("profile?seconds=1", "\x1f")]
        {
            let answer = http(address, &format!("/debug/pprof/{path}"));
            assert_eq!((answer.0, answer.1.contains(part)), (status, status == 200), "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_requests_are_told_of_without_their_secrets() {
    let flags = [
        "--warning-apply-duration=1ns",
        "--warning-unary-request-duration=1ns",
        "--log-level=debug",
        "--metrics=extensive",
        "--bcrypt-cost=4",
    ];
    let mut cluster = Cluster::with("slow", 1, &flags);
    cluster.ready(0).await;
    let address = cluster.client[0].clone();
    let post = |path: &str, headers: &str, body: &str, status: u16| {
        let answer = ask_with(&address, "POST", &format!("/v3/{path}"), headers, body);
        assert_eq!(answer.0, status, "{path}: {}", answer.1);
        serde_json::from_str::<serde_json::Value>(&answer.1).unwrap()
    };
    let root = |nth: u8| format!(r#"{{"name":"root","password":"sesame{nth}"}}"#);
    post("auth/user/add", "", &root(1), 200);
    post("auth/user/grant", "", r#"{"user":"root","role":"root"}"#, 200);
    post("auth/enable", "", "{}", 200);
    post("auth/authenticate", "", &root(2), 400);
    let token = post("auth/authenticate", "", &root(1), 200)["token"].as_str().unwrap().to_owned();
    let login = format!("Authorization: {token}\r\n");
    // The key is "door", its value "sesame".
    post("kv/put", &login, r#"{"key":"ZG9vcg==","value":"c2VzYW1l"}"#, 200);
    post("kv/range", &login, r#"{"key":"ZG9vcg=="}"#, 200);
    post("auth/user/changepw", &login, &root(3), 200);
    post("kv/range", &login, r#"{"key":"ZG9vcg=="}"#, 401);
    let (status, metrics) = http(&address, "/metrics");
    assert_eq!(status, 200);
    for words in [
        ["apply request took too long", "door", "value_size:6"],
        ["apply request took too long", "door", "read-only range"],
        ["request stats", "door", "/etcdserverpb.KV/Put"],
        ["request stats", "time spent", "/etcdserverpb.Auth/UserChangePassword"],
    ] {
        let tells = |line: &str| words.iter().all(|word| line.contains(word));
        until(words[2], || async { cluster.log(0).lines().any(tells).then_some(()) }).await;
    }
    cluster.terminate(0);
    let told = cluster.log(0) + &metrics;
    // As they are and in base64; what a hash of cost 4 has in it, likewise.
    for secret in ["sesame", "c2VzYW1l", "$04$", "JDA0", token.split('.').next().unwrap()] {
        assert_eq!(told.lines().find(|line| line.contains(secret)), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_are_counted_while_they_are_overdue_and_when_they_have_expired() {
    let cluster = Cluster::new("expired", 1);
    cluster.ready(0).await;
    let client = cluster.connect(&[0]);
    let scrape = || {
        let text = http(&cluster.client[0], "/metrics").1;
        [
            "quorate_leases_overdue ",
            "etcd_debugging_server_lease_expired_total ",
            "etcd_debugging_lease_revoked_total ",
        ]
        .map(|name| text.lines().find_map(|line| line.strip_prefix(name)?.parse::<i64>().ok()).unwrap())
    };
    let grant = async |ttl| client.lease_grant(pb::LeaseGrantRequest { id: 0, ttl }).await.unwrap().id;
    // One lives on, one is revoked, two expire.
    grant(600).await;
    client.lease_revoke(pb::LeaseRevokeRequest { id: grant(600).await }).await.unwrap();
    grant(1).await;
    grant(1).await;
    // No lease ends under the alarm CORRUPT (X3); on a busy machine they may have before it.
    let corrupt = |action| pb::AlarmRequest { action, member_id: 0, alarm: 2 };
    client.alarm(corrupt(1)).await.unwrap();
    let left = client.lease_leases().await.unwrap().leases.len() as i64 - 1;
    until("they are overdue", || async { (scrape() == [left, 2 - left, 3 - left]).then_some(()) }).await;
    client.alarm(corrupt(2)).await.unwrap();
    until("they have expired", || async { (scrape() == [0, 2, 3]).then_some(()) }).await;
    assert_eq!(client.lease_leases().await.unwrap().leases.len(), 1);
}
