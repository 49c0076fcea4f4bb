//! Snapshots that go out: for each peer that raft wants to bring back, one stream of the store's
//! pages.
//!
//! Promises: the snapshot's index, term and configuration are those of the pages that are sent
//! (raft may have asked for an older one; a newer one serves as well); raft hears of every end, good
//! or bad; one at a time for each peer. When a connection breaks, the next one goes on behind what the
//! peer has. A peer that makes no step for long is given up; one that refuses is tried again, at a
//! growing distance.

use super::{
    BUSY, NOT_KEPT, Passage, RESUME_WITHIN,
    pages::{self, Failure, Pace},
};
use crate::replica::{
    inbox::{Inbox, Input},
    options::{Observer, Way},
    wire::{
        frame,
        hello::NotWelcome,
        message,
        pulse::{Pulse, Pulses},
        settings::PeerSettings,
    },
};
use crate::{
    env::{Clock, Moment, Rng, net::Endpoint, task},
    pagefile::PageNumber,
    store::{SnapshotReader, Store},
};
use quorate_proto::quorate::v1::{SnapshotBegin, SnapshotProgress, frame::Body, hello::Purpose};
use raft::eraftpb::Message;
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::sync::mpsc;

/// Jobs that wait; more peers than this at once are told to come again.
const JOBS_MAX: usize = 16;
/// After a refusal the next try waits so long, after more of them twice as long each time ...
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// ... up to this.
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(16);
/// Connections in a row that may break before they have brought a page.
const IN_VAIN_MAX: u32 = 16;

/// What every job needs.
#[derive(Clone)]
pub struct Sender {
    pub settings: PeerSettings,
    pub pulses: Arc<Pulses>,
    pub inbox: Arc<Inbox>,
    pub store: Store,
    pub clock: Arc<dyn Clock>,
    pub rng: Rng,
    pub metrics: Arc<dyn Observer>,
}

/// Raft's message, and where its receiver can be reached.
struct Job {
    message: Message,
    addresses: Vec<Endpoint>,
}

/// How it goes with one peer.
#[derive(Default)]
struct Sending {
    busy: bool,
    /// Refusals in a row, and when it may be tried again.
    refused: u32,
    not_before: Moment,
}

type Sendings = Arc<Mutex<BTreeMap<u64, Sending>>>;

/// The raft loop's side.
pub struct SnapshotDesk {
    jobs: mpsc::Sender<Job>,
    sending: Sendings,
    clock: Arc<dyn Clock>,
}

fn locked(sending: &Mutex<BTreeMap<u64, Sending>>) -> MutexGuard<'_, BTreeMap<u64, Sending>> {
    sending.lock().expect("no panic while the map is locked")
}

impl SnapshotDesk {
    /// Starts the task that carries jobs out; call it where sockets are served. It ends with the desk.
    pub fn start(sender: Sender) -> SnapshotDesk {
        let (jobs, mut waiting) = mpsc::channel::<Job>(JOBS_MAX);
        let sending = Sendings::default();
        let (running, clock) = (sending.clone(), sender.clock.clone());
        drop(task::spawn(async move {
            while let Some(job) = waiting.recv().await {
                drop(task::spawn(sender.clone().carry_out(job, running.clone())));
            }
        }));
        SnapshotDesk { jobs, sending, clock }
    }

    /// Takes raft's message for a member that can be reached at `addresses`; `false` if it must be
    /// reported as failed at once.
    pub fn send(&self, message: Message, addresses: Vec<Endpoint>) -> bool {
        let mut sending = locked(&self.sending);
        let to = sending.entry(message.to).or_default();
        if to.busy || self.clock.now() < to.not_before {
            return false;
        }
        to.busy = self.jobs.try_send(Job { message, addresses }).is_ok();
        to.busy
    }

    /// Whether a snapshot is on its way to this member.
    pub fn is_sending(&self, to: u64) -> bool {
        locked(&self.sending).get(&to).is_some_and(|sending| sending.busy)
    }
}

/// One snapshot on its way, over as many connections as it takes.
struct Transfer {
    id: u64,
    to: u64,
    addresses: Vec<Endpoint>,
    /// Stays at its beginning.
    snapshot: SnapshotReader,
    /// Until it has left.
    begin: Option<SnapshotBegin>,
    /// What the peer said it has.
    progress: SnapshotProgress,
    /// How often in a row it said the same.
    in_vain: u32,
}

impl Sender {
    async fn carry_out(self, job: Job, sending: Sendings) {
        let to = job.message.to;
        let passage = Passage::begin(to, Way::Out, &self.metrics, &self.clock);
        let sent = self.send(job).await;
        let member = format!("{to:x}");
        let mut refused = false;
        match &sent {
            Ok(bytes) => {
                passage.arrived();
                crate::reached!("snapshot sent");
                tracing::info!(to = member, bytes, "sent database snapshot to peer");
            }
            Err(Failure::Refused(error)) if error != NOT_KEPT => {
                tracing::warn!(to = member, error, "the peer refuses a database snapshot");
                refused = true;
            }
            Err(error) => tracing::warn!(to = member, %error, "failed to send database snapshot"),
        }
        if let Some(sending) = locked(&sending).get_mut(&to) {
            sending.busy = false;
            if refused {
                let pause = REFUSED_PAUSE * 2_u32.saturating_pow(sending.refused);
                sending.refused += 1;
                sending.not_before = self.clock.now() + pause.min(REFUSED_PAUSE_MAX);
            } else {
                sending.refused = 0;
            }
        }
        self.inbox.push_always(Input::SnapshotSent { to, delivered: sent.is_ok() });
    }

    async fn send(&self, job: Job) -> Result<u64, Failure> {
        let Job { mut message, addresses } = job;
        let to = message.to;
        let asked = message.get_snapshot().get_metadata().index;
        let snapshot = self.store.snapshot().await?;
        let position = snapshot.position.clone();
        assert!(position.index >= asked, "raft was offered only what a commit holds");
        message.set_snapshot(message::snapshot(
            position.index,
            position.term,
            message::conf_state_from_wire(&position.conf_state),
        ));
        let id = self.rng.next_u64();
        let message = Some(message::to_wire(&message));
        let begin = Some(SnapshotBegin { message, mark: snapshot.mark(), transfer: id });
        self.persist(Transfer {
            id,
            to,
            addresses,
            snapshot,
            begin,
            progress: SnapshotProgress::default(),
            in_vain: 0,
        })
        .await
    }

    /// Tries again for as long as that brings the transfer further.
    async fn persist(&self, mut transfer: Transfer) -> Result<u64, Failure> {
        let mut until = None;
        loop {
            let (had, resumes) = ((transfer.progress, transfer.in_vain), transfer.begin.is_none());
            let pulse = self.pulses.start(self.settings.snapshot_beats_max);
            let sent = tokio::select! {
                biased;
                sent = self.over_one_connection(&mut transfer, &pulse) => sent,
                () = pulse.ended() => Err(Failure::silence()),
            };
            let may_be_kept = match &sent {
                // What a process had goes with it.
                Err(Failure::Broken(error)) => {
                    transfer.begin.is_none() && error.kind() != io::ErrorKind::ConnectionRefused
                }
                // It has not seen the end of the last connection yet.
                Err(Failure::Refused(word)) => resumes && word == BUSY,
                Ok(_) | Err(Failure::Store(_)) => false,
            };
            let now = self.clock.now();
            // Counted from the end of the last connection on which the peer answered.
            until = until.filter(|_| (transfer.progress, transfer.in_vain) == had);
            let is_stuck =
                transfer.in_vain >= IN_VAIN_MAX || now >= *until.get_or_insert(now + RESUME_WITHIN);
            if !may_be_kept || is_stuck || self.pulses.is_stopped() {
                return sent;
            }
            self.clock.sleep(self.settings.ping_interval).await;
        }
    }

    async fn over_one_connection(&self, transfer: &mut Transfer, pulse: &Pulse) -> Result<u64, Failure> {
        let reached = self.settings.reach(transfer.to, &transfer.addresses, Purpose::Snapshot).await;
        let (mut reader, mut writer) = reached.map_err(|error| match error {
            NotWelcome::Io(error) => error,
            error => io::Error::new(io::ErrorKind::ConnectionRefused, error),
        })?;
        pulse.heard();
        if let Some(begin) = transfer.begin.take() {
            frame::write(&mut writer, Body::SnapshotBegin(begin)).await?;
        } else {
            frame::write(&mut writer, Body::SnapshotResume(transfer.id)).await?;
            let progress = match reader.expect().await? {
                Body::SnapshotProgress(progress) => progress,
                body => return Err(Failure::unexpected(body)),
            };
            transfer.in_vain = if progress == transfer.progress { transfer.in_vain + 1 } else { 0 };
            transfer.progress = progress;
            let (to, pages) = (format!("{:x}", transfer.to), transfer.progress.pages);
            if pages > 0 {
                crate::reached!("snapshot resumed");
                tracing::info!(to, pages, "database snapshot goes on behind the pages that the peer has");
            }
        }
        let rest = transfer.snapshot.rest(PageNumber(transfer.progress.next));
        let pace = Pace::new(&*self.clock, self.settings.snapshot_send_rate);
        pages::deliver(rest, transfer.progress, (&mut reader, &mut writer), pulse, pace).await
    }
}
