//! Decoders that need the parts of a member around them: a connection and a disk in memory.

#[allow(dead_code, reason = "nothing crashes here")]
#[path = "../../src/pagefile/test_disk.rs"]
mod test_disk;

use prost::Message;
use quorate::{
    api::{Entrance, Member},
    env::{Env, Rng, net::serve_in_memory, os::OsClock, task::yield_now, timer::within},
    members::Members,
    proto::{etcdserverpb::RangeRequest, quorate::v1::SnapshotPage},
    server::{Config, still_entrance},
    store::{Options, Store},
};
use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::{
    io::{self, AsyncWriteExt},
    runtime::{Builder, Runtime},
    sync::watch,
};

/// What takes longer hangs.
const PATIENCE: Duration = Duration::from_secs(60);
/// That the server gets between a client's last byte and its leaving, which cancels its calls.
const TURNS: usize = 8;

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_all().build().unwrap());

static ENTRANCE: LazyLock<(Entrance<Member>, watch::Sender<bool>)> = LazyLock::new(|| {
    let (never, stop) = watch::channel(false);
    // Made-up passwords are hashed like others.
    let config = Config { store: small(), bcrypt_cost: 4, ..Config::default() };
    (run(still_entrance(config, env(), stop)).unwrap(), never)
});

fn run<T>(work: impl Future<Output = T>) -> T {
    RUNTIME.block_on(within(PATIENCE, work)).expect("it comes to an end")
}

fn env() -> Env {
    Env {
        disk: Arc::new(test_disk::TestDisk::default()),
        clock: Arc::new(OsClock::new()),
        rng: Rng::from_seed([7; 32]),
    }
}

fn small() -> Options {
    Options { page_size: 512, segment_size: 4096, checkpoint_segment_size: 2048, ..Options::default() }
}

/// What a client sends behind the preface of HTTP/2, up to the services. Its connection ends when it has gone.
pub fn frames(bytes: &[u8]) {
    let (client, server) = io::duplex(16 << 10);
    let (mut answers, mut requests) = io::split(client);
    let send = async {
        requests.write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", bytes].concat()).await?;
        for _ in 0..TURNS {
            yield_now().await;
        }
        requests.shutdown().await
    };
    let take = async { io::copy(&mut answers, &mut io::sink()).await };
    let serve = serve_in_memory(server, ENTRANCE.0.clone(), Config::default().http);
    // To be cut off is an answer.
    drop(run(async { tokio::join!(send, serve, take) }));
}

/// Pages of a peer of cluster 9, each behind its length. What was staged can be installed.
pub fn snapshot(mut bytes: &[u8]) {
    let pages = std::iter::from_fn(|| SnapshotPage::decode_length_delimited(&mut bytes).ok()).collect();
    run(async {
        let members = Members { cluster_id: 9, ..Members::default() };
        let (store, mut applier, _) =
            Store::open(&env(), "member/store".into(), small(), members).await.unwrap();
        if let Ok(incoming) = store.stage_all(pages).await {
            applier.install(incoming).await.expect("only a disk fails what was staged");
            let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
            drop((store.range(&all).await, store.hash_kv(0).await));
        }
        // Its tasks see that it is gone.
        drop((store, applier));
        yield_now().await;
    });
}
