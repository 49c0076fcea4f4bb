//! Start-up: from a directory and flags to a running member.
//!
//! In order: look (a foreign directory is refused unchanged), lock, learn or read the identity, open
//! store and log, complete the bootstrap, start raft and apply. The peers' listeners answer
//! questions from the beginning and the rest once raft runs. A start that fails leaves no task
//! behind.

use super::{
    bootstrap, first_start,
    identity::{self, LOG},
    memory,
    others::Others,
    rot, survivor,
};
use crate::replica::{
    apply::{
        queue::{ApplyQueue, Reports},
        task::ApplyTask,
    },
    clients::{
        read_index::Readers,
        waiters::{RequestIds, Waiters},
    },
    errors::StartError,
    inbox::Inbox,
    options::{Identity, Observer, Options},
    peers::{
        acknowledged::Acknowledged,
        asks::Asks,
        blanks::Blanks,
        dial::Dialer,
        listen::{Host, Serving},
        set::PeerSet,
    },
    raft::{
        log_view::LogView,
        persistence::Persistence,
        raft_loop::{Parts, RaftLoop},
    },
    removal,
    shared::{Part, Published, Shared, request_timeout},
    snapshots::{
        receive::Receiving,
        send::{Sender, SnapshotDesk},
    },
    wire::{
        message::{self, MESSAGE_BYTES_MAX},
        pulse::Pulses,
        settings::PeerSettings,
    },
};
use crate::{
    env::{Env, go_time::duration_text, net::Listener, task},
    log::Log,
    members::Members,
};
use std::sync::{Arc, Mutex, atomic::AtomicBool};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};

/// What framing may add.
const FRAMING_BYTES: u64 = 64 << 10;
/// A sync of the log that takes longer is logged, as in etcd.
const SYNC_EXPECTED: Duration = Duration::from_secs(1);

pub async fn start(
    env: Env,
    options: Options,
    identity: Identity,
    listeners: Vec<Listener>,
    metrics: Arc<dyn Observer>,
) -> Result<(Arc<Shared>, Arc<Asks>), StartError> {
    assert!(!options.heartbeat_interval.is_zero(), "the flags were checked");
    assert!(options.election_timeout > options.heartbeat_interval, "the flags were checked");
    let least = options.max_request_bytes + MESSAGE_BYTES_MAX + FRAMING_BYTES;
    assert!(u64::from(options.frame_bytes_max) >= least, "a frame holds the largest message: {least} bytes");

    let timing = PeerSettings::of(&options, 0, 0);
    let pulses = Arc::new(Pulses::default());
    let host = Arc::new(Host {
        env: env.clone(),
        pulses: pulses.clone(),
        beats_max: timing.beats_max,
        snapshot_beats_max: timing.snapshot_beats_max,
        snapshot_send_rate: options.snapshot_send_rate,
        frame_bytes_max: options.frame_bytes_max,
        first_known: Mutex::new(Members::default()),
        blanks: Blanks::default(),
        acknowledged: Acknowledged::default(),
        giving: tokio::sync::Mutex::default(),
        serving: Mutex::default(),
    });
    let mut accepting = Vec::new();
    let started = start_behind(env, options, identity, &host, listeners, &mut accepting, metrics).await;
    let listeners_ended = async move {
        for listener in accepting {
            // It fails only if the runtime ends, and everything with it.
            let _ = listener.await;
        }
    };
    match &started {
        Ok((shared, _)) => {
            let shared = shared.clone();
            drop(task::spawn(async move {
                listeners_ended.await;
                shared.part_ended(Part::Listeners);
            }));
        }
        Err(_) => {
            pulses.stop();
            listeners_ended.await;
        }
    }
    started
}

fn tell_sync(metrics: &dyn Observer, seconds: f64, bytes: u64) {
    metrics.log_synced(seconds, bytes);
    if seconds > SYNC_EXPECTED.as_secs_f64() {
        crate::reached!("a slow sync told");
        let took = duration_text(Duration::from_secs_f64(seconds));
        tracing::warn!(took, "expected-duration" = duration_text(SYNC_EXPECTED), "slow fdatasync");
    }
}

async fn start_behind(
    env: Env,
    options: Options,
    identity: Identity,
    host: &Arc<Host>,
    listeners: Vec<Listener>,
    accepting: &mut Vec<task::JoinHandle<()>>,
    metrics: Arc<dyn Observer>,
) -> Result<(Arc<Shared>, Arc<Asks>), StartError> {
    let (disk, dir) = (&*env.disk, &options.dir);
    identity::refuse_foreign(disk, dir).await?;
    let lock = identity::claim(disk, dir).await?;
    removal::refuse(disk, dir).await?;
    let read = identity::read(disk, dir).await?;
    // A member that has not started yet is asked what it is about to be.
    *host.first_known.lock().expect("no panic while the host is locked") =
        read.as_ref().map_or_else(|| identity.initial.clone(), identity::Known::as_members);
    let begins = read.is_none();
    host.blanks.set(begins);
    for listener in listeners {
        accepting.push(task::spawn(host.clone().accept(listener)));
    }
    let mut known = match read {
        Some(known) => {
            identity::settle(disk, dir).await?;
            known
        }
        None => {
            let known = first_start::decide(&env, &options, &identity, &host.blanks).await?;
            // From here on it is a member that has begun, whatever comes of it.
            host.blanks.set(false);
            Log::make(&env, dir.join(LOG), &options.log).await?;
            identity::write(disk, dir, &known).await?;
            known
        }
    };
    let first_known = known.as_members();

    let (store, mut applier, mut position) = rot::open_whole(&env, &options, &known).await?;
    if options.force_new_cluster && !begins {
        position = survivor::go_on_alone(&env, &options, &known, &store, &mut applier, position).await?;
    }
    identity::refuse_anothers(&known, &store.members(), &identity)?;
    survivor::speak_if_alone(disk, dir, &mut known, &position).await?;
    let mut others = Others::read(disk, dir, &known).await;
    others.follow(disk, dir, &store.members()).await;
    store.observe(metrics.clone());
    let conf_state = message::conf_state_from_wire(&position.conf_state);
    let mark = (position.index, position.term);
    let (log, writer, opened) = Log::open(&env, dir.join(LOG), options.log.clone(), mark, conf_state).await?;

    let (member_id, cluster_id) = (known.member_id, known.cluster_id);
    if !begins {
        let members = store.members();
        let others = if members.members.is_empty() { &first_known } else { &members };
        memory::verify(&env, &options, &known, others, &opened).await?;
    }
    crate::probe!(crate::env::trace::Probe::Remembers {
        member: member_id,
        voted: (!begins).then_some((opened.hard_state.term, opened.hard_state.vote)),
    });
    let wake = Arc::new(Notify::new());
    let inbox = Arc::new(Inbox::new(wake.clone()));
    let shared = Arc::new(Shared {
        member_id,
        cluster_id,
        request_timeout: request_timeout(options.election_timeout),
        request_bytes_max: options.max_request_bytes,
        connector: options.connector.clone(),
        frame_bytes_max: options.frame_bytes_max,
        bounds: options.bounds,
        store: store.clone(),
        log_space: log.space(),
        release: options.store.release,
        releases: Mutex::default(),
        waiters: Arc::new(Waiters::default()),
        ids: RequestIds::new(member_id, &env.rng),
        readers: Readers::default(),
        inbox: inbox.clone(),
        wake: wake.clone(),
        published: Published::default(),
        metrics: metrics.clone(),
        leader: watch::Sender::new(0),
        reign: watch::Sender::new(0),
        stopping: AtomicBool::new(false),
        failure: watch::Sender::new(None),
        out_of_service: watch::Sender::new(None),
        after_rot: watch::Sender::new(None),
        ended: watch::Sender::new(0),
        lock: Mutex::new(Some(lock)),
        env: env.clone(),
    });

    let persistence = Arc::new(Persistence::new(wake.clone()));
    let (said, synced, ended) = (persistence.clone(), metrics.clone(), shared.clone());
    let (begin, loop_to_run) = oneshot::channel::<RaftLoop>();
    // The log's writer shares the raft loop's thread: it only encodes and submits, and a put that
    // nobody else waits beside would pay for each thread that must wake.
    task::dedicated("quorate-raft", async move {
        let log_ended = ended.clone();
        let writing = task::spawn(async move {
            writer
                .run(move |word| said.said(word), move |seconds, bytes| tell_sync(&*synced, seconds, bytes))
                .await;
            log_ended.part_ended(Part::Log);
        });
        // An error means that the start failed: the log's handles are gone then.
        if let Ok(raft_loop) = loop_to_run.await {
            raft_loop.run().await;
            ended.part_ended(Part::Loop);
        }
        // It ends with the last handle of the log, all it was given being durable.
        drop(writing.await);
    });
    if known.new_cluster {
        position = bootstrap::complete(&known, &log, &opened, &persistence, &mut applier, position).await?;
        log.set_conf_state(message::conf_state_from_wire(&position.conf_state));
    }

    let dialer = Arc::new(Dialer {
        env: env.clone(),
        settings: PeerSettings::of(&options, member_id, cluster_id),
        inbox: inbox.clone(),
        pulses: host.pulses.clone(),
        own_urls: Mutex::default(),
        metrics: metrics.clone(),
    });
    let peers = Arc::new(PeerSet::new(dialer.clone(), first_known));
    peers.update(&store.members());
    peers.follow();
    drop(task::spawn(peers.clone().tick()));
    let asks = Arc::new(Asks::new(peers.clone(), env.clock.clone(), env.rng.next_u64()));
    let desk = SnapshotDesk::start(Sender {
        settings: dialer.settings.clone(),
        pulses: dialer.pulses.clone(),
        inbox: inbox.clone(),
        store: store.clone(),
        clock: env.clock.clone(),
        rng: env.rng.clone(),
        metrics: metrics.clone(),
    });

    let queue = Arc::new(ApplyQueue::default());
    let reports = Arc::new(Reports::new(wake));
    let apply = ApplyTask {
        member_id,
        applier,
        store: store.clone(),
        options: options.store.clone(),
        warning: options.warning_apply,
        clock: env.clock.clone(),
        queue: queue.clone(),
        reports: reports.clone(),
        waiters: shared.waiters.clone(),
        is_learner: shared.published.is_learner.clone(),
        metrics,
    };
    let ended = shared.clone();
    task::dedicated("quorate-apply", async move {
        apply.run().await;
        ended.part_ended(Part::Applier);
    });

    let parts = Parts {
        dir: dir.clone(),
        voice_from: known.silence.map_or(0, |silence| silence.until),
        shared: shared.clone(),
        view: LogView::new(log.clone(), (position.index, position.term), options.bounds),
        log,
        peers: peers.clone(),
        desk,
        queue,
        reports,
        persistence,
        position,
    };
    let raft_loop = RaftLoop::new(parts, &options)?;
    // Before anybody is told that this member runs.
    raft_loop.publish();
    if begin.send(raft_loop).is_err() {
        return Err(StartError::Other("the raft thread has ended".to_owned()));
    }
    *host.serving.lock().expect("no panic while the host is locked") = Some(Serving {
        member_id,
        cluster_id,
        receiving: Receiving::start(&shared),
        store,
        shared: shared.clone(),
        inbox: inbox.clone(),
        asks: asks.clone(),
        peers,
    });
    drop(task::spawn(rot::watch(shared.clone(), options, others)));
    Ok((shared, asks))
}
