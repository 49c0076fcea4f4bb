//! What is to take the place of everything: made aside, listed later.
//!
//! Owns the segments that a replacement is made of, from the first page until
//! [`PageFile::replace_by`] lists them. Promises that they are durable,
//! directories included, once [`Stage::finish`] returned, that little of them is
//! in memory meanwhile, and that what is given up leaves no file. Never touches
//! the page file that it is made for, which goes on beside it.

use super::copying::{Copy, Made, Unlisted};
use super::header::footprint;
use super::manifest::{self, Manifest};
use super::{Error, NUMBERS_END, Options, Page, PageNumber};
use crate::env::{Disk, Rng};
use std::{path::PathBuf, sync::Arc};

/// Where replacements of one page file are made, from any task; cheap to clone.
#[derive(Clone)]
pub struct Stager {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) page_size: u64,
    pub(super) segment_size: u64,
    pub(super) rng: Rng,
    /// What its pages name as their commit: one that the page file knew before.
    pub(super) commit: u64,
}

impl Stager {
    pub fn begin(&self) -> Stage {
        Stage { stager: self.clone(), next_page: 1, open: None, made: Vec::new(), foreseen: None }
    }

    /// Draws what tells one history of page numbers from another.
    pub fn draw_lineage(&self) -> u64 {
        self.rng.next_u64()
    }
}

/// A page file that is not open, and may be too damaged to open: all it can be is replaced.
pub struct Damaged(Stager);

impl Damaged {
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, options: Options, rng: Rng) -> Damaged {
        let page_size = u64::from(options.page_size);
        let segment_size = options.segment_size.max(page_size).next_multiple_of(page_size);
        Damaged(Stager { disk, dir, page_size, segment_size, rng, commit: 1 })
    }

    pub fn stager(&self) -> &Stager {
        &self.0
    }

    /// Lists what was staged and nothing else, in one durable step. The next open removes the rest.
    pub async fn replace_by(&self, mut staged: Staged) -> Result<(), Error> {
        let Stager { disk, dir, page_size, commit, .. } = &self.0;
        let manifest = Manifest {
            page_size: u32::try_from(*page_size).expect("it was one"),
            synced: *commit,
            next_page: staged.next_page,
            next_commit: commit + 1,
            segments: staged.made.iter().map(|made| made.listed.clone()).collect(),
        };
        // What a failed try left, if anything.
        drop(disk.remove(&dir.join(manifest::NAME_NEW)).await);
        staged.keep(disk, true);
        manifest.write(&**disk, dir).await.map_err(|failed| {
            staged.keep(disk, !failed.harmless);
            failed.error
        })
    }
}

/// A replacement in the making. Given up when dropped.
pub struct Stage {
    stager: Stager,
    /// Behind the last page.
    next_page: u64,
    open: Option<Copy>,
    made: Vec<Made>,
    /// Bytes on disk of the pages that are still to come, if that is known.
    pub(super) foreseen: Option<u64>,
}

/// A finished replacement. Given up when dropped, unless it was listed.
pub struct Staged {
    pub(super) made: Vec<Made>,
    pub(super) next_page: u64,
}

impl Staged {
    /// Bytes on disk.
    pub fn size(&self) -> u64 {
        self.made.iter().map(|made| made.segment.on_disk).sum()
    }

    /// From here on a manifest may list the segments; `listed` says whether one does.
    pub(super) fn keep(&mut self, disk: &Arc<dyn Disk>, listed: bool) {
        for made in &mut self.made {
            match listed {
                true => made.unlisted.keep(),
                false => made.unlisted = Unlisted::new(disk, &made.segment.path),
            }
        }
    }
}

impl Stage {
    /// Adds a page: number, span, kind and label stay. Numbers must rise.
    pub async fn append(&mut self, page: Page) -> Result<(), Error> {
        let last = page.number.0.checked_add(u64::from(page.span));
        let Some(last) = last.filter(|last| page.number.0 >= self.next_page && *last < NUMBERS_END) else {
            return Err(Error::Disorder { path: self.stager.dir.clone(), number: page.number });
        };
        let taken = footprint(page.payload.len(), super::PACKED);
        if let Some(full) = self.open.take_if(|open| open.size() + taken > self.stager.segment_size) {
            self.made.extend(full.finish().await?.made);
        }
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let Stager { disk, dir, page_size, segment_size, rng, .. } = &self.stager;
                let mut fresh = Copy::new(disk, dir, *page_size, rng.next_u128(), Vec::new());
                let size = self.foreseen.unwrap_or(*segment_size).min(*segment_size);
                fresh.make(size.max(taken)).await?;
                self.open.insert(fresh)
            }
        };
        let commit = super::CommitNumber(self.stager.commit);
        open.append(Page { commit, ..page }).await?;
        if let Some(foreseen) = &mut self.foreseen {
            *foreseen = foreseen.saturating_sub(taken);
        }
        self.next_page = last + 1;
        Ok(())
    }

    /// Number behind the last page.
    pub fn next_number(&self) -> PageNumber {
        PageNumber(self.next_page)
    }

    /// Bytes that are in memory only, waiting to be written together.
    pub fn buffered(&self) -> u64 {
        self.open.as_ref().map_or(0, Copy::buffered)
    }

    /// Makes all of it durable.
    pub async fn finish(mut self) -> Result<Staged, Error> {
        if let Some(last) = self.open.take() {
            self.made.extend(last.finish().await?.made);
        }
        Ok(Staged { made: self.made, next_page: self.next_page })
    }
}
