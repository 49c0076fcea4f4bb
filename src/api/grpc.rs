//! The gRPC entrance: finds the method, applies the rules of the request's
//! metadata, counts, dispatches, and gives errors of the stack etcd's texts.

use super::{
    Backend, Metrics,
    backend::has_leader,
    compression::{self, Encoding},
    direct::{self, Replayed},
    errors::{self, Error},
    methods::{Direct, Method, Methods, SERVICES, Served},
    metrics::calls::{Calls, Counter, Seen, Timer},
    service::Api,
    slow::Figures,
    traced, watch,
};
use crate::{env::net::Deadline, spans::Open};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use quorate_proto::{
    NESTED_TOO_DEEP, RECURSION_TOO_DEEP,
    etcdserverpb::{
        auth_server::AuthServer,
        cluster_server::ClusterServer,
        kv_server::{Kv, KvServer},
        lease_server::LeaseServer,
        maintenance_server::MaintenanceServer,
    },
    grpc::health::v1::health_server::HealthServer,
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tonic::{Code, Status, body::Body};
use tower_service::Service as _;

/// One server of each service.
struct Servers<B: Backend> {
    api: Api<B>,
    kv: KvServer<Api<B>>,
    lease: LeaseServer<Api<B>>,
    cluster: ClusterServer<Api<B>>,
    maintenance: MaintenanceServer<Api<B>>,
    auth: AuthServer<Api<B>>,
    lock: LockServer<Api<B>>,
    election: ElectionServer<Api<B>>,
    health: HealthServer<Api<B>>,
}

/// All gRPC services behind one call; cheap to clone.
pub(super) struct Grpc<B: Backend>(Arc<Servers<B>>);

impl<B: Backend> Clone for Grpc<B> {
    fn clone(&self) -> Self {
        Grpc(self.0.clone())
    }
}

impl<B: Backend> Grpc<B> {
    pub(super) fn new(api: Api<B>) -> Grpc<B> {
        let limit = usize::try_from(api.settings.message_bytes_max()).unwrap_or(usize::MAX);
        let shared = Arc::new(api.clone());
        macro_rules! server {
            ($server:ident) => {
                $server::from_arc(shared.clone()).max_decoding_message_size(limit)
            };
        }
        Grpc(Arc::new(Servers {
            kv: server!(KvServer),
            lease: server!(LeaseServer),
            cluster: server!(ClusterServer),
            maintenance: server!(MaintenanceServer),
            auth: server!(AuthServer),
            lock: server!(LockServer),
            election: server!(ElectionServer),
            health: server!(HealthServer),
            api,
        }))
    }

    pub(super) fn api(&self) -> &Api<B> {
        &self.0.api
    }

    /// Answers one request; an error is an answer too.
    #[expect(clippy::manual_async_fn, reason = "its future would hold the request twice: see `answer`")]
    pub(super) fn call<R>(&self, request: Request<R>) -> impl Future<Output = Response<Body>> + Send
    where
        R: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        R::Error: Into<tonic::codegen::StdError> + Send + 'static,
    {
        async move {
            let methods = Methods::get();
            let Some(number) = methods.find(request.uri().path()) else {
                let known = |service: &str| SERVICES.contains(&service);
                return errors::unknown_path(request.uri().path(), known).into_http();
            };
            let encoding = match compression::encoding(request.headers()) {
                Ok(encoding) => encoding,
                Err(status) => {
                    return self.begin(number, &request).refuse(status);
                }
            };
            match encoding {
                Encoding::Identity => self.answer(number, request).await,
                Encoding::Gzip => {
                    let limit = self.0.api.settings.message_bytes_max();
                    let request =
                        compression::unpacked(request, usize::try_from(limit).unwrap_or(usize::MAX));
                    let response = compression::packed(Box::pin(self.answer(number, request)).await);
                    if methods.list[number].streams_out { response } else { direct::made(response).await }
                }
            }
        }
    }

    /// Answers a request for the method of this number, whose messages are not compressed.
    ///
    /// What a call's future holds lies cold in memory when the call goes on: to fetch it costs more than what is
    /// done with it.
    #[expect(clippy::manual_async_fn, reason = "its future would hold the request twice")]
    fn answer<R>(&self, number: usize, mut request: Request<R>) -> impl Future<Output = Response<Body>> + Send
    where
        R: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        R::Error: Into<tonic::codegen::StdError> + Send + 'static,
    {
        async move {
            let method = &Methods::get().list[number];
            let call = self.begin(number, &request);
            if let Err(status) = self.admit(method, request.headers()) {
                return call.refuse(status);
            }
            match self.direct(method, &mut request).await {
                Ok(direct::Done { response, received, sent }) => {
                    let calls = &call.metrics.calls;
                    calls.received(number, Seen { messages: 1, bytes: received });
                    calls.sent(number, Seen { messages: u64::from(sent > 0), bytes: sent });
                    call.finish(response)
                }
                Err(first) => {
                    let request = request.map(|rest| Replayed { first, rest });
                    Box::pin(self.dispatch(method, request, call)).await
                }
            }
        }
    }

    /// Lets tonic answer.
    async fn dispatch<R>(&self, method: &Method, request: Request<R>, call: Call) -> Response<Body>
    where
        R: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        R::Error: Into<tonic::codegen::StdError> + Send + 'static,
    {
        let api = &self.0.api;
        let leaderless = (method.streams_out && wants_leader(request.headers())).then(|| self.leaderless());
        let is_unary = !method.streams_in && !method.streams_out;
        let slow = is_unary.then(|| api.under_way(&method.path, request.extensions(), || Figures::NONE));
        let counted = |body| Counted::new(body, &call, Calls::received);
        let request = request.map(counted);
        if method.served == Served::Watch {
            // In one box: each one more is a miss of the processor's cache for every event.
            return direct::streamed(Streamed::new(watch::serve(api, request).await, call, leaderless));
        }
        let response = self.serve(method.served, request.map(Body::new)).await;
        if method.streams_out && header_code(response.headers()).is_none() {
            return response.map(|body| Body::new(Streamed::new(body, call, leaderless)));
        }
        drop(slow);
        let counted = |body| Body::new(Counted::new(body, &call, Calls::sent));
        let response = direct::made(response.map(counted)).await;
        call.finish(response)
    }

    fn begin<R>(&self, number: usize, request: &Request<R>) -> Call {
        let api = &self.0.api;
        api.metrics.calls.started(number);
        let timer = api.settings.extensive_metrics.then(|| (api.clock.clone(), api.clock.now()));
        let span = traced::begin(api.settings.tracer.as_ref(), &Methods::get().list[number], request);
        Call {
            metrics: api.metrics.clone(),
            number,
            code: Code::Cancelled,
            deadline: request.extensions().get().copied(),
            timer,
            span,
            message: String::new(),
        }
    }

    /// Completes when no leader was known for too long (W19).
    fn leaderless(&self) -> BoxFuture<'static, ()> {
        let api = self.0.api.clone();
        Box::pin(async move {
            let mut leader = api.backend.leader();
            loop {
                if leader.wait_for(|leader| *leader == 0).await.is_err() {
                    // The member is gone, and its streams with it.
                    return std::future::pending().await;
                }
                let patience = api.clock.sleep(api.settings.leaderless);
                tokio::select! {
                    biased;
                    _ = leader.wait_for(|leader| *leader != 0) => {}
                    () = patience => return,
                }
            }
        })
    }

    /// The rules that hold before a method sees its request.
    fn admit(&self, method: &Method, headers: &HeaderMap) -> Result<(), Status> {
        let api = &self.0.api;
        // The health service answers for such a member, and says that it does not serve.
        if method.served != Served::Health
            && let Some(reason) = api.backend.out_of_service()
        {
            return Err(errors::out_of_service(&reason));
        }
        let status = api.backend.status();
        let serves = method.learner || method.learner_reads && api.settings.learner_reads;
        if status.is_learner && !serves {
            return Err(Error::NotSupportedForLearner.status());
        }
        let version = match headers.get("client-api-version") {
            None => "unknown",
            Some(value) => {
                str::from_utf8(value.as_bytes()).map_err(|_| Error::InvalidClientAPIVersion.status())?
            }
        };
        api.metrics.client_request(method.streams_in || method.streams_out, version);
        if wants_leader(headers) && !has_leader(&status) {
            return Err(Error::NoLeader.status());
        }
        Ok(())
    }

    /// Answers the request if that can be done in place.
    async fn direct<R>(
        &self,
        method: &Method,
        request: &mut Request<R>,
    ) -> Result<direct::Done, direct::First<R::Error>>
    where
        R: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        R::Error: Send,
    {
        let api = &self.0.api;
        let path = &method.path;
        match method.direct {
            Some(Direct::Range) => {
                direct::unary(api, path, request, |api, request| Kv::range(api, request)).await
            }
            Some(Direct::Put) => {
                direct::unary(api, path, request, |api, request| Kv::put(api, request)).await
            }
            Some(Direct::DeleteRange) => {
                direct::unary(api, path, request, |api, request| Kv::delete_range(api, request)).await
            }
            Some(Direct::Txn) => {
                direct::unary(api, path, request, |api, request| Kv::txn(api, request)).await
            }
            None => Err(None),
        }
    }

    /// Of one kind of body: for each other one, every method of every service would be compiled once more.
    async fn serve(&self, served: Served, request: Request<Body>) -> Response<Body> {
        let servers = &*self.0;
        let answered = match served {
            Served::Kv => servers.kv.clone().call(request),
            Served::Watch => unreachable!("served without tonic"),
            Served::Lease => servers.lease.clone().call(request),
            Served::Cluster => servers.cluster.clone().call(request),
            Served::Maintenance => servers.maintenance.clone().call(request),
            Served::Auth => servers.auth.clone().call(request),
            Served::Lock => servers.lock.clone().call(request),
            Served::Election => servers.election.clone().call(request),
            Served::Health => servers.health.clone().call(request),
        };
        match answered.await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }
}

fn wants_leader(headers: &HeaderMap) -> bool {
    headers.get("hasleader").is_some_and(|value| value == "true")
}

/// A call under way, counted when it ends; dropped before that, it was cancelled or ran into its deadline.
struct Call {
    metrics: Arc<Metrics>,
    number: usize,
    code: Code,
    deadline: Option<Deadline>,
    timer: Timer,
    span: Option<Open>,
    /// Of an error, for the span.
    message: String,
}

impl Call {
    fn note(&mut self, status: &Status) {
        self.code = status.code();
        if self.span.is_some() {
            status.message().clone_into(&mut self.message);
        }
    }

    /// The same from where it stands in an answer.
    fn note_code(&mut self, code: Code, headers: &HeaderMap) {
        self.code = code;
        if self.span.is_some()
            && let Some(status) = Status::from_header_map(headers)
        {
            status.message().clone_into(&mut self.message);
        }
    }

    fn refuse(mut self, status: Status) -> Response<Body> {
        self.note(&status);
        status.into_http()
    }

    /// Notes how the call ended, and gives errors of the gRPC stack etcd's code and text.
    fn finish(mut self, response: Response<Body>) -> Response<Body> {
        // An answer that has its status in the headers has no message: an error.
        if let Some(code) = header_code(response.headers()) {
            let own = matches!(code, Code::OutOfRange | Code::Internal)
                .then(|| Status::from_header_map(response.headers()))
                .flatten()
                .and_then(|status| translated(&status));
            return match own {
                Some(status) => self.refuse(status),
                None => {
                    self.note_code(code, response.headers());
                    response
                }
            };
        }
        self.code = Code::Ok;
        response
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.code == Code::Cancelled && self.deadline.is_some_and(Deadline::has_passed) {
            self.note(&Error::ContextDeadlineExceeded.status());
        }
        self.metrics.calls.handled(self.number, self.code, &self.timer);
        if let Some(span) = self.span.take() {
            traced::end(span, self.code, std::mem::take(&mut self.message));
        }
    }
}

fn header_code(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|value| Code::from_bytes(value.as_bytes()))
}

/// What etcd's gRPC stack would say in place of ours; `None` = nothing else.
pub(super) fn translated(status: &Status) -> Option<Status> {
    let text = status.message();
    if let Some(rest) = text.strip_prefix("Error, decoded message length too large: found ") {
        let numbers = rest.split_once(" bytes, the limit is: ");
        let (found, limit) = numbers.and_then(|(found, rest)| Some((found, rest.strip_suffix(" bytes")?)))?;
        return Some(errors::message_too_large(found.parse().ok()?, limit.parse().ok()?));
    }
    if text.contains("received message with compressed-flag but no grpc-encoding") {
        return Some(Status::internal("grpc: compressed flag set with identity or empty encoding"));
    }
    if let Some((_, rest)) = text.split_once("received message with invalid compression flag: ") {
        return Some(errors::unknown_flag(rest.split_once(' ')?.0.parse().ok()?));
    }
    let detail = text.strip_prefix("failed to decode Protobuf message: ")?;
    Some(if detail.ends_with(NESTED_TOO_DEEP) {
        Error::TooManyOps.status()
    } else if detail.ends_with(RECURSION_TOO_DEEP) || detail.ends_with("recursion limit reached") {
        errors::unmarshal(&format!("proto: {RECURSION_TOO_DEEP}"))
    } else {
        errors::unmarshal("proto: cannot parse invalid wire-format data")
    })
}

/// A body whose messages are counted.
struct Counted<R> {
    body: R,
    counter: Counter,
    metrics: Arc<Metrics>,
    number: usize,
    note: fn(&Calls, usize, Seen),
}

impl<R> Counted<R> {
    fn new(body: R, call: &Call, note: fn(&Calls, usize, Seen)) -> Counted<R> {
        Counted {
            body,
            counter: Counter::default(),
            metrics: call.metrics.clone(),
            number: call.number,
            note,
        }
    }
}

impl<R: HttpBody<Data = Bytes> + Unpin> HttpBody for Counted<R> {
    type Data = Bytes;
    type Error = R::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, R::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            let seen = self.counter.see(data);
            (self.note)(&self.metrics.calls, self.number, seen);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A streamed answer: its call ends with its trailers.
/// `leaderless`: when one that asked for a leader is to end.
struct Streamed<A> {
    /// `None`: it was ended.
    body: Option<A>,
    call: Call,
    counter: Counter,
    leaderless: Option<BoxFuture<'static, ()>>,
}

impl<A> Streamed<A> {
    fn new(body: A, call: Call, leaderless: Option<BoxFuture<'static, ()>>) -> Streamed<A> {
        Streamed { body: Some(body), call, counter: Counter::default(), leaderless }
    }
}

impl<A: HttpBody<Data = Bytes, Error = Status> + Unpin> HttpBody for Streamed<A> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = match Pin::new(body).poll_frame(cx) {
            Poll::Ready(frame) => frame,
            Poll::Pending => {
                let Some(leaderless) = &mut self.leaderless else { return Poll::Pending };
                ready!(leaderless.as_mut().poll(cx));
                crate::reached!("a stream ended for want of a leader");
                self.leaderless = None;
                self.body = None;
                let mut trailers = HeaderMap::with_capacity(2);
                let status = Error::NoLeader.status();
                status.add_header(&mut trailers).expect("a status of ours fits in headers");
                Some(Ok(Frame::trailers(trailers)))
            }
        };
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    let seen = self.counter.see(data);
                    self.call.metrics.calls.sent(self.call.number, seen);
                }
                if let Some(trailers) = frame.trailers_ref()
                    && let Some(code) = header_code(trailers)
                {
                    self.call.note_code(code, trailers);
                }
            }
            Some(Err(status)) => self.call.note(status),
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(A::is_end_stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_stack_get_etcds_texts() {
        let check = |status: Status, expected: Option<(Code, &str)>| {
            let own = translated(&status);
            assert_eq!(own.as_ref().map(|status| (status.code(), status.message())), expected);
        };
        check(
            Status::out_of_range(
                "Error, decoded message length too large: found 2097153 bytes, the limit is: 2097152 bytes",
            ),
            Some((Code::ResourceExhausted, "grpc: received message larger than max (2097153 vs. 2097152)")),
        );
        check(
            Status::internal("failed to decode Protobuf message: invalid varint"),
            Some((
                Code::Internal,
                "grpc: error unmarshalling request: proto: cannot parse invalid wire-format data",
            )),
        );
        check(
            Status::internal(format!("failed to decode Protobuf message: Request.txn: {NESTED_TOO_DEEP}")),
            Some((Code::InvalidArgument, "etcdserver: too many operations in txn request")),
        );
        check(
            Status::internal(format!("failed to decode Protobuf message: {RECURSION_TOO_DEEP}")),
            Some((
                Code::Internal,
                "grpc: error unmarshalling request: proto: exceeded maximum recursion depth",
            )),
        );
        check(
            Status::internal(
                "protocol error: received message with compressed-flag but no grpc-encoding was specified",
            ),
            Some((Code::Internal, "grpc: compressed flag set with identity or empty encoding")),
        );
        check(
            Status::internal(
                "protocol error: received message with invalid compression flag: 2 (valid flags are 0 and 1), while sending request",
            ),
            Some((Code::Internal, "grpc: received unexpected payload format 2")),
        );
        check(Error::Compacted.status(), None);
    }
}
