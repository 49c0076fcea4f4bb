//! The pages of a snapshot on a connection: written at a pace, taken in to the disk, counted at both ends.
//!
//! **Promises** that what is taken in as whole is what was written, in its order, over however many
//! connections. **Never** knows what a snapshot is wanted for.

use crate::replica::wire::{
    frame::{self, FrameReader},
    pulse::Pulse,
};
use crate::{
    env::{Clock, Moment},
    store::{self, Incoming, SnapshotReader, Staging},
};
use bytes::BytesMut;
use quorate_proto::quorate::v1::{SnapshotEnd, SnapshotPage, SnapshotProgress, frame::Body};
use std::{io, task::Poll, time::Duration};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

/// A page holds one record at least, however long: values may be longer than requests are allowed to be now.
const FRAME_BYTES_MAX: u32 = 2 << 30;
/// Pages are written in batches of about this size.
const BATCH_BYTES: usize = 256 << 10;
/// What waits for two syncs, and one page more.
#[allow(dead_code, reason = "probes exist in simulation only")]
const STAGED_BYTES_MAX: u64 = (2 << 20) + (4 << 20);
/// Between two signs of life.
const SIGN_INTERVAL: Duration = Duration::from_millis(500);

/// Why a snapshot did not arrive.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The connection failed; another one may do.
    #[error(transparent)]
    Broken(#[from] io::Error),
    /// One end will not have what the other one says.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Store(#[from] store::Error),
}

impl Failure {
    pub fn refused(why: impl ToString) -> Failure {
        Failure::Refused(why.to_string())
    }

    /// What a frame means that is not the expected one.
    pub fn unexpected(body: Body) -> Failure {
        match body {
            Body::SnapshotAnswer(word) if !word.is_empty() => Failure::Refused(word),
            _ => Failure::refused("a frame that does not belong in a snapshot"),
        }
    }

    pub fn silence() -> Failure {
        io::Error::new(io::ErrorKind::TimedOut, "no step for too long").into()
    }
}

fn count(progress: &mut SnapshotProgress, page: &SnapshotPage) {
    progress.crc32c = checksum(progress.crc32c, page);
    progress.pages = progress.pages.saturating_add(1);
    progress.next = page.number.saturating_add(u64::from(page.span) + 1);
}

/// Adds a page to the checksum over a whole snapshot.
fn checksum(before: u32, page: &SnapshotPage) -> u32 {
    let SnapshotPage { kind, payload, number, span, first, weight } = page;
    let mut head = [0; 28];
    head[..4].copy_from_slice(&kind.to_le_bytes());
    head[4..12].copy_from_slice(&number.to_le_bytes());
    head[12..16].copy_from_slice(&span.to_le_bytes());
    head[16..24].copy_from_slice(&first.to_le_bytes());
    head[24..].copy_from_slice(&weight.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c_append(before, &head), payload)
}

/// What a late batch may make up for: beyond it, a peer that was slow for a while would get the rest at once.
const PACE_SLACK: Duration = Duration::from_millis(100);

/// How fast a snapshot goes: a member that joins shares disk and wire with those that serve.
pub struct Pace<'a> {
    clock: &'a dyn Clock,
    /// Bytes a second; 0: no limit.
    rate: u64,
    /// When what was sent so far should have left.
    due: Moment,
}

impl Pace<'_> {
    pub fn new(clock: &dyn Clock, rate: u64) -> Pace<'_> {
        Pace { clock, rate, due: clock.now() }
    }

    /// Waits after a batch of so many bytes until the next one may leave.
    async fn keep(&mut self, bytes: usize) {
        if self.rate == 0 {
            return;
        }
        let now = self.clock.now();
        let late = now.since(self.due).saturating_sub(PACE_SLACK);
        self.due = self.due + late + Duration::from_secs_f64(bytes as f64 / self.rate as f64);
        let early = self.due.since(now);
        if !early.is_zero() {
            crate::reached!("a snapshot keeps its pace");
            self.clock.sleep(early).await;
        }
    }
}

/// Writes what is left of a snapshot behind `progress`, and waits for the other end's word on it.
pub async fn deliver<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    rest: SnapshotReader,
    progress: SnapshotProgress,
    (reader, writer): (&mut FrameReader<R>, &mut W),
    pulse: &Pulse,
    pace: Pace<'_>,
) -> Result<u64, Failure> {
    let mut writing = std::pin::pin!(write(rest, progress, writer, pulse, pace));
    let mut bytes = None;
    loop {
        // What the other end says counts first: it may refuse early.
        let body = tokio::select! {
            biased;
            body = reader.expect() => body?,
            written = &mut writing, if bytes.is_none() => {
                bytes = Some(written?);
                continue;
            }
        };
        pulse.heard();
        match (body, bytes) {
            (Body::Ping(_), _) => {}
            (Body::SnapshotAnswer(word), Some(bytes)) if word.is_empty() => return Ok(bytes),
            (body, _) => return Err(Failure::unexpected(body)),
        }
    }
}

/// Returns the bytes that the pages hold.
async fn write<W: AsyncWrite + Unpin>(
    mut snapshot: SnapshotReader,
    mut progress: SnapshotProgress,
    writer: &mut W,
    pulse: &Pulse,
    mut pace: Pace<'_>,
) -> Result<u64, Failure> {
    let (mut buffer, mut bytes) = (BytesMut::new(), 0);
    while let Some(page) = snapshot.next().await? {
        count(&mut progress, &page);
        bytes += page.payload.len() as u64;
        frame::encode(Body::SnapshotPage(page), &mut buffer);
        if buffer.len() >= BATCH_BYTES {
            writer.write_all(&buffer).await?;
            writer.flush().await?;
            pulse.heard();
            pace.keep(buffer.len()).await;
            pulse.heard();
            buffer.clear();
        }
    }
    writer.write_all(&buffer).await?;
    let SnapshotProgress { crc32c, pages, .. } = progress;
    frame::write(writer, Body::SnapshotEnd(SnapshotEnd { crc32c, pages })).await?;
    pulse.heard();
    Ok(bytes)
}

/// What has come of a snapshot.
pub struct Intake {
    member_id: u64,
    /// Not here while a page is being taken: who is interrupted then leaves nothing to go on with.
    staging: Option<Box<Staging>>,
    progress: SnapshotProgress,
}

impl Intake {
    pub fn new(member_id: u64, staging: Staging) -> Intake {
        Intake { member_id, staging: Some(Box::new(staging)), progress: SnapshotProgress::default() }
    }

    /// Where another connection would go on; `None`: none can.
    pub fn progress(&self) -> Option<SnapshotProgress> {
        self.staging.as_ref().map(|_| self.progress)
    }

    /// Takes in pages to the last one. Call it only while there is [`Intake::progress`].
    pub async fn complete<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
        &mut self,
        (reader, writer): (&mut FrameReader<R>, &mut W),
        clock: &dyn Clock,
        pulse: &Pulse,
    ) -> Result<Incoming, Failure> {
        reader.allow(FRAME_BYTES_MAX);
        loop {
            let body = reader.expect().await?;
            pulse.heard();
            let mut staging = self.staging.take().expect("no page is half taken");
            let SnapshotProgress { crc32c, pages, .. } = self.progress;
            match body {
                Body::SnapshotPage(page) => {
                    count(&mut self.progress, &page);
                    alive(writer, staging.page(page), clock, pulse).await?;
                    show(self.member_id, &staging);
                    self.staging = Some(staging);
                }
                Body::SnapshotEnd(end) if end == (SnapshotEnd { crc32c, pages }) => {
                    return Ok(alive(writer, staging.finish(), clock, pulse).await?);
                }
                Body::SnapshotEnd(_) => return Err(Failure::refused("pages are missing or damaged")),
                body => return Err(Failure::unexpected(body)),
            }
        }
    }
}

/// Shows the oracle how much of it is in memory (I10).
#[allow(unused_variables, reason = "probes exist in simulation only")]
fn show(member: u64, staging: &Staging) {
    crate::probe!(crate::env::trace::Probe::Bound {
        member,
        queue: "staged bytes",
        length: staging.held_bytes(),
        bound: STAGED_BYTES_MAX,
    });
}

/// Waits for something of this member's own, with a sign of life to the sender now and then.
pub async fn alive<W: AsyncWrite + Unpin, T>(
    writer: &mut W,
    work: impl Future<Output = T>,
    clock: &dyn Clock,
    pulse: &Pulse,
) -> T {
    let mut work = std::pin::pin!(work);
    // Most pages only wait in memory for a sync to come: no timer for each.
    if let Poll::Ready(done) = futures::poll!(&mut work) {
        return done;
    }
    for number in 0.. {
        tokio::select! {
            biased;
            done = &mut work => return done,
            () = clock.sleep(SIGN_INTERVAL) => {}
        }
        pulse.heard();
        if frame::write(writer, Body::Ping(number)).await.is_err() {
            // The work is worth finishing; the next read tells of the connection.
            break;
        }
    }
    work.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn the_checksum_sees_order_kind_and_numbers() {
        let page = |kind, payload: &'static [u8]| SnapshotPage {
            kind,
            payload: Bytes::from_static(payload),
            number: 7,
            ..SnapshotPage::default()
        };
        let sum = |pages: &[SnapshotPage]| pages.iter().fold(0, checksum);
        let (a, b) = (page(1, b"a"), page(1, b"b"));
        assert_ne!(sum(&[a.clone(), b.clone()]), sum(&[b.clone(), a.clone()]));
        assert_ne!(sum(std::slice::from_ref(&a)), sum(&[page(2, b"a")]));
        assert_ne!(sum(&[a.clone(), b]), sum(std::slice::from_ref(&a)));
        assert_ne!(sum(&[SnapshotPage { number: 8, ..a.clone() }]), sum(std::slice::from_ref(&a)));
        assert_ne!(sum(&[SnapshotPage { span: 1, ..a.clone() }]), sum(&[a]));
    }
}
