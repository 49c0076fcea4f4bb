//! The Watch service (W1 to W20): requests in, replies out, no task and no
//! queue between the transport and [`crate::watch`].
//!
//! The answer's body is the whole stream: it is asked for more only when there
//! is somebody to send it to, and takes the client's requests on the way.
//! **Promises** that events leave as they were encoded for everybody: a reply is
//! a small head before them; many small ones share a frame.

use super::{
    Backend,
    asker::Asker,
    direct::{self, PREFIX},
    errors::{self, Error},
    grpc::translated,
    service::Api,
};
use crate::env::net::Remote;
use crate::machine::Needs;
use crate::watch::{End, Events, MESSAGE_BYTES_MAX, Reply, Stream, Wanted};
use bytes::{BufMut, Bytes};
use futures::{
    Stream as _,
    task::{ArcWake, AtomicWaker, waker_ref},
};
use http::{HeaderMap, Request};
use http_body::{Body as HttpBody, Frame};
use prost::Message;
use quorate_proto::etcdserverpb::{
    self as pb, watch_create_request::FilterType, watch_request::RequestUnion,
};
use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{
        Arc,
        atomic::{
            AtomicBool,
            Ordering::{AcqRel, Release},
        },
    },
    task::{Context, Poll},
};
use tonic::{Status, Streaming, codegen::StdError};

/// Replies are gathered up to here before a frame leaves.
const FRAME_BYTES: usize = 16 << 10;
/// Frames that may leave in a row before the client's requests are looked at.
const UNASKED_MAX: u32 = 16;
/// Events above this leave as they are; below it is cheaper to copy them behind their head.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// Begins a stream of watches.
pub(super) async fn serve<B, R>(api: &Api<B>, request: Request<R>) -> Watching<B>
where
    B: Backend,
    R: HttpBody<Data = Bytes> + Send + 'static,
    R::Error: Into<StdError> + Send + 'static,
{
    let client = request.extensions().get().map(|remote: &Remote| remote.address);
    let (parts, body) = request.into_parts();
    let asker = Asker::of_http(parts.headers, parts.extensions);
    api.await_token(&asker).await;
    let requests = direct::messages(body, api.settings.message_bytes_max());
    Watching {
        stream: api.backend.watch(client),
        header: api.header(0).expect("a header is made"),
        api: api.clone(),
        asker,
        requests: Some(requests),
        knock: Arc::new(Knock { heard: AtomicBool::new(true), task: AtomicWaker::new() }),
        frames: Frames::default(),
        unasked: 0,
        ended: false,
    }
}

/// Wakes the task for the client's requests: they are rare, and looking for them costs as much as sending
/// an event.
struct Knock {
    heard: AtomicBool,
    task: AtomicWaker,
}

impl ArcWake for Knock {
    fn wake_by_ref(knock: &Arc<Self>) {
        knock.heard.store(true, Release);
        knock.task.wake();
    }
}

/// What came of looking at the client's requests.
#[derive(PartialEq)]
enum Asked {
    Nothing,
    Something,
    /// The answers found no place, and there may be more.
    TooMuch,
}

/// The answer's body.
pub(super) struct Watching<B: Backend> {
    api: Api<B>,
    asker: Asker,
    /// `None`: the client has said all that it will; its watches go on (W18).
    requests: Option<Streaming<pb::WatchRequest>>,
    stream: Stream,
    knock: Arc<Knock>,
    /// Of the next reply, but for its revision and term.
    header: pb::ResponseHeader,
    frames: Frames,
    /// Frames since the client's requests were looked at.
    unasked: u32,
    ended: bool,
}

impl<B: Backend> Watching<B> {
    /// Sees to what there is to send, then to what the client asks.
    fn go_on(&mut self, cx: &mut Context<'_>) -> Result<Asked, Status> {
        let has_gathered = self.unasked < UNASKED_MAX;
        if has_gathered {
            self.gather(cx)?;
            if !self.frames.is_empty() {
                self.unasked += 1;
                return Ok(Asked::Nothing);
            }
        }
        self.unasked = 0;
        let asked = self.take_requests(cx)?;
        if asked != Asked::Nothing || !has_gathered {
            self.gather(cx)?;
        }
        Ok(asked)
    }

    fn take_requests(&mut self, cx: &mut Context<'_>) -> Result<Asked, Status> {
        let mut asked = Asked::Nothing;
        self.knock.task.register(cx.waker());
        if !self.knock.heard.swap(false, AcqRel) {
            return Ok(asked);
        }
        let knock = self.knock.clone();
        let waker = waker_ref(&knock);
        for taken in 0.. {
            let Some(requests) = &mut self.requests else { break };
            if taken == REQUESTS_AT_ONCE {
                // Others have a turn.
                knock.heard.store(true, Release);
                cx.waker().wake_by_ref();
                break;
            }
            if self.stream.is_full() {
                crate::reached!("watch requests wait until replies are read");
                knock.heard.store(true, Release);
                return Ok(Asked::TooMuch);
            }
            match Pin::new(requests).poll_next(&mut Context::from_waker(&waker)) {
                Poll::Pending => break,
                Poll::Ready(None) => self.requests = None,
                Poll::Ready(Some(Err(status))) => {
                    self.api.metrics.watch_failed();
                    return Err(translated(&status).unwrap_or(status));
                }
                Poll::Ready(Some(Ok(request))) => {
                    asked = Asked::Something;
                    match request.request_union {
                        Some(RequestUnion::CreateRequest(create)) => self.create(&create),
                        Some(RequestUnion::CancelRequest(cancel)) => self.stream.cancel(cancel.watch_id),
                        Some(RequestUnion::ProgressRequest(_)) => self.stream.ask_progress(),
                        None => {}
                    }
                }
            }
        }
        Ok(asked)
    }

    fn create(&mut self, create: &pb::WatchCreateRequest) {
        if create.start_revision < 0 {
            return self.stream.refuse(Error::Compacted.row().text.to_owned());
        }
        if let Err(status) = self.permit(create) {
            crate::reached!("a watch was refused for want of a right");
            // As etcd's client library writes an error.
            let reason = format!(
                "rpc error: code = {} desc = {}",
                errors::CODE_NAMES[status.code() as usize],
                status.message()
            );
            return self.stream.refuse(reason);
        }
        let filters = |filter: FilterType| create.filters.contains(&(filter as i32));
        self.stream.create(Wanted {
            // Copies: the request's own bytes are part of a larger buffer.
            key: create.key.to_vec(),
            range_end: create.range_end.to_vec(),
            start_revision: create.start_revision,
            watch_id: create.watch_id,
            no_puts: filters(FilterType::Noput),
            no_deletes: filters(FilterType::Nodelete),
            previous: create.prev_kv,
            progress: create.progress_notify,
            fragment: create.fragment,
        });
    }

    /// W17: once, over the whole range.
    fn permit(&self, create: &pb::WatchCreateRequest) -> Result<(), Status> {
        if !self.api.backend.auth().0 {
            return Ok(());
        }
        // W3: without a key from the first one on.
        let key = if create.key.is_empty() { &[0] } else { &create.key[..] };
        let caller = self.api.known(&self.asker)?;
        let allowed = self.api.backend.allows(&caller, Needs::Read { key, range_end: &create.range_end });
        allowed.map_err(|refusal| errors::auth(refusal).status())
    }

    /// Gathers what can be sent now.
    fn gather(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        while !self.frames.is_full() {
            match self.stream.poll_reply(cx) {
                Poll::Pending => break,
                Poll::Ready(Ok(reply)) => {
                    let (control, events) = (reply.created || reply.canceled, reply.events.len());
                    let begun = self.api.clock.now();
                    self.send(reply)?;
                    let took = self.api.clock.now().since(begun);
                    self.api.metrics.watch_replied(control, events, took.as_secs_f64());
                }
                Poll::Ready(Err(end)) => return Err(self.why(end)),
            }
        }
        Ok(())
    }

    fn why(&self, end: End) -> Status {
        match (self.api.backend.out_of_service(), end) {
            (Some(reason), _) => errors::out_of_service(&reason),
            // Clients go on elsewhere.
            (None, End::Stopped) => Error::Stopped.status(),
            (None, End::TooLarge(bytes)) => errors::reply_too_large(bytes, MESSAGE_BYTES_MAX),
            (None, End::Unreadable(reason)) => Status::unavailable(format!("quorate: store: {reason}")),
        }
    }

    fn send(&mut self, reply: Reply) -> Result<(), Status> {
        let Reply { watch_id, revision, created, canceled, compact_revision, reason, .. } = reply;
        let Reply { fragment, goes_on, events, .. } = reply;
        let raft_term = self.api.backend.term();
        let mut head = pb::WatchResponse {
            header: Some(pb::ResponseHeader { revision, raft_term, ..self.header }),
            watch_id,
            created,
            canceled,
            compact_revision,
            cancel_reason: reason,
            fragment: goes_on,
            events: Vec::new(),
        };
        if goes_on {
            crate::reached!("a watcher's history was sent in fragments");
        }
        let bytes_max = self.stream.reply_bytes_max();
        let head_bytes = head.encoded_len();
        if !fragment || events.len() < 2 || head_bytes + events.bytes().len() < bytes_max {
            if events.bytes().len() > MESSAGE_BYTES_MAX {
                return Err(errors::reply_too_large(events.bytes().len(), MESSAGE_BYTES_MAX));
            }
            self.frames.message(&head, events.bytes().clone());
            return Ok(());
        }
        crate::reached!("a watch reply was sent in fragments");
        let mut parts = parts(&events, bytes_max.saturating_sub(head_bytes + FRAGMENT_BYTES)).peekable();
        while let Some(part) = parts.next() {
            head.fragment = goes_on || parts.peek().is_some();
            self.frames.message(&head, part);
        }
        Ok(())
    }
}

/// Requests of a stream that are taken in one turn.
const REQUESTS_AT_ONCE: usize = 256;

/// `WatchResponse.fragment`, set.
const FRAGMENT_BYTES: usize = 2;

/// Runs of events (W15), each below `bytes_max` bytes unless it is one event.
fn parts(events: &Events, bytes_max: usize) -> impl Iterator<Item = Bytes> {
    let mut each = events.each().peekable();
    let mut from = 0;
    std::iter::from_fn(move || {
        let begun = from;
        from += each.next()?.len();
        while let Some(next) = each.next_if(|next| from + next.len() - begun < bytes_max) {
            from += next.len();
        }
        Some(events.bytes().slice(begun..from))
    })
}

impl<B: Backend> HttpBody for Watching<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.ended {
            return Poll::Ready(None);
        }
        if let Some(frame) = this.frames.next() {
            return Poll::Ready(Some(Ok(Frame::data(frame))));
        }
        loop {
            let taken = this.go_on(cx);
            if let Some(frame) = this.frames.next() {
                return Poll::Ready(Some(Ok(Frame::data(frame))));
            }
            match taken {
                Ok(Asked::TooMuch) if !this.stream.awaits_part() => {}
                Ok(_) => return Poll::Pending,
                Err(status) => {
                    this.ended = true;
                    let mut trailers = HeaderMap::with_capacity(2);
                    status.add_header(&mut trailers).expect("a status of ours fits in headers");
                    return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }
}

/// Messages on their way into frames.
#[derive(Default)]
struct Frames {
    ready: VecDeque<Bytes>,
    /// Small messages that are still gathered.
    open: Vec<u8>,
}

impl Frames {
    fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.open.is_empty()
    }

    fn is_full(&self) -> bool {
        !self.ready.is_empty() || self.open.len() >= FRAME_BYTES
    }

    /// A message that goes on with fields which are encoded already.
    fn message(&mut self, head: &pb::WatchResponse, rest: Bytes) {
        let length = head.encoded_len() + rest.len();
        let copied = if rest.len() <= COPIED_BYTES_MAX { rest.len() } else { 0 };
        let room = PREFIX + length - rest.len() + copied;
        // A buffer that is full becomes `Bytes` as it is, and most messages leave alone.
        if self.open.is_empty() {
            self.open.reserve_exact(room)
        } else {
            self.open.reserve(room)
        }
        self.open.put_u8(0);
        self.open.put_u32(u32::try_from(length).expect("a message has less than 4 GiB"));
        head.encode(&mut self.open).expect("room was made");
        if copied == rest.len() {
            self.open.put_slice(&rest);
        } else {
            let before = self.take_open();
            self.ready.extend([before, rest]);
        }
    }

    fn next(&mut self) -> Option<Bytes> {
        self.ready.pop_front().or_else(|| (!self.open.is_empty()).then(|| self.take_open()))
    }

    fn take_open(&mut self) -> Bytes {
        std::mem::take(&mut self.open).into()
    }
}
