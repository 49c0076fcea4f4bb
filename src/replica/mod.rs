//! The raft loop, transport to peers, read index, snapshots sent and received,
//! proposals waiting.
//!
//! | room | owns |
//! |---|---|
//! | `boot` | from a directory and flags to a running member; a directory whose member does not run; rot |
//! | `raft` | the raft state, and what goes in and out of it |
//! | `apply` | the state machine's turn |
//! | `peers` | connections to the other members: dialled, accepted, and what waits to be sent |
//! | `snapshots` | whole state to and from a member that fell behind |
//! | `inbox` | what others want of the raft loop |
//! | `clients` | proposals and reads that wait |
//! | `wire` | what members say to each other, byte for byte |
//! | `shared`, `options`, `errors` | what the handle reads and the loop writes; what a start is given; refusals |
//!
//! Rooms import rooms below them in this table (`shared` is beneath `boot`, `raft` and `peers`), never in
//! a circle (`tests/house.rs`).
//!
//! One task owns raft, one the state machine; everything else talks to them through bounded queues
//! that never make their writer wait (I10).
//!
//! **Never** knows what an entry means: requests are bytes with an id.

mod apply;
mod boot;
mod clients;
mod errors;
mod inbox;
mod options;
mod peers;
mod raft;
mod removal;
mod shared;
mod snapshots;
#[cfg(test)]
#[cfg(not(madsim))]
mod tests;
mod wire;

pub use boot::{rot::REPAIRED, stopped::StoppedMember};
pub use errors::{ProposeError, ReadIndexError, StartError};
pub use inbox::Progress;
pub use options::{Bounds, Identity, Observer, Options, Step, Traffic, Way};
pub use peers::{
    asks::{Answerer, NoAnswer},
    hash::{NoHash, PeerHash},
};
pub use shared::Status;

use crate::env::{Env, net::Listener};
use crate::machine::{self, Reply};
use crate::members::release::Release;
use crate::store::Store;
use bytes::Bytes;
use clients::proposals::{Kind, Proposal};
use clients::waiters::Answer;
use inbox::{Input, NotTaken};
use peers::asks::Asks;
use prost::Message as _;
use quorate_proto::{etcdserverpb::InternalRaftRequest, raftpb};
use shared::Shared;
use std::sync::{Arc, atomic::Ordering};
use std::{future::Future, time::Duration};
use tokio::sync::oneshot;

/// So many deleted keys go with the reserve.
const DELETED_FREELY: u64 = 100_000;
/// Bytes that are written of one, about.
const DELETED_BYTES: u64 = 128;

/// A started member; cheap to clone.
#[derive(Clone)]
pub struct Replica {
    shared: Arc<Shared>,
    asks: Arc<Asks>,
}

impl Replica {
    /// Locks the directory, recovers, starts the raft loop, the applier and the peers' listener.
    /// `metrics` sees sync, commit and apply durations.
    pub async fn start(
        env: Env,
        options: Options,
        identity: Identity,
        peers: Vec<Listener>,
        metrics: Arc<dyn Observer>,
    ) -> Result<Replica, StartError> {
        let (shared, asks) = boot::start::start(env, options, identity, peers, metrics).await?;
        Ok(Replica { shared, asks })
    }

    /// Proposes a request (its header's id is set here) and waits until it is
    /// committed durably and applied on this member (I4). On a follower it is
    /// forwarded, at most once. Fails after 5 s + 2 x election timeout (N3).
    /// Returns the reply and the store's revision after the entry.
    ///
    /// The request, which is large, is not part of the future. The header keeps who asks, and gets an id.
    pub fn propose<'a>(
        &'a self,
        request: &mut InternalRaftRequest,
    ) -> impl Future<Output = Result<(Reply, i64), ProposeError>> + Send + use<'a> {
        self.propose_encoded(request).1
    }

    /// The same, with the encoded request, for who may have to ask again; it is empty when nothing was proposed.
    pub fn propose_encoded<'a>(
        &'a self,
        request: &mut InternalRaftRequest,
    ) -> (Bytes, impl Future<Output = Result<(Reply, i64), ProposeError>> + Send + use<'a>) {
        let proposal = self.proposal(request, Kind::Normal);
        let encoded = proposal.as_ref().map_or_else(|_| Bytes::new(), |proposal| proposal.data.clone());
        let answer = proposal.and_then(|proposal| self.enter(proposal));
        (encoded, async move { self.count(answered(answer).await) })
    }

    /// As [`Replica::propose`], for what this member decides as the leader of a term: its entry stands in
    /// that term or in none ([`ProposeError::NoLeader`]).
    pub async fn propose_as_leader(
        &self,
        mut request: InternalRaftRequest,
        term: u64,
    ) -> Result<(Reply, i64), ProposeError> {
        let proposal = self.proposal(&mut request, Kind::OfTerm(term));
        drop(request);
        answered(proposal.and_then(|proposal| self.enter(proposal))).await
    }

    /// Proposes a membership change (its id is set here); otherwise as [`Replica::propose`]. Refused
    /// with certainty ([`ProposeError::TooManyRequests`]) while another is not applied everywhere
    /// the leader needs it to be.
    pub async fn propose_conf_change(
        &self,
        mut change: raftpb::ConfChange,
    ) -> Result<(Reply, i64), ProposeError> {
        let id = self.shared.ids.next();
        change.id = id;
        let data = change.encode_to_vec().into();
        let proposal = Proposal { id, kind: Kind::ConfChange, data, grows: false, from: None };
        let answer = self.check_proposal(proposal.data.len()).and_then(|()| self.enter(proposal));
        self.count(answered(answer).await)
    }

    fn count<T>(&self, result: Result<T, ProposeError>) -> Result<T, ProposeError> {
        if result.is_err() {
            self.shared.published.proposals_failed.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    fn proposal(&self, request: &mut InternalRaftRequest, kind: Kind) -> Result<Proposal, ProposeError> {
        let shared = &self.shared;
        let id = shared.ids.next();
        request.header.get_or_insert_default().id = id;
        self.check_proposal(request.encoded_len())?;
        let data = Bytes::from(request.encode_to_vec());
        let growth = machine::judge(&data).map_err(|_| ProposeError::NotServed)?;
        let grows = growth.is_some();
        if grows && !shared.has_reserve() {
            crate::reached!("proposal refused for lack of disk space");
            return Err(ProposeError::NoSpace);
        }
        Ok(Proposal { id, kind, data, grows, from: None })
    }

    /// Whether a proposal of so many bytes may enter at all.
    fn check_proposal(&self, bytes: usize) -> Result<(), ProposeError> {
        let shared = &self.shared;
        if shared.stopping.load(Ordering::Acquire) {
            return Err(ProposeError::Stopped);
        }
        if shared.is_behind() {
            crate::reached!("proposal refused by backlog");
            return Err(ProposeError::TooManyRequests);
        }
        if bytes as u64 > shared.request_bytes_max {
            return Err(ProposeError::TooLarge);
        }
        Ok(())
    }

    /// Hands a proposal over; its answer comes later.
    fn enter(&self, proposal: Proposal) -> Result<oneshot::Receiver<Answer>, ProposeError> {
        let (shared, id) = (&self.shared, proposal.id);
        let now = shared.env.clock.now();
        let answer = shared.waiters.wait(proposal.clone(), now, shared.request_timeout)?;
        match shared.inbox.push(Input::Propose(proposal)) {
            Ok(()) => {}
            Err(NotTaken::Full) => shared.waiters.answer(id, || Err(ProposeError::TooManyRequests)),
            Err(NotTaken::Closed) => shared.waiters.answer(id, || Err(ProposeError::Stopped)),
        }
        Ok(answer)
    }

    /// Waits until this member has applied an index that was confirmed by a
    /// quorum after this call began (I7). R14 for the times.
    pub async fn read_index(&self) -> Result<(), ReadIndexError> {
        let shared = &self.shared;
        let _reader = shared.readers.enter();
        let (read, confirmed) = oneshot::channel();
        match shared.inbox.push(Input::Read(read)) {
            Ok(()) => {}
            Err(NotTaken::Full) => return Err(ReadIndexError::Timeout),
            Err(NotTaken::Closed) => return Err(ReadIndexError::Stopped),
        }
        let index = confirmed.await.unwrap_or(Err(ReadIndexError::Stopped))?;
        if shared.store.applied_index() >= index {
            return Ok(());
        }
        tokio::select! {
            biased;
            () = shared.store.wait_applied(index) => Ok(()),
            () = shared.loop_ended() => Err(ReadIndexError::Stopped),
        }
    }

    pub fn status(&self) -> Status {
        self.shared.status()
    }

    /// As in [`Replica::status`], at the cost of one load.
    pub fn term(&self) -> u64 {
        self.shared.published.term.load(Ordering::Relaxed)
    }

    pub fn store(&self) -> &Store {
        &self.shared.store
    }

    /// Changes whenever the leader known here changes (0 = none).
    pub fn leader_watch(&self) -> tokio::sync::watch::Receiver<u64> {
        self.shared.leader.subscribe()
    }

    /// The term that this member leads in; 0: it does not. A read index that completes while it is still the
    /// same confirms that it led after the read began.
    pub fn reign(&self) -> tokio::sync::watch::Receiver<u64> {
        self.shared.reign.subscribe()
    }

    /// How far all members are; `None`: this member does not lead.
    pub async fn progress(&self) -> Option<Progress> {
        let (answer, progress) = oneshot::channel();
        self.shared.inbox.push(Input::Progress(answer)).ok()?;
        progress.await.ok()?
    }

    /// For how long this member has been connected to another one; `None`: it is not.
    pub fn connected_for(&self, peer: u64) -> Option<Duration> {
        self.asks.connected_for(peer)
    }

    /// What each member runs; `None`: it is not connected, and may be any release.
    pub fn releases(&self) -> Vec<(u64, Option<Release>)> {
        let told = self.shared.releases().clone();
        let of = |member: u64| match member == self.shared.member_id {
            true => Some(self.shared.release),
            false => self.connected_for(member).and_then(|_| told.get(&member).copied()),
        };
        self.store().members().members.keys().map(|member| (*member, of(*member))).collect()
    }

    /// Asks another member; who answers there is [`Replica::answer_with`]'s.
    pub async fn ask(
        &self,
        peer: u64,
        ask: bytes::Bytes,
        within: Duration,
    ) -> Result<bytes::Bytes, NoAnswer> {
        self.asks.ask(peer, ask, within).await
    }

    /// Who answers other members from now on. Once.
    pub fn answer_with(&self, answerer: Arc<dyn Answerer>) {
        self.asks.answer_with(answerer);
    }

    /// Hands leadership to `target` (0 = the most advanced voter); fine if not leader, or if there
    /// is nobody to take it. `Timeout` when the other did not take over `within` that time.
    pub async fn transfer_leadership(&self, target: u64, within: Duration) -> Result<(), ProposeError> {
        self.shared.transfer_leadership(target, within).await
    }

    /// Stops in order: no new proposals, commits the store, marks what is synced, closes.
    pub async fn stop(&self) {
        self.shared.stop().await;
    }

    /// Asks every other member, all at once, for the hash of its records up to `revision` (0 = its
    /// newest), each for `within` at most; ascending member id.
    pub async fn peer_hashes(&self, revision: i64, within: Duration) -> Vec<(u64, Result<PeerHash, NoHash>)> {
        peers::hash::ask_all(&self.shared, revision, within).await
    }

    /// Whether the disk holds what is written when so many keys are deleted at once. All of it is one commit: without
    /// space for it the store would wait, also after a restart.
    pub async fn may_delete(&self, keys: u64) -> bool {
        if keys <= DELETED_FREELY {
            return true;
        }
        let shared = &self.shared;
        let free = shared.env.disk.free_space(&shared.store.dir()).await;
        // What the disk does not tell it may still have.
        free.map_or(true, |free| free >= keys.saturating_mul(DELETED_BYTES))
    }

    /// Whether log and store have space for more than deletes, compaction and cleaning.
    pub fn has_reserve(&self) -> bool {
        self.shared.has_reserve()
    }

    /// Why this member serves nobody any more, though its process runs: rot in its store (I6).
    pub fn out_of_service(&self) -> Option<Arc<str>> {
        self.shared.out_of_service.borrow().clone()
    }

    /// Completes when [`Replica::out_of_service`] has a reason.
    pub fn taken_out(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut reason = self.shared.out_of_service.subscribe();
        async move {
            if reason.wait_for(Option::is_some).await.is_err() {
                // The member is gone without one.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Completes when nothing more happens here, whatever the reason.
    pub async fn ended(&self) {
        self.shared.loop_ended().await;
    }

    /// Completes with the reason when the member stopped by itself (disk failure, broken invariant).
    /// A member that cannot go on because of rot is out of service instead (see
    /// [`Replica::out_of_service`]) until it has a whole store again: then the reason is [`REPAIRED`].
    pub async fn failed(&self) -> String {
        let reason = |told: &tokio::sync::watch::Sender<Option<String>>| {
            let mut told = told.subscribe();
            async move {
                let reason = told.wait_for(Option::is_some).await.expect("the sender lives in self");
                reason.clone().expect("just waited for")
            }
        };
        tokio::select! {
            biased;
            () = self.taken_out() => {}
            failure = reason(&self.shared.failure) => {
                if self.shared.store.rot().borrow().is_none() {
                    return failure;
                }
                crate::reached!("apply met the rot");
            }
        }
        reason(&self.shared.after_rot).await
    }
}

/// The answer to what was handed over, if it was.
async fn answered(
    entered: Result<oneshot::Receiver<Answer>, ProposeError>,
) -> Result<(Reply, i64), ProposeError> {
    // The sender is dropped unanswered only when the member dies.
    let (mut reply, revision, rest) = entered?.await.unwrap_or(Err(ProposeError::Stopped))?;
    if let Some(rest) = rest
        && let Err(error) = Box::pin(rest.fill(&mut reply)).await
    {
        // It is applied, and what it saw cannot be told.
        crate::reached!("answer never completed");
        tracing::warn!(%error, "the answer to a request that was applied cannot be completed");
        return Err(ProposeError::Timeout);
    }
    Ok((reply, revision))
}
