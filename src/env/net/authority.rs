//! `:authority` as clients in the field send it.
//!
//! Many name a unix socket there, or a list of endpoints, or a target of their
//! own making; servers of gRPC do not look at it, but the HTTP/2 library ends
//! the stream where it is no authority of a URI. This layer lies between socket
//! and library: where a request spells out a value that is none, it puts a
//! harmless one of the same length in its place, so that the tables of both
//! ends agree. Since it sees what comes, it also tells [`Conduct`] of pings and resets, and ends what is of another
//! version than the port's. **Promises**: everything else passes as it came; bytes that are
//! no HTTP/2, or that cannot be made sense of, pass unseen for the library to
//! judge; at most [`HELD_BYTES_MAX`] are held (I10). **Never** looks at bodies
//! or at what it lets out. An empty value that is to be indexed cannot be
//! replaced by one of its length, and passes.

use super::{Versions, conduct::Conduct, header_block};
use crate::env::timer::Sleep;
use http::uri::Authority;
use std::{
    future::Future,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What a client of HTTP/2 begins with (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Length, type, flags and stream before each frame.
const FRAME_HEAD: usize = 9;
/// Bytes of a request's headers that wait for the rest of them; above it they pass unseen.
const HELD_BYTES_MAX: usize = 128 << 10;
/// Frames that the headers of one request may come in; above it they pass unseen.
const CONTINUATIONS_MAX: usize = 32;
/// What is read at a time from who resets calls: all that lies there may be thousands of them.
const HASTY_BYTES: usize = 2 << 10;
/// The largest frame that every peer takes (RFC 9113, 4.2).
const FRAME_BYTES: usize = 16 << 10;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x1;
/// The same bit, of a ping: it answers one.
const ACK: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// Stream and weight in front of the headers.
const PRIORITY_BYTES: usize = 5;

/// Where in the stream of bytes the next one stands.
#[derive(Clone, Copy, Debug)]
enum At {
    /// So many bytes of the preface have come.
    Preface(usize),
    /// A frame begins after so many bytes.
    Frame(usize),
    /// This is no HTTP/2: nothing more is looked at.
    Elsewhere,
}

/// The bytes of one direction on their way through.
#[derive(Debug)]
struct Passage {
    at: At,
    /// Begins with a frame whose rest is to come.
    held: Vec<u8>,
    /// What goes on before anything else is read.
    out: Vec<u8>,
    /// Of `out`, gone already.
    out_gone: usize,
    /// That came since somebody asked.
    pings: usize,
    resets: usize,
    /// A frame has begun, or it is known that there are none.
    begun: bool,
}

/// What becomes of a piece of input.
struct Verdict {
    /// So many bytes pass as they are.
    passed: usize,
    /// Then these take the place of so many.
    replaced: Option<(usize, Vec<u8>)>,
}

impl Passage {
    fn new() -> Passage {
        let (held, out, out_gone, pings, resets) = Default::default();
        Passage { at: At::Preface(0), held, out, out_gone, pings, resets, begun: false }
    }

    /// Takes `input`; so many of its bytes pass as they are, now. The rest is kept or in `out`.
    fn take(&mut self, input: &[u8]) -> usize {
        assert!(self.out.is_empty(), "what was to go first has gone");
        if self.held.is_empty() {
            let verdict = self.judge(input);
            let passed = verdict.passed;
            if passed < input.len() {
                self.go_on(input, verdict);
            }
            return passed;
        }
        let mut held = std::mem::take(&mut self.held);
        held.extend_from_slice(input);
        let verdict = self.judge(&held);
        self.out.extend_from_slice(&held[..verdict.passed]);
        self.go_on(&held, verdict);
        0
    }

    /// Replaces, judges what follows, and so on; what is left is held.
    #[cold]
    fn go_on(&mut self, input: &[u8], mut verdict: Verdict) {
        let mut rest = &input[verdict.passed..];
        while let Some((bytes, replacement)) = verdict.replaced {
            self.out.extend_from_slice(&replacement);
            rest = &rest[bytes..];
            verdict = self.judge(rest);
            self.out.extend_from_slice(&rest[..verdict.passed]);
            rest = &rest[verdict.passed..];
        }
        self.held = rest.to_vec();
    }

    /// Walks over the frames of `input`, which begins where `at` says.
    fn judge(&mut self, input: &[u8]) -> Verdict {
        let mut passed = 0;
        loop {
            let rest = &input[passed..];
            match &mut self.at {
                At::Elsewhere => {
                    self.begun = true;
                    return Verdict { passed: input.len(), replaced: None };
                }
                At::Preface(seen) => {
                    let count = rest.len().min(PREFACE.len() - *seen);
                    if rest[..count] != PREFACE[*seen..*seen + count] {
                        self.at = At::Elsewhere;
                        continue;
                    }
                    *seen += count;
                    passed += count;
                    if *seen < PREFACE.len() {
                        return Verdict { passed, replaced: None };
                    }
                    self.at = At::Frame(0);
                }
                At::Frame(after) if *after > 0 => {
                    let count = rest.len().min(*after);
                    *after -= count;
                    passed += count;
                    if *after > 0 {
                        return Verdict { passed, replaced: None };
                    }
                }
                At::Frame(after) => {
                    let Some(head) = Head::read(rest) else {
                        return Verdict { passed, replaced: None };
                    };
                    self.begun = true;
                    if head.kind != HEADERS {
                        self.pings += usize::from(head.kind == PING && head.flags & ACK == 0);
                        self.resets += usize::from(head.is_like_a_reset());
                        *after = FRAME_HEAD + head.length;
                        continue;
                    }
                    match Block::gather(head, rest) {
                        Gathered::Whole(block) => match block.mended() {
                            Some(frames) => {
                                return Verdict { passed, replaced: Some((block.bytes, frames)) };
                            }
                            None => *after = block.bytes,
                        },
                        Gathered::More if rest.len() < HELD_BYTES_MAX => {
                            return Verdict { passed, replaced: None };
                        }
                        Gathered::More | Gathered::Odd => *after = FRAME_HEAD + head.length,
                    }
                }
            }
        }
    }
}

/// The head of a frame.
#[derive(Clone, Copy)]
struct Head {
    length: usize,
    kind: u8,
    flags: u8,
    stream: [u8; 4],
}

impl Head {
    fn read(bytes: &[u8]) -> Option<Head> {
        let &[l0, l1, l2, kind, flags, s0, s1, s2, s3] = bytes.first_chunk::<FRAME_HEAD>()?;
        let length = u32::from_be_bytes([0, l0, l1, l2]) as usize;
        Some(Head { length, kind, flags, stream: [s0, s1, s2, s3] })
    }

    /// It makes work, brings no call further, and no window bounds how many come.
    fn is_like_a_reset(self) -> bool {
        matches!(self.kind, RESET | SETTINGS)
            || (self.kind, self.length, self.flags & END_STREAM) == (DATA, 0, 0)
    }

    fn write(self, out: &mut Vec<u8>) {
        let [_, l0, l1, l2] = (self.length as u32).to_be_bytes();
        out.extend([l0, l1, l2, self.kind, self.flags]);
        out.extend(self.stream);
    }
}

/// A request's headers, out of all their frames.
struct Block<'a> {
    head: Head,
    priority: &'a [u8],
    fields: std::borrow::Cow<'a, [u8]>,
    /// Of all their frames.
    bytes: usize,
}

enum Gathered<'a> {
    Whole(Block<'a>),
    /// Not all of it has come.
    More,
    /// Not as the protocol has it, or in too many pieces.
    Odd,
}

impl<'a> Block<'a> {
    /// `input` begins with a frame of headers.
    fn gather(head: Head, input: &'a [u8]) -> Gathered<'a> {
        if head.length > HELD_BYTES_MAX {
            return Gathered::Odd;
        }
        let mut bytes = FRAME_HEAD + head.length;
        let Some(payload) = input.get(FRAME_HEAD..bytes) else { return Gathered::More };
        let Some((priority, first)) = unpadded(head.flags, payload) else { return Gathered::Odd };
        let mut fields = std::borrow::Cow::Borrowed(first);
        let mut flags = head.flags;
        for _ in 0..CONTINUATIONS_MAX {
            if flags & END_HEADERS != 0 {
                return Gathered::Whole(Block { head, priority, fields, bytes });
            }
            let Some(next) = Head::read(&input[bytes..]) else { return Gathered::More };
            if next.kind != CONTINUATION || next.stream != head.stream || next.length > HELD_BYTES_MAX {
                return Gathered::Odd;
            }
            let begin = bytes + FRAME_HEAD;
            let Some(more) = input.get(begin..begin + next.length) else { return Gathered::More };
            fields.to_mut().extend_from_slice(more);
            bytes = begin + next.length;
            flags = next.flags;
        }
        Gathered::Odd
    }

    /// The frames that say the same with another `:authority`, if this one will not do.
    fn mended(&self) -> Option<Vec<u8>> {
        let spelt = header_block::authority(&self.fields)?;
        if spelt.value.is_empty() || Authority::try_from(&spelt.value[..]).is_ok() {
            return None;
        }
        crate::reached!("an authority that is none of a URI");
        let fields = [
            self.priority,
            &self.fields[..spelt.place.start],
            &header_block::harmless(spelt.value.len()),
            &self.fields[spelt.place.end..],
        ]
        .concat();
        let mut out = Vec::with_capacity(fields.len() + 2 * FRAME_HEAD);
        let mut head = Head { flags: self.head.flags & (END_STREAM | PRIORITY), ..self.head };
        let mut pieces = fields.chunks(FRAME_BYTES).peekable();
        while let Some(piece) = pieces.next() {
            head.length = piece.len();
            if pieces.peek().is_none() {
                head.flags |= END_HEADERS;
            }
            head.write(&mut out);
            out.extend_from_slice(piece);
            head = Head { kind: CONTINUATION, flags: 0, ..head };
        }
        Some(out)
    }
}

/// What a frame of headers holds: its priority, and fields without padding.
fn unpadded(flags: u8, mut payload: &[u8]) -> Option<(&[u8], &[u8])> {
    if flags & PADDED != 0 {
        let (&padding, rest) = payload.split_first()?;
        payload = rest.get(..rest.len().checked_sub(usize::from(padding))?)?;
    }
    let priority_bytes = if flags & PRIORITY != 0 { PRIORITY_BYTES } else { 0 };
    payload.split_at_checked(priority_bytes)
}

/// A connection whose requests have authorities that the library takes.
pub(super) struct Authorities<S> {
    inner: S,
    passage: Passage,
    versions: Versions,
    conduct: Arc<Conduct>,
    /// Bytes that went the other way.
    sent: u64,
    /// What was read last had resets in it.
    is_hasty: bool,
    /// Until then nothing is read.
    pause: Option<Pin<Box<Sleep>>>,
    /// The peer has ended its side; what was held has been let go.
    ended: bool,
}

impl<S> Authorities<S> {
    pub(super) fn new(inner: S, versions: Versions, conduct: Arc<Conduct>) -> Authorities<S> {
        let passage = Passage::new();
        Authorities { inner, passage, versions, conduct, sent: 0, is_hasty: false, pause: None, ended: false }
    }

    fn note_sent(&mut self, written: io::Result<usize>) -> Poll<io::Result<usize>> {
        self.sent += written.as_ref().map_or(0, |count| *count as u64);
        Poll::Ready(written)
    }
}

impl Passage {
    /// Gives what waits to go on.
    fn give(&mut self, buffer: &mut ReadBuf<'_>) {
        let count = buffer.remaining().min(self.out.len() - self.out_gone);
        buffer.put_slice(&self.out[self.out_gone..][..count]);
        self.out_gone += count;
        if self.out_gone == self.out.len() {
            (self.out, self.out_gone) = (Vec::new(), 0);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Authorities<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            if !this.passage.out.is_empty() {
                this.passage.give(buffer);
                return Poll::Ready(Ok(()));
            }
            if this.ended || matches!(this.passage.at, At::Elsewhere) && this.passage.held.is_empty() {
                return Pin::new(&mut this.inner).poll_read(cx, buffer);
            }
            if buffer.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            if this.conduct.rests() {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if let Some(pause) = &mut this.pause {
                ready!(pause.as_mut().poll(cx));
                this.pause = None;
            }
            let before = buffer.filled().len();
            if this.is_hasty {
                let count = buffer.remaining().min(HASTY_BYTES);
                let mut little = ReadBuf::new(buffer.initialize_unfilled_to(count));
                ready!(Pin::new(&mut this.inner).poll_read(cx, &mut little))?;
                let count = little.filled().len();
                buffer.advance(count);
            } else {
                ready!(Pin::new(&mut this.inner).poll_read(cx, buffer))?;
            }
            if buffer.filled().len() == before {
                this.ended = true;
                this.passage.out = std::mem::take(&mut this.passage.held);
                if this.passage.out.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                continue;
            }
            let passed = this.passage.take(&buffer.filled()[before..]);
            let is_served = match this.passage.at {
                At::Preface(_) => true,
                At::Frame(_) => this.versions != Versions::Http1,
                At::Elsewhere => this.versions != Versions::Http2,
            };
            if !is_served {
                buffer.set_filled(before);
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            if this.passage.begun && !this.conduct.has_spoken() {
                this.conduct.speaks();
            }
            for _ in 0..std::mem::take(&mut this.passage.pings) {
                this.conduct.pinged(this.sent);
            }
            let resets = std::mem::take(&mut this.passage.resets);
            this.is_hasty = resets > 0;
            if this.is_hasty {
                this.pause = this.conduct.was_reset(resets).map(|until| Box::pin(Sleep::until(until)));
            }
            buffer.set_filled(before + passed);
            if passed > 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Authorities<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes));
        self.note_sent(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, buffers));
        self.note_sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// For `tests/fuzz`: the input passes in pieces and at once to the same bytes, and what is held is
/// bounded. Its first bytes say how it is cut.
#[doc(hidden)]
pub fn passes_in_any_pieces(input: &[u8]) {
    let (cuts, input) = input.split_at(input.len().min(8));
    let run = |pieces: &mut dyn Iterator<Item = &[u8]>, begun: bool| {
        let mut passage = Passage::new();
        if begun {
            passage.at = At::Frame(0);
        }
        let mut out = Vec::new();
        for piece in pieces {
            let passed = passage.take(piece);
            out.extend_from_slice(&piece[..passed]);
            out.append(&mut passage.out);
            assert!(passage.held.len() < HELD_BYTES_MAX + piece.len());
        }
        out.append(&mut passage.held);
        out
    };
    for begun in [false, true] {
        let whole = run(&mut std::iter::once(input), begun);
        let mut sizes = cuts.iter().map(|cut| usize::from(*cut) + 1).cycle();
        let mut rest = input;
        let mut pieces = std::iter::from_fn(|| {
            let size = sizes.next()?.min(rest.len());
            let piece;
            (piece, rest) = rest.split_at(size);
            (!piece.is_empty()).then_some(piece)
        });
        assert_eq!(run(&mut pieces, begun), whole);
        let single = run(&mut input.chunks(1), begun);
        assert_eq!(single, whole);
        if begun {
            continue;
        }
        if !input.starts_with(PREFACE) {
            assert_eq!(whole, input);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        Head { length: payload.len(), kind, flags, stream: stream.to_be_bytes() }.write(&mut out);
        out.extend_from_slice(payload);
        out
    }

    /// Lets `input` through in pieces of `size`.
    fn through(input: &[u8], size: usize) -> Vec<u8> {
        let mut passage = Passage::new();
        let mut out = Vec::new();
        for piece in input.chunks(size) {
            let passed = passage.take(piece);
            out.extend_from_slice(&piece[..passed]);
            out.append(&mut passage.out);
        }
        out.append(&mut passage.held);
        out
    }

    fn connection(frames: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = PREFACE.to_vec();
        bytes.extend(frames.concat());
        bytes
    }

    const DATA: u8 = 0;
    const SETTINGS: u8 = 4;

    #[test]
    fn odd_authorities_give_way_to_harmless_ones_in_any_pieces() {
        let check = |sent: &[Vec<u8>], arrives: &[Vec<u8>]| {
            let (sent, arrives) = (connection(sent), connection(arrives));
            for size in [1, 2, 3, 5, 8, 9, 10, 13, 24, 25, 40, 1000] {
                assert_eq!(through(&sent, size), arrives, "in pieces of {size}");
            }
        };
        let settings = frame(SETTINGS, 0, 0, &[0; 12]);
        let body = frame(DATA, END_STREAM, 1, b"\0\0\0\0\x01x and more");
        let headers = |authority: &str| {
            [b"\x82\x86\x84\x41", &[authority.len() as u8][..], authority.as_bytes(), b"\x40\x01n\x01v"]
                .concat()
        };
        let whole = |authority: &str| frame(HEADERS, END_HEADERS, 1, &headers(authority));
        for odd in [
            "#initially=[127.0.0.1:2379]",
            "/tmp/a.sock",
            "127.0.0.1:2379,127.0.0.1:22379",
            "unix:localhost:0",
            " ",
            "%2Ftmp",
        ] {
            let harmless = "a".repeat(odd.len());
            check(
                &[settings.clone(), whole(odd), body.clone(), whole(odd), body.clone()],
                &[settings.clone(), whole(&harmless), body.clone(), whole(&harmless), body.clone()],
            );
        }
        for fine in ["127.0.0.1:2379", "localhost", "[::1]:2379", "etcd-0.etcd.svc:2379"] {
            check(
                &[settings.clone(), whole(fine), body.clone()],
                &[settings.clone(), whole(fine), body.clone()],
            );
        }
        // Padding goes, priority stays, pieces become one.
        let odd = headers("/tmp/a.sock");
        let harmless = headers("aaaaaaaaaaa");
        let padded = [&[3][..], &[0, 0, 0, 0, 7], &odd, &[0; 3]].concat();
        let plain = [&[0, 0, 0, 0, 7][..], &harmless].concat();
        check(
            &[frame(HEADERS, END_HEADERS | PADDED | PRIORITY | END_STREAM, 1, &padded), body.clone()],
            &[frame(HEADERS, END_HEADERS | PRIORITY | END_STREAM, 1, &plain), body.clone()],
        );
        check(
            &[
                frame(HEADERS, 0, 3, &odd[..6]),
                frame(CONTINUATION, 0, 3, &odd[6..10]),
                frame(CONTINUATION, 0, 3, &[]),
                frame(CONTINUATION, END_HEADERS, 3, &odd[10..]),
                body.clone(),
            ],
            &[frame(HEADERS, END_HEADERS, 3, &harmless), body.clone()],
        );
    }

    #[test]
    fn a_long_authority_goes_on_in_frames_that_every_peer_takes() {
        let odd = "#".repeat(40_000);
        let mut block = b"\x82\x41".to_vec();
        let mut literal = header_block::harmless(odd.len());
        let begin = literal.len() - odd.len();
        literal[begin..].copy_from_slice(odd.as_bytes());
        block.extend(literal);
        let sent = connection(&[
            frame(HEADERS, 0, 1, &block[..16_384]),
            frame(CONTINUATION, END_HEADERS, 1, &block[16_384..]),
        ]);
        let arrived = through(&sent, 7000);
        let mut rest = &arrived[PREFACE.len()..];
        let mut fields = Vec::new();
        while let Some(head) = Head::read(rest) {
            assert!(head.length <= FRAME_BYTES);
            assert_eq!(head.kind, if fields.is_empty() { HEADERS } else { CONTINUATION });
            let (frame, behind) = rest.split_at(FRAME_HEAD + head.length);
            fields.extend_from_slice(&frame[FRAME_HEAD..]);
            assert_eq!(head.flags & END_HEADERS != 0, behind.is_empty());
            rest = behind;
        }
        assert_eq!(header_block::authority(&fields).unwrap().value, vec![b'a'; 40_000]);
    }

    #[test]
    fn what_is_no_http2_or_makes_no_sense_passes() {
        let check = |sent: Vec<u8>| {
            for size in [1, 7, 4096] {
                assert_eq!(through(&sent, size), sent);
            }
        };
        check(b"GET /health HTTP/1.1\r\nHost: /tmp/a.sock\r\n\r\n".to_vec());
        check(b"PRI * HTTP/1.1\r\n\r\n".to_vec());
        check(connection(&[frame(HEADERS, END_HEADERS | PADDED, 1, &[200, 0x41, 1, b'#'])]));
        check(connection(&[frame(HEADERS, END_HEADERS | PADDED | PRIORITY, 1, &[])]));
        check(connection(&[frame(HEADERS, 0, 1, &[0x41, 1, b'#']), frame(DATA, 0, 1, b"x")]));
        check(connection(&[frame(HEADERS, 0, 1, &[0x41]), frame(CONTINUATION, END_HEADERS, 3, &[1, b'#'])]));
        check(connection(&[frame(HEADERS, END_HEADERS, 1, &[0x41, 0])]));
        // Too many pieces; more than is held; a frame that never ends.
        let mut pieces = vec![frame(HEADERS, 0, 1, &[0x41, 1])];
        pieces.extend((0..40).map(|_| frame(CONTINUATION, 0, 1, &[])));
        check(connection(&pieces));
        let large = frame(CONTINUATION, 0, 1, &vec![0; 60 << 10]);
        check(connection(&[frame(HEADERS, 0, 1, &[0x41]), large.clone(), large.clone(), large]));
        check([connection(&[]), vec![0xff, 0xff, 0xff, HEADERS, 0, 0, 0, 0, 1], vec![0; 300 << 10]].concat());
    }

    proptest! {
        #[test]
        fn any_bytes_pass_alike_in_any_pieces(
            cuts in prop::collection::vec(any::<u8>(), 8),
            frames in prop::collection::vec(
                (prop::sample::select(vec![DATA, HEADERS, HEADERS, SETTINGS, CONTINUATION]), any::<u8>(), 0u32..3,
                 prop::collection::vec(prop::sample::select(vec![0x41u8, 0x01, 1, 3, 0x82, 0x81, b'#', b'/', b'a', 0x1f, 0x3f, 0]), 0..24)),
                0..12,
            ),
            rubbish in prop::collection::vec(any::<u8>(), 0..30),
        ) {
            let frames: Vec<_> =
                frames.iter().map(|(kind, flags, stream, payload)| frame(*kind, *flags, *stream, payload)).collect();
            passes_in_any_pieces(&[&cuts[..], &connection(&frames), &rubbish].concat());
            passes_in_any_pieces(&[&cuts[..], &frames.concat(), &rubbish].concat());
        }
    }
}
