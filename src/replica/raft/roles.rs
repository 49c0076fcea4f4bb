//! Who leads, in which term, and how far is committed: seen, logged and published.
//!
//! **Invariant.** The commit index never falls; a change of leader is told to whoever waits before
//! anything else happens in the turn.

use super::raft_loop::RaftLoop;
use crate::env::Moment;
use raft::{INVALID_ID, StateRole};
use std::sync::atomic::Ordering;

pub(super) struct Roles {
    pub(super) role: StateRole,
    /// The commit index as last shown, and the last term in which anything was committed.
    pub(super) committed: (u64, u64),
    /// The first commit in this term: once it is applied, nothing of earlier terms is still to come.
    pub(super) settles: Option<u64>,
    /// Until then the leader is a new one.
    pub(super) new_until: Moment,
}

impl RaftLoop {
    pub(super) fn see_commit(&mut self, commit: u64) {
        let (before, settled) = self.roles.committed;
        assert!(before <= commit, "the commit index never falls");
        if before == commit {
            return;
        }
        let term = self.node.raft.raft_log.term(commit).unwrap_or(0);
        self.roles.committed = (commit, settled.max(term));
        crate::probe!(crate::env::trace::Probe::Committed {
            member: self.parts.shared.member_id,
            index: commit,
            term,
        });
        if term == self.node.raft.term && settled < term {
            // From here on the leader answers read indexes; what came before it dropped.
            self.reads.ask_again();
            self.roles.settles = Some(commit);
        }
    }

    /// Logs and publishes changes of role and leader.
    pub(super) fn see_roles(&mut self) {
        let shared = self.parts.shared.clone();
        let (id, term, role) = (shared.member_id, self.node.raft.term, self.node.raft.state);
        if role != self.roles.role {
            let name = match role {
                StateRole::Follower => "follower",
                StateRole::PreCandidate => "pre-candidate",
                StateRole::Candidate => "candidate",
                StateRole::Leader => "leader",
            };
            tracing::info!("{id:x} became {name} at term {term}");
            self.roles.role = role;
            if role == StateRole::Leader {
                crate::probe!(crate::env::trace::Probe::Leader { member: id, term });
            }
        }
        let reign = if role == StateRole::Leader { term } else { 0 };
        shared.reign.send_if_modified(|before| std::mem::replace(before, reign) != reign);
        let (before, leader) = (*shared.leader.borrow(), self.leader());
        if leader == before {
            return;
        }
        if before != INVALID_ID {
            shared.waiters.leader_lost(shared.env.clock.now());
            if shared.waiters.len() > 0 {
                crate::reached!("leader changed with proposals pending");
            }
        }
        match (before, leader) {
            (INVALID_ID, _) => tracing::info!("raft.node: {id:x} elected leader {leader:x} at term {term}"),
            (_, INVALID_ID) => tracing::info!("raft.node: {id:x} lost leader {before:x} at term {term}"),
            _ => tracing::info!(
                "raft.node: {id:x} changed leader from {before:x} to {leader:x} at term {term}"
            ),
        }
        shared.leader.send_replace(leader);
        if leader != INVALID_ID {
            shared.published.leader_changes.fetch_add(1, Ordering::Relaxed);
            self.reads.leader_is(leader);
            self.sight.heard();
            self.roles.new_until = shared.env.clock.now() + self.ticker.heartbeat;
            self.retry_parked = true;
        }
    }

    pub fn publish(&self) {
        let published = &self.parts.shared.published;
        published.term.store(self.node.raft.term, Ordering::Relaxed);
        published.commit.store(self.node.raft.raft_log.committed, Ordering::Relaxed);
        published.last_index.store(self.node.raft.raft_log.last_index(), Ordering::Relaxed);
        published.reads_asked_again.store(self.reads.asked_again, Ordering::Relaxed);
        published.reads_failed.store(self.reads.failed, Ordering::Relaxed);
    }
}
