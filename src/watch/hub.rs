//! The hub: hears of every change, finds who watches it, and hands it over.
//!
//! The store tells the [`Desk`] of changes under its lock; there it is only
//! looked whether somebody watches a key, and the events are encoded, once. One
//! task hands them to the streams; a few others read history for watchers that
//! are behind. **Never** waits for a stream.

use super::{
    Figures, Options,
    events::{Events, Writer, about_record},
    history::{self, Unread},
    index::Index,
    retained::{Change, Retained},
    stream::{Ask, End, Outlet, Stream, Waiting, Watcher},
};
use crate::{
    env::{Clock, Env, Rng, task},
    mvcc::Record,
    store::{Listener, Store},
};
use parking_lot::RwLock;
use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{
            AtomicBool, AtomicU64, AtomicUsize, Ordering::AcqRel, Ordering::Acquire, Ordering::Relaxed,
        },
    },
    time::Duration,
};
use tokio::sync::Notify;

/// Changes that wait to be handed over; beyond it, whoever watches reads history.
const NOTES_MAX: usize = 1 << 14;
/// Previous pairs of a change with more events are read with history, by those who want them.
const PREVIOUS_MAX: usize = 256;
/// Notes that are seen to before others get their turn.
const NOTES_AT_ONCE: usize = 32;
/// Room that is made at once for the watchers of a change.
const TOLD_OFTEN: usize = 32;
/// Watchers that leave the index under one lock.
const GONE_AT_ONCE: usize = 256;

/// What the hub's task has to see to, in order.
enum Note {
    Change(Arc<Change>),
    Progress {
        outlet: Arc<Outlet>,
        ask: Ask,
        revision: i64,
    },
    /// Changes that were not kept one by one.
    Skip {
        before: i64,
        after: i64,
    },
}

/// Where the store tells of changes. It knows nothing of the store.
struct Desk {
    index: RwLock<Index>,
    watchers: AtomicUsize,
    retained: Arc<Retained>,
    notes: Mutex<VecDeque<Note>>,
    more: Notify,
}

impl Desk {
    fn locked(&self) -> MutexGuard<'_, VecDeque<Note>> {
        self.notes.lock().expect("no panic while notes are locked")
    }

    fn note(&self, note: Note) {
        let mut notes = self.locked();
        notes.push_back(note);
        if notes.len() > NOTES_MAX {
            join(&mut notes);
        }
        drop(notes);
        self.more.notify_one();
    }
}

/// Puts one gap in the place of all changes.
fn join(notes: &mut VecDeque<Note>) {
    crate::reached!("changes came faster than they were handed over");
    let gaps = notes.iter().filter_map(|note| match note {
        Note::Change(change) => Some((change.revision - 1, change.revision)),
        Note::Skip { before, after } => Some((*before, *after)),
        Note::Progress { .. } => None,
    });
    let joined = gaps.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
    notes.retain(|note| matches!(note, Note::Progress { .. }));
    if let Some((before, after)) = joined {
        notes.push_front(Note::Skip { before, after });
    }
}

impl Listener for Desk {
    fn is_listening(&self) -> bool {
        self.watchers.load(Acquire) > 0
    }

    fn changed(&self, revision: i64, records: &mut dyn Iterator<Item = Record<'_>>) {
        let mut writer = Writer::default();
        {
            let index = self.index.read();
            for record in records {
                if index.is_watched(about_record(&record).key) {
                    writer.record(&record, None);
                }
            }
        }
        if !writer.is_empty() {
            self.note(Note::Change(self.retained.keep(revision, writer.finish())));
        }
    }

    fn replaced(&self, before: i64, after: i64) {
        if after > before && self.is_listening() {
            crate::reached!("the store was replaced under open watches");
            self.note(Note::Skip { before, after });
        }
    }
}

/// Everything that is watched on a member.
pub struct Hub {
    store: Store,
    desk: Arc<Desk>,
    options: Options,
    pub(super) clock: Arc<dyn Clock>,
    rng: Rng,
    streams: Mutex<BTreeMap<u64, Arc<Outlet>>>,
    numbers: AtomicU64,
    /// Events that left.
    pub(super) sent: AtomicU64,
    /// Streams for which history is to be read.
    lacking: Mutex<VecDeque<Arc<Outlet>>>,
    more_lacking: Notify,
    closed: AtomicBool,
}

impl Hub {
    /// Listens to the store from now on; its tasks end with [`Hub::close`].
    pub fn start(store: Store, env: &Env, options: Options) -> Arc<Hub> {
        let desk = Arc::new(Desk {
            index: RwLock::new(Index::new(env.rng.next_u64())),
            watchers: AtomicUsize::new(0),
            retained: Arc::new(Retained::new(options.bytes_max)),
            notes: Mutex::default(),
            more: Notify::new(),
        });
        store.listen(desk.clone());
        let hub = Arc::new(Hub {
            store,
            desk,
            clock: env.clock.clone(),
            rng: env.rng.clone(),
            streams: Mutex::default(),
            numbers: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            lacking: Mutex::default(),
            more_lacking: Notify::new(),
            closed: AtomicBool::new(false),
            options,
        });
        drop(task::spawn(hub.clone().hand_over()));
        for _ in 0..hub.options.readers {
            drop(task::spawn(hub.clone().read_history()));
        }
        hub
    }

    /// Ends every stream, and those to come at once.
    pub fn close(&self) {
        self.closed.store(true, Relaxed);
        for outlet in self.outlets() {
            outlet.end(End::Stopped);
        }
        self.desk.more.notify_one();
        (0..self.options.readers).for_each(|_| self.more_lacking.notify_one());
        self.more_lacking.notify_waiters();
    }

    /// A stream without watchers; `client` is the far end of its connection, so that what leaves on
    /// one connection can leave together.
    pub fn open(self: &Arc<Self>, client: Option<SocketAddr>) -> Stream {
        let outlet = Arc::new(Outlet::new(self.options.queue_items, client));
        let number = self.made();
        self.streams().insert(number, outlet.clone());
        if self.closed.load(Relaxed) {
            outlet.end(End::Stopped);
        }
        let period = self.options.progress_interval;
        let tenth = u64::try_from(period.as_nanos() / 10).unwrap_or(u64::MAX);
        let period = period + Duration::from_nanos(self.rng.below(tenth.max(1)));
        Stream::new(self.clone(), number, outlet, period)
    }

    pub fn figures(&self) -> Figures {
        let mut figures = Figures { sent: self.sent.load(Relaxed), ..Figures::default() };
        self.outlets().iter().for_each(|outlet| outlet.count(&mut figures));
        figures
    }

    /// Whether nobody is in the index, and the bytes of events that are kept.
    #[cfg(test)]
    pub(super) fn desk_is_empty(&self) -> (bool, usize) {
        (!self.desk.is_listening(), self.desk.retained.bytes())
    }

    fn streams(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Outlet>>> {
        self.streams.lock().expect("no panic while streams are locked")
    }

    fn outlets(&self) -> Vec<Arc<Outlet>> {
        self.streams().values().cloned().collect()
    }

    /// A number that was never given before.
    pub(super) fn made(&self) -> u64 {
        self.numbers.fetch_add(1, Relaxed)
    }

    pub(super) fn reply_bytes_max(&self) -> usize {
        self.options.reply_bytes_max
    }

    pub(super) fn revision(&self) -> i64 {
        self.store.while_still(|revision, _| revision)
    }

    pub(super) fn add(&self, watcher: Arc<Watcher>) {
        self.desk.watchers.fetch_add(1, AcqRel);
        self.desk.index.write().add(watcher);
    }

    pub(super) fn remove(&self, watchers: &[Arc<Watcher>]) {
        for some in watchers.chunks(GONE_AT_ONCE) {
            let mut index = self.desk.index.write();
            some.iter().for_each(|watcher| index.remove(watcher));
        }
        self.desk.watchers.fetch_sub(watchers.len(), AcqRel);
    }

    pub(super) fn close_stream(&self, number: u64, watchers: &[Arc<Watcher>]) {
        self.streams().remove(&number);
        self.remove(watchers);
    }

    /// The question stands behind every change that it is about.
    pub(super) fn ask_progress(&self, outlet: &Arc<Outlet>, ask: Ask) {
        let outlet = outlet.clone();
        self.store.while_still(|revision, _| self.desk.note(Note::Progress { outlet, ask, revision }));
    }

    pub(super) fn read_for(&self, outlet: &Arc<Outlet>) {
        self.lacking.lock().expect("no panic while it is locked").push_back(outlet.clone());
        self.more_lacking.notify_one();
    }

    async fn hand_over(self: Arc<Self>) {
        let mut waiting = Waiting::default();
        while !self.closed.load(Relaxed) {
            let notes: Vec<Note> = {
                let mut notes = self.desk.locked();
                let some = notes.len().min(NOTES_AT_ONCE);
                notes.drain(..some).collect()
            };
            if notes.is_empty() {
                self.desk.more.notified().await;
                continue;
            }
            for note in notes {
                match note {
                    Note::Change(change) => self.tell(&change, &mut waiting),
                    Note::Progress { outlet, ask, revision } => {
                        if outlet.progress(ask, revision) {
                            self.ask_progress(&outlet, ask);
                        }
                    }
                    Note::Skip { before, after } => self.skip(before, after),
                }
                if waiting.is_long() {
                    waiting.wake();
                }
            }
            waiting.wake();
            task::yield_now().await;
        }
    }

    fn skip(&self, before: i64, after: i64) {
        self.outlets().iter().for_each(|outlet| outlet.skip(before, after));
    }

    fn tell(&self, change: &Arc<Change>, waiting: &mut Waiting) {
        let Some(events) = change.events(false) else {
            crate::reached!("a change was given up before it was handed over");
            return self.skip(change.revision - 1, change.revision);
        };
        let mut told: Vec<(Arc<Watcher>, u32)> = Vec::with_capacity(TOLD_OFTEN);
        {
            let index = self.desk.index.read();
            for (number, about) in (0..).zip(events.abouts()) {
                index.each(about.key, &mut |watcher| {
                    if watcher.wants(about.deletes) {
                        told.push((watcher.clone(), number));
                    }
                });
            }
        }
        let wants_previous = told.iter().any(|(watcher, _)| watcher.previous);
        let has_previous = wants_previous && self.add_previous(change, &events);
        if !has_previous {
            change.make_room();
        }
        self.probe_bound(change);
        if events.len() == 1 {
            for (watcher, _) in told {
                let lacks = watcher.previous && !has_previous;
                watcher.outlet.clone().push(watcher, change, None, lacks, waiting);
            }
            return;
        }
        told.sort_by_key(|(watcher, number)| (watcher.number, *number));
        for of_one in told.chunk_by(|one, other| one.0.number == other.0.number) {
            let watcher = &of_one[0].0;
            let numbers = || of_one.iter().map(|(_, number)| *number).collect();
            let picked = (of_one.len() < events.len()).then(numbers);
            let lacks = watcher.previous && !has_previous;
            watcher.outlet.push(watcher.clone(), change, picked, lacks, waiting);
        }
    }

    /// Adds previous pairs, if that can be done at once.
    fn add_previous(&self, change: &Arc<Change>, events: &Events) -> bool {
        if events.len() > PREVIOUS_MAX {
            return false;
        }
        let changed = || events.abouts().filter(|about| !about.creates).map(|about| about.key);
        let Some(pairs) = self.store.pairs_at_hand(change.revision - 1, changed()) else { return false };
        let mut pairs = pairs.into_iter();
        let previous: Vec<_> =
            events.abouts().map(|about| if about.creates { None } else { pairs.next().flatten() }).collect();
        change.add_previous(events.with_previous(&previous));
        true
    }

    /// Shows the oracle how much waits (I10).
    fn probe_bound(&self, _seen: &Change) {
        #[cfg(madsim)]
        {
            let retained = &self.desk.retained;
            let (length, bound) = (retained.bytes(), retained.bound(_seen));
            if length > bound / 2 {
                crate::probe!(crate::env::trace::Probe::Bound {
                    member: 0,
                    queue: "watched changes",
                    length: length as u64,
                    bound: bound as u64,
                });
            }
        }
    }

    /// Reads for one stream after the other.
    async fn read_history(self: Arc<Self>) {
        while !self.closed.load(Relaxed) {
            let next = self.lacking.lock().expect("no panic while it is locked").pop_front();
            match next {
                Some(outlet) => self.read_some(&outlet).await,
                None => self.more_lacking.notified().await,
            }
        }
    }

    /// Reads for the watchers of a stream that are behind, until there is something to send.
    async fn read_some(&self, outlet: &Outlet) {
        while let Some(lacking) = outlet.lacking() {
            let watcher = &lacking.watcher;
            // What comes in parts is as long as parts are.
            let bytes_max =
                if watcher.fragment { self.options.reply_bytes_max } else { self.options.slice_bytes };
            let read = history::read(&self.store, watcher, lacking.from, lacking.parts, bytes_max);
            match read.await {
                Ok(read) => {
                    let done = !read.events.is_empty() || lacking.parts.is_some();
                    outlet.take_read(&lacking, read, done);
                    if done {
                        return;
                    }
                }
                Err(Unread::Compacted(compacted)) => {
                    if outlet.cancel_compacted(&lacking, compacted) {
                        self.remove(&[lacking.watcher]);
                    }
                }
                Err(Unread::Again) => {
                    crate::reached!("history for a watch begun again");
                    task::yield_now().await;
                }
                Err(Unread::TooLarge(bytes)) => return outlet.end(End::TooLarge(bytes)),
                Err(Unread::Failed(reason)) => return outlet.end(End::Unreadable(reason)),
            }
        }
    }
}
