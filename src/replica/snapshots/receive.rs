//! A snapshot that arrives: its pages go to the disk as they come, beside the store that is served,
//! and are verified there; only what is whole is handed to the raft loop.
//!
//! One at a time (I10). The sender is told now and then that this member lives, and what it is
//! refused for as soon as that is known: then nothing has changed here, raft never hears of it, and
//! the sender tries again later. What has come when a connection breaks is kept for a while, for the
//! sender to go on with. **Never** touches what is served.

use super::{
    BUSY, NOT_KEPT, Passage, RESUME_WITHIN,
    pages::{Failure, Intake, alive},
};
use crate::replica::{
    inbox::{Inbox, Input, NotTaken},
    options::{Observer, Way},
    shared::Shared,
    wire::{
        frame::{self, FrameReader},
        message::{self, Carrier},
        pulse::Pulse,
    },
};
use crate::{
    env::{Clock, task},
    store::Store,
};
use quorate_proto::quorate::v1::{SnapshotBegin, frame::Body};
use raft::eraftpb::Message;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Mutex, oneshot},
};

/// Whether a snapshot is coming in, and where it goes.
pub struct Receiving {
    /// Locked by the connection whose turn it is.
    transfer: Mutex<Option<Transfer>>,
    member_id: u64,
    store: Store,
    inbox: Arc<Inbox>,
    clock: Arc<dyn Clock>,
    metrics: Arc<dyn Observer>,
}

/// A snapshot that has begun.
struct Transfer {
    id: u64,
    message: Message,
    intake: Intake,
    /// It had no connection at the last look.
    is_stale: bool,
}

impl Receiving {
    pub fn start(shared: &Arc<Shared>) -> Arc<Receiving> {
        let receiving = Arc::new(Receiving {
            transfer: Mutex::default(),
            member_id: shared.member_id,
            store: shared.store.clone(),
            inbox: shared.inbox.clone(),
            clock: shared.env.clock.clone(),
            metrics: shared.metrics.clone(),
        });
        drop(task::spawn(receiving.clone().give_up_stale(shared.clone())));
        receiving
    }

    /// What nobody goes on with takes memory and space for a bounded time. Ends with the member.
    async fn give_up_stale(self: Arc<Self>, shared: Arc<Shared>) {
        loop {
            tokio::select! {
                biased;
                () = shared.loop_ended() => return,
                () = self.clock.sleep(RESUME_WITHIN) => {}
            }
            if let Ok(mut kept) = self.transfer.try_lock()
                && kept.take_if(|kept| std::mem::replace(&mut kept.is_stale, true)).is_some()
            {
                crate::reached!("a part of a snapshot given up");
            }
        }
    }

    /// Receives one snapshot from `from`, or the rest of one, and answers whether it was taken.
    pub async fn receive<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut W,
        from: u64,
        pulse: &Pulse,
    ) -> io::Result<()> {
        let passage = Passage::begin(from, Way::In, &self.metrics, &self.clock);
        let word = match self.take(reader, writer, from, pulse).await {
            Ok(()) => {
                passage.arrived();
                return frame::write(writer, Body::SnapshotAnswer(String::new())).await;
            }
            Err(Failure::Broken(error)) => return Err(error),
            Err(refused) => refused.to_string(),
        };
        crate::reached!("snapshot refused");
        tracing::warn!(from = %format_args!("{from:x}"), error = word, "refused a database snapshot");
        frame::write(writer, Body::SnapshotAnswer(word)).await?;
        // Closed with pages unread, the connection would take the answer with it.
        while let Ok(Some(_)) = reader.next().await {}
        Ok(())
    }

    /// Puts the pages on the disk, and hands the whole to the raft loop.
    async fn take<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        writer: &mut W,
        from: u64,
        pulse: &Pulse,
    ) -> Result<(), Failure> {
        let first = reader.expect().await?;
        let mut kept = self.transfer.try_lock().map_err(|_| Failure::refused(BUSY))?;
        let transfer = match first {
            Body::SnapshotBegin(begin) => kept.insert(self.begin(begin, from)?),
            Body::SnapshotResume(id) => {
                let same = kept.as_mut().filter(|kept| (kept.id, kept.message.from) == (id, from));
                let found = same.and_then(|same| Some((same.intake.progress()?, same)));
                let (progress, transfer) = found.ok_or_else(|| Failure::refused(NOT_KEPT))?;
                transfer.is_stale = false;
                frame::write(writer, Body::SnapshotProgress(progress)).await?;
                transfer
            }
            body => return Err(Failure::unexpected(body)),
        };
        let incoming = Box::new(transfer.intake.complete((reader, writer), &*self.clock, pulse).await?);
        let message = kept.take().expect("it was just completed").message;
        let (answer, done) = oneshot::channel();
        let word = match self.inbox.push(Input::Snapshot { message, incoming, answer }) {
            Ok(()) => alive(writer, done, &*self.clock, pulse).await.ok(),
            Err(NotTaken::Full) => return Err(Failure::refused("busy")),
            Err(NotTaken::Closed) => None,
        };
        word.ok_or_else(|| Failure::refused("stopping"))?.map_err(Failure::Refused)
    }

    fn begin(&self, begin: SnapshotBegin, from: u64) -> Result<Transfer, Failure> {
        let message = begin.message.ok_or_else(|| Failure::refused("a snapshot begins with its message"))?;
        let message = message::from_wire(message, Carrier::Snapshot).map_err(Failure::refused)?;
        if (message.from, message.to) != (from, self.member_id) {
            return Err(Failure::refused("a message of or for another member"));
        }
        let staging = self.store.stage(begin.mark)?;
        let position = staging.position();
        let metadata = message.get_snapshot().get_metadata();
        if (position.index, position.term) != (metadata.index, metadata.term)
            || message::conf_state_from_wire(&position.conf_state) != *metadata.get_conf_state()
        {
            return Err(Failure::refused("its mark and its message contradict each other"));
        }
        Ok(Transfer {
            id: begin.transfer,
            message,
            intake: Intake::new(self.member_id, staging),
            is_stale: false,
        })
    }
}
