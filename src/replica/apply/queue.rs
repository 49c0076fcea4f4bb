//! Between the raft loop and the applier: work one way, word of what was done the other.
//!
//! Both ways are queues that never make their writer wait. Work is bounded by the credit of
//! [`super::log_view`]; reports are merged into one.

use crate::{
    machine::Entry,
    store::{Incoming, Position},
};
use quorate_proto::raftpb;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};
use tokio::sync::{Notify, oneshot};

/// What the applier is to do next.
#[derive(Debug)]
pub enum Work {
    /// Committed and durable here, in order.
    Entries(Vec<Entry>),
    /// Replace the state; answers with the position it then has.
    Install { incoming: Box<Incoming>, answer: oneshot::Sender<Result<Position, String>> },
    /// Commit what is applied and end.
    Stop,
}

/// Work for the applier.
#[derive(Default)]
pub struct ApplyQueue {
    work: Mutex<VecDeque<Work>>,
    wake: Notify,
}

impl ApplyQueue {
    pub fn push(&self, work: Work) {
        self.work.lock().expect("no panic while the queue is locked").push_back(work);
        self.wake.notify_one();
    }

    pub fn try_pop(&self) -> Option<Work> {
        self.work.lock().expect("no panic while the queue is locked").pop_front()
    }

    /// Whether the last word is there: nothing follows it.
    pub fn ends(&self) -> bool {
        let work = self.work.lock().expect("no panic while the queue is locked");
        matches!(work.back(), Some(Work::Stop))
    }

    /// Drops everything that waits: the member ends without it.
    pub fn clear(&self) {
        self.work.lock().expect("no panic while the queue is locked").clear();
    }

    /// Completes when work may be there.
    pub async fn more(&self) {
        self.wake.notified().await;
    }
}

/// What the applier has done since the loop last looked.
#[derive(Debug, Default)]
pub struct Report {
    /// Applied up to here; 0 = nothing new.
    pub index: u64,
    pub entries: usize,
    pub bytes: usize,
    /// Conf changes with their indexes; `None` where the change was refused.
    pub changes: Vec<(u64, Option<raftpb::ConfChange>)>,
    /// Set when the store has committed.
    pub durable: Option<Position>,
    /// The member must stop.
    pub failed: Option<String>,
    /// The loop waits for entries to be applied.
    is_awaited: bool,
}

/// The merged report.
pub struct Reports {
    report: Mutex<Report>,
    wake: Arc<Notify>,
}

impl Reports {
    pub fn new(wake: Arc<Notify>) -> Reports {
        Reports { report: Mutex::default(), wake }
    }

    fn locked(&self) -> MutexGuard<'_, Report> {
        self.report.lock().expect("no panic while the report is locked")
    }

    /// That entries were applied, and no more, the loop finds at its next turn: to wake a thread costs as much as a put.
    pub fn add(&self, merge: impl FnOnce(&mut Report)) {
        let mut report = self.locked();
        merge(&mut report);
        let Report { index, changes, durable, failed, is_awaited, .. } = &*report;
        let is_urgent =
            (*is_awaited && *index > 0) || !changes.is_empty() || durable.is_some() || failed.is_some();
        drop(report);
        if is_urgent {
            self.wake.notify_one();
        }
    }

    /// Wakes the loop for whatever is applied, until it has taken the report.
    pub fn await_more(&self) {
        self.add(|report| report.is_awaited = true);
    }

    pub fn take(&self) -> Report {
        std::mem::take(&mut self.locked())
    }
}
