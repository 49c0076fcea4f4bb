//! The raft loop: the one task that owns the raft state.
//!
//! A turn takes what came in (words of the log's writer, of the applier, everything in the inbox),
//! then handles raft's ready: new entries and votes go to the log's writer, committed entries to
//! the applier, messages to the peers.
//!
//! Promises: what says that this member holds something (votes, acknowledgements) leaves only
//! after the writer said it is durable; a leader's appends leave at once, beside its own sync, except
//! where its very vote is not durable yet; a lone voter commits by its own sync (I4). Nothing here
//! waits for another queue to drain (I10): only for work, and for a snapshot that is installed.
//! **Never** does I/O and never knows what an entry means.

use super::{
    configuration::Configuration,
    holds::Holds,
    install::Late,
    log_view::LogView,
    persistence::Persistence,
    ready::{Durability, Unsent},
    retention::Retention,
    roles::Roles,
    sight::Sight,
    tick::{Alarm, Ticker, tick},
};
use crate::replica::{
    apply::queue::{ApplyQueue, Reports, Work},
    clients::{
        proposals::{Parked, Proposal},
        read_index::ReadRounds,
    },
    errors::StartError,
    inbox::Input,
    options::{Bounds, Options},
    peers::set::PeerSet,
    removal,
    shared::Shared,
    snapshots::send::SnapshotDesk,
    wire::message::{self, MESSAGE_BYTES_MAX},
};
use crate::{
    env::{Moment, task},
    log::Log,
    members::REMOVED,
    store::Position,
};
use raft::{Config, INVALID_ID, RawNode, StateRole};
use std::{
    collections::{BTreeSet, VecDeque},
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};

/// Appends under way to one follower.
const INFLIGHT_MAX: usize = 256;
/// Entries in one of them, unless a single one is longer: together no more than a follower takes unsynced.
const APPEND_BYTES_MAX: u64 = (Bounds::PRODUCT.unsynced_bytes / INFLIGHT_MAX) as u64;
const _: () = assert!(APPEND_BYTES_MAX <= MESSAGE_BYTES_MAX, "a frame holds an append");
/// Entries of a leader that are not committed; beyond it proposals are refused.
pub(super) const UNCOMMITTED_BYTES_MAX: u64 = 128 << 20;
/// Committed entries in one ready.
pub(super) const COMMITTED_BYTES_MAX: u64 = 4 << 20;
/// Reads from disk for followers and apply at a time.
pub(super) const FETCHES_MAX: usize = 16;
/// Bytes of one such read.
pub(super) const FETCH_BYTES_MAX: u64 = 4 << 20;
/// Turns in a row without giving other tasks of the thread a chance.
const TURNS_MAX: u32 = 64;

/// What the loop is made of.
pub struct Parts {
    /// Where the identity lies.
    pub dir: PathBuf,
    pub shared: Arc<Shared>,
    pub view: LogView,
    pub log: Log,
    pub peers: Arc<PeerSet>,
    pub desk: SnapshotDesk,
    pub queue: Arc<ApplyQueue>,
    pub reports: Arc<Reports>,
    pub persistence: Arc<Persistence>,
    /// The store's durable position.
    pub position: Position,
    /// Below this commit index the member has no voice: see [`crate::replica::boot::first_start`].
    pub voice_from: u64,
}

pub struct RaftLoop {
    pub(super) parts: Parts,
    pub(super) node: RawNode<LogView>,
    pub(super) reads: ReadRounds,
    pub(super) parked: Parked,
    /// Proposals that were gathered, and their bytes.
    pub(super) batch: Vec<Proposal>,
    pub(super) batch_bytes: usize,
    /// When the last batch went.
    pub(super) flushed: Moment,
    /// Wakes the loop to flush.
    pub(super) flush_alarm: Alarm,
    /// Wakes it to begin a round of reads.
    pub(super) reads_alarm: Alarm,
    pub(super) ticker: Ticker,
    pub(super) durability: Durability,
    pub(super) roles: Roles,
    pub(super) sight: Sight,
    pub(super) configuration: Configuration,
    pub(super) retention: Retention,
    /// Applied as the applier reported it; raft is told no more than it holds durable.
    pub(super) applied: u64,
    pub(super) fetching: BTreeSet<u64>,
    pub(super) unsent: Unsent,
    pub(super) late: Option<Late>,
    pub(super) retry_parked: bool,
    pub(super) stop_asked: bool,
}

impl RaftLoop {
    pub fn new(parts: Parts, options: &Options) -> Result<RaftLoop, StartError> {
        let shared = &parts.shared;
        let election_ticks =
            (options.election_timeout.as_nanos() / options.heartbeat_interval.as_nanos()).max(2) as u32;
        let config = Config {
            id: shared.member_id,
            election_tick: election_ticks as usize,
            heartbeat_tick: 1,
            applied: parts.position.index,
            max_size_per_msg: APPEND_BYTES_MAX,
            max_inflight_msgs: INFLIGHT_MAX,
            check_quorum: true,
            pre_vote: options.pre_vote,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: COMMITTED_BYTES_MAX,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, parts.view.clone(), &logger)
            .map_err(|error| StartError::Other(format!("cannot start raft: {error}")))?;
        let conf_state = message::conf_state_from_wire(&parts.position.conf_state);
        if parts.position.index > 0 {
            parts.log.offer_snapshot(parts.position.index, parts.position.term, conf_state.clone());
        }
        let hard_state = node.raft.hard_state();
        let now = shared.env.clock.now();
        Ok(RaftLoop {
            reads: ReadRounds::new(shared.member_id, &shared.env.rng, shared.request_timeout),
            parked: Parked::default(),
            batch: Vec::new(),
            batch_bytes: 0,
            flushed: now,
            flush_alarm: Alarm::default(),
            reads_alarm: Alarm::default(),
            ticker: Ticker {
                heartbeat: options.heartbeat_interval,
                election_ticks,
                next: now + options.heartbeat_interval,
                stalled: 0,
                ticks: 0,
            },
            durability: Durability {
                unsynced: VecDeque::new(),
                unsynced_bytes: 0,
                // The bootstrap may have taken tickets.
                last_ticket: parts.persistence.upto().map_err(StartError::Other)?,
                durable_ticket: parts.persistence.upto().map_err(StartError::Other)?,
                voted: (hard_state.term, hard_state.vote),
                hold_until: 0,
                parting: 0,
            },
            roles: Roles {
                role: StateRole::Follower,
                committed: (hard_state.commit, 0),
                settles: None,
                new_until: now,
            },
            sight: Sight::default(),
            configuration: Configuration {
                conf_state,
                removed: shared.store.members().removed,
                learners_max: options.learners_max,
                restored: 0,
            },
            retention: Retention {
                snapshot_count: options.snapshot_count.max(1),
                catchup_entries: options.catchup_entries,
                bytes_max: options.log.bytes_bound(),
                compacted_at: parts.position.index,
                holds: Holds::default(),
            },
            applied: parts.position.index,
            fetching: BTreeSet::new(),
            unsent: Unsent::default(),
            late: None,
            retry_parked: false,
            stop_asked: false,
            node,
            parts,
        })
    }

    /// Runs until told to stop or until the member cannot go on.
    pub async fn run(mut self) {
        drop(task::spawn(tick(self.parts.shared.clone(), self.ticker.heartbeat)));
        let end = self.live().await;
        let shared = self.parts.shared.clone();
        let failed = end.is_err();
        if let Err(reason) = end {
            if reason == REMOVED {
                removal::remember(&*shared.env.disk, &self.parts.dir).await;
            }
            shared.fail(reason);
        }
        shared.stopping.store(true, Ordering::Release);
        shared.inbox.close();
        self.reads.close();
        shared.waiters.close();
        self.parts.peers.stop();
        if failed {
            self.parts.queue.clear();
        }
        self.parts.queue.push(Work::Stop);
        crate::probe!(crate::env::trace::Probe::Ended { member: shared.member_id });
        shared.reign.send_replace(0);
        shared.leader.send_replace(INVALID_ID);
    }

    async fn live(&mut self) -> Result<(), String> {
        if self.is_sole_voter() {
            // Nobody else can win: no reason to wait for an election timeout.
            crate::reached!("single voter campaign");
            self.node.campaign().map_err(|error| error.to_string())?;
        }
        self.publish();
        let mut inputs = VecDeque::new();
        let mut turns = 0;
        loop {
            self.take_persisted()?;
            self.take_applied()?;
            self.parts.shared.inbox.drain(&mut inputs);
            while let Some(input) = inputs.pop_front() {
                match input {
                    Input::Snapshot { message, incoming, answer } => {
                        self.flush_proposals();
                        self.take_snapshot(message, incoming, answer).await?;
                    }
                    input => self.take(input)?,
                }
            }
            if self.stop_asked {
                return Ok(());
            }
            self.take_late_snapshot().await?;
            if !self.gathers() {
                self.flush_proposals();
            }
            self.tick_if_due();
            self.ask_to_lead()?;
            loop {
                self.retry_parked();
                self.ask_read_index();
                self.cycle(None).await?;
                // A new leader, or its first commit: what waited for it goes in the same turn.
                if !self.retry_parked && !self.reads.is_pending(self.parts.shared.env.clock.now()) {
                    break;
                }
            }
            self.gather_reads();
            self.fetch_wanted();
            // What is still ready waits for credit.
            if self.roles.settles.is_some() || self.node.has_ready() {
                self.parts.reports.await_more();
            }
            self.publish();
            self.check();
            turns += 1;
            if turns % TURNS_MAX == 0 {
                task::yield_now().await;
            }
            self.parts.shared.wake.notified().await;
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// 0 = none known.
    pub(super) fn leader(&self) -> u64 {
        self.node.raft.leader_id
    }

    pub(super) fn is_sole_voter(&self) -> bool {
        self.node.raft.prs().is_singleton() && self.node.raft.promotable()
    }

    /// Takes the applier's report: credit, conf changes, progress, and the durable mark, to which
    /// the log may be compacted.
    fn take_applied(&mut self) -> Result<(), String> {
        let report = self.parts.reports.take();
        if let Some(error) = report.failed {
            return Err(error);
        }
        self.parts.view.applied(report.entries, report.bytes);
        for (index, change) in report.changes {
            if index > self.configuration.restored {
                self.change_configuration(index, change)?;
            }
        }
        if report.index > self.applied {
            self.applied = report.index;
            self.advance_applied();
            let settled = self.roles.settles.take_if(|commit| *commit <= report.index).is_some();
            if settled && self.parts.shared.waiters.terms_settled() > 0 {
                crate::reached!("proposals went with their leader");
            }
        }
        if let Some(position) = report.durable {
            self.durable(&position);
        }
        Ok(())
    }

    fn ask_read_index(&mut self) {
        let now = self.parts.shared.env.clock.now();
        if let Some(context) = self.reads.due(now, self.leader(), self.parts.shared.readers.distance()) {
            self.node.read_index(context);
        }
    }

    /// Reads that come while no round can begin wake nobody: the end of the round under way does, or
    /// an alarm.
    fn gather_reads(&mut self) {
        let opens = self.reads.opens();
        if let Some(at) = opens {
            crate::reached!("reads gathered");
            self.reads_alarm.set(&self.parts.shared, at);
        }
        self.parts.shared.inbox.gather_reads(opens.is_some() || self.reads.is_under_way());
    }
}
