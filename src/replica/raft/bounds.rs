//! What must hold between the numbers of the loop, and how full its queues are.
//!
//! Looked at in simulation and wherever debug assertions are on; shown to the oracle in simulation (I10).

use super::raft_loop::{COMMITTED_BYTES_MAX, RaftLoop, UNCOMMITTED_BYTES_MAX};
use crate::replica::{options::Bounds, shared::BEHIND_MAX, wire::message::MESSAGE_BYTES_MAX};

const _: () = {
    let bounds = Bounds::PRODUCT;
    assert!(bounds.window_entries as u64 > BEHIND_MAX, "requests are refused before the window is full (N4)");
    assert!(bounds.window_bytes as u64 >= COMMITTED_BYTES_MAX, "the window takes what a ready hands out");
    assert!(bounds.peer_queue_bytes as u64 >= MESSAGE_BYTES_MAX, "a queue takes a message");
    assert!(bounds.unsynced_bytes as u64 <= UNCOMMITTED_BYTES_MAX, "what is not synced is not committed");
};

impl RaftLoop {
    /// The order between the numbers, once a turn.
    ///
    /// ```text
    /// durable_ticket <= tickets of what is unsynced, ascending <= last_ticket
    /// log start - 1 <= applied by raft <= persisted, committed    (or a snapshot is being made durable)
    /// applied by raft <= applied by the applier <= committed
    /// compacted_at <= applied by the applier; restored <= applied by the applier
    /// ```
    pub(super) fn check(&self) {
        if !crate::env::trace::THOROUGH {
            return;
        }
        let durability = &self.durability;
        let mut ticket = durability.durable_ticket;
        let mut bytes = 0;
        for unsynced in &durability.unsynced {
            assert!(unsynced.ticket > durability.durable_ticket, "what is durable was sent");
            assert!(unsynced.ticket >= ticket, "readies wait in the order of their tickets");
            ticket = unsynced.ticket;
            bytes += unsynced.bytes;
        }
        assert!(ticket <= durability.last_ticket, "tickets are given in order");
        assert!(
            durability.hold_until <= durability.last_ticket,
            "only a ticket that was given is waited for"
        );
        assert_eq!(bytes, durability.unsynced_bytes, "the bytes that wait are those of what waits");
        let log = &self.node.raft.raft_log;
        assert!(log.applied <= log.committed, "raft applies what is committed");
        assert!(self.is_restoring() || log.applied <= log.persisted, "raft is told of what is durable here");
        assert!(log.applied <= self.applied, "raft is told of what the applier reported");
        assert!(self.applied <= log.committed, "the applier was given what is committed");
        assert!(self.configuration.restored <= self.applied, "a snapshot's entries are applied");
        assert!(self.retention.compacted_at <= self.applied, "compaction stays below what is applied (I3)");
        assert_eq!(self.batch_bytes, self.batch.iter().map(|proposal| proposal.data.len()).sum::<usize>());
    }

    /// Shows the oracle how full the queues are (I10).
    pub(super) fn probe_bounds(&self) {
        #[cfg(madsim)]
        {
            const EVERY: u64 = 5;
            if !self.ticker.ticks.is_multiple_of(EVERY) {
                return;
            }
            let member = self.parts.shared.member_id;
            let show = |queue, length: usize, bound: usize| {
                crate::probe!(crate::env::trace::Probe::Bound {
                    member,
                    queue,
                    length: length as u64,
                    bound: bound as u64
                });
            };
            use crate::replica::{
                clients::{proposals, read_index, waiters},
                inbox::INBOX_BYTES_MAX,
            };
            let bounds = self.parts.shared.bounds;
            let (entries, bytes) = self.parts.view.out();
            show("apply entries", entries, bounds.window_entries);
            // One entry more than the window may be out: it is handed out while there is any room.
            show("apply bytes", bytes, bounds.window_bytes + COMMITTED_BYTES_MAX as usize);
            // What one turn takes is all judged before any of it waits.
            show("unsynced bytes", self.durability.unsynced_bytes, bounds.unsynced_bytes + INBOX_BYTES_MAX);
            show("parked proposals", self.parked.len(), proposals::PARKED_ITEMS_MAX);
            show("reads", self.reads.waiting(), read_index::READS_MAX);
            show("waiters", self.parts.shared.waiters.len(), waiters::WAITING_MAX);
            let (items, bytes) = self.parts.peers.waiting();
            show("peer queue items", items, bounds.peer_queue_items);
            show("peer queue bytes", bytes, bounds.peer_queue_bytes);
            let (cached, bound) = self.parts.log.cached_bytes();
            show("log cache bytes", cached as usize, bound as usize);
        }
    }
}
