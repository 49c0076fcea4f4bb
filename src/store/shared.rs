//! What the store's tasks and handles share.
//!
//! Locks are taken in the order of the fields, and only `state` is held for
//! more than a few instructions: one bounded slice of work.

use super::feed::Listener;
use super::footing::Footing;
use super::ground::{Fetched, Ground};
use super::meter::Tally;
use super::readers::Readers;
use super::{Error, Options, Position, Rot, Sizes};
use crate::env::{Clock, task};
use crate::machine::State;
use crate::mvcc::{Missing, WALKED_FOR_EACH};
use crate::pagefile::{self, Label, Page, PageNumber, PageReader, Scan, Stager};
use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use prost::Message;
use quorate_proto::quorate::v1::StoreMark;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};

/// Between two slices of an entry, if somebody waits for the state: time enough to be woken.
const WAY_GIVEN: Duration = Duration::from_millis(1);
/// Compaction hashes that are remembered (C9).
const HASHES_MAX: usize = 10;

/// The state, locked for one bounded slice of reading.
pub struct Look<'a> {
    state: RwLockReadGuard<'a, State>,
    #[cfg(madsim)]
    walk_max: usize,
}

impl std::ops::Deref for Look<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

#[cfg(madsim)]
impl Drop for Look<'_> {
    fn drop(&mut self) {
        show_walk(self.walk_max);
    }
}

/// The state, locked for one bounded slice of an entry.
pub struct Turn<'a> {
    state: RwLockWriteGuard<'a, State>,
    /// See [`Shared::auth`].
    auth: &'a AtomicU64,
    #[cfg(madsim)]
    walk_max: usize,
}

impl std::ops::Deref for Turn<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl std::ops::DerefMut for Turn<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.auth.store(auth_word(&self.state), Ordering::Release);
        #[cfg(madsim)]
        show_walk(self.walk_max);
    }
}

/// Whether auth is on, and the mark of who may do what, in one number.
fn auth_word(state: &State) -> u64 {
    state.auth().mark() << 1 | u64::from(state.auth().is_enabled())
}

/// Shows the oracle how many keys were walked over (I10).
#[cfg(madsim)]
fn show_walk(walk_max: usize) {
    let (walked, most) = (crate::env::trace::walks(), walk_max as u64);
    if walked > most / 2 {
        crate::probe!(crate::env::trace::Probe::Bound {
            member: 0,
            queue: "keys walked under one lock",
            length: walked,
            bound: most,
        });
    }
}

/// The last durable commit.
#[derive(Clone, Debug)]
pub struct Committed {
    pub mark_page: PageNumber,
    /// The mark as it was written.
    pub mark: Bytes,
    pub position: Position,
    pub revision: i64,
    pub compacted: i64,
    /// Pages of kind `TABLE` count from here on.
    pub table_from: PageNumber,
    /// Draws the line between one history of page numbers and another.
    pub lineage: u64,
}

impl Committed {
    pub fn new(mark_page: PageNumber, mark: &StoreMark) -> Committed {
        Committed {
            mark_page,
            mark: Bytes::from(mark.encode_to_vec()),
            position: Position::of(mark),
            revision: mark.revision,
            compacted: mark.compacted,
            table_from: PageNumber(mark.table_from),
            lineage: mark.lineage,
        }
    }

    /// The label of the mark's page: no later page begins below it.
    pub fn label(&self) -> Label {
        Label { first: u64::try_from(self.revision).unwrap_or(0), weight: 0 }
    }
}

pub struct Shared {
    /// Who waits to write comes before every later look. The standard library's lock lets a reader in again
    /// while the writer wakes up, so that looks in a row are as one long look.
    pub state: RwLock<State>,
    /// What every call asks of the state, without its lock; written under it, so that whoever saw a change
    /// there sees it here.
    auth: AtomicU64,
    /// How many wait for a look at it.
    waiting: AtomicUsize,
    /// Replaced together with the state, under its lock.
    footing: Footing<Ground, Committed>,
    /// By revision: hash, and the compacted mark before.
    hashes: Mutex<BTreeMap<i64, (u32, i64)>>,
    pub applied: super::gate::Gate,
    pub compacted: super::gate::Gate,
    written: AtomicU64,
    /// What record pages that were applied and are not in the file yet will take there.
    pub unwritten: AtomicU64,
    /// As of the last census, and what was written when it was taken.
    in_use: AtomicU64,
    written_at_census: AtomicU64,
    /// Bytes ever appended, copies of the cleaner included.
    pub appended: AtomicU64,
    reserve: AtomicBool,
    /// A commit waits for space.
    pub starved: AtomicBool,
    /// Counts durable commits and installs.
    pub commits: watch::Sender<u64>,
    /// Told when there may be something to compact.
    pub compact_more: Notify,
    /// Told when there may be something to clean.
    pub clean_more: Notify,
    /// Bytes of records ever committed.
    pub recorded: AtomicU64,
    readers: Mutex<Readers>,
    /// Held while records are dropped from the index, or while a copy is made
    /// that relies on none being dropped.
    pub physical: tokio::sync::Mutex<()>,
    /// Bytes that large replies may still take.
    pub replies: Semaphore,
    /// Who wants the store cleaned through; told when it is.
    pub defragment: mpsc::Sender<oneshot::Sender<()>>,
    pub rot: watch::Sender<Option<Rot>>,
    pub failure: watch::Sender<Option<String>>,
    /// Turns true when the writer has ended: so do all other tasks.
    pub closed: watch::Sender<bool>,
    /// Has a receiver as long as those run.
    pub tasks: watch::Sender<()>,
    /// Hears of every change of keys, under the state's lock.
    pub listener: OnceLock<Arc<dyn Listener>>,
    pub tally: Tally,
    pub clock: Arc<dyn Clock>,
    pub options: Options,
    /// Where a peer's snapshot is made; `None`: nothing is ever written.
    pub stager: Option<Stager>,
}

impl Shared {
    pub fn new(
        state: State,
        ground: Ground,
        committed: Option<Committed>,
        defragment: mpsc::Sender<oneshot::Sender<()>>,
        clock: Arc<dyn Clock>,
        options: Options,
        stager: Option<Stager>,
    ) -> Shared {
        let (applied, compacted) = (state.applied.0, state.mvcc().compacted());
        let replies = usize::try_from(options.reply_bytes).unwrap_or(usize::MAX);
        Shared {
            auth: AtomicU64::new(auth_word(&state)),
            state: RwLock::new(state),
            waiting: AtomicUsize::new(0),
            footing: Footing::new(ground, committed),
            hashes: Mutex::default(),
            applied: super::gate::Gate::new(gate_value(applied)),
            compacted: super::gate::Gate::new(compacted),
            written: AtomicU64::new(0),
            unwritten: AtomicU64::new(0),
            in_use: AtomicU64::new(0),
            written_at_census: AtomicU64::new(0),
            appended: AtomicU64::new(0),
            reserve: AtomicBool::new(true),
            starved: AtomicBool::new(false),
            commits: watch::Sender::new(0),
            compact_more: Notify::new(),
            clean_more: Notify::new(),
            recorded: AtomicU64::new(0),
            readers: Mutex::default(),
            physical: tokio::sync::Mutex::new(()),
            replies: Semaphore::new(replies.min(Semaphore::MAX_PERMITS)),
            defragment,
            rot: watch::Sender::new(None),
            failure: watch::Sender::new(None),
            closed: watch::Sender::new(false),
            tasks: watch::Sender::new(()),
            listener: OnceLock::new(),
            tally: Tally::default(),
            clock,
            options,
            stager,
        }
    }

    pub fn state(&self) -> Look<'_> {
        let state = self.state.try_read().unwrap_or_else(|| {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            let state = self.state.read();
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            state
        });
        #[cfg(madsim)]
        crate::env::trace::walks();
        Look {
            state,
            #[cfg(madsim)]
            walk_max: self.walk_max(),
        }
    }

    /// Keys that one look may walk over at most, dead ones too.
    pub fn walk_max(&self) -> usize {
        self.options.look_keys * WALKED_FOR_EACH
    }

    /// For who applies entries.
    pub fn apply_to_state(&self) -> Turn<'_> {
        let state = self.state_mut();
        #[cfg(madsim)]
        crate::env::trace::walks();
        Turn {
            state,
            auth: &self.auth,
            #[cfg(madsim)]
            walk_max: self.walk_max(),
        }
    }

    /// Lets in who waits for the state. Let go and taken again at once by a writer, the lock would mostly leave
    /// them out. In simulation everybody waits who comes in the meantime.
    pub async fn give_way(&self) {
        if cfg!(madsim) || self.waiting.load(Ordering::Relaxed) > 0 {
            self.clock.sleep(WAY_GIVEN).await;
        } else {
            task::yield_now().await;
        }
    }

    /// Whether auth is on, and a mark that moves with every change of who may do what.
    pub fn auth(&self) -> (bool, u64) {
        let word = self.auth.load(Ordering::Acquire);
        (word & 1 == 1, word >> 1)
    }

    pub fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }

    /// Locked behind the state.
    pub fn readers(&self) -> MutexGuard<'_, Readers> {
        self.readers.lock().expect("no panic while the readers are locked")
    }

    pub fn ground(&self) -> Arc<Ground> {
        self.footing.ground()
    }

    /// Puts another state on another ground, whose pages and mark are durable.
    pub fn replace(&self, state: State, ground: Ground, committed: Committed) {
        let index = committed.position.index;
        let mut current = self.state_mut();
        let before = self.footing.replace(ground, committed);
        let gone = std::mem::replace(&mut *current, state);
        self.auth.store(auth_word(&current), Ordering::Release);
        if let Some(listener) = self.listener.get() {
            listener.replaced(gone.revisions().0, current.revisions().0);
        }
        self.locked_hashes().clear();
        drop(current);
        // To give back an index of millions of keys takes time: nobody waits for it.
        drop(gone);
        assert!(
            before.is_none_or(|before| before.position.index <= index),
            "the durable mark never falls (I3)"
        );
        self.tell_commit();
    }

    pub fn committed(&self) -> Option<Committed> {
        self.footing.committed()
    }

    /// The commit, and the ground that it is one of.
    pub fn footing(&self) -> (Arc<Ground>, Option<Committed>) {
        self.footing.both()
    }

    pub fn set_committed(&self, committed: Committed) {
        let (lineage, index) = (committed.lineage, committed.position.index);
        self.footing.commit(committed, |before| before.lineage == lineage && before.position.index <= index);
        self.tell_commit();
    }

    fn tell_commit(&self) {
        self.commits.send_modify(|count| *count += 1);
        self.compact_more.notify_one();
    }

    fn locked_hashes(&self) -> MutexGuard<'_, BTreeMap<i64, (u32, i64)>> {
        self.hashes.lock().expect("no panic while the hashes are locked")
    }

    pub fn remember_hash(&self, revision: i64, hash: u32, compacted_before: i64) {
        let mut hashes = self.locked_hashes();
        hashes.insert(revision, (hash, compacted_before));
        while hashes.len() > HASHES_MAX {
            hashes.pop_first();
        }
    }

    /// (hash, compacted mark before) of the compaction at this revision.
    pub fn compaction_hash(&self, revision: i64) -> Option<(u32, i64)> {
        self.locked_hashes().get(&revision).copied()
    }

    pub fn compaction_hashes(&self) -> Vec<(i64, u32, i64)> {
        self.locked_hashes().iter().map(|(revision, (hash, before))| (*revision, *hash, *before)).collect()
    }

    /// Reads one page; damage is believed only when it is read twice.
    pub async fn read_page(&self, reader: &PageReader, number: PageNumber) -> Result<Page, pagefile::Error> {
        match reader.read(number).await {
            Err(pagefile::Error::Rot { .. }) => {
                // Not from the cache, which would only say the same again.
                let again = reader.read_medium(number).await;
                if let Err(error) = &again {
                    self.told_twice(reader, number, error);
                }
                again
            }
            read => read,
        }
    }

    /// A scan's next page. A damaged one is read again, and told if it is so indeed; only the scan knows which one
    /// that is, for cleaning leaves gaps between numbers.
    pub async fn scan_page(
        &self,
        reader: &PageReader,
        scan: &mut Scan,
    ) -> Result<Option<Page>, pagefile::Error> {
        let read = scan.next().await;
        if let (Err(pagefile::Error::Rot { .. }), Some(number)) = (&read, scan.ahead()) {
            crate::reached!("damage met by a scan");
            drop(self.read_page(reader, number).await);
        }
        read
    }

    /// Damage that was read twice is told.
    pub fn told_twice(&self, reader: &PageReader, number: PageNumber, error: &pagefile::Error) {
        let pagefile::Error::Rot { path, position, what } = error else { return };
        // The page that was found bad may stand for more than the one number.
        let covers = |page: &pagefile::PageFacts| page.number <= number;
        let page = reader.pages(number, 1).into_iter().find(covers);
        let (first, last) = page.map_or((number, number), |page| (page.number, page.number.last(page.span)));
        self.rotten(Rot { path: path.clone(), position: *position, first, last, what });
    }

    /// The member must not serve on.
    pub fn rotten(&self, rot: Rot) {
        crate::reached!("rot told");
        let first = self.rot.send_if_modified(|told| {
            let first = told.is_none();
            told.get_or_insert_with(|| rot.clone());
            first
        });
        if first {
            tracing::error!(
                path = %rot.path.display(),
                position = rot.position,
                first_page = rot.first.0,
                last_page = rot.last.0,
                what = rot.what,
                "a page of the store is damaged"
            );
        }
    }

    /// A task of the store cannot go on.
    pub fn fail(&self, what: &str, error: &Error) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert_with(|| format!("{what}: {error}"));
            first
        });
    }

    /// Calls `look` under the read lock until it lacks no page.
    pub async fn read<T>(
        &self,
        look: impl Fn(&State, &Fetched) -> Result<T, Missing>,
    ) -> Result<T, pagefile::Error> {
        let mut pages = Fetched::new(self.ground());
        loop {
            let missing = {
                let state = self.state();
                pages.follow(&self.ground());
                match look(&state, &pages) {
                    Ok(answer) => return Ok(answer),
                    Err(missing) => missing,
                }
            };
            pages.fetch(self, &missing).await?;
        }
    }

    pub fn has_reserve(&self) -> bool {
        self.reserve.load(Ordering::Acquire)
    }

    pub fn set_reserve(&self, stands: bool) {
        let stood = self.reserve.swap(stands, Ordering::AcqRel);
        if stood != stands {
            match stands {
                true => tracing::info!("the store's reserve of disk space stands again"),
                false => {
                    crate::reached!("store without reserve");
                    tracing::warn!("no disk space for the store's reserve");
                }
            }
        }
    }

    /// What a page of so many bytes takes in the file.
    pub fn footprint(&self, payload: &Bytes) -> u64 {
        pagefile::footprint(payload.len(), u64::from(self.options.page_size))
    }

    pub fn set_written(&self, bytes: u64) {
        self.written.store(bytes, Ordering::Release);
    }

    /// A census has seen `in_use` of `written` bytes to count.
    pub fn set_in_use(&self, in_use: u64, written: u64) {
        self.in_use.store(in_use, Ordering::Release);
        self.written_at_census.store(written, Ordering::Release);
    }

    /// What was written since the census counts until the next one.
    pub fn sizes(&self) -> Sizes {
        let written = self.written.load(Ordering::Acquire);
        let since = written.saturating_sub(self.written_at_census.load(Ordering::Acquire));
        Sizes { written, in_use: self.in_use.load(Ordering::Acquire) + since }
    }

    /// Completes when the writer has ended.
    pub async fn until_closed(&self) {
        let mut closed = self.closed.subscribe();
        // An error means that the sender, and so the store, is gone.
        let _ = closed.wait_for(|closed| *closed).await;
    }
}

/// Raft counts up from 1 by one, so that what does not fit (a client may name any index) is never reached.
pub fn gate_value(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}
