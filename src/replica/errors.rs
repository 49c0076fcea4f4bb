//! Why a start, a proposal or a read failed. `api` maps each to its text on the wire.

use crate::machine::Refusal;
use crate::store;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    Log(#[from] crate::log::Error),
    #[error("data directory is in use by another process: {0}")]
    Locked(PathBuf),
    /// A peer knows this member as started.
    #[error("member {0:x} has already been bootstrapped")]
    AlreadyBootstrapped(u64),
    /// There is rot in the store, and no other member to ask for a whole one.
    #[error("{0}")]
    Rot(String),
    #[error("{0}")]
    Other(String),
}

/// A member holds less than it has promised; both are (term, last entry).
#[derive(Debug, thiserror::Error)]
#[error(
    "the data directory is older than its member, as if restored from an old copy: it ends at entry {} in term {}, \
     and the member has acknowledged entry {} in term {}: remove the whole directory and replace the member",
    held.1, held.0, promised.1, promised.0
)]
pub struct Forgot {
    pub held: (u64, u64),
    pub promised: (u64, u64),
}

/// Why a proposal failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// It is more than this release knows, or that of some member: it never enters the log.
    #[error("the request is not known to the release of every member")]
    NotServed,
    /// A learner that is to be promoted lacks more than a tenth of what the leader has.
    #[error("can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    #[error("too many learner members in cluster")]
    TooManyLearners,
    #[error("request is too large")]
    TooLarge,
    #[error("too many requests")]
    TooManyRequests,
    /// It would grow the store, and the disk has no room (here or on the leader).
    #[error("no space left on the disk")]
    NoSpace,
    /// No answer in time; may or may not be applied later.
    #[error("request timed out")]
    Timeout,
    /// As Timeout, and a leader was lost meanwhile.
    #[error("request timed out, possibly due to previous leader failure")]
    TimeoutLeaderLost,
    /// No leader was known for the whole time: certainly not proposed.
    #[error("no leader for the whole time")]
    NoLeader,
    #[error("server stopped")]
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    #[error("leader changed")]
    LeaderChanged,
    #[error("request timed out")]
    Timeout,
    #[error("server stopped")]
    Stopped,
}
