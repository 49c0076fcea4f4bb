//! What happens in one seed, as data: each operation and each fault with its virtual time.
//!
//! Promises: (scenario, seed) draws the same plan on every machine; a plan can
//! be printed, stored, cut down line by line and run again. What only the run
//! can know (a revision seen last, who leads) is named by relation.
//! **Never** runs anything.

mod draw;

pub use draw::beginning;

use serde::{Deserialize, Serialize};
use std::fmt::Write;

/// A plan. Stored as JSON, one line for the head and one for each event.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub head: Head,
    /// By time, then by id.
    pub ops: Vec<Planned>,
    /// By time.
    pub faults: Vec<PlannedFault>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Head {
    pub scenario: String,
    pub seed: u64,
    /// Machines for members.
    pub members: usize,
    /// So many of them are the cluster when it begins; 0: all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub begins: usize,
    pub clients: usize,
    /// Everything heals here.
    pub heal_ms: u64,
    /// After the healing, how long until every member must serve.
    pub liveness_ms: u64,
    pub sizes: Drawn,
    /// Kinds of faults that this seed has.
    pub kinds: Vec<String>,
    /// At the end every member is killed and started once more, and judged again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restart: bool,
    /// Clients are so many users, whose rights change; 0: nobody need log in.
    #[serde(default, skip_serializing_if = "is_default")]
    pub users: usize,
    /// Everybody speaks TLS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub secure: bool,
    /// Members run the next release from their beginning, and are brought back to this one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub comes_down: bool,
}

/// Who a client is (from 0); those behind the plan's are root.
pub fn user_of(client: u32, clients: usize, users: usize) -> Option<String> {
    match users {
        0 => None,
        _ if client as usize >= clients => Some("root".to_owned()),
        users => Some(format!("u{}", client as usize % users)),
    }
}

/// Sizes of this seed.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Drawn {
    pub heartbeat_ms: u64,
    pub election_ms: u64,
    pub snapshot_count: u64,
    pub catchup_entries: u64,
    pub page_bytes: u64,
    pub log_segment_bytes: u64,
    pub log_cache_bytes: u64,
    pub store_segment_bytes: u64,
    pub store_cache_bytes: u64,
    pub commit_bytes: u64,
    pub commit_ms: u64,
    /// Of the index's checkpoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub index_segment_bytes: u64,
    /// Between two looks at how much of the store is dead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clean_ms: u64,
    /// How long a pass of the scrubber takes; 0: the product's default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scrub_ms: u64,
    /// 0: the product's default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub quota_bytes: u64,
    /// 0: the product's default; so the next two.
    #[serde(default, skip_serializing_if = "is_default")]
    pub peer_queue_items: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub window_entries: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub unsynced_bytes: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub retain: Retain,
    /// From which size on the log is compacted; 0: the product's default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub log_bytes: u64,
    /// How often members compare their hashes; 0: never.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compare_ms: u64,
    /// Keys that one look at the state goes over; 0: the product's default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub look_keys: u64,
    pub latency_us: [u64; 2],
    /// Parts in a million for each member.
    pub drift_ppm: Vec<i64>,
}

/// What members compact by themselves.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Retain {
    #[default]
    Everything,
    /// So many revisions stay.
    Revisions(u64),
    /// So many milliseconds stay.
    Period(u64),
}

/// What time does to bytes that lie on a disk.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Decay {
    /// A bit is not what it was.
    Bit,
    /// A sector is anything.
    Sector,
    /// A sector holds what another one holds: a write that landed there.
    Stray,
    /// A sector that the medium does not give back.
    Lost,
}

/// A directory of a member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    Log,
    Store,
    Index,
}

/// How a member that is added comes to vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Joins {
    Votes,
    /// It learns, until an operator promotes it.
    Promoted,
    /// It learns, until it has been well for so many seconds.
    ByItself(u32),
    /// It learns, until it takes the place of a voter.
    Inherits,
}

/// One operation.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Planned {
    pub at_ms: u64,
    pub id: u64,
    pub client: u32,
    /// A raw channel to this member (from 1); `None`: the client library chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<usize>,
    pub ask: Ask,
}

/// Which revision.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum At {
    /// So far below the newest one that this client saw.
    Back(i64),
    Exactly(i64),
    /// So far below the last compaction that this client asked for.
    Compacted(i64),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Span {
    pub key: String,
    /// Empty: one key. Else where it ends, as in the API.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub end: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Read {
    #[serde(flatten)]
    pub span: Span,
    #[serde(default, skip_serializing_if = "is_default")]
    pub serializable: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub at: Option<At>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub limit: i64,
    /// Numbers of the API.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sort_order: i32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub sort_target: i32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub keys_only: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub count_only: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_mod: Option<At>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_mod: Option<At>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub min_create: Option<At>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_create: Option<At>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Store {
    pub key: String,
    pub value: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub prev_kv: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignore_value: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignore_lease: bool,
    /// 0: none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lease: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Erase {
    #[serde(flatten)]
    pub span: Span,
    #[serde(default, skip_serializing_if = "is_default")]
    pub prev_kv: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Against {
    /// The mod revision that this client saw last for the key (0 if none).
    SeenMod,
    /// The value that this client saw last for the key (empty if none).
    SeenValue,
    Version(i64),
    Create(At),
    Mod(At),
    Value(String),
    Lease(i64),
    /// No member of the union (T10).
    Nothing(i32),
    /// A version, whatever the target, known or not (T10).
    Misfit(i32),
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Test {
    #[serde(flatten)]
    pub span: Span,
    /// Number of the API: equal, greater, less, not equal.
    pub result: i32,
    pub against: Against,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Branches {
    #[serde(default, rename = "if")]
    pub tests: Vec<Test>,
    #[serde(default)]
    pub then: Vec<Ask>,
    #[serde(default, rename = "else")]
    pub otherwise: Vec<Ask>,
}

/// A request, or one of a txn's operations.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Ask {
    Range(Read),
    Put(Store),
    Delete(Erase),
    Txn(Branches),
    /// A txn's operation without content (T3).
    Nothing,
    /// A range, answered in parts. Never inside a txn.
    Stream(Read),
    /// A member's hash at a revision. Never inside a txn.
    Hash {
        at: At,
    },
    /// Never inside a txn, as all that follow.
    Compact {
        at: At,
        physical: bool,
    },
    /// `lease` 0: the server chooses an id, and those below mean the last one that it chose.
    Grant {
        lease: i64,
        ttl: i64,
    },
    Revoke {
        lease: i64,
    },
    Renew {
        lease: i64,
    },
    TimeToLive {
        lease: i64,
        keys: bool,
    },
    Leases,
    /// By root, whoever's turn it is.
    Rights(Change),
    /// Of a client that does nothing else.
    Look(Look),
    /// Of a client that does nothing else.
    Claim(Turn),
}

/// What root changes of users and their rights.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    AddUser(String),
    AddRole(String),
    Give {
        user: String,
        role: String,
    },
    Take {
        user: String,
        role: String,
    },
    /// `kind`: number of the API.
    Permit {
        role: String,
        kind: i32,
        span: Span,
    },
    Forbid {
        role: String,
        span: Span,
    },
    Enable,
    Disable,
}

/// What a client does with its one watch stream.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Look {
    /// A watcher more.
    Create(Watch),
    /// The n-th of its watchers goes.
    Cancel(u64),
    /// Requests for progress, one after the other.
    Progress { times: u64, gap_ms: u64 },
    /// Nothing is read for so long.
    Stall { ms: u64 },
    /// The stream is left (the client library does that by itself); on a new one, to the operation's member, each watcher goes on from what it saw.
    Move,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Watch {
    #[serde(flatten)]
    pub span: Span,
    /// None: from now on. Below 0 back is to come.
    #[serde(default, skip_serializing_if = "is_default")]
    pub from: Option<At>,
    /// 0: the server chooses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub id: i64,
    /// Numbers of the API, and others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub filters: Vec<i32>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub prev_kv: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub notify: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub fragment: bool,
}

/// A client queues for a name under a lease of its own, and does something once it owns it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Turn {
    pub name: String,
    pub what: What,
    /// Of its own; 0: the server makes one.
    pub lease: i64,
    pub ttl: i64,
    /// Whether the lease is renewed as long as the client wants it.
    pub renewed: bool,
    /// Between looking and writing.
    pub stall_ms: u64,
    pub leave: Leave,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum What {
    Lock,
    Campaign,
    /// Only looks who leads, and who does after.
    Observe,
}

/// How a turn ends.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Leave {
    /// As one should: by unlocking, or resigning.
    Properly,
    Revoke,
    /// Nothing is said; the lease will end.
    Silently,
}

/// What an intruder has.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Shows {
    Nothing,
    /// By an authority that nobody believes.
    Strange,
    /// By the right one, which has taken it back.
    TakenBack,
}

/// Whom a fault strikes; members are counted from 1.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Whom {
    Member(usize),
    Leader,
    /// The n-th member that does not lead.
    Follower(usize),
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct PlannedFault {
    pub at_ms: u64,
    pub fault: Fault,
}

/// What goes wrong. `hold_ms`: how long.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    Kill {
        whom: Whom,
        hold_ms: u64,
    },
    PowerLoss {
        whom: Whom,
        hold_ms: u64,
    },
    Blackout {
        hold_ms: u64,
    },
    KillAtDisk {
        whom: Whom,
        operation: u64,
        power: bool,
        hold_ms: u64,
    },
    Pause {
        whom: Whom,
        hold_ms: u64,
    },
    /// Everyone but the named ones stands still (none named: all).
    PauseAllBut {
        whom: Vec<Whom>,
        hold_ms: u64,
    },
    /// Nodes from 1: members, then clients. Messages from one side to the other stand still.
    Partition {
        side: Vec<usize>,
        whom: Option<Whom>,
        outward: bool,
        inward: bool,
        hold_ms: u64,
    },
    /// Each connection of a peer to this member breaks once it has brought so many bytes. With none its listener
    /// is away, and new ones are refused.
    Fray {
        whom: Whom,
        bytes: u64,
        hold_ms: u64,
    },
    /// It is asked to stop, and started again a little after it has.
    Stop {
        whom: Whom,
    },
    /// It gets a second peer URL, at which nobody listens, or loses that.
    Update {
        whom: Whom,
        second: bool,
    },
    /// This follower and the leader refuse each other.
    Bar {
        whom: Whom,
        hold_ms: u64,
    },
    /// Members are cut off one after the other and come back in the second order.
    Swizzle {
        off: Vec<usize>,
        on: Vec<usize>,
        step_ms: u64,
        hold_ms: u64,
    },
    Latency {
        low_us: u64,
        high_us: u64,
        hold_ms: u64,
    },
    Loss {
        percent: u64,
        hold_ms: u64,
    },
    ClockJump {
        whom: Whom,
        by_ms: u64,
    },
    ClockDrift {
        whom: Whom,
        ppm: i64,
    },
    WallJump {
        whom: Whom,
        by_ms: i64,
    },
    SyncError {
        whom: Whom,
        percent: u64,
        hold_ms: u64,
    },
    /// So many bytes are left, one number after the other, each for the same part of the time;
    /// what is taken already stays.
    NoSpace {
        whom: Whom,
        #[serde(default)]
        left: Vec<u64>,
        hold_ms: u64,
    },
    SlowDisk {
        whom: Whom,
        factor: u64,
        hold_ms: u64,
    },
    SlowReads {
        whom: Whom,
        factor: u64,
        hold_ms: u64,
    },
    /// Stored bytes change while the member runs.
    Decay {
        member: usize,
        how: Decay,
    },
    /// A kill; until the restart the checkpoint of the index is damaged, or gone.
    SpoilIndex {
        whom: Whom,
        gone: bool,
    },
    /// A kill; until the restart one of its directories is gone.
    LoseDirectory {
        member: usize,
        part: Part,
    },
    /// Everybody loses power. One comes back first, with an empty disk; another one later; the rest
    /// after `hold_ms`.
    Outage {
        wiped: Whom,
        late: Whom,
        late_ms: u64,
        hold_ms: u64,
    },
    /// A kill; the others are well, and nobody may take the lead from who has it.
    Bereave {
        whom: Whom,
        hold_ms: u64,
    },
    /// A member is asked to defragment.
    Defragment {
        whom: Whom,
    },
    /// An operator makes room: perhaps deletes everything; compacts at the head, defragments
    /// every member, disarms the alarms.
    Relieve {
        wipe: bool,
    },
    /// The leader is asked to hand over to another member.
    Transfer {
        to: Whom,
    },
    /// A member is removed; another one with an empty disk and a new id takes its place, one at a time.
    Replace {
        whom: Whom,
        /// It runs while it is removed: it has to stop by itself.
        alive: bool,
        joins: Joins,
    },
    /// A member more, if there is a machine for it.
    Grow {
        joins: Joins,
    },
    /// A member less, if there are two.
    Shrink {
        whom: Whom,
        alive: bool,
    },
    /// A learner begins on a free machine and takes the place of a voter.
    Inherit {
        whom: Whom,
        alive: bool,
    },
    /// All but the leader are lost for ever, and it goes on alone.
    LoseMajority,
    /// So many members are killed that the others are no quorum.
    LoseQuorum {
        hold_ms: u64,
    },
    /// A member's disk is copied, and later the copy takes its place.
    OldCopy {
        member: usize,
        after_ms: u64,
    },
    /// The cluster is brought back to the release before.
    Downgrade,
    /// Where TLS is spoken: a member gets a certificate of another authority.
    Renew {
        whom: Whom,
        by: usize,
    },
    /// Where TLS is spoken: somebody asks a member who must not be served.
    Intrude {
        whom: Whom,
        shows: Shows,
    },
    Rot {
        member: usize,
    },
    Misdirect {
        member: usize,
    },
}

/// A line of a stored plan.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Line {
    Plan(Head),
    Op(Planned),
    Fault(PlannedFault),
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("line {0}: {1}")]
    Line(usize, serde_json::Error),
    #[error("a plan begins with its head")]
    NoHead,
}

impl Plan {
    /// JSON lines by virtual time.
    pub fn to_lines(&self) -> String {
        let mut lines: Vec<(u64, Line)> = Vec::with_capacity(self.ops.len() + self.faults.len());
        lines.extend(self.faults.iter().map(|fault| (fault.at_ms, Line::Fault(fault.clone()))));
        lines.extend(self.ops.iter().map(|op| (op.at_ms, Line::Op(op.clone()))));
        lines.sort_by_key(|(at, _)| *at);
        let mut text = String::new();
        let head = Line::Plan(self.head.clone());
        for line in std::iter::once(&head).chain(lines.iter().map(|(_, line)| line)) {
            let json = serde_json::to_string(line).expect("a plan holds only text and numbers");
            writeln!(text, "{json}").expect("a String takes any text");
        }
        text
    }

    pub fn from_lines(text: &str) -> Result<Plan, PlanError> {
        let (mut head, mut ops, mut faults) = (None, Vec::new(), Vec::new());
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            match serde_json::from_str(line).map_err(|error| PlanError::Line(number + 1, error))? {
                Line::Plan(found) => head = Some(found),
                Line::Op(op) => ops.push(op),
                Line::Fault(fault) => faults.push(fault),
            }
        }
        ops.sort_by_key(|op: &Planned| (op.at_ms, op.id));
        faults.sort_by_key(|fault: &PlannedFault| fault.at_ms);
        Ok(Plan { head: head.ok_or(PlanError::NoHead)?, ops, faults })
    }
}

#[cfg(test)]
mod tests;
