//! One stream of replies and the watchers on it.
//!
//! Each watcher is *live* (changes are handed to it as they are applied) or
//! *behind* (a revision, from which history is read for it). **Promises** (I8):
//! - Replies wait in one queue, so that a progress reply stands behind every
//!   event that it speaks for.
//! - The parts of one reply leave one after the other, and nothing comes between: clients join them again.
//! - What finds no place in the queue, or was given up while it waited there, is
//!   read from the store later: from the very revision that is lacking.
//! - Nothing is read ahead for a stream that is not drained: there it costs a
//!   revision for each watcher.

use super::{
    Figures,
    events::Events,
    history::{Parts, Read},
    hub::Hub,
    index::Keys,
    retained::Change,
};
use futures::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, atomic::Ordering::Relaxed},
    task::{Context, Poll, Waker},
    time::Duration,
};

/// What is asked for by a create request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    pub key: Vec<u8>,
    /// As in a request (R1).
    pub range_end: Vec<u8>,
    /// 0: from now on. Negative ones are refused before.
    pub start_revision: i64,
    /// 0: one is chosen.
    pub watch_id: i64,
    pub no_puts: bool,
    pub no_deletes: bool,
    pub previous: bool,
    pub progress: bool,
    pub fragment: bool,
}

/// Why there is no such watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
}

/// A reply but for what only the member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    pub watch_id: i64,
    /// Of the header; 0: the header is empty but for the member.
    pub revision: i64,
    pub created: bool,
    pub canceled: bool,
    pub compact_revision: i64,
    pub reason: String,
    /// Its events may be spread over several replies.
    pub fragment: bool,
    /// The next reply has more of them.
    pub goes_on: bool,
    pub events: Events,
}

/// Why a stream ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum End {
    #[error("the member stops")]
    Stopped,
    #[error("history cannot be read: {0}")]
    Unreadable(String),
    /// For one message.
    #[error("a revision has {0} bytes of events")]
    TooLarge(usize),
}

/// The id of replies that are about no watcher, or about all.
const NO_ID: i64 = -1;

/// What a watcher wants; the index knows it too.
pub(super) struct Watcher {
    /// Unique, ascending.
    pub number: u64,
    pub id: i64,
    pub keys: Keys,
    pub outlet: Arc<Outlet>,
    no_puts: bool,
    no_deletes: bool,
    pub previous: bool,
    progress: bool,
    pub fragment: bool,
}

impl Watcher {
    pub fn wants(&self, deletes: bool) -> bool {
        if deletes { !self.no_deletes } else { !self.no_puts }
    }
}

/// Where a watcher stands: whatever is older is on its way, or was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stand {
    /// It gets changes from this revision on as they come.
    Live(i64),
    /// History is read from this revision on.
    Behind(i64),
    /// Cancelled by a compaction; its id is taken until the client cancels it too.
    Dead,
}

struct Watching {
    watcher: Arc<Watcher>,
    stand: Stand,
    /// No progress is told below: it did not begin before.
    start: i64,
    /// The newest change that was to be handed to it.
    last: i64,
    /// Counts how often something was given up while it waited: what was queued before is void.
    losses: u32,
    /// It got events since the last round of progress replies.
    active: bool,
    /// A reply of which the next part is to be read; aside, since few have one.
    parts: Option<Box<Parts>>,
}

enum Entry {
    Reply(Box<Reply>),
    Change {
        watcher: Arc<Watcher>,
        losses: u32,
        change: Arc<Change>,
        /// Numbers of its events; `None`: all.
        picked: Option<Box<[u32]>>,
    },
    Read {
        watcher: Arc<Watcher>,
        losses: u32,
        revision: i64,
        events: Events,
        goes_on: bool,
    },
    /// True while nothing was given up since.
    Progress {
        /// `None`: all.
        of: Option<Arc<Watcher>>,
        revision: i64,
        losses: u64,
    },
}

impl Entry {
    fn is_of(&self, id: i64) -> bool {
        match self {
            Entry::Reply(reply) => reply.watch_id == id,
            Entry::Change { watcher, .. } | Entry::Read { watcher, .. } => watcher.id == id,
            Entry::Progress { .. } => false,
        }
    }
}

/// Who gets a progress reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ask {
    /// The stream, if all its watchers are up to date (W12).
    Stream,
    /// Each watcher that wants them and got nothing since the last time (W13).
    Watchers,
}

#[derive(Default)]
struct Inner {
    watching: BTreeMap<i64, Watching>,
    next_id: i64,
    queue: VecDeque<Entry>,
    /// Ids of watchers that are behind; they are read for in turn.
    behind: BTreeSet<i64>,
    served: Option<i64>,
    /// Whose reply left in part: what comes next is of this watcher.
    unfinished: Option<i64>,
    /// Somebody reads history for this stream, or is asked to.
    reading: bool,
    /// A progress request is on its way through the hub.
    asked: bool,
    /// Another came since. Whoever sent it may know of a later revision.
    asked_again: bool,
    losses: u64,
    waker: Option<Waker>,
    end: Option<End>,
}

/// Where replies wait for a stream.
pub(super) struct Outlet {
    inner: Mutex<Inner>,
    /// The client's end of the connection that the replies leave on.
    client: Option<SocketAddr>,
    items_max: usize,
}

/// Streams with something new to send, by connection.
///
/// Whoever is woken runs at once beside the one who wakes, and sends what is there: what a
/// connection's streams have to send is handed over first, and then they are woken in a row.
#[derive(Default)]
pub(super) struct Waiting(Vec<(Option<SocketAddr>, Waker)>);

impl Waiting {
    /// Beyond it nobody should wait for the others any more.
    pub fn is_long(&self) -> bool {
        self.0.len() >= 1 << 12
    }

    pub fn wake(&mut self) {
        self.0.sort_by_key(|(client, _)| *client);
        self.0.drain(..).for_each(|(_, waker)| waker.wake());
    }
}

/// Places that a queue keeps when it is empty: idle streams are many.
const ITEMS_KEPT: usize = 16;
/// Places in the queue for each watcher beside those of the stream.
const ITEMS_FOR_EACH: usize = 4;

impl Inner {
    /// The watcher as it is known here, unless it was cancelled meanwhile.
    fn of(&mut self, watcher: &Arc<Watcher>) -> Option<&mut Watching> {
        self.watching.get_mut(&watcher.id).filter(|watching| Arc::ptr_eq(&watching.watcher, watcher))
    }

    fn fall_behind(&mut self, id: i64, from: i64) {
        let watching = self.watching.get_mut(&id).expect("only known watchers fall behind");
        watching.stand = Stand::Behind(from);
        watching.parts = None;
        self.behind.insert(id);
    }

    fn wake(mut inner: MutexGuard<'_, Inner>) {
        let waker = inner.waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Shows the oracle how many replies wait (I10): beside changes a progress reply for each watcher, two
    /// for the stream, and what was read.
    fn probe_bound(&self, _items_max: usize) {
        #[cfg(madsim)]
        if self.queue.len() > _items_max / 2 {
            crate::probe!(crate::env::trace::Probe::Bound {
                member: 0,
                queue: "watch replies",
                length: self.queue.len() as u64,
                bound: (_items_max + (ITEMS_FOR_EACH + 1) * self.watching.len() + 3) as u64,
            });
        }
    }

    /// The next reply that is still true.
    fn pop(&mut self) -> Option<Reply> {
        loop {
            let next = match self.unfinished {
                None => 0,
                Some(id) => self.queue.iter().position(|entry| entry.is_of(id))?,
            };
            let (watcher, losses, revision, events, goes_on) = match self.queue.remove(next)? {
                // If a part was to come, it does not any more.
                Entry::Reply(reply) => {
                    self.unfinished = None;
                    return Some(*reply);
                }
                Entry::Progress { of, revision, losses } => {
                    let known = of.as_ref().is_none_or(|watcher| self.of(watcher).is_some());
                    if known && losses == self.losses {
                        let watch_id = of.map_or(NO_ID, |watcher| watcher.id);
                        return Some(Reply { watch_id, revision, ..Reply::default() });
                    }
                    crate::reached!("a progress reply was void");
                    continue;
                }
                Entry::Read { watcher, losses, revision, events, goes_on } => {
                    (watcher, losses, revision, Some(events), goes_on)
                }
                Entry::Change { watcher, losses, change, picked } => {
                    let events = change.events(watcher.previous);
                    let picked = events.map(|events| match picked {
                        None => events,
                        Some(numbers) => events.pick(&numbers),
                    });
                    (watcher, losses, change.revision, picked, false)
                }
            };
            let Some(watching) = self.of(&watcher).filter(|watching| watching.losses == losses) else {
                continue;
            };
            let Some(events) = events else {
                crate::reached!("a watcher found its events given up");
                watching.losses += 1;
                let dead = watching.stand == Stand::Dead;
                self.losses += 1;
                // What a compaction cancelled gets no more; the reply that says so is on its way.
                if !dead {
                    self.fall_behind(watcher.id, revision);
                }
                continue;
            };
            watching.active = true;
            self.unfinished = goes_on.then_some(watcher.id);
            let (watch_id, fragment) = (watcher.id, watcher.fragment);
            return Some(Reply { watch_id, revision, fragment, goes_on, events, ..Reply::default() });
        }
    }
}

/// What is to be read for a watcher.
pub(super) struct Lacking {
    pub watcher: Arc<Watcher>,
    pub from: i64,
    /// The reply that this belongs to, if its beginning was read.
    pub parts: Option<Parts>,
    losses: u32,
}

impl Outlet {
    pub fn new(items_max: usize, client: Option<SocketAddr>) -> Outlet {
        Outlet { inner: Mutex::default(), client, items_max }
    }

    fn locked(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no panic while a stream is locked")
    }

    /// Hands over a change of which the watcher wants these events, and notes who is to be woken for it.
    pub fn push(
        &self,
        watcher: Arc<Watcher>,
        change: &Arc<Change>,
        picked: Option<Box<[u32]>>,
        lacks: bool,
        waiting: &mut Waiting,
    ) {
        let mut inner = self.locked();
        let full = inner.queue.len() >= self.items_max + ITEMS_FOR_EACH * inner.watching.len();
        let Some(watching) = inner.of(&watcher) else { return };
        let revision = change.revision;
        watching.last = watching.last.max(revision);
        match watching.stand {
            Stand::Live(from) if from <= revision => {}
            Stand::Live(_) | Stand::Behind(_) | Stand::Dead => return,
        }
        if full {
            crate::reached!("a watcher fell behind: its stream is not drained");
        }
        if lacks {
            crate::reached!("a watcher fell behind: a previous pair was not at hand");
        }
        if full || lacks {
            inner.fall_behind(watcher.id, revision);
        } else {
            let losses = watching.losses;
            inner.queue.push_back(Entry::Change { watcher, losses, change: change.clone(), picked });
            inner.probe_bound(self.items_max);
        }
        waiting.0.extend(inner.waker.take().map(|waker| (self.client, waker)));
    }

    /// Changes behind revision `before`, up to `after`, were not handed over one by one.
    pub fn skip(&self, before: i64, after: i64) {
        let mut inner = self.locked();
        let mut lacking = Vec::new();
        for (id, watching) in &mut inner.watching {
            watching.last = watching.last.max(after);
            if let Stand::Live(from) = watching.stand
                && from <= after
            {
                lacking.push((*id, from.max(before + 1)));
            }
        }
        for (id, from) in lacking {
            inner.fall_behind(id, from);
        }
        Inner::wake(inner);
    }

    /// Every change up to `revision` was handed over. Whether the same is to be asked again.
    #[must_use]
    pub fn progress(&self, ask: Ask, revision: i64) -> bool {
        let mut inner = self.locked();
        let losses = inner.losses;
        // Who waits for a later revision has not begun: nothing is true of it yet (G14).
        let is_current = |watching: &Watching| match watching.stand {
            Stand::Live(_) => revision >= watching.start,
            Stand::Behind(_) => false,
            Stand::Dead => true,
        };
        let (mut replies, mut asks_again) = (Vec::new(), false);
        match ask {
            Ask::Stream => {
                asks_again = std::mem::take(&mut inner.asked_again);
                inner.asked = asks_again;
                let all = || inner.watching.values();
                if all().all(is_current) && all().any(|watching| watching.stand != Stand::Dead) {
                    replies.push(None);
                }
            }
            Ask::Watchers => {
                for watching in inner.watching.values_mut().filter(|watching| watching.watcher.progress) {
                    let idle = !std::mem::take(&mut watching.active);
                    if idle && watching.stand != Stand::Dead && is_current(watching) {
                        replies.push(Some(watching.watcher.clone()));
                    }
                }
            }
        }
        inner.queue.extend(replies.into_iter().map(|of| Entry::Progress { of, revision, losses }));
        Inner::wake(inner);
        asks_again
    }

    /// The next watcher that history is to be read for; `None` ends the reading.
    pub fn lacking(&self) -> Option<Lacking> {
        let mut inner = self.locked();
        // Who was read a part for is next; then whoever's turn it is.
        let is_next = |id: &i64| inner.watching.get(id).is_some_and(|watching| watching.parts.is_some());
        let after = match inner.served {
            None => Bound::Unbounded,
            Some(id) if is_next(&id) => Bound::Included(id),
            Some(id) => Bound::Excluded(id),
        };
        let behind = inner.behind.range((after, Bound::Unbounded)).next().or(inner.behind.first());
        let Some(id) = behind.copied().filter(|_| inner.end.is_none()) else {
            inner.reading = false;
            return None;
        };
        inner.served = Some(id);
        let watching = &inner.watching[&id];
        let Stand::Behind(from) = watching.stand else { unreachable!("only these are in the list") };
        let Watching { watcher, parts, losses, .. } = watching;
        Some(Lacking { watcher: watcher.clone(), from, parts: parts.as_deref().copied(), losses: *losses })
    }

    /// Takes what was read; the reading is over if `done`.
    pub fn take_read(&self, lacking: &Lacking, read: Read, done: bool) {
        let mut inner = self.locked();
        let id = lacking.watcher.id;
        if let Some(watching) = inner.of(&lacking.watcher).filter(|now| now.losses == lacking.losses) {
            // What changed while history was read was not handed over: if there was something, read on.
            let live = read.all && watching.last < read.next;
            watching.stand = if live { Stand::Live(read.next) } else { Stand::Behind(read.next) };
            watching.parts = read.parts.map(Box::new);
            if live {
                crate::reached!("a watcher caught up");
                inner.behind.remove(&id);
            }
            // What was to end a reply may have been compacted away since: the end is told all the same.
            if !read.events.is_empty() || lacking.parts.is_some() {
                inner.queue.push_back(Entry::Read {
                    watcher: lacking.watcher.clone(),
                    losses: lacking.losses,
                    revision: read.revision,
                    events: read.events,
                    goes_on: read.parts.is_some(),
                });
            }
        }
        inner.reading = !done;
        if done || !inner.queue.is_empty() {
            Inner::wake(inner);
        }
    }

    /// What is lacking was compacted (W6); `false`: it is not lacking any more.
    pub fn cancel_compacted(&self, lacking: &Lacking, compact_revision: i64) -> bool {
        let mut inner = self.locked();
        let id = lacking.watcher.id;
        let Some(watching) = inner.of(&lacking.watcher).filter(|now| now.losses == lacking.losses) else {
            return false;
        };
        crate::reached!("a watcher was passed by a compaction");
        watching.stand = Stand::Dead;
        watching.parts = None;
        inner.behind.remove(&id);
        let reply = Reply { watch_id: id, canceled: true, compact_revision, ..Reply::default() };
        inner.queue.push_back(Entry::Reply(Box::new(reply)));
        Inner::wake(inner);
        true
    }

    pub fn end(&self, end: End) {
        let mut inner = self.locked();
        inner.end.get_or_insert(end);
        inner.queue.clear();
        Inner::wake(inner);
    }

    pub fn count(&self, figures: &mut Figures) {
        let inner = self.locked();
        figures.streams += 1;
        figures.watchers += inner.watching.values().filter(|watching| watching.stand != Stand::Dead).count();
        figures.behind += inner.behind.len();
        let waits = |entry: &&Entry| matches!(entry, Entry::Change { .. } | Entry::Read { .. });
        figures.pending += inner.queue.iter().filter(waits).count();
    }
}

/// A client's stream. Dropped, it takes everything of it along.
pub struct Stream {
    hub: Arc<Hub>,
    number: u64,
    outlet: Arc<Outlet>,
    /// Between two rounds of progress replies (W13).
    period: Duration,
    /// When the next one is due; made with the first watcher that wants them.
    round: Option<BoxFuture<'static, ()>>,
}

impl Stream {
    pub(super) fn new(hub: Arc<Hub>, number: u64, outlet: Arc<Outlet>, period: Duration) -> Stream {
        Stream { hub, number, outlet, period, round: None }
    }

    /// Adds a watcher; its answer (W2) and all that follows come out of [`Stream::poll_reply`].
    pub fn create(&mut self, wanted: Wanted) {
        let mut inner = self.outlet.locked();
        let made = self.hub.made();
        let result = match Keys::new(&wanted.key, &wanted.range_end) {
            None => Err(Refused::EmptyRange),
            Some(_) if inner.watching.contains_key(&wanted.watch_id) && wanted.watch_id != 0 => {
                Err(Refused::DuplicateId)
            }
            Some(keys) => Ok(keys),
        };
        let keys = match result {
            Ok(keys) => keys,
            Err(refused) => {
                let revision = self.hub.revision();
                inner.queue.push_back(Entry::Reply(Box::new(refusal(revision, refused.to_string()))));
                return;
            }
        };
        let mut id = wanted.watch_id;
        if id == 0 {
            while inner.watching.contains_key(&inner.next_id) {
                inner.next_id += 1;
            }
            id = inner.next_id;
            inner.next_id += 1;
        }
        let watcher = Arc::new(Watcher {
            number: made,
            id,
            keys,
            outlet: self.outlet.clone(),
            no_puts: wanted.no_puts,
            no_deletes: wanted.no_deletes,
            previous: wanted.previous,
            progress: wanted.progress,
            fragment: wanted.fragment,
        });
        // In the index first: whatever is applied behind the revision that is looked at then is handed
        // over, and waits for the lock that is held here.
        self.hub.add(watcher.clone());
        let revision = self.hub.revision();
        let start = wanted.start_revision;
        let stand = match start {
            0 => Stand::Live(revision + 1),
            start if start > revision => Stand::Live(start),
            start => Stand::Behind(start),
        };
        if let Stand::Behind(_) = stand {
            inner.behind.insert(id);
        }
        let start = if start == 0 { revision } else { start };
        let new = Watching { watcher, stand, start, last: 0, losses: 0, active: false, parts: None };
        inner.watching.insert(id, new);
        let reply = Reply { watch_id: id, revision, created: true, ..Reply::default() };
        inner.queue.push_back(Entry::Reply(Box::new(reply)));
        drop(inner);
        if wanted.progress && self.round.is_none() {
            self.round = Some(self.hub.clock.sleep(self.period));
        }
    }

    /// Answers a create request that is refused for a reason of the caller's.
    pub fn refuse(&mut self, reason: String) {
        let reply = refusal(self.hub.revision(), reason);
        self.outlet.locked().queue.push_back(Entry::Reply(Box::new(reply)));
    }

    /// W11.
    pub fn cancel(&mut self, id: i64) {
        let mut inner = self.outlet.locked();
        let Some(gone) = inner.watching.remove(&id) else { return };
        inner.behind.remove(&id);
        let revision = self.hub.revision();
        let reply = Reply { watch_id: id, revision, canceled: true, ..Reply::default() };
        // Events that wait for it are not sent any more: no progress reply behind them may speak for it. So it
        // hears of its end before them, right behind what it was last told of itself.
        let is_its_own = |entry: &Entry| matches!(entry, Entry::Reply(reply) if reply.watch_id == id);
        let at = inner.queue.iter().rposition(is_its_own).map_or(0, |last| last + 1);
        inner.queue.insert(at, Entry::Reply(Box::new(reply)));
        drop(inner);
        if gone.stand != Stand::Dead {
            self.hub.remove(&[gone.watcher]);
        }
    }

    /// W12: the answer comes when everything older was handed over, if the stream is up to date then.
    pub fn ask_progress(&mut self) {
        let is_first = {
            let mut inner = self.outlet.locked();
            inner.asked_again = inner.asked;
            !std::mem::replace(&mut inner.asked, true)
        };
        if is_first {
            self.hub.ask_progress(&self.outlet, Ask::Stream);
        }
    }

    /// Whether so many replies wait that no more should be asked for.
    pub fn is_full(&self) -> bool {
        let inner = self.outlet.locked();
        inner.queue.len() >= self.outlet.items_max + ITEMS_FOR_EACH * inner.watching.len()
    }

    /// Whether a part is still to come before anything else may leave, however much waits.
    pub fn awaits_part(&self) -> bool {
        self.outlet.locked().unfinished.is_some()
    }

    /// Bytes from which on a reply is cut for who asked for that (W15).
    pub fn reply_bytes_max(&self) -> usize {
        self.hub.reply_bytes_max()
    }

    /// Asks for progress replies when they are due.
    fn begin_rounds(&mut self, cx: &mut Context<'_>) {
        while let Some(round) = &mut self.round
            && round.as_mut().poll(cx).is_ready()
        {
            self.round = Some(self.hub.clock.sleep(self.period));
            self.hub.ask_progress(&self.outlet, Ask::Watchers);
        }
    }

    /// The next reply; to be asked for only when there is somebody to send it to.
    pub fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<Result<Reply, End>> {
        let mut inner = self.outlet.locked();
        if let Some(end) = &inner.end {
            return Poll::Ready(Err(end.clone()));
        }
        let reply = inner.pop();
        if !inner.behind.is_empty() && !inner.reading {
            inner.reading = true;
            self.hub.read_for(&self.outlet);
        }
        match reply {
            Some(reply) => {
                self.hub.sent.fetch_add(reply.events.len() as u64, Relaxed);
                Poll::Ready(Ok(reply))
            }
            None => {
                if inner.queue.is_empty() && inner.queue.capacity() > ITEMS_KEPT {
                    inner.queue = VecDeque::new();
                }
                if inner.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
                    inner.waker = Some(cx.waker().clone());
                }
                drop(inner);
                self.begin_rounds(cx);
                Poll::Pending
            }
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut inner = self.outlet.locked();
        let watching = std::mem::take(&mut inner.watching);
        let queue = std::mem::take(&mut inner.queue);
        inner.behind.clear();
        inner.end.get_or_insert(End::Stopped);
        drop(inner);
        drop(queue);
        let alive = watching.into_values().filter(|watching| watching.stand != Stand::Dead);
        let gone: Vec<_> = alive.map(|watching| watching.watcher).collect();
        self.hub.close_stream(self.number, &gone);
    }
}

fn refusal(revision: i64, reason: String) -> Reply {
    Reply { watch_id: NO_ID, revision, created: true, canceled: true, reason, ..Reply::default() }
}
