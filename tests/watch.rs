//! Watches on the real binary: on every member, over the JSON gateway, beside
//! readers that stall or go away, and at the end of a member.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod processes;

use processes::{Cluster, PATIENCE, put};
use quorate::env::net::{Channel, HttpOptions};
use quorate::proto::etcdserverpb as pb;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

/// A stream, and where its requests go in.
struct Watches {
    requests: mpsc::Sender<pb::WatchRequest>,
    replies: Streaming<pb::WatchResponse>,
}

impl Watches {
    async fn open(address: &str) -> Watches {
        Watches::with(address, &[]).await
    }

    async fn with(address: &str, metadata: &[(&'static str, &'static str)]) -> Watches {
        let (requests, asked) = mpsc::channel(16);
        let channel = Channel::lazy(address, HttpOptions::default());
        let mut client = pb::watch_client::WatchClient::new(channel);
        let mut call = tonic::Request::new(tokio_stream::wrappers::ReceiverStream::new(asked));
        for (name, value) in metadata {
            call.metadata_mut().insert(*name, value.parse().unwrap());
        }
        let replies = client.watch(call).await.unwrap();
        Watches { requests, replies: replies.into_inner() }
    }

    async fn create(&mut self, create: pb::WatchCreateRequest) -> i64 {
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        self.requests.send(pb::WatchRequest { request_union }).await.unwrap();
        let reply = self.next().await.unwrap();
        assert!(reply.created && !reply.canceled, "{reply:?}");
        reply.header.unwrap().revision
    }

    async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        let reply = tokio::time::timeout(PATIENCE, self.replies.message()).await.expect("a reply comes");
        Ok(reply?.expect("a stream ends with a status"))
    }
}

fn prefix(key: &str, start_revision: i64) -> pb::WatchCreateRequest {
    let mut range_end = key.as_bytes().to_vec();
    *range_end.last_mut().unwrap() += 1;
    pb::WatchCreateRequest {
        key: key.as_bytes().to_vec().into(),
        range_end: range_end.into(),
        start_revision,
        ..Default::default()
    }
}

fn http(address: &str, request: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    BufReader::new(stream)
}

fn metric(address: &str, name: &str) -> u64 {
    let mut text = String::new();
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    http(address, &request).read_to_string(&mut text).unwrap();
    let line = text.lines().find(|line| line.starts_with(&format!("{name} ")));
    line.unwrap_or_else(|| panic!("no {name}")).rsplit_once(' ').unwrap().1.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_shows_every_change_though_one_is_killed() {
    const PUTS: usize = 200;
    let mut cluster = Cluster::new("watch-three", 3);
    for member in 0..3 {
        cluster.ready(member).await;
    }
    // A follower: a put that was on its way to a leader that dies may have passed or not, and this test
    // counts them.
    let any = cluster.connect(&[0]);
    let mut victim = 0;
    for member in 0..3 {
        let status = any.status(&cluster.client[member]).await.unwrap();
        if status.header.unwrap().member_id != status.leader {
            victim = member;
        }
    }
    let others: Vec<usize> = (0..3).filter(|member| *member != victim).collect();
    let mut watches = Vec::new();
    for member in others.clone() {
        let mut one = Watches::open(&cluster.client[member]).await;
        one.create(prefix("k", 0)).await;
        watches.push(one);
    }
    let client = cluster.connect(&others);
    for number in 0..PUTS {
        client.put(put(&format!("k{}", number % 7), &number.to_string())).await.unwrap();
        if number == PUTS / 2 {
            cluster.kill(victim);
        }
    }
    let mut histories = Vec::new();
    for one in &mut watches {
        let mut seen = Vec::new();
        while seen.len() < PUTS {
            for event in one.next().await.unwrap().events {
                let pair = event.kv.unwrap();
                seen.push((pair.mod_revision, pair.key, pair.value));
            }
        }
        assert!(seen.is_sorted_by(|one, other| one.0 < other.0));
        histories.push(seen);
    }
    assert_eq!(histories[0], histories[1]);
    assert_eq!(histories[0].last().unwrap().2, (PUTS - 1).to_string());
    // The one that was away shows the same from its own history.
    cluster.start(victim);
    cluster.ready(victim).await;
    let mut late = Watches::open(&cluster.client[victim]).await;
    late.create(prefix("k", histories[0][0].0)).await;
    let mut seen = Vec::new();
    while seen.len() < PUTS {
        let events = late.next().await.unwrap().events;
        seen.extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
    }
    assert_eq!(seen, histories[0].iter().map(|one| one.0).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_stalls_delays_nobody_and_what_goes_away_leaves_nothing() {
    const PUTS: usize = 400;
    let cluster = Cluster::with("watch-stalled", 1, &["--watch-buffer-bytes", "1000000"]);
    cluster.ready(0).await;
    let address = cluster.client[0].clone();
    let (mut stalled, mut swift) = (Watches::open(&address).await, Watches::open(&address).await);
    for one in [&mut stalled, &mut swift] {
        one.create(prefix("k", 0)).await;
    }
    let client = cluster.connect(&[0]);
    let value = "v".repeat(50_000);
    for number in 0..PUTS {
        client.put(put("k", &value)).await.unwrap();
        let events = swift.next().await.unwrap().events;
        assert_eq!(events[0].kv.as_ref().unwrap().version, number as i64 + 1);
    }
    assert_eq!(metric(&address, "etcd_debugging_mvcc_watcher_total"), 2);
    assert_eq!(metric(&address, "etcd_debugging_mvcc_slow_watcher_total"), 1);
    let mut versions = Vec::new();
    while versions.len() < PUTS {
        let events = stalled.next().await.unwrap().events;
        versions.extend(events.into_iter().map(|event| event.kv.unwrap().version));
    }
    assert_eq!(versions, (1..=PUTS as i64).collect::<Vec<_>>());
    drop((stalled, swift));
    let begun = Instant::now();
    for name in ["watcher", "watch_stream", "slow_watcher", "pending_events"] {
        while metric(&address, &format!("etcd_debugging_mvcc_{name}_total")) > 0 {
            assert!(begun.elapsed() < PATIENCE, "{name} stays");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    assert_eq!(metric(&address, "etcd_debugging_mvcc_events_total"), 2 * PUTS as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_of_json_and_the_end_of_a_member() {
    let mut cluster = Cluster::new("watch-json", 1);
    cluster.ready(0).await;
    let address = cluster.client[0].clone();
    let mut grpc = Watches::open(&address).await;
    grpc.create(prefix("k", 0)).await;
    // One chunk after the other: the second request comes when the first was answered.
    let create = |key: &str| format!("{{\"create_request\":{{\"key\":\"{key}\"}}}}");
    let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len());
    let head = format!("POST /v3/watch HTTP/1.1\r\nHost: {address}\r\nTransfer-Encoding: chunked\r\n\r\n");
    let mut json = http(&address, &(head + &chunk(&create("azE="))));
    let mut lines = Vec::new();
    let mut line = |json: &mut BufReader<TcpStream>| loop {
        let mut line = String::new();
        assert!(json.read_line(&mut line).unwrap() > 0, "{lines:?}");
        lines.push(line.clone());
        if line.starts_with('{') {
            return line.trim_end().to_owned();
        }
    };
    let created = line(&mut json);
    assert!(
        created.starts_with("{\"result\":{\"header\":{") && created.ends_with("\"created\":true}}"),
        "{created}"
    );
    json.get_mut().write_all(chunk(&create("azI=")).as_bytes()).unwrap();
    assert!(line(&mut json).ends_with("\"watch_id\":\"1\",\"created\":true}}"));
    cluster.connect(&[0]).put(put("k2", "v")).await.unwrap();
    let event = line(&mut json);
    assert!(event.contains("\"watch_id\":\"1\",\"events\":[{\"kv\":{\"key\":\"azI=\","), "{event}");
    assert_eq!(grpc.next().await.unwrap().events.len(), 1);
    let begun = Instant::now();
    cluster.terminate(0);
    // A stop waits 7 s for connections that do not end by themselves.
    assert!(begun.elapsed() < Duration::from_secs(6), "open watches do not hold up the end");
    assert_eq!(grpc.next().await.unwrap_err().code(), Code::Unavailable);
}

/// W19: who asked for a leader is told when there has been none for three election timeouts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_wants_a_leader_ends_without_one() {
    let mut cluster = Cluster::new("watch-leaderless", 3);
    for member in 0..3 {
        cluster.ready(member).await;
    }
    let address = cluster.client[0].clone();
    let mut demanding = Watches::with(&address, &[("hasleader", "true")]).await;
    let mut patient = Watches::open(&address).await;
    for one in [&mut demanding, &mut patient] {
        one.create(prefix("k", 0)).await;
    }
    let begun = Instant::now();
    cluster.kill(1);
    cluster.kill(2);
    let end = demanding.next().await.unwrap_err();
    assert_eq!((end.code(), end.message()), (Code::Unavailable, "etcdserver: no leader"));
    assert!(begun.elapsed() > Duration::from_secs(3), "the member has to miss its leader first");
    // The other one goes on as soon as somebody leads again.
    cluster.start(1);
    processes::put_through(&cluster.connect(&[0, 1]), "k", "v").await;
    assert!(!patient.next().await.unwrap().events.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_removed_sends_its_watchers_elsewhere() {
    let mut cluster = Cluster::with("watch-removed", 3, &["--strict-reconfig-check=false"]);
    for member in 0..3 {
        cluster.ready(member).await;
    }
    let client = cluster.connect(&[0, 1]);
    let id = client.status(&cluster.client[2]).await.unwrap().header.unwrap().member_id;
    let mut watches = Watches::open(&cluster.client[2]).await;
    watches.create(prefix("k", 0)).await;
    processes::until("it is removed", || async {
        let failure = client.member_remove(pb::MemberRemoveRequest { id }).await.err();
        // A try that was in doubt has passed.
        failure.is_none_or(|error| error.status.code() == Code::NotFound).then_some(())
    })
    .await;
    let end = watches.next().await.unwrap_err();
    assert_eq!((end.code(), end.message()), (Code::Unavailable, "etcdserver: server stopped"));
    assert!(cluster.ended(2).success());
}
