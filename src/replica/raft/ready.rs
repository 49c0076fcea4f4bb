//! Raft's readies: what must be durable goes to the log's writer, what is committed to the applier,
//! what is said to the peers.
//!
//! **Invariant (I4).** What says that this member holds something leaves only after the writer said
//! that it is durable: tickets are given in order, raft hears of each once, and its messages go then. A
//! leader's appends leave at once, except while its very vote for itself is not durable; and so does
//! what promises nothing (see [`promises_nothing`]).

use super::{
    install::Offer,
    raft_loop::{FETCH_BYTES_MAX, FETCHES_MAX, RaftLoop},
};
use crate::{
    env::task,
    machine,
    replica::{apply::queue::Work, inbox::Input, wire::message::message_bytes},
};
use raft::{
    Ready, SnapshotStatus,
    eraftpb::{Entry, EntryType, HardState, Message, MessageType},
};
use std::collections::{BTreeSet, VecDeque};

/// A ready that is not durable yet.
pub(super) struct Unsynced {
    pub(super) number: u64,
    pub(super) ticket: u64,
    pub(super) bytes: usize,
    /// To send once it is.
    pub(super) messages: Vec<Message>,
}

/// What stands between raft and the disk.
pub(super) struct Durability {
    /// Readies in the order of their tickets.
    pub(super) unsynced: VecDeque<Unsynced>,
    pub(super) unsynced_bytes: usize,
    pub(super) last_ticket: u64,
    pub(super) durable_ticket: u64,
    /// Term and vote as last given to the log.
    pub(super) voted: (u64, u64),
    /// A leader's messages wait for this ticket: its vote for itself is not durable before, or what may leave
    /// it alone.
    pub(super) hold_until: u64,
    /// The last conf change that was seen committed by [`RaftLoop::may_be_left_alone`].
    pub(super) parting: u64,
}

impl Durability {
    fn is_all_durable(&self) -> bool {
        self.durable_ticket == self.last_ticket
    }

    /// A ready and its messages wait for the last ticket. While the disk is full many may: those that wrote
    /// nothing take no room of their own.
    fn wait(&mut self, number: u64, bytes: usize, mut messages: Vec<Message>) {
        self.unsynced_bytes += bytes;
        if let Some(last) = self.unsynced.back_mut().filter(|last| last.ticket == self.last_ticket) {
            (last.number, last.bytes) = (number, last.bytes + bytes);
            for message in messages {
                match last.messages.last_mut().filter(|before| says_all_of(&message, before)) {
                    Some(before) => *before = message,
                    None => last.messages.push(message),
                }
            }
            return;
        }
        messages.shrink_to_fit();
        self.unsynced.push_back(Unsynced { number, ticket: self.last_ticket, bytes, messages });
    }
}

/// Peers that could not be sent to, until raft can be told.
#[derive(Default)]
pub(super) struct Unsent {
    appends: BTreeSet<u64>,
    snapshots: BTreeSet<u64>,
}

impl RaftLoop {
    /// Tells raft what became durable, and sends what waited for it.
    pub(super) fn take_persisted(&mut self) -> Result<(), String> {
        let upto = self.parts.persistence.upto()?;
        assert!(
            upto >= self.durability.durable_ticket && upto <= self.durability.last_ticket,
            "the writer knows the tickets it was given"
        );
        if upto == self.durability.durable_ticket {
            return Ok(());
        }
        self.durability.durable_ticket = upto;
        self.ticker.stalled = 0;
        while let Some(first) = self.durability.unsynced.front()
            && first.ticket <= upto
        {
            let durable = self.durability.unsynced.pop_front().expect("just seen");
            self.durability.unsynced_bytes -= durable.bytes;
            self.node.on_persist_ready(durable.number);
            self.send(durable.messages);
        }
        self.report_unsent();
        self.advance_applied();
        crate::probe!(crate::env::trace::Probe::Held {
            member: self.node.raft.id,
            index: self.node.raft.raft_log.persisted,
        });
        Ok(())
    }

    pub(super) fn advance_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        let to = self.applied.min(log.persisted).min(log.committed);
        if to > log.applied {
            self.node.advance_apply_to(to);
            self.parts.log.set_applied(to);
        }
    }

    /// Handles raft's readies until there is none, or none that moves.
    pub(super) async fn cycle(&mut self, mut offer: Option<Offer>) -> Result<(), String> {
        while self.node.has_ready() {
            self.parts.view.handing_out(true);
            let mut ready = self.node.ready();
            self.parts.view.handing_out(false);
            let moves = moves(&ready);

            self.see_roles();
            for state in ready.take_read_states() {
                self.reads.confirmed(&state.request_ctx, state.index);
            }
            let mut at_once = ready.take_messages();
            let mut after_sync = ready.take_persisted_messages();
            assert!(
                at_once.is_empty() || after_sync.is_empty(),
                "a leader sends at once, others after the sync"
            );
            at_once.extend(after_sync.extract_if(.., |message| promises_nothing(message)));

            let mut bytes = 0;
            if !ready.snapshot().is_empty() {
                let offer = offer.take().expect("raft restores only the snapshot that it was just given");
                self.install(&ready.snapshot().clone(), offer).await?;
            }
            let entries = ready.take_entries();
            let hard_state = ready.hs().cloned();
            if self.must_write(&entries, hard_state.as_ref()) {
                self.durability.last_ticket += 1;
                bytes = entries.iter().map(|entry| 64 + entry.data.len()).sum();
                self.parts.log.append(&entries, hard_state.as_ref(), self.durability.last_ticket);
            } else if let Some(hard_state) = &hard_state {
                self.parts.log.set_commit(hard_state.commit);
            }
            if !self.is_leader() && !at_once.is_empty() && !self.durability.is_all_durable() {
                crate::reached!("a heartbeat answered beside a sync");
            }
            if self.durability.hold_until > self.durability.durable_ticket {
                after_sync.append(&mut at_once);
            }
            self.send(at_once);
            let committed = ready.take_committed_entries();
            self.hand_out(committed);

            let number = ready.number();
            self.node.advance_append_async(ready);
            if self.durability.durable_ticket == self.durability.last_ticket {
                self.node.on_persist_ready(number);
                self.send(after_sync);
            } else {
                self.durability.wait(number, bytes, after_sync);
            }
            self.report_unsent();
            if let Some(hard_state) = hard_state {
                self.see_commit(hard_state.commit);
            }
            if !moves {
                // Committed entries wait for credit or for the disk: an input will go on.
                break;
            }
        }
        Ok(())
    }

    /// Whether the term that raft is in stands on the disk, as far as the log was asked to write it.
    pub(super) fn is_term_durable(&self) -> bool {
        let durability = &self.durability;
        durability.voted.0 == self.node.raft.term && durability.is_all_durable()
    }

    /// Whether the log must hold this before raft goes on; notes term and vote.
    fn must_write(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> bool {
        let voted = hard_state.map_or(self.durability.voted, |hard_state| (hard_state.term, hard_state.vote));
        let changed = voted != self.durability.voted;
        if changed {
            self.durability.voted = voted;
            if self.is_leader() {
                // A lone voter elects itself and leads in one step: until its vote is durable its
                // learners must not see the new term.
                self.durability.hold_until = self.durability.last_ticket + 1;
            }
        }
        let alone = hard_state.is_some_and(|hard_state| self.may_be_left_alone(hard_state.commit));
        if alone {
            crate::reached!(
                "a leader of two knows durably that a change is committed before the other one does"
            );
            self.durability.hold_until = self.durability.last_ticket + 1;
        }
        changed || alone || !entries.is_empty()
    }

    /// Whether a change of members is committed now that leaves a majority only without whoever is removed. That
    /// one ends when it hears of it; if the others forgot it then, they would wait for its vote for ever: the
    /// other one of two voters, or two of four beside a dead one.
    fn may_be_left_alone(&mut self, commit: u64) -> bool {
        let pending = self.node.raft.pending_conf_index;
        if !self.is_leader() || !self.configuration.conf_state.voters.len().is_multiple_of(2) {
            return false;
        }
        let is_new = pending <= commit && pending > self.durability.parting;
        if is_new {
            self.durability.parting = pending;
        }
        is_new
    }

    /// Committed entries to the applier.
    fn hand_out(&mut self, committed: Vec<Entry>) {
        if committed.is_empty() {
            return;
        }
        let entries: Vec<machine::Entry> = committed
            .into_iter()
            .map(|entry| machine::Entry {
                index: entry.index,
                term: entry.term,
                is_conf_change: match entry.entry_type {
                    EntryType::EntryNormal => false,
                    EntryType::EntryConfChange => true,
                    EntryType::EntryConfChangeV2 => {
                        panic!("entry {}: joint changes are never proposed", entry.index)
                    }
                },
                data: entry.data,
            })
            .collect();
        self.parts.view.handed(entries.len(), entries.iter().map(|entry| entry.data.len()).sum());
        self.parts.queue.push(Work::Entries(entries));
    }

    /// Sends messages; what could not be sent is noted, for raft may be in the middle of a ready.
    pub(super) fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            let to = message.to;
            match message.msg_type {
                MessageType::MsgPropose => panic!("proposals are forwarded, not stepped"),
                MessageType::MsgSnapshot => {
                    let index = message.get_snapshot().get_metadata().index;
                    let addresses = self.parts.peers.addresses(to);
                    if self.parts.desk.send(message, addresses) {
                        self.retention.holds.begin(to, index, self.parts.shared.env.clock.now());
                    } else {
                        self.unsent.snapshots.insert(to);
                    }
                }
                _ => {
                    #[cfg(madsim)]
                    see_vote(&message);
                    let bytes = message_bytes(&message);
                    assert!(bytes < u32::MAX as usize, "a message fits its frame");
                    if !self.parts.peers.send(message) {
                        self.unsent.appends.insert(to);
                    }
                }
            }
        }
    }

    fn report_unsent(&mut self) {
        for peer in std::mem::take(&mut self.unsent.appends) {
            self.node.report_unreachable(peer);
        }
        for peer in std::mem::take(&mut self.unsent.snapshots) {
            self.node.report_snapshot(peer, SnapshotStatus::Failure);
        }
    }

    /// Starts reading what raft asked for and only the disk has.
    pub(super) fn fetch_wanted(&mut self) {
        for wanted in self.parts.view.take_wanted() {
            // What is left out here raft asks for again, at the next heartbeat or turn.
            if self.fetching.len() >= FETCHES_MAX || !self.fetching.insert(wanted.low) {
                continue;
            }
            let (log, inbox) = (self.parts.log.clone(), self.parts.shared.inbox.clone());
            drop(task::spawn(async move {
                let bytes_max = wanted.bytes_max.min(FETCH_BYTES_MAX);
                let result =
                    log.fetch(wanted.low, wanted.high, bytes_max).await.map_err(|error| error.to_string());
                inbox.push_always(Input::Fetched { low: wanted.low, context: wanted.context, result });
            }));
        }
    }
}

/// Whether a message of a follower says nothing of what it holds, so that it need not wait for a sync: a
/// read would wait for somebody else's put. An answer to a heartbeat says that no later leader was
/// voted for before it; that holds without the term on disk, for a vote is there before it is
/// sent. A question for a read index says nothing at all.
fn promises_nothing(message: &Message) -> bool {
    matches!(message.msg_type, MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
}

/// Whether an acknowledgement of entries makes an earlier one needless.
fn says_all_of(message: &Message, before: &Message) -> bool {
    let acknowledges =
        |message: &Message| message.msg_type == MessageType::MsgAppendResponse && !message.reject;
    acknowledges(message)
        && acknowledges(before)
        && (message.to, message.term) == (before.to, before.term)
        && message.index >= before.index
}

/// For the oracles: what others count on from now on.
#[cfg(madsim)]
fn see_vote(message: &Message) {
    let candidate = match message.msg_type {
        MessageType::MsgRequestVote => message.from,
        MessageType::MsgRequestVoteResponse if !message.reject => message.to,
        _ => return,
    };
    let (member, term) = (message.from, message.term);
    crate::probe!(crate::env::trace::Probe::Voted { member, term, candidate });
}

/// Whether a ready holds anything.
fn moves(ready: &Ready) -> bool {
    ready.ss().is_some()
        || ready.hs().is_some()
        || !ready.read_states().is_empty()
        || !ready.entries().is_empty()
        || !ready.snapshot().is_empty()
        || !ready.committed_entries().is_empty()
        || !ready.messages().is_empty()
        || !ready.persisted_messages().is_empty()
}
