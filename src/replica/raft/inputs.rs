//! The raft loop's inputs: messages, proposals, snapshots, transfers.
//!
//! A proposal is appended here by the leader, forwarded to the leader at most once, or parked while
//! there is none; it is refused only when it was certainly not proposed.

use super::conf_change;
use super::raft_loop::RaftLoop;
use crate::machine;
use crate::members::{ChangeContext, REMOVED};
use crate::replica::{
    clients::proposals::{Kind, NotProposed, Proposal},
    errors::Forgot,
    inbox::{Input, Progress},
    options::Bounds,
    shared::BEHIND_MAX,
};
use bytes::Bytes;
use quorate_proto::raftpb;
use raft::{
    INVALID_ID, SnapshotStatus, Storage,
    eraftpb::{Entry, EntryType, Message, MessageType},
};
use std::{cmp::Reverse, time::Duration};

/// While so many requests of this member wait, proposals are gathered: see [`RaftLoop::gathers`].
/// A simulated cluster has few clients, and gathers all the same.
const GATHER_WAITING_MIN: usize = if cfg!(madsim) { 2 } else { 64 };
/// Requests that wait for each millisecond of gathering.
const GATHER_WAITING_PER_MS: u64 = if cfg!(madsim) { 1 } else { 128 };
const GATHER_TIME_MAX: Duration = Duration::from_millis(4);
/// A batch of this size goes at once.
const GATHER_BYTES_MAX: usize = 256 << 10;
const _: () =
    assert!(GATHER_BYTES_MAX < Bounds::PRODUCT.unsynced_bytes, "gathering alone never fills the log's queue");

impl RaftLoop {
    pub(super) fn take(&mut self, input: Input) -> Result<(), String> {
        match input {
            Input::Propose(proposal) => self.propose(proposal),
            Input::ForwardRefused { id, why } => self.forward_refused(id, why),
            Input::Read(read) => self.reads.ask(read),
            Input::Raft(mut message) => {
                self.judge_commit(&mut message)?;
                self.step(message);
            }
            Input::Snapshot { .. } => unreachable!("taken by the turn itself, which may wait"),
            Input::SnapshotSent { to, delivered } => {
                let status = if delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                self.node.report_snapshot(to, status);
            }
            Input::Reachable => self.retry_parked = true,
            Input::Unreachable(peer) => self.node.report_unreachable(peer),
            Input::HungUp(peer) => self.hung_up(peer),
            Input::Refuses(peer) => self.refuses(peer),
            Input::Removed => {
                crate::reached!("a removed member was told so by a peer");
                return Err(REMOVED.to_owned());
            }
            Input::Fetched { low, context, result } => {
                assert!(self.fetching.remove(&low), "only what was asked for is fetched");
                let first = self.parts.log.first_index().expect("the log knows its first index");
                match result {
                    // Compacted meanwhile: raft will see that.
                    Err(_) if low < first => {}
                    Err(error) => return Err(format!("cannot read the log at {low}: {error}")),
                    Ok(()) => {
                        if let Some(context) = context {
                            crate::reached!("entries fetched for slow follower");
                            self.node.on_entries_fetched(context);
                        }
                    }
                }
            }
            Input::Progress(answer) => {
                // Who asked may have gone.
                let _ = answer.send(self.is_leader().then(|| self.progress()));
            }
            Input::Transfer { target, answer } => {
                let begun = self.transfer(target);
                let _ = answer.send(begun);
            }
            Input::Stop => self.stop_asked = true,
        }
        Ok(())
    }

    /// A heartbeat commits no more than this member has acknowledged: with less in its log it has forgotten that.
    fn judge_commit(&self, message: &mut Message) -> Result<(), String> {
        let raft = &self.node.raft;
        let last = raft.raft_log.last_index();
        if message.msg_type != MessageType::MsgHeartbeat || message.commit <= last || message.term < raft.term
        {
            return Ok(());
        }
        if self.is_silent() || raft.prs().get(message.from).is_none() {
            // A leader that counts on what this member had before it lost it, or nobody who could know.
            crate::reached!("commit of what a member has lost");
            message.commit = raft.raft_log.committed;
            return Ok(());
        }
        crate::reached!("an old copy of a directory found out by a heartbeat");
        crate::probe!(crate::env::trace::Probe::Forgot { member: raft.id });
        Err(Forgot { held: (raft.term, last), promised: (message.term, message.commit) }.to_string())
    }

    pub(super) fn step(&mut self, message: Message) {
        if self.configuration.removed.contains(&message.from) {
            return;
        }
        if message.from == self.leader() {
            self.sight.heard();
        }
        if message.msg_type == MessageType::MsgAppend && self.is_behind() {
            crate::reached!("append dropped by backlog");
            return;
        }
        let asks_for_a_vote = matches!(
            message.msg_type,
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote | MessageType::MsgTimeoutNow
        );
        if asks_for_a_vote && self.is_silent() {
            crate::reached!("vote withheld by a member that may have forgotten one");
            return;
        }
        if message.msg_type == MessageType::MsgTimeoutNow && self.must_not_campaign() {
            crate::reached!("asked to lead before what it has is durable");
            return;
        }
        let leader = self.leader();
        // Refused by raft: a reply that comes from no member of the configuration.
        let _ = self.node.step(message);
        if self.leader() != leader {
            // Told before the next input: what is sent to the new one did not go with the old one.
            self.see_roles();
        }
    }

    /// Whether more waits to be durable or applied than may (I10). What is committed is heard of all the same.
    fn is_behind(&self) -> bool {
        let (log, bounds) = (&self.node.raft.raft_log, &self.parts.shared.bounds);
        log.committed.saturating_sub(log.applied) > BEHIND_MAX
            || self.durability.unsynced_bytes > bounds.unsynced_bytes
            || self.parts.log.unsettled_bytes() > bounds.unapplied_bytes
    }

    /// A request enters, from a client of this member or from another member.
    fn propose(&mut self, proposal: Proposal) {
        if self.is_behind() {
            crate::reached!("proposal refused by backlog");
            return self.refuse(proposal, NotProposed::TooMany);
        }
        if proposal.data.len() as u64 > self.parts.shared.request_bytes_max {
            return self.refuse(proposal, NotProposed::TooMany);
        }
        if self.is_out_of_term(&proposal) {
            crate::reached!("a leader's own decision came too late");
            return self.refuse(proposal, NotProposed::NotLeader);
        }
        if self.is_leader() {
            if proposal.grows && !self.parts.shared.has_reserve() {
                crate::reached!("proposal refused for lack of disk space");
                return self.refuse(proposal, NotProposed::NoSpace);
            }
            if proposal.kind == Kind::ConfChange {
                return self.propose_conf_change(proposal);
            }
            if !self.is_known_to_all(&proposal) {
                crate::reached!("a request of a later release refused");
                return self.refuse(proposal, NotProposed::NotKnownToAll);
            }
            self.batch_bytes += proposal.data.len();
            self.batch.push(proposal);
            return;
        }
        match (self.leader(), proposal.from) {
            // It was sent here as to the leader; its member finds the right one.
            (_, Some(_)) => self.refuse(proposal, NotProposed::NotLeader),
            (INVALID_ID, None) => self.park(proposal),
            (leader, None) => self.forward(leader, proposal),
        }
    }

    /// Whether every member knows what a request says. Who has just begun to lead cannot tell: what earlier
    /// leaders wrote of the cluster's version may not be applied here yet.
    fn is_known_to_all(&self, proposal: &Proposal) -> bool {
        let Some(since) = machine::since(&proposal.data) else { return true };
        let has_settled = self.roles.committed.1 == self.node.raft.term && self.roles.settles.is_none();
        has_settled && self.parts.shared.store.is_known_to_all(since)
    }

    /// Whether it was for the leader of a term that is over.
    fn is_out_of_term(&self, proposal: &Proposal) -> bool {
        matches!(proposal.kind, Kind::OfTerm(term) if !self.is_leader() || term != self.node.raft.term)
    }

    /// A membership change goes by itself, and only when raft will take it: raft puts an empty entry
    /// in the place of one that comes while another is not applied, and whoever proposed it would
    /// wait for nothing.
    fn propose_conf_change(&mut self, proposal: Proposal) {
        let Some(data) = conf_change::canonical(&proposal.data) else {
            crate::reached!("malformed conf change refused");
            return self.refuse(proposal, NotProposed::TooMany);
        };
        if self.node.raft.has_pending_conf() {
            crate::reached!("conf change refused: another is pending");
            return self.refuse(proposal, NotProposed::TooMany);
        }
        let change = conf_change::read(&data).expect("it was just written");
        if let Some(why) = self.forbids(&change) {
            return self.refuse(proposal, why);
        }
        // Who leads hands over before it goes: the others would else wait for an election, and none of
        // them know that the change is committed.
        if conf_change::removes(&change, self.node.raft.id)
            && (self.node.raft.lead_transferee.is_some() || self.transfer(INVALID_ID))
        {
            crate::reached!("a leader hands over before it is removed");
            return match proposal.from {
                Some(_) => self.refuse(proposal, NotProposed::NotLeader),
                None => self.park(proposal),
            };
        }
        // Those that came before it go before it.
        self.flush_proposals();
        let waits_here = proposal.from.is_none();
        if waits_here && !self.parts.shared.waiters.mark_sent(proposal.id) {
            return;
        }
        if self.append_conf_change(data) {
            return;
        }
        // Too much is uncommitted, or leadership is being handed over.
        if !waits_here || self.parts.shared.waiters.mark_unsent(proposal.id).is_some() {
            self.refuse(proposal, NotProposed::TooMany);
        }
    }

    /// What only the leader can judge: how far a learner is, and how many there are. (All members judge the
    /// rest alike at apply; what they will refuse goes on.)
    fn forbids(&self, change: &raftpb::ConfChange) -> Option<NotProposed> {
        let mut members = self.parts.shared.store.members();
        members.change(change).ok()?;
        if conf_change::adds_learner(change) {
            let learners = members.members.values().filter(|member| member.is_learner).count();
            return (learners > self.configuration.learners_max).then_some(NotProposed::TooManyLearners);
        }
        let context: ChangeContext = serde_json::from_slice(&change.context).ok()?;
        let learner = if context.is_promote { change.node_id } else { context.heir? };
        // M9: nine tenths.
        let is_ready = 10 * self.matched(learner) >= 9 * self.matched(self.node.raft.id);
        (!is_ready).then_some(NotProposed::LearnerNotReady)
    }

    /// The last entry that a member is known to hold durably, while this one leads.
    fn matched(&self, member: u64) -> u64 {
        self.node.raft.prs().get(member).map_or(0, |progress| progress.matched)
    }

    fn progress(&self) -> Progress {
        Progress {
            term: self.node.raft.term,
            committed: self.node.raft.raft_log.committed,
            held: self.node.raft.prs().iter().map(|(member, progress)| (*member, progress.matched)).collect(),
        }
    }

    fn forward(&mut self, leader: u64, proposal: Proposal) {
        let waiters = self.parts.shared.waiters.clone();
        if !waiters.mark_sent(proposal.id) {
            return;
        }
        if self.parts.peers.forward(leader, proposal.clone()) {
            crate::reached!("forwarded proposal");
        } else if waiters.mark_unsent(proposal.id).is_some() {
            self.park(proposal);
        }
    }

    pub(super) fn forward_refused(&mut self, id: u64, why: NotProposed) {
        let waiters = self.parts.shared.waiters.clone();
        if why != NotProposed::NotLeader {
            waiters.answer(id, || Err(why.into()));
        } else if let Some(proposal) = waiters.mark_unsent(id) {
            crate::reached!("forwarded proposal comes back");
            // From who has just handed over: the next leader is known already, and no tick is waited for.
            self.retry_parked |= self.parts.shared.env.clock.now() < self.roles.new_until;
            self.park(proposal);
        }
    }

    pub(super) fn park(&mut self, proposal: Proposal) {
        if let Err(proposal) = self.parked.push(proposal) {
            self.refuse(proposal, NotProposed::TooMany);
        }
    }

    /// Certainly not proposed.
    fn refuse(&self, proposal: Proposal, why: NotProposed) {
        match proposal.from {
            Some(peer) => self.parts.peers.refuse(peer, proposal.id, why),
            None => self.parts.shared.waiters.answer(proposal.id, || Err(why.into())),
        }
    }

    /// Tries what waits for a leader again.
    pub(super) fn retry_parked(&mut self) {
        if !std::mem::take(&mut self.retry_parked) || self.parked.len() == 0 {
            return;
        }
        let transferring = self.node.raft.lead_transferee.is_some();
        let can_go = if self.is_leader() {
            !transferring
        } else {
            self.leader() != INVALID_ID && self.parts.peers.is_connected(self.leader())
        };
        let waiting = self.parked.take();
        for proposal in waiting {
            if !self.parts.shared.waiters.is_waiting(proposal.id) {
                continue;
            }
            if can_go {
                self.propose(proposal);
            } else {
                self.park(proposal);
            }
        }
        self.flush_proposals();
    }

    /// Group commit: while many wait, one batch follows another at a distance, so that a sync, a
    /// message to each follower and a wake-up of each thread are shared by more of them. Whoever
    /// waits alone, or beside few, never waits here.
    pub(super) fn gathers(&mut self) -> bool {
        let shared = self.parts.shared.clone();
        let waiting = shared.waiters.len();
        let mut gathers =
            waiting >= GATHER_WAITING_MIN && self.batch_bytes < GATHER_BYTES_MAX && self.is_leader();
        if gathers {
            let time = Duration::from_micros(1_000 * waiting as u64 / GATHER_WAITING_PER_MS);
            let due = self.flushed + time.min(GATHER_TIME_MAX);
            gathers = shared.env.clock.now() < due;
            if gathers {
                crate::reached!("proposals gathered");
                self.flush_alarm.set(&shared, due);
            }
        }
        shared.inbox.gather(gathers);
        gathers
    }

    /// Appends what was gathered, in one message to each follower.
    pub(super) fn flush_proposals(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let mut batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        self.flushed = self.parts.shared.env.clock.now();
        if !self.is_leader() {
            // Deposed meanwhile.
            batch.into_iter().for_each(|proposal| self.propose(proposal));
            assert!(self.batch.is_empty(), "only a leader gathers a batch");
            return;
        }
        for late in batch.extract_if(.., |proposal| self.is_out_of_term(proposal)).collect::<Vec<_>>() {
            self.refuse(late, NotProposed::NotLeader);
        }
        let waiters = self.parts.shared.waiters.clone();
        waiters.mark_all_sent(&mut batch);
        if batch.is_empty() || self.append(batch.iter()) {
            return;
        }
        // One by one: what still fits goes.
        for proposal in batch {
            if self.append(std::iter::once(&proposal)) {
                continue;
            }
            let transferring = self.node.raft.lead_transferee.is_some();
            match proposal.from {
                None if transferring => {
                    if waiters.mark_unsent(proposal.id).is_some() {
                        self.park(proposal);
                    }
                }
                Some(_) if transferring => self.refuse(proposal, NotProposed::NotLeader),
                _ => {
                    crate::reached!("proposal refused by backlog");
                    self.refuse(proposal, NotProposed::TooMany);
                }
            }
        }
    }

    /// Hands requests to raft as one proposal; `false`: raft took none of them.
    fn append<'a>(&mut self, proposals: impl Iterator<Item = &'a Proposal>) -> bool {
        assert!(self.is_leader(), "a follower would send the proposal on by itself");
        let own = |proposal: &Proposal| !self.is_out_of_term(proposal);
        let entry = |proposal: &Proposal| {
            assert_ne!(proposal.kind, Kind::ConfChange, "a conf change goes by itself");
            assert!(own(proposal), "a leader's own decision stands in its own term");
            Entry { data: proposal.data.clone(), ..Entry::default() }
        };
        let entries: Vec<Entry> = proposals.map(entry).collect();
        let mut message =
            Message { msg_type: MessageType::MsgPropose, from: self.node.raft.id, ..Message::default() };
        message.entries = entries.into();
        match self.node.step(message) {
            Ok(()) => true,
            Err(raft::Error::ProposalDropped) => false,
            Err(error) => panic!("raft fails a proposal with {error}"),
        }
    }

    /// What raft does with a proposed change, but for its decoding: that knows other numbers than etcd's
    /// (an added learner is no number of its at all) and is rust-protobuf's. `false`: not taken.
    fn append_conf_change(&mut self, data: Bytes) -> bool {
        let raft = &mut self.node.raft;
        assert!(!raft.has_pending_conf(), "one change at a time");
        if raft.lead_transferee.is_some() || raft.prs().get(raft.id).is_none() {
            return false;
        }
        let entry = Entry { entry_type: EntryType::EntryConfChange, data, ..Entry::default() };
        if !raft.append_entry(&mut [entry]) {
            return false;
        }
        raft.pending_conf_index = raft.raft_log.last_index();
        raft.bcast_append();
        crate::reached!("conf change proposed");
        true
    }

    /// Begins to hand leadership over; `false` if there is nothing to hand or nobody to take it.
    fn transfer(&mut self, target: u64) -> bool {
        if !self.is_leader() {
            return false;
        }
        let own = self.parts.shared.member_id;
        let progress = self.node.raft.prs();
        let most_advanced = self
            .configuration
            .conf_state
            .voters
            .iter()
            .filter(|voter| **voter != own)
            .filter_map(|voter| progress.get(*voter).map(|progress| (*voter, progress)))
            // Raft forgets who was active once in an election timeout.
            .filter(
                |(voter, _)| {
                    if target == 0 { self.parts.peers.is_connected(*voter) } else { *voter == target }
                },
            )
            .max_by_key(|(voter, progress)| (progress.recent_active, progress.matched, Reverse(*voter)))
            .map(|(voter, _)| voter);
        let Some(to) = most_advanced else { return false };
        tracing::info!("{own:x} starts to transfer leadership to {to:x}");
        self.node.transfer_leader(to);
        true
    }
}
