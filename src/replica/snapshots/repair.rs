//! A snapshot that is asked for, by a member whose store rots and whose raft does not run. Any member gives one.
//!
//! **Promises** that what is given holds the entry that was named. **Never** touches a log: what its member
//! voted for and acknowledged stays as it is.

use super::{
    Passage,
    pages::{self, Failure, Intake, Pace},
};
use crate::replica::{
    options::Way,
    shared::Shared,
    wire::{
        frame::{self, FrameReader},
        pulse::Pulse,
        settings::{self, PeerSettings},
    },
};
use crate::{
    env::Clock,
    members::Member,
    store::{Incoming, Rotten, SnapshotReader},
};
use quorate_proto::quorate::v1::{
    SnapshotBegin, SnapshotProgress, SnapshotWish, frame::Body, hello::Purpose,
};
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};

/// Answers member `to`, at `rate` bytes a second. The caller bounds the time.
pub async fn give<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    (reader, writer): (&mut FrameReader<R>, &mut W),
    to: u64,
    shared: &Shared,
    rate: u64,
    pulse: &Pulse,
) -> io::Result<()> {
    let passage = Passage::begin(to, Way::Out, &shared.metrics, &shared.env.clock);
    let snapshot = match wished(reader.expect().await?, shared).await {
        Ok(snapshot) => snapshot,
        Err(why) => return frame::write(writer, Body::SnapshotAnswer(why.to_string())).await,
    };
    pulse.heard();
    let begin = SnapshotBegin { mark: snapshot.mark(), ..SnapshotBegin::default() };
    frame::write(writer, Body::SnapshotBegin(begin)).await?;
    let pace = Pace::new(&*shared.env.clock, rate);
    let sent = pages::deliver(snapshot, SnapshotProgress::default(), (reader, writer), pulse, pace).await;
    let bytes = sent.map_err(io::Error::other)?;
    passage.arrived();
    tracing::info!(to = %format_args!("{to:x}"), bytes, "sent database snapshot to a peer whose store rots");
    Ok(())
}

async fn wished(body: Body, shared: &Shared) -> Result<SnapshotReader, Failure> {
    let Body::SnapshotWish(SnapshotWish { index_min }) = body else { return Err(Failure::unexpected(body)) };
    let applied = shared.store.applied_index();
    if applied < index_min {
        return Err(Failure::refused(format!("it has applied entry {applied}, not yet {index_min}")));
    }
    Ok(shared.store.snapshot_from(applied).await?)
}

/// Stages the store of `from` beside the rotten one.
pub async fn fetch(
    from: &Member,
    wish: SnapshotWish,
    rotten: &Rotten,
    settings: &PeerSettings,
    clock: &dyn Clock,
) -> Result<Incoming, Failure> {
    let pulse = Pulse::new(settings.snapshot_beats_max);
    let mut fetching = std::pin::pin!(async {
        let reached = settings.reach(from.id, &settings::endpoints(from), Purpose::Repair).await;
        let (mut reader, mut writer) = reached.map_err(Failure::refused)?;
        frame::write(&mut writer, Body::SnapshotWish(wish)).await?;
        let staging = match reader.expect().await? {
            Body::SnapshotBegin(begin) => rotten.stage(begin.mark)?,
            body => return Err(Failure::unexpected(body)),
        };
        if staging.position().index < wish.index_min {
            return Err(Failure::refused("it is older than what was asked for"));
        }
        let mut intake = Intake::new(settings.member_id, staging);
        let incoming = intake.complete((&mut reader, &mut writer), clock, &pulse).await?;
        // It is whole, whether the other one hears of that or not.
        drop(frame::write(&mut writer, Body::SnapshotAnswer(String::new())).await);
        Ok(incoming)
    });
    // The member's ticker does not run.
    loop {
        tokio::select! {
            biased;
            fetched = &mut fetching => return fetched,
            () = pulse.ended() => return Err(Failure::silence()),
            () = clock.sleep(settings.ping_interval) => pulse.beat(),
        }
    }
}
