//! The members under test: the product's own server, one for each node, and what the world does to them.
//!
//! Promises: a member is always killed before it is started again, so that ports,
//! locks and file handles of its former life are gone; a member that stops by
//! itself is noticed at once. **Never** decides when: the plan does.

use crate::clock::{ClockSim, SimClock};
use crate::dice::Dice;
use crate::disk::{DiskSim, Keep, SimDisk};
use crate::history::Records;
use crate::inside;
use crate::journal::note;
use crate::net::{Cables, Socket};
use crate::plan::{Head, Retain};
use crate::secure;
use crate::time::{now_ns, pass};
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::{JoinHandle, NodeId};
use quorate::env::trace::{self, Probe};
use quorate::env::{Env, Rng};
use quorate::members::{REMOVED, release::Release};
use quorate::replica::{REPAIRED, Replica};
use quorate::server::{Checks, ClusterState, Config, Endpoint, Features, Retention};
use quorate::store::Store;
use quorate_proto::etcdserverpb::{DowngradeVersionTestRequest, InternalRaftRequest};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::Notify;

/// Where every member listens for clients.
pub const CLIENT_PORT: u16 = 2379;
pub const PEER_PORT: u16 = 2380;
/// Between two tries of a member whose disk is full.
const SPACE_RETRY: Duration = Duration::from_millis(200);
/// Members are told that their clocks may run so much faster than true time (parts in a million): faults
/// make them run fast by up to a twentieth.
pub const DRIFT_PPM: u32 = 55_000;
/// Members are upgraded to it, one after the other.
pub const NEXT_RELEASE: Release = Release { major: Release::OWN.major, minor: Release::OWN.minor + 1 };
/// Between two entries that only the next release knows.
const NEWS_EACH: Duration = Duration::from_secs(1);
/// Why a release does not start: the store may be behind what the cluster has agreed on since.
const TOO_OLD: &str = "invalid downgrade";
/// Why a member ended that was asked to.
const STOPPED: &str = "as it was asked";
/// Why a member does not join that hears nobody, or only who does not know of it yet. It ends, as etcd's does;
/// who started it starts it again.
const NOT_JOINED: [&str; 3] =
    ["cannot fetch cluster info", "error validating peerURLs", "has already been bootstrapped"];
/// Everything of a member lies here.
pub const DATA_DIR: &str = "/data";
/// Where a member's store lies on its disk.
pub const STORE_DIR: &str = "/data/member/store";
/// Where its log lies.
pub const LOG_DIR: &str = "/data/member/log";
/// Where the checkpoint of the store's index does.
pub const INDEX_DIR: &str = "/data/member/index";

/// A member that stopped by itself.
#[derive(Clone, Debug)]
pub struct Exit {
    /// From 1.
    pub member: usize,
    pub life: u64,
    pub reason: String,
}

/// Who stopped by itself since the world last looked.
#[derive(Default)]
pub struct Exits {
    list: Mutex<Vec<Exit>>,
    bell: Notify,
}

impl Exits {
    fn push(&self, exit: Exit) {
        self.list.lock().unwrap_or_else(PoisonError::into_inner).push(exit);
        self.bell.notify_one();
    }

    pub fn take(&self) -> Vec<Exit> {
        std::mem::take(&mut *self.list.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Completes when there may be one.
    pub async fn rung(&self) {
        self.bell.notified().await;
    }
}

/// The stores of the members that run, for judges who look inside.
#[derive(Clone, Default)]
pub struct Stores(Arc<Mutex<BTreeMap<usize, Store>>>);

impl Stores {
    fn put(&self, number: usize, store: Store) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(number, store);
    }

    fn forget(&self, number: usize) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&number);
    }

    pub fn get(&self, number: usize) -> Option<Store> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Up,
    Paused,
    Down,
    /// Its disk is damaged for good: not started again, not expected to serve.
    Lost,
    /// Taken out of the cluster; the one that comes in its place is not there yet.
    Away,
}

struct Member {
    node: NodeHandle,
    state: State,
    life: Arc<AtomicU64>,
    /// Something was done to its disk in this life that a member may stop over.
    excused: bool,
    /// Its stored data rotted: it may stop in any life, and then stays away.
    damaged: bool,
    /// Its store alone did: it must come back with a whole one.
    decayed: bool,
    /// Since when it runs (virtual ns), if it does.
    since_ns: u64,
    /// It is being removed: it must stop by itself.
    leaves: bool,
    /// It came later, and joins this cluster, which runs; empty: it was there from the beginning.
    joins: Arc<Mutex<String>>,
    /// It is started with `--force-new-cluster` until it has started.
    forced: Arc<AtomicBool>,
    /// Its machine was brought back to the older release.
    older: Arc<AtomicBool>,
    /// Asks it to stop, if it has started.
    stop: Arc<Notify>,
}

/// All members, and the cables that join them and their clients.
pub struct Cluster {
    handle: Handle,
    members: Vec<Member>,
    pub cables: Cables,
    pub exits: Arc<Exits>,
    pub stores: Stores,
    /// Raft ids by number, from the product's own rule.
    pub ids: BTreeMap<u64, usize>,
    dice: Dice,
    /// Sentences about members that stopped with no reason that the world gave them.
    pub complaints: Vec<String>,
    /// When members were started, in that order.
    pub boots: Vec<(u64, usize)>,
}

/// The name of member `number` (from 1).
pub fn name(number: usize) -> String {
    format!("n{number}")
}

/// Where clients find member `number`.
pub fn client_url(number: usize) -> String {
    format!("{}://{}:{CLIENT_PORT}", secure::scheme(), name(number))
}

pub fn peer_url(number: usize) -> String {
    format!("{}://{}:{PEER_PORT}", secure::scheme(), name(number))
}

fn url(text: &str) -> Endpoint {
    text.parse().expect("URLs of the simulation are well formed")
}

/// Members of the cluster that begins.
fn begins(head: &Head) -> usize {
    if head.begins == 0 { head.members } else { head.begins }
}

/// What member `number` is started with.
fn config(head: &Head, number: usize) -> Config {
    let sizes = &head.sizes;
    let initial: Vec<String> =
        (1..=begins(head)).map(|other| format!("{}={}", name(other), peer_url(other))).collect();
    let mut config = Config {
        name: name(number),
        data_dir: PathBuf::from(DATA_DIR),
        listen_peer_urls: vec![url(&format!("{}://0.0.0.0:{PEER_PORT}", secure::scheme()))],
        listen_client_urls: vec![url(&format!("{}://0.0.0.0:{CLIENT_PORT}", secure::scheme()))],
        advertise_peer_urls: vec![url(&peer_url(number))],
        advertise_client_urls: vec![url(&client_url(number))],
        initial_cluster: initial.join(","),
        heartbeat_interval: Duration::from_millis(sizes.heartbeat_ms),
        election_timeout: Duration::from_millis(sizes.election_ms),
        snapshot_count: sizes.snapshot_count,
        snapshot_catchup_entries: sizes.catchup_entries,
        clock_drift_ppm: DRIFT_PPM,
        learners_max: 3,
        learner_reads: sizes.snapshot_count.is_multiple_of(2),
        ..Config::default()
    };
    // A connection through a cut must be given up within the run.
    config.http.keepalive_interval = Some(Duration::from_secs(2));
    config.http.keepalive_timeout = Duration::from_secs(2);
    // So do the clients, who ping every two seconds: none of them is cut off for it.
    config.http.ping_interval_min = Duration::from_secs(1);
    let page = u32::try_from(sizes.page_bytes).expect("a page is small");
    let bound = |drawn: u64, default: usize| if drawn > 0 { drawn as usize } else { default };
    let bounds = &mut config.bounds;
    bounds.peer_queue_items = bound(sizes.peer_queue_items, bounds.peer_queue_items);
    bounds.window_entries = bound(sizes.window_entries, bounds.window_entries);
    bounds.unsynced_bytes = bound(sizes.unsynced_bytes, bounds.unsynced_bytes);
    bounds.unapplied_bytes = 4 * bounds.unsynced_bytes as u64;
    config.log.page_size = page;
    config.log.segment_size = sizes.log_segment_bytes;
    config.log.cache_bytes = sizes.log_cache_bytes;
    if sizes.log_bytes > 0 {
        config.log.bytes_max = sizes.log_bytes;
    }
    config.store.page_size = page;
    config.store.segment_size = sizes.store_segment_bytes;
    config.store.cache_bytes = sizes.store_cache_bytes;
    config.store.commit_bytes = sizes.commit_bytes;
    config.store.commit_interval = Duration::from_millis(sizes.commit_ms);
    config.store.checkpoint_segment_size = sizes.index_segment_bytes;
    config.store.checkpoint_step_bytes = sizes.index_segment_bytes / 8;
    config.store.clean_interval = Duration::from_millis(sizes.clean_ms);
    if sizes.look_keys > 0 {
        config.store.look_keys = usize::try_from(sizes.look_keys).expect("few keys");
    }
    config.store.space_retry = SPACE_RETRY;
    if sizes.scrub_ms > 0 {
        config.store.scrub_interval = Duration::from_millis(sizes.scrub_ms);
    }
    // Watching is as small as the buffers beside it.
    config.watch = quorate::watch::Options {
        bytes_max: sizes.store_cache_bytes as usize,
        queue_items: sizes.commit_ms as usize / 10,
        readers: 1 + sizes.election_ms as usize % 3,
        slice_bytes: sizes.commit_bytes as usize / 8,
        reply_bytes_max: sizes.commit_bytes as usize / 4,
        progress_interval: Duration::from_millis(4 * sizes.election_ms),
    };
    // Six leases are many at this rate.
    config.snapshot_send_rate = 4 << 20;
    config.leases_ended_a_second = 10 * (1 + sizes.commit_ms as usize % 3);
    if sizes.catchup_entries.is_multiple_of(2) {
        config.features = Features::parse("LeaseCheckpoint=true").expect("there is such a feature");
        config.lease_checkpoint_interval = Duration::from_millis(sizes.election_ms);
    }
    config.quota_backend_bytes = sizes.quota_bytes as i64;
    config.auto_compaction = match sizes.retain {
        Retain::Everything => None,
        Retain::Revisions(revisions) => Some(Retention::Revisions(revisions as i64)),
        Retain::Period(ms) => Some(Retention::Periodic(Duration::from_millis(ms))),
    };
    if head.users > 0 {
        // The cheapest that there is, and logins that end within a run.
        (config.bcrypt_cost, config.auth_token_ttl) = (4, Duration::from_millis(8 * sizes.election_ms));
    }
    if secure::is_on() {
        secure::harden(&mut config);
    }
    let between = Duration::from_millis(sizes.compare_ms);
    config.checks =
        Checks { at_start: !between.is_zero(), interval: between, compact_hash_interval: between };
    config
}

/// The next release writes what only it knows, again and again: whether that may be is the product's to say.
async fn write_news(replica: Replica) {
    loop {
        pass(NEWS_EACH).await;
        let test = DowngradeVersionTestRequest { ver: NEXT_RELEASE.to_string() };
        let mut request = InternalRaftRequest { downgrade_version_test: Some(test), ..Default::default() };
        if replica.propose(&mut request).await.is_ok() {
            quorate::reached!("an entry of the next release");
        }
    }
}

/// One life of a member: from its start until it stops by itself (or is killed).
#[allow(clippy::too_many_arguments)]
async fn live(
    config: Config,
    number: usize,
    life: u64,
    seed: [u8; 32],
    exits: Arc<Exits>,
    stores: Stores,
    forced: Arc<AtomicBool>,
    stop: Arc<Notify>,
    has_news: bool,
) {
    let has_news = has_news && config.store.release == NEXT_RELEASE;
    let env = Env {
        disk: Arc::new(SimDisk::mount()),
        clock: Arc::new(SimClock::current()),
        rng: Rng::from_seed(seed),
    };
    note(|| format!("n{number} starts (life {life})"));
    let reason = match quorate::server::start(config, env).await {
        Ok(server) => {
            note(|| format!("n{number} is up"));
            forced.store(false, Relaxed);
            stores.put(number, server.replica().store().clone());
            let replica = server.replica();
            if has_news {
                drop(madsim::task::spawn(write_news(replica.clone())));
            }
            tokio::select! {
                biased;
                reason = server.failed() => reason,
                () = stop.notified() => {
                    server.stop().await;
                    STOPPED.to_owned()
                }
            }
        }
        Err(error) => format!("did not start: {error}"),
    };
    note(|| format!("n{number} stopped by itself: {reason}"));
    exits.push(Exit { member: number, life, reason });
    // The world kills what is left of it.
    std::future::pending::<()>().await;
}

impl Cluster {
    /// Starts every member.
    pub fn start(head: &Head, ids: BTreeMap<u64, usize>) -> Cluster {
        let handle = Handle::current();
        let (exits, stores) = (Arc::new(Exits::default()), Stores::default());
        let mut cables = Cables::default();
        let mut members = Vec::new();
        let [low, high] = head.sizes.latency_us.map(Duration::from_micros);
        cables.set_latency(low, high);
        for number in 1..=head.members {
            let ip = IpAddr::V4(Ipv4Addr::new(10, 0, 0, u8::try_from(number).expect("few members")));
            let life = Arc::new(AtomicU64::new(0));
            let (config, lives, told) = (config(head, number), life.clone(), exits.clone());
            let shown = stores.clone();
            let (scenario, seed) = (head.scenario.clone(), head.seed);
            let (joins, forced) = (Arc::<Mutex<String>>::default(), Arc::<AtomicBool>::default());
            let older = Arc::<AtomicBool>::default();
            let (joining, forcing, brought_back) = (joins.clone(), forced.clone(), older.clone());
            let stop = Arc::<Notify>::default();
            let stopping = stop.clone();
            let comes_down = head.comes_down;
            // From some life on it runs the next release.
            let upgraded = Dice::new(&format!("{scenario} release of member {number}"), seed).between(2, 5);
            let init = move || {
                let life = lives.fetch_add(1, Relaxed) + 1;
                let seed = Dice::new(&format!("{scenario} member {number} life {life}"), seed).seed();
                let mut config = config.clone();
                let initial = joining.lock().unwrap_or_else(PoisonError::into_inner).clone();
                // Nobody installs an old release on a new machine.
                if life >= upgraded || !initial.is_empty() || comes_down {
                    config.store.release = NEXT_RELEASE;
                }
                if brought_back.load(Relaxed) {
                    config.store.release = Release::OWN;
                }
                if !initial.is_empty() {
                    config.initial_cluster_state = ClusterState::Existing;
                    config.initial_cluster = initial;
                }
                config.force_new_cluster = forcing.load(Relaxed);
                let (forced, stop) = (forcing.clone(), stopping.clone());
                live(config, number, life, seed, told.clone(), shown.clone(), forced, stop, comes_down)
            };
            // The name must resolve before the first member starts.
            let node = handle.create_node().name(name(number)).ip(ip).init(init).build();
            if secure::is_on() {
                secure::equip(node.id());
            }
            cables.plug(Socket { name: name(number), id: node.id(), ip });
            ClockSim::get().set_drift(node.id(), head.sizes.drift_ppm.get(number - 1).copied().unwrap_or(0));
            let takes_part = number <= begins(head);
            if !takes_part {
                handle.kill(node.id());
            }
            members.push(Member {
                node,
                state: if takes_part { State::Up } else { State::Away },
                life,
                excused: false,
                damaged: false,
                decayed: false,
                since_ns: 0,
                leaves: false,
                joins,
                forced,
                older,
                stop,
            });
        }
        let dice = Dice::new(&format!("{} cluster", head.scenario), head.seed);
        let (complaints, boots) = (Vec::new(), Vec::new());
        Cluster { handle, members, cables, exits, stores, ids, dice, complaints, boots }
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn numbers(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.members.len()
    }

    fn member(&mut self, number: usize) -> &mut Member {
        &mut self.members[number - 1]
    }

    pub fn node(&self, number: usize) -> NodeId {
        self.members[number - 1].node.id()
    }

    pub fn state(&self, number: usize) -> State {
        self.members[number - 1].state
    }

    pub fn id_of(&self, number: usize) -> u64 {
        self.ids.iter().find(|(_, at)| **at == number).map_or(number as u64, |(id, _)| *id)
    }

    /// From now on in this life, the member may stop by itself.
    pub fn excuse(&mut self, number: usize) {
        self.member(number).excused = true;
    }

    /// As by SIGTERM.
    pub fn ask_to_stop(&mut self, number: usize) {
        self.member(number).stop.notify_waiters();
    }

    /// Kills a member that runs; `false` if it does not.
    pub fn kill(&mut self, number: usize, power: bool) -> bool {
        if !matches!(self.state(number), State::Up | State::Paused) {
            return false;
        }
        let id = self.node(number);
        if power {
            let keep = Keep::draw(&mut self.dice);
            note(|| format!("n{number} loses power: {keep:?}"));
            DiskSim::get().lose_power(id, keep);
        } else {
            note(|| format!("n{number} is killed"));
        }
        self.stores.forget(number);
        self.handle.kill(id);
        trace::probe(Probe::Ended { member: self.id_of(number) });
        self.member(number).state = State::Down;
        true
    }

    /// Machines that are off lose power too: whatever the last life had not synced is at risk.
    pub fn cut_power_while_down(&mut self, number: usize) {
        if self.state(number) == State::Down {
            let keep = Keep::draw(&mut self.dice);
            DiskSim::get().lose_power(self.node(number), keep);
        }
    }

    /// Starts a member that is down.
    pub fn boot(&mut self, number: usize) {
        if self.state(number) != State::Down {
            return;
        }
        let id = self.node(number);
        self.member(number).state = State::Up;
        // A disk that is in trouble still excuses the next life too; and one that is full may not
        // let a member start.
        self.member(number).excused = DiskSim::get().is_troubled(id) || DiskSim::get().is_full(id);
        self.member(number).since_ns = now_ns();
        self.boots.push((now_ns(), number));
        self.handle.restart(id);
    }

    /// Nobody starts its machine, whose disk stays as it is.
    pub fn switch_off(&mut self, number: usize) {
        self.kill(number, false);
        self.member(number).state = State::Away;
    }

    /// It may be started again.
    pub fn switch_on(&mut self, number: usize) {
        self.member(number).state = State::Down;
    }

    /// It is started with `--force-new-cluster` next.
    pub fn force(&mut self, number: usize) {
        self.member(number).forced.store(true, Relaxed);
    }

    /// Whether it still has to start with that.
    pub fn is_forced(&self, number: usize) -> bool {
        self.members[number - 1].forced.load(Relaxed)
    }

    /// The older release is installed on its machine.
    pub fn bring_back(&mut self, number: usize) {
        self.member(number).older.store(true, Relaxed);
    }

    /// It is to be removed while it runs.
    pub fn let_go(&mut self, number: usize) {
        self.member(number).leaves = true;
    }

    /// The member is none any more, and its disk is gone.
    pub fn take_away(&mut self, number: usize) {
        self.kill(number, false);
        DiskSim::get().forget(self.node(number), Path::new(DATA_DIR));
        let member = self.member(number);
        (member.state, member.leaves) = (State::Away, true);
    }

    /// Another member starts in its place, under a new id, with what it was told of the cluster.
    pub fn bring(&mut self, number: usize, id: u64, initial: String) {
        self.ids.retain(|_, other| *other != number);
        self.ids.insert(id, number);
        let member = self.member(number);
        (member.state, member.leaves) = (State::Down, false);
        *member.joins.lock().unwrap_or_else(PoisonError::into_inner) = initial;
        self.boot(number);
    }

    pub fn pause(&mut self, number: usize) -> bool {
        let runs = self.state(number) == State::Up;
        if runs {
            note(|| format!("n{number} is paused"));
            self.handle.pause(self.node(number));
            self.member(number).state = State::Paused;
        }
        runs
    }

    pub fn resume(&mut self, number: usize) {
        if self.state(number) == State::Paused {
            note(|| format!("n{number} goes on"));
            self.handle.resume(self.node(number));
            self.member(number).state = State::Up;
            self.member(number).since_ns = now_ns();
        }
    }

    /// Since when a member has been running without a break.
    pub fn running_since_ns(&self, number: usize) -> Option<u64> {
        (self.state(number) == State::Up).then(|| self.members[number - 1].since_ns)
    }

    /// A member's store as it is from inside; `None` if it does not run.
    pub fn look_inside(&self, number: usize, revision: i64) -> JoinHandle<Option<Result<Records, String>>> {
        let store = self.stores.get(number);
        self.members[number - 1].node.spawn(async move {
            match store {
                Some(store) => Some(inside::records(&store, revision).await),
                None => None,
            }
        })
    }

    /// Its stored data is damaged: it may serve on, or stop over that and stay away.
    pub fn damage(&mut self, number: usize) {
        self.member(number).damaged = true;
    }

    /// Its store rots: it may begin anew over that, and nothing else.
    pub fn decay(&mut self, number: usize) {
        self.member(number).decayed = true;
    }

    /// Members that have all their data, and so must serve once everything heals.
    pub fn whole(&self) -> Vec<usize> {
        let is_whole = |number: &usize| {
            let member = &self.members[number - 1];
            !member.damaged && member.state != State::Away
        };
        self.numbers().filter(is_whole).collect()
    }

    /// Clears away a member that stopped by itself; `false` if that life had ended anyway.
    pub fn bury(&mut self, exit: &Exit) -> bool {
        let id = self.node(exit.member);
        let member = self.member(exit.member);
        if member.life.load(Relaxed) != exit.life || !matches!(member.state, State::Up | State::Paused) {
            return false;
        }
        if exit.reason == REPAIRED && (member.decayed || member.damaged) {
            quorate::reached!("a repaired member began anew");
            return self.kill(exit.member, false);
        }
        let damaged = member.damaged;
        let excused = member.excused || exit.reason == STOPPED;
        // Its disk may have become full while it was about to start.
        let left = member.leaves && exit.reason.ends_with(REMOVED);
        let asked_in_vain = !member.joins.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
            && NOT_JOINED.iter().any(|text| exit.reason.contains(text));
        let found_no_room = exit.reason.starts_with("did not start") && DiskSim::get().is_full(id);
        let too_old = exit.reason.contains(TOO_OLD) && member.older.swap(false, Relaxed);
        if too_old {
            // It had not stored yet what the others agreed on: the next release has to go on for a while.
            quorate::reached!("an older release refused to start");
        }
        if !excused && !found_no_room && !damaged && !left && !asked_in_vain && !too_old {
            let Exit { member, reason, .. } = exit;
            self.complaints
                .push(format!("member n{member} stopped by itself though its disk was fine: {reason}"));
        }
        let stopped = self.kill(exit.member, false);
        if left {
            quorate::reached!("a removed member stopped by itself");
            self.member(exit.member).state = State::Away;
            return false;
        }
        if damaged {
            quorate::reached!("a damaged member stopped");
            self.member(exit.member).state = State::Lost;
        }
        stopped
    }

    /// Ends every member.
    pub fn end(&mut self) {
        for number in self.numbers() {
            self.kill(number, false);
        }
    }
}
