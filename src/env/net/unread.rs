//! Large answers that their readers have not taken yet, of all connections of a member.
//!
//! An answer is in memory from when it is made until the socket has taken it, whoever holds it meanwhile: its body,
//! the HTTP/2 library, a connection's own buffer. **Promises (I10)**: while [`Unread::new`]'s bound is reached, no
//! large read is answered ([`Unread::is_full`]), and connections end that stand still, the longest first. Who takes
//! what it asked for is left alone, and an answer of any size goes out while there is room for one. Answers below
//! [`LARGE_BYTES`] are not counted and cost nothing here.

use crate::env::timer::now;
use bytes::Bytes;
use futures::task::AtomicWaker;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::Context,
    time::{Duration, Instant},
};

/// Answers from here on are counted.
pub const LARGE_BYTES: usize = 8 << 10;
/// They leave in pieces of this size, each of which shows that its reader reads.
const PIECE_BYTES: usize = 64 << 10;
/// Who took nothing for so long stands still.
const PATIENCE: Duration = Duration::from_millis(250);
/// Who takes less than this in a second stands still for a part of it.
const BYTES_A_SECOND: u64 = 256 << 10;
/// Between two lines of the log.
const QUIET: Duration = Duration::from_secs(10);

/// What an answer keeps in memory, in its extensions, if its size does not say it.
#[derive(Clone, Copy, Debug)]
pub enum Weight {
    /// Until it has ended.
    Whole(u64),
    /// Its frames, as they are made.
    Frames,
}

/// What waits for readers, and who they are.
#[derive(Debug)]
pub struct Unread {
    bytes_max: u64,
    /// Changes only under the lock.
    bytes: AtomicU64,
    /// Connections.
    given_up: AtomicU64,
    readers: Mutex<Readers>,
}

#[derive(Debug, Default)]
struct Readers {
    /// Those for whom something waits.
    slow: BTreeMap<u64, Arc<Reader>>,
    last: u64,
    /// Held by connections that were given up, and have not ended yet.
    leaving_bytes: u64,
    said: Option<Instant>,
}

/// One connection. What changes here does so under the lock of [`Unread`], except `moved`.
#[derive(Debug)]
pub(super) struct Reader {
    unread: Arc<Unread>,
    begun: Instant,
    number: AtomicU64,
    bytes: AtomicU64,
    /// When it took something last, less what it was too slow for: milliseconds since it began.
    moved_ms: AtomicU64,
    is_given_up: AtomicBool,
    task: AtomicWaker,
}

impl Unread {
    /// `bytes_max`: what may wait before another large answer is made.
    pub fn new(bytes_max: u64) -> Arc<Unread> {
        let (bytes, given_up, readers) = Default::default();
        Arc::new(Unread { bytes_max, bytes, given_up, readers })
    }

    /// Whether a large answer would be too much even after those who stand still have gone.
    pub fn is_full(&self) -> bool {
        self.bytes() >= self.bytes_max && {
            self.make_room(&mut self.readers(), now());
            self.bytes() >= self.bytes_max
        }
    }

    /// What waits.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Connections ended because they stood still.
    pub fn given_up(&self) -> u64 {
        self.given_up.load(Relaxed)
    }

    fn readers(&self) -> MutexGuard<'_, Readers> {
        self.readers.lock().expect("nothing panics while this is locked")
    }

    /// Gives up connections that stand still until there is room, or will be when they have ended.
    fn make_room(&self, readers: &mut Readers, now: Instant) {
        while self.bytes() - readers.leaving_bytes >= self.bytes_max
            && let Some((standing, number)) =
                readers.slow.iter().map(|(number, reader)| (reader.stands(now), *number)).max()
            && standing >= PATIENCE
        {
            self.give_up(readers, number, now);
        }
    }

    fn give_up(&self, readers: &mut Readers, number: u64, now: Instant) {
        let reader = readers.slow.remove(&number).expect("who is given up has something to read");
        let bytes = reader.bytes.load(Relaxed);
        readers.leaving_bytes += bytes;
        reader.is_given_up.store(true, Relaxed);
        reader.task.wake();
        crate::reached!("a connection was given up because it did not take its answers");
        let count = self.given_up.fetch_add(1, Relaxed) + 1;
        if readers.said.is_none_or(|said| now.saturating_duration_since(said) >= QUIET) {
            readers.said = Some(now);
            tracing::warn!(
                "bytes-max" = self.bytes_max,
                "connection-bytes" = bytes,
                "connections-so-far" = count,
                "too much waits for clients that do not read: connections that stand still are closed"
            );
        }
    }
}

impl Reader {
    pub(super) fn new(unread: Arc<Unread>) -> Arc<Reader> {
        let (number, bytes, moved_ms, is_given_up, task) = Default::default();
        Arc::new(Reader { unread, begun: now(), number, bytes, moved_ms, is_given_up, task })
    }

    /// Whether the connection is to end; if not, `cx` is woken when it is.
    pub(super) fn is_given_up(&self, cx: &Context<'_>) -> bool {
        // What waits for it was made by its own task.
        if self.bytes.load(Relaxed) == 0 {
            return false;
        }
        self.task.register(cx.waker());
        self.is_given_up.load(Relaxed)
    }

    /// Counts `bytes` until what is returned is dropped.
    pub(super) fn hold(self: &Arc<Reader>, bytes: u64) -> Held {
        self.hold_at(bytes, now())
    }

    fn hold_at(self: &Arc<Reader>, bytes: u64, now: Instant) -> Held {
        let mut readers = self.unread.readers();
        self.unread.make_room(&mut readers, now);
        // Reads were refused before; events and what changed something cannot be: the client never hears of it.
        let is_too_much = self.unread.bytes() / 3 * 2 >= self.unread.bytes_max;
        let before = self.bytes.fetch_add(bytes, Relaxed);
        self.unread.bytes.fetch_add(bytes, Relaxed);
        if self.is_given_up.load(Relaxed) {
            readers.leaving_bytes += bytes;
        } else {
            if before == 0 {
                readers.last += 1;
                self.number.store(readers.last, Relaxed);
                self.moved_ms.store(self.age_ms(now), Relaxed);
                let number = readers.last;
                readers.slow.insert(number, self.clone());
            }
            if is_too_much {
                self.unread.give_up(&mut readers, self.number.load(Relaxed), now);
            }
        }
        Held { reader: self.clone(), bytes }
    }

    fn age_ms(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.begun).as_millis()).unwrap_or(u64::MAX)
    }

    fn stands(&self, now: Instant) -> Duration {
        Duration::from_millis(self.age_ms(now).saturating_sub(self.moved_ms.load(Relaxed)))
    }

    /// So many bytes left.
    fn moved(&self, bytes: usize, now: Instant) {
        let worth_ms = bytes as u64 * 1000 / BYTES_A_SECOND;
        let moved_ms = self.moved_ms.load(Relaxed).saturating_add(worth_ms).min(self.age_ms(now));
        self.moved_ms.store(moved_ms, Relaxed);
    }
}

/// Bytes in memory for a reader.
#[derive(Debug)]
pub(super) struct Held {
    reader: Arc<Reader>,
    bytes: u64,
}

impl Drop for Held {
    fn drop(&mut self) {
        let reader = &self.reader;
        let mut readers = reader.unread.readers();
        let before = reader.bytes.fetch_sub(self.bytes, Relaxed);
        reader.unread.bytes.fetch_sub(self.bytes, Relaxed);
        if reader.is_given_up.load(Relaxed) {
            readers.leaving_bytes -= self.bytes;
        } else if before == self.bytes {
            readers.slow.remove(&reader.number.load(Relaxed));
        }
    }
}

/// A part of an answer on its way, whoever has it.
struct Piece {
    data: Bytes,
    held: Arc<Held>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.held.reader.moved(self.data.len(), now());
    }
}

/// Takes the next piece from `data`; `held` stays until the last one is gone.
pub(super) fn piece(data: &mut Bytes, held: &Arc<Held>) -> Bytes {
    let data = data.split_to(data.len().min(PIECE_BYTES));
    Bytes::from_owner(Piece { data, held: held.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::task::noop_waker;

    fn is_given_up(reader: &Reader) -> bool {
        reader.is_given_up(&Context::from_waker(&noop_waker()))
    }

    #[test]
    fn who_stands_still_goes_and_who_reads_stays() {
        let unread = Unread::new(1 << 20);
        let [idle, slow, new] = [(); 3].map(|()| Reader::new(unread.clone()));
        let begun = now();
        let at = |ms: u64| begun + Duration::from_millis(ms);
        let mut answers = vec![slow.hold_at(500 << 10, at(0)), idle.hold_at(500 << 10, at(1))];
        answers.push(new.hold_at(2 << 20, at(200)));
        assert_eq!(unread.bytes(), 3048 << 10, "an answer of any size goes out");
        slow.moved(PIECE_BYTES, at(200));
        answers.push(slow.hold_at(1 << 10, at(260)));
        assert!(is_given_up(&idle) && !is_given_up(&new));
        assert!(is_given_up(&slow), "beyond the bound and half of it who asks for more is not spared");
        assert_eq!((unread.bytes(), unread.given_up()), (3049 << 10, 2), "they have not ended yet");
        drop(answers);
        assert_eq!(unread.bytes(), 0);
        assert!(unread.readers().slow.is_empty());
    }

    #[test]
    fn readers_that_read_are_spared_and_others_refused() {
        let unread = Unread::new(1 << 20);
        let reader = Reader::new(unread.clone());
        let held = Arc::new(reader.hold(1 << 20));
        assert!(unread.is_full() && !is_given_up(&reader));
        let mut data = Bytes::from(vec![7; PIECE_BYTES + 1]);
        let pieces = [piece(&mut data, &held), piece(&mut data, &held)];
        assert_eq!((pieces[0].len(), pieces[1].len(), data.len()), (PIECE_BYTES, 1, 0));
        drop(held);
        assert!(unread.is_full(), "pieces are under way");
        drop(pieces);
        assert!(!unread.is_full());
    }
}
