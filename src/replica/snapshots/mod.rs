//! Whole state, from who leads to a member that fell behind, and from anybody to one whose store rots.
//!
//! **Invariants.** The index that a snapshot names is the one its pages end with; one comes in at a
//! time, one goes to each peer at a time; raft hears of every end.

mod pages;
pub mod receive;
pub mod repair;
pub mod send;

pub use pages::Failure;

use crate::{
    env::{Clock, Moment},
    replica::options::{Observer, Step, Traffic, Way},
};
use std::{sync::Arc, time::Duration};

/// For so long after its connection broke, a snapshot goes on where it was.
const RESUME_WITHIN: Duration = Duration::from_secs(30);
/// Refusals that both ends know.
const BUSY: &str = "another snapshot is coming in";
const NOT_KEPT: &str = "nothing is kept of that snapshot";

/// A snapshot on its way, as metrics see it: dropped before it arrived, it failed.
struct Passage {
    peer: u64,
    way: Way,
    metrics: Arc<dyn Observer>,
    clock: Arc<dyn Clock>,
    began: Moment,
    arrived: bool,
}

impl Passage {
    fn begin(peer: u64, way: Way, metrics: &Arc<dyn Observer>, clock: &Arc<dyn Clock>) -> Passage {
        metrics.passed(peer, Traffic::Snapshot(way, Step::Begun));
        let (metrics, clock) = (metrics.clone(), clock.clone());
        Passage { peer, way, began: clock.now(), metrics, clock, arrived: false }
    }

    fn arrived(mut self) {
        self.arrived = true;
    }
}

impl Drop for Passage {
    fn drop(&mut self) {
        let step = match self.arrived {
            true => Step::Arrived(self.clock.now().since(self.began).as_secs_f64()),
            false => Step::Failed,
        };
        self.metrics.passed(self.peer, Traffic::Snapshot(self.way, step));
    }
}
