//! A peer's store that comes in: made beside the one that is served, and judged before anything
//! hears of it.
//!
//! Owns the pages from the first one that arrives until [`Applier::install`](super::Applier::install)
//! puts them in the place of what is there. **Promises**: what was staged is durable, is of this
//! cluster, ends with the mark that was announced, and its index is loaded, so that only the disk can
//! fail what is left to do; of its pages no more is in memory than waits for one sync; a page that this
//! release does not know is refused, and nothing of what is served has changed. What is given up
//! leaves no file.

use super::shared::Committed;
use super::{Error, Options, Position, Store, kind, table};
use crate::env::Env;
use crate::machine::State;
use crate::members::{Members, release::Release};
use crate::mvcc;
use crate::pagefile::{self, CommitNumber, Label, Page, PageNumber, Stage, Staged, Stager};
use bytes::Bytes;
use prost::Message;
use quorate_proto::quorate::v1::{SnapshotPage, StoreMark};
use std::path::PathBuf;

/// No page number of a peer reaches this.
const PAGE_NUMBER_END: u64 = 1 << 46;
const _: () = assert!(PAGE_NUMBER_END < mvcc::PAGE_NUMBER_END, "whatever a peer sends fits in a place");

/// A snapshot that is still coming in.
pub struct Staging {
    stage: Stage,
    state: State,
    /// As announced.
    announced: Bytes,
    mark: StoreMark,
    lineage: u64,
    table_bytes: u64,
    /// Where the label of the next page may begin.
    first_min: u64,
    committed: Option<Committed>,
}

/// A snapshot that is whole, verified and durable. Given up when dropped.
pub struct Incoming {
    pub(super) staged: Staged,
    pub(super) state: State,
    pub(super) committed: Committed,
    /// Of pages of the table that count.
    pub(super) table_bytes: u64,
}

impl std::fmt::Debug for Incoming {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Incoming({:?})", self.committed.position)
    }
}

impl Incoming {
    pub fn position(&self) -> &Position {
        &self.committed.position
    }

    /// Who belongs to the cluster once this is installed.
    pub fn members(&self) -> &Members {
        &self.state.members
    }
}

fn refused(what: impl Into<String>) -> Error {
    Error::Snapshot(what.into())
}

impl Store {
    /// Begins to take a peer's snapshot, which ends with this mark.
    pub fn stage(&self, mark: Bytes) -> Result<Staging, Error> {
        let stager = self.shared.stager.as_ref().ok_or(Error::Closed)?;
        let cluster = self.shared.state().members.cluster_id;
        Staging::begin(stager, cluster, self.release(), mark)
    }

    /// Takes a snapshot that is there as a whole.
    pub async fn stage_all(&self, pages: Vec<SnapshotPage>) -> Result<Incoming, Error> {
        let mark = pages.last().ok_or_else(|| refused("it is empty"))?.payload.clone();
        let mut staging = self.stage(mark)?;
        for page in pages {
            staging.page(page).await?;
        }
        staging.finish().await
    }
}

/// A store with rot in it, which nobody has open: a peer's snapshot can take its place.
pub struct Rotten {
    file: pagefile::Damaged,
    cluster: u64,
    release: Release,
}

impl Rotten {
    pub fn new(env: &Env, dir: PathBuf, options: &Options, cluster: u64) -> Rotten {
        let file = pagefile::Damaged::new(env.disk.clone(), dir, options.sizes(), env.rng.clone());
        Rotten { file, cluster, release: options.release }
    }

    /// As [`Store::stage`].
    pub fn stage(&self, mark: Bytes) -> Result<Staging, Error> {
        Staging::begin(self.file.stager(), self.cluster, self.release, mark)
    }

    /// One durable step, after which [`Store::open`] finds what came. The checkpoint is void by its lineage.
    pub async fn replace_by(&self, incoming: Incoming) -> Result<(), Error> {
        Ok(self.file.replace_by(incoming.staged).await?)
    }
}

impl Staging {
    fn begin(stager: &Stager, cluster: u64, release: Release, announced: Bytes) -> Result<Staging, Error> {
        let mark = StoreMark::decode(announced.clone()).map_err(|error| refused(error.to_string()))?;
        let mut state = State::new(Members { cluster_id: cluster, ..Default::default() }).of_release(release);
        state.load_mark(&mark).map_err(Error::Snapshot)?;
        if state.members.cluster_id != cluster {
            return Err(refused(format!("it is of cluster {:x}", state.members.cluster_id)));
        }
        Ok(Staging {
            stage: stager.begin(),
            state,
            announced,
            lineage: stager.draw_lineage(),
            table_bytes: 0,
            first_min: 0,
            mark,
            committed: None,
        })
    }

    /// What the whole will stand at.
    pub fn position(&self) -> Position {
        Position::of(&self.mark)
    }

    /// Bytes of pages that are in memory and not on disk yet.
    pub fn held_bytes(&self) -> u64 {
        self.stage.buffered()
    }

    /// Takes the next page.
    pub async fn page(&mut self, page: SnapshotPage) -> Result<(), Error> {
        let mut page = taken_page(page)?;
        let number = page.number;
        if self.committed.is_some() {
            return Err(refused(format!("page {} comes behind the mark", number.0)));
        }
        if number < self.stage.next_number() || page.label.first < self.first_min {
            return Err(refused(format!("page {} is out of order", number.0)));
        }
        self.first_min = page.label.first;
        match page.kind {
            kind::RECORDS => {
                let mut records = mvcc::records(number, &page.payload).flatten();
                if records.any(|(place, _)| place.page() >= number.behind(page.span)) {
                    return Err(refused(format!("page {} holds records beyond its span", number.0)));
                }
                self.state.load_page(number, &page.payload).map_err(Error::Snapshot)?;
            }
            kind::TABLE => {
                if number.0 < self.mark.table_from {
                    return Err(refused(format!("page {} of the table counts no more", number.0)));
                }
                self.table_bytes += page.payload.len() as u64;
                self.state.load_table(page.payload.clone()).map_err(Error::Snapshot)?;
            }
            kind::MARK if page.payload == self.announced => {
                // Page numbers mean something else from here on: a checkpoint of before is void.
                let mark = StoreMark { lineage: self.lineage, ..self.mark.clone() };
                let committed = Committed::new(number, &mark);
                page.payload = committed.mark.clone();
                self.committed = Some(committed);
            }
            kind::MARK => return Err(refused("its mark is not the one that was announced")),
            other => {
                crate::reached!("snapshot of a page kind that is not known");
                return Err(refused(format!("pages of kind {other} are not known to this release")));
            }
        }
        Ok(self.stage.append(page).await?)
    }

    /// All pages have come: makes sure of them.
    pub async fn finish(mut self) -> Result<Incoming, Error> {
        let committed = self.committed.take().ok_or_else(|| refused("it does not end with its mark"))?;
        table::verify(&mut self.state, self.mark.table_rows).map_err(Error::Snapshot)?;
        let staged = self.stage.finish().await?;
        let mut state = self.state;
        state.set_next_page(PageNumber(committed.mark_page.0 + 1));
        Ok(Incoming { staged, state, committed, table_bytes: self.table_bytes })
    }
}

fn taken_page(page: SnapshotPage) -> Result<Page, Error> {
    let SnapshotPage { kind, payload, number, span, first, weight } = page;
    let (Ok(kind), Ok(span)) = (u8::try_from(kind), u16::try_from(span)) else {
        return Err(refused(format!("page of kind {kind}, span {span}")));
    };
    if number >= PAGE_NUMBER_END - u64::from(span) {
        return Err(refused(format!("page number {number}")));
    }
    Ok(Page {
        number: PageNumber(number),
        span,
        kind,
        commit: CommitNumber(0),
        label: Label { first, weight },
        payload,
    })
}
