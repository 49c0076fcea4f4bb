//! How a client behaves on its connection: whether it has said anything yet, how often it pings, and how many calls it
//! begins only to reset them.
//!
//! The rules for pings are gRPC's, and so is the answer to who breaks them ([`GOAWAY`]): clients that know it ping
//! less often from then on. A ping is too early if it comes sooner than [`Conduct::new`] allows behind the one
//! before, or at all while no call is open; what is sent to the client meanwhile forgives it all, since clients measure
//! with pings how fast they receive. Resets are allowed, but each costs a call: beyond [`RESETS_A_SECOND`] the client
//! is read more slowly, so that others are served as ever. Settings and empty data count as resets.
//! **Never** closes anything.

use super::unread::{Reader, Unread};
use crate::env::timer::now;
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// Between two pings while no call is open.
const IDLE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);
/// So many pings may come too early.
const STRIKES_MAX: u32 = 2;

const RESETS_A_SECOND: u32 = 1_000;
/// What a client may be ahead of that: it cancels many calls at once.
const RESETS_AHEAD: Duration = Duration::from_millis(250);

/// More than this between two pings is no mere answer to them (17 bytes) and to settings and data (9 and 13).
const PONG_BYTES: u64 = 48;

/// The last frame for who pings too often: "enhance your calm", after any stream (RFC 9113, 6.8).
pub(super) const GOAWAY: [u8; 31] = *b"\0\0\x16\x07\0\0\0\0\0\x7f\xff\xff\xff\0\0\0\x0btoo_many_pings";

/// What is known of one client.
#[derive(Debug)]
pub(super) struct Conduct {
    /// Zero: pings are not counted.
    ping_interval_min: Duration,
    has_spoken: AtomicBool,
    calls: AtomicUsize,
    pings: Mutex<Pings>,
    /// Others get their turn before more is read.
    rests: AtomicBool,
    /// When the resets so far would have come at the highest pace that is allowed.
    resets_due: Mutex<Option<Instant>>,
    is_rude: AtomicBool,
    /// How it takes its answers.
    pub(super) reader: Arc<Reader>,
}

#[derive(Debug, Default)]
struct Pings {
    last: Option<Instant>,
    /// Bytes sent by then.
    sent: u64,
    strikes: u32,
}

impl Conduct {
    pub(super) fn new(ping_interval_min: Duration, unread: &Arc<Unread>) -> Arc<Conduct> {
        Arc::new(Conduct {
            ping_interval_min,
            has_spoken: AtomicBool::new(false),
            calls: AtomicUsize::new(0),
            pings: Mutex::default(),
            rests: AtomicBool::new(false),
            resets_due: Mutex::default(),
            is_rude: AtomicBool::new(false),
            reader: Reader::new(unread.clone()),
        })
    }

    /// It is known which protocol the client speaks.
    pub(super) fn speaks(&self) {
        self.has_spoken.store(true, Relaxed);
    }

    pub(super) fn has_spoken(&self) -> bool {
        self.has_spoken.load(Relaxed)
    }

    /// Whether too many pings came too early.
    pub(super) fn is_rude(&self) -> bool {
        self.is_rude.load(Relaxed)
    }

    /// `sent`: bytes that the client was sent so far.
    pub(super) fn pinged(&self, sent: u64) {
        if !self.ping_interval_min.is_zero() {
            self.pinged_at(now(), sent);
        }
    }

    fn pinged_at(&self, now: Instant, sent: u64) {
        let mut pings = self.pings.lock().expect("nothing panics while this is locked");
        let last = pings.last.replace(now);
        if sent - std::mem::replace(&mut pings.sent, sent) > PONG_BYTES {
            pings.strikes = 0;
            return;
        }
        let interval_min = if self.calls.load(Relaxed) > 0 { self.ping_interval_min } else { IDLE_INTERVAL };
        if last.is_some_and(|last| now.saturating_duration_since(last) < interval_min) {
            pings.strikes += 1;
        }
        if pings.strikes > STRIKES_MAX {
            crate::reached!("a client pinged too often");
            self.is_rude.store(true, Relaxed);
        }
    }

    /// The connection has its turn.
    pub(super) fn begins_turn(&self) {
        self.rests.store(false, Relaxed);
    }

    /// Whether nothing more is to be read in this turn.
    pub(super) fn rests(&self) -> bool {
        self.rests.load(Relaxed)
    }

    /// So many calls were reset by the client; until when nothing more is to be read from it, if that was too fast.
    pub(super) fn was_reset(&self, count: usize) -> Option<Instant> {
        self.rests.store(true, Relaxed);
        self.was_reset_at(now(), count)
    }

    fn was_reset_at(&self, now: Instant, count: usize) -> Option<Instant> {
        let worth = Duration::from_secs(1) / RESETS_A_SECOND * u32::try_from(count).unwrap_or(u32::MAX);
        let mut due = self.resets_due.lock().expect("nothing panics while this is locked");
        let next = due.map_or(now, |due| due.max(now)) + worth;
        *due = Some(next);
        let until = next - RESETS_AHEAD;
        (until > now).then(|| {
            crate::reached!("a client reset so many calls that it is read more slowly");
            until
        })
    }
}

/// A call that is open on a connection.
#[derive(Debug)]
pub(super) struct OpenCall(Arc<Conduct>);

impl OpenCall {
    pub(super) fn on(conduct: &Arc<Conduct>) -> OpenCall {
        conduct.calls.fetch_add(1, Relaxed);
        OpenCall(conduct.clone())
    }

    pub(super) fn reader(&self) -> &Arc<Reader> {
        &self.0.reader
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_pings_are_counted_until_something_is_sent() {
        let begun = now();
        let conduct = Conduct::new(Duration::from_secs(5), &Unread::new(0));
        let mut sent = 0;
        let mut ping = |seconds: u64, bytes: u64| {
            sent += bytes;
            conduct.pinged_at(begun + Duration::from_secs(seconds), sent);
            conduct.is_rude()
        };
        let _call = OpenCall::on(&conduct);
        assert!(!ping(0, 9) && !ping(5, 17) && !ping(10, 17), "in time");
        assert!(!ping(11, 17) && !ping(12, 30));
        assert!(!ping(13, 60) && !ping(14, 17) && !ping(15, 17), "forgiven");
        assert!(ping(16, 17));
    }

    #[test]
    fn without_a_call_there_is_nothing_to_ping_for() {
        let begun = now();
        let conduct = Conduct::new(Duration::from_secs(5), &Unread::new(0));
        drop(OpenCall::on(&conduct));
        for minutes in 0..4 {
            assert!(!conduct.is_rude(), "{minutes}");
            conduct.pinged_at(begun + Duration::from_secs(60 * minutes), 0);
        }
        assert!(conduct.is_rude());
    }

    #[test]
    fn who_resets_many_calls_is_read_more_slowly() {
        let begun = now();
        let conduct = Conduct::new(Duration::ZERO, &Unread::new(0));
        let reset = |ms: u64, count: usize| {
            let now = begun + Duration::from_millis(ms);
            conduct.was_reset_at(now, count).map(|until| (until - now).as_millis())
        };
        assert_eq!(reset(0, 250), None, "many calls are cancelled at once");
        assert_eq!(reset(0, 100), Some(100));
        assert_eq!(reset(100, 2), Some(2));
        assert_eq!(reset(1_000, 1), None);
    }

    #[test]
    fn the_last_frame_is_as_long_as_it_says() {
        assert_eq!(usize::from(GOAWAY[2]), GOAWAY.len() - 9);
    }
}
