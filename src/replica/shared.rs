//! What a member's parts share: what the handle reads, the loop writes.

use super::{
    clients::{
        read_index::Readers,
        waiters::{RequestIds, Waiters},
    },
    errors::ProposeError,
    inbox::{Inbox, Input, NotTaken},
    options::{Bounds, Observer},
};
use crate::{
    env::{Env, disk::Lock, net::Connector},
    log,
    members::release::Release,
    store::Store,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{Notify, oneshot, watch};

/// N3: how long a proposal or a round of reads may take.
pub fn request_timeout(election_timeout: Duration) -> Duration {
    Duration::from_secs(5) + 2 * election_timeout
}

/// N4: entries that are committed and not applied; beyond it requests are refused.
pub const BEHIND_MAX: u64 = 5_000;

/// What a member says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub member_id: u64,
    pub cluster_id: u64,
    pub term: u64,
    /// 0 = none known.
    pub leader: u64,
    pub commit: u64,
    pub applied: u64,
    pub is_learner: bool,
    pub leader_changes: u64,
    pub proposals_pending: u64,
    pub proposals_failed: u64,
    /// Rounds of read indexes that were late, and that came to nothing.
    pub reads_late: u64,
    pub reads_failed: u64,
    /// Beats that this member sent late while it led.
    pub beats_late: u64,
}

/// The parts that end, each a bit of [`Shared::ended`].
#[derive(Clone, Copy)]
pub enum Part {
    Loop = 1,
    Applier = 2,
    Log = 4,
    Listeners = 8,
}

const ALL_ENDED: u8 = Part::Loop as u8 | Part::Applier as u8 | Part::Log as u8 | Part::Listeners as u8;

/// Numbers that the loop publishes after each turn.
#[derive(Default)]
pub struct Published {
    pub term: AtomicU64,
    pub commit: AtomicU64,
    /// Of the log.
    pub last_index: AtomicU64,
    pub leader_changes: AtomicU64,
    /// As of the last entry that is applied: written by who applies.
    pub is_learner: Arc<AtomicBool>,
    pub proposals_failed: AtomicU64,
    pub reads_asked_again: AtomicU64,
    pub reads_failed: AtomicU64,
    pub beats_late: AtomicU64,
}

pub struct Shared {
    pub env: Env,
    pub member_id: u64,
    pub cluster_id: u64,
    pub request_timeout: Duration,
    pub request_bytes_max: u64,
    pub connector: Connector,
    pub frame_bytes_max: u32,
    pub bounds: Bounds,
    pub store: Store,
    pub log_space: log::Space,
    /// What this member runs.
    pub release: Release,
    /// What others run, as they said when they dialled last.
    pub releases: Mutex<BTreeMap<u64, Release>>,
    pub waiters: Arc<Waiters>,
    pub ids: RequestIds,
    pub readers: Readers,
    pub inbox: Arc<Inbox>,
    /// Wakes the loop.
    pub wake: Arc<Notify>,
    pub published: Published,
    pub metrics: Arc<dyn Observer>,
    pub leader: watch::Sender<u64>,
    /// The term that this member leads in; 0: it does not.
    pub reign: watch::Sender<u64>,
    pub stopping: AtomicBool,
    pub failure: watch::Sender<Option<String>>,
    /// Why this member serves nobody any more, though it runs.
    pub out_of_service: watch::Sender<Option<Arc<str>>>,
    /// Why such a member has no more reason to run.
    pub after_rot: watch::Sender<Option<String>>,
    pub ended: watch::Sender<u8>,
    /// Held until the last part has ended.
    pub lock: Mutex<Option<Box<dyn Lock>>>,
}

impl Shared {
    pub fn releases(&self) -> MutexGuard<'_, BTreeMap<u64, Release>> {
        self.releases.lock().expect("no panic while the releases are locked")
    }

    /// The member cannot go on; the first reason stands.
    pub fn fail(&self, reason: String) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                tracing::error!(member_id = %format_args!("{:x}", self.member_id), error = reason, "the member stops");
                *failure = Some(reason);
            }
            first
        });
    }

    pub fn part_ended(&self, part: Part) {
        self.ended.send_modify(|ended| {
            *ended |= part as u8;
            if *ended == ALL_ENDED {
                // Before anybody hears of it: who waited for the end may start the next one at once.
                *self.lock.lock().expect("no panic while the lock is held") = None;
            }
        });
    }

    /// Completes when every part has ended.
    pub async fn all_ended(&self) {
        let mut ended = self.ended.subscribe();
        // The sender lives in self.
        let _ = ended.wait_for(|ended| *ended == ALL_ENDED).await;
    }

    /// Completes when the loop has ended: nothing more happens here.
    pub async fn loop_ended(&self) {
        let mut ended = self.ended.subscribe();
        let _ = ended.wait_for(|ended| ended & Part::Loop as u8 != 0).await;
    }

    /// See [`super::Replica::transfer_leadership`].
    pub async fn transfer_leadership(&self, target: u64, within: Duration) -> Result<(), ProposeError> {
        let (answer, begun) = oneshot::channel();
        let mut leader = self.leader.subscribe();
        self.inbox.push(Input::Transfer { target, answer }).map_err(|not_taken| match not_taken {
            NotTaken::Full => ProposeError::TooManyRequests,
            NotTaken::Closed => ProposeError::Stopped,
        })?;
        let handed_over = async {
            if !begun.await.map_err(|_| ProposeError::Stopped)? && target == 0 {
                return Ok(());
            }
            let own = self.member_id;
            // Somebody else may have won the election: whoever names a member wants that one to lead.
            let leads =
                |leader: &u64| if target == 0 { *leader != own && *leader != 0 } else { *leader == target };
            leader.wait_for(leads).await.map_err(|_| ProposeError::Stopped)?;
            crate::reached!("leadership transferred");
            Ok(())
        };
        tokio::select! {
            biased;
            result = handed_over => result,
            () = self.env.clock.sleep(within) => Err(ProposeError::Timeout),
        }
    }

    /// See [`super::Replica::stop`].
    pub async fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.inbox.push_always(Input::Stop);
        self.all_ended().await;
    }

    /// Whether apply is so far behind that new requests are refused.
    pub fn is_behind(&self) -> bool {
        let commit = self.published.commit.load(Ordering::Relaxed);
        commit.saturating_sub(self.store.applied_index()) > BEHIND_MAX
    }

    /// Whether what grows the store may enter: log and store hold what deletes and cleaning need.
    pub fn has_reserve(&self) -> bool {
        self.store.has_reserve() && self.log_space.has_reserve()
    }

    pub fn status(&self) -> Status {
        let published = &self.published;
        Status {
            member_id: self.member_id,
            cluster_id: self.cluster_id,
            term: published.term.load(Ordering::Relaxed),
            leader: *self.leader.borrow(),
            commit: published.commit.load(Ordering::Relaxed),
            applied: self.store.applied_index(),
            is_learner: published.is_learner.load(Ordering::Relaxed),
            leader_changes: published.leader_changes.load(Ordering::Relaxed),
            proposals_pending: self.waiters.len() as u64,
            proposals_failed: published.proposals_failed.load(Ordering::Relaxed),
            reads_late: published.reads_asked_again.load(Ordering::Relaxed),
            reads_failed: published.reads_failed.load(Ordering::Relaxed),
            beats_late: published.beats_late.load(Ordering::Relaxed),
        }
    }
}
