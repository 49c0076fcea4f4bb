//! The whole store for a peer: its pages as they lie, up to one commit.
//!
//! Taking one copies nothing and blocks no one: it is a scan over the segments
//! that stood at that moment, whose files stay readable until it has passed
//! them, and the mark of the last durable commit. What is cleaned or compacted
//! later changes nothing in it.

use super::readers::{Holds, Seat};
use super::shared::{Committed, Shared};
use super::{Error, Position, Store, kind};
use crate::pagefile::{PageNumber, Scan, SegmentFacts};
use bytes::Bytes;
use quorate_proto::quorate::v1::SnapshotPage;
use std::sync::{Arc, Mutex, MutexGuard};

/// Streams every page that counts up to one commit; the last page is its mark. A clone begins where
/// this one stands.
pub struct SnapshotReader {
    pub position: Position,
    /// Revision and compacted mark of the commit.
    pub revision: i64,
    pub compacted: i64,
    /// The segments that it is taken from.
    pub segments: Vec<SegmentFacts>,
    shared: Arc<Shared>,
    committed: Committed,
    /// `None`: it was ended from outside.
    scan: Arc<Mutex<Option<Scan>>>,
    /// Behind the last page.
    done: bool,
    /// Of one that may be ended.
    seat: Option<Seat>,
}

impl Clone for SnapshotReader {
    fn clone(&self) -> SnapshotReader {
        let scan = Arc::new(Mutex::new(self.locked().clone()));
        let seat = self.seat.as_ref().map(|seat| seat.beside(self.holds(&scan)));
        SnapshotReader {
            position: self.position.clone(),
            revision: self.revision,
            compacted: self.compacted,
            segments: self.segments.clone(),
            shared: self.shared.clone(),
            committed: self.committed.clone(),
            scan,
            done: self.done,
            seat,
        }
    }
}

impl SnapshotReader {
    /// The mark that its last page will hold: who takes the pages wants to know it first.
    pub fn mark(&self) -> Bytes {
        self.committed.mark.clone()
    }

    /// The same snapshot without the pages below `number`.
    pub fn rest(&self, number: PageNumber) -> SnapshotReader {
        let mut rest = self.clone();
        rest.done |= number > self.committed.mark_page;
        if let Some(scan) = &mut *rest.locked() {
            scan.skip_to(number);
        }
        rest
    }

    /// The next page, in the order of numbers; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<SnapshotPage>, Error> {
        if self.done {
            return Ok(None);
        }
        let mut scan = self.locked().take().ok_or(Error::Overdue)?;
        let next = self.scanned(&mut scan).await?;
        match next {
            Some(page) => {
                let mut place = self.locked();
                if self.seat.as_ref().is_some_and(Seat::is_ended) {
                    return Err(Error::Overdue);
                }
                *place = Some(scan);
                Ok(Some(page))
            }
            None => {
                self.done = true;
                let mark = &self.committed;
                Ok(Some(SnapshotPage {
                    kind: u32::from(kind::MARK),
                    payload: mark.mark.clone(),
                    number: mark.mark_page.0,
                    span: 0,
                    first: mark.label().first,
                    weight: 0,
                }))
            }
        }
    }

    fn locked(&self) -> MutexGuard<'_, Option<Scan>> {
        self.scan.lock().expect("no panic while a scan is locked")
    }

    fn holds(&self, scan: &Arc<Mutex<Option<Scan>>>) -> Holds {
        let segments = self.segments.iter().map(|segment| segment.id).collect();
        Holds::Files { segments, scan: Arc::downgrade(scan) }
    }

    async fn scanned(&self, scan: &mut Scan) -> Result<Option<SnapshotPage>, Error> {
        let mark = &self.committed;
        let ground = self.shared.ground();
        while let Some(page) = self.shared.scan_page(&ground.reader, scan).await? {
            if page.number >= mark.mark_page {
                break;
            }
            let counts = match page.kind {
                kind::RECORDS => true,
                kind::TABLE => page.number >= mark.table_from,
                _ => false,
            };
            if counts {
                return Ok(Some(SnapshotPage {
                    kind: u32::from(page.kind),
                    payload: page.payload,
                    number: page.number.0,
                    span: u32::from(page.span),
                    first: page.label.first,
                    weight: page.label.weight,
                }));
            }
        }
        Ok(None)
    }
}

impl Store {
    /// The store as of a durable commit that holds the entry `index`, which is applied: waits for it.
    /// Ended if it is read too slowly while the store is cleaned; see [`super::readers`].
    pub async fn snapshot_from(&self, index: u64) -> Result<SnapshotReader, Error> {
        let mut commits = self.shared.commits.subscribe();
        let mut closed = self.shared.closed.subscribe();
        loop {
            commits.mark_unchanged();
            if self.shared.committed().is_some_and(|committed| committed.position.index >= index) {
                let mut snapshot = self.snapshot().await?;
                snapshot.seat = Some(Seat::take(&self.shared, snapshot.holds(&snapshot.scan)));
                return Ok(snapshot);
            }
            tokio::select! {
                biased;
                committed = commits.changed() => if committed.is_err() { return Err(Error::Closed) },
                _ = closed.wait_for(|closed| *closed) => return Err(Error::Closed),
            }
        }
    }

    /// The store as of its last durable commit.
    pub async fn snapshot(&self) -> Result<SnapshotReader, Error> {
        loop {
            let (ground, committed) = self.shared.footing();
            let (segments, scan) = (ground.reader.segments(), ground.reader.scan(PageNumber(0)));
            let Some(committed) = committed else {
                return Err(Error::Snapshot("nothing is committed yet".into()));
            };
            // Nothing was compacted away between mark and scan if no commit came in between.
            let now = self.shared.committed().map(|committed| (committed.lineage, committed.mark_page));
            if now != Some((committed.lineage, committed.mark_page)) {
                crate::env::task::yield_now().await;
                continue;
            }
            return Ok(SnapshotReader {
                position: committed.position.clone(),
                revision: committed.revision,
                compacted: committed.compacted,
                segments,
                shared: self.shared.clone(),
                committed,
                scan: Arc::new(Mutex::new(Some(scan))),
                done: false,
                seat: None,
            });
        }
    }
}
