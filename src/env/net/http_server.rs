//! gRPC and plain HTTP on one port.
//!
//! Owns the accept loop and the life of each connection. **Promises**: a stop
//! refuses new connections at once, lets calls in flight finish for at most
//! [`HttpOptions::drain`], then cuts them off; `serve_http` returns only when
//! no connection is left. Deadlines of gRPC calls are kept here
//! ([`super::deadline`]), without a box. **Never** routes. The service
//! must always be ready: nobody asks it.

use super::{
    CONNECTION_WINDOW_BYTES, FRAME_BYTES_MAX, HEADERS_BYTES_MAX, HttpOptions, Listener,
    SEND_BUFFER_BYTES_MAX, STREAM_WINDOW_BYTES,
    accepts::Accepts,
    authority::Authorities,
    conduct::{Conduct, GOAWAY, OpenCall},
    deadline::{Timed, TimedBody, alarm_of},
    gathered::Gathered,
    streams::{Begun, Together},
};
use crate::env::timer::{Runtime, Sleep, within};
use bytes::Bytes;
use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper_util::{rt::TokioIo, server::conn::auto};
use std::{
    convert::Infallible,
    future::{Future, poll_fn},
    io,
    net::SocketAddr,
    sync::Arc,
    task::Poll,
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use tower_service::Service;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The other end of the connection, in the extensions of each request.
#[derive(Clone, Copy, Debug)]
pub struct Remote {
    pub address: SocketAddr,
    /// This end; a unix socket has none.
    pub local: Option<SocketAddr>,
    /// Nobody between reads or changes what is said.
    pub is_secure: bool,
}

/// The common name of the certificate that the connection's client has shown, in the extensions of each
/// request; put there by who verified it.
#[derive(Clone, Debug)]
pub struct ClientName(pub Arc<str>);

/// Calls that a client may open and reset before they were taken up; a client
/// that cancels many watches at once must not look like an attack.
const PENDING_RESETS_MAX: usize = 1024;
/// For who is cut off, to read why.
const FAREWELL: Duration = Duration::from_secs(1);
/// What is taken from it meanwhile.
const FAREWELL_BYTES: u64 = 64 << 10;

/// Serves gRPC and HTTP/1.1 on one port until `stop` turns true (or its sender
/// is gone), then drains.
pub async fn serve_http<S, B>(
    mut listener: Listener,
    service: S,
    options: HttpOptions,
    mut stop: watch::Receiver<bool>,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Default + Send + 'static,
    B::Error: Into<BoxError>,
{
    // Closes when the last connection has dropped its end.
    let (open, mut drained) = mpsc::channel::<Infallible>(1);
    let mut accepts = Accepts::of("client");
    loop {
        let accept = async {
            let permit = options.connections.clone().try_acquire_owned();
            let permit = permit
                .map_err(|_| io::Error::other("there are as many as the limit of open files allows"))?;
            listener.accept().await.map(|accepted| (accepted, permit))
        };
        let ((stream, peer), permit) = tokio::select! {
            biased;
            () = stopped(&mut stop) => break,
            accepted = accept => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    accepts.failed(&error).await;
                    continue;
                }
            },
        };
        accepts.went_well();
        let client = stream.client_name();
        let peer = Remote { address: peer, local: stream.local_address(), is_secure: stream.is_secure() };
        let conduct = Conduct::new(options.ping_interval_min, &options.unread);
        let handler = Handler { service: service.clone(), peer, client, conduct };
        let connection = serve_connection(stream, handler, options.clone(), stop.clone());
        let open = open.clone();
        drop(tokio::spawn(async move {
            connection.await;
            drop((open, permit));
        }));
    }
    drop(open);
    drop(listener);
    let never = drained.recv().await;
    assert!(never.is_none(), "nothing is ever sent on this channel");
}

/// For a fuzzer: serves one connection that is no socket, to its end.
pub async fn serve_in_memory<S, B>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    service: S,
    options: HttpOptions,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Default + Send + 'static,
    B::Error: Into<BoxError>,
{
    let peer = Remote { address: ([0; 4], 0).into(), local: None, is_secure: false };
    let conduct = Conduct::new(options.ping_interval_min, &options.unread);
    let (_never, stop) = watch::channel(false);
    serve_connection(stream, Handler { service, peer, client: None, conduct }, options, stop).await;
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, and with it the server's owner.
    drop(stop.wait_for(|stop| *stop).await);
}

fn builder(options: &HttpOptions, calls: Begun) -> auto::Builder<Begun> {
    let mut builder = auto::Builder::new(calls);
    builder
        .http1()
        .timer(Runtime)
        // hyper keeps the current date in a thread-local: a leak between seeds.
        .auto_date_header(cfg!(not(madsim)))
        .header_read_timeout(options.header_read_timeout);
    builder
        .http2()
        .timer(Runtime)
        // gRPC servers send none.
        .auto_date_header(false)
        .keep_alive_interval(options.keepalive_interval)
        .keep_alive_timeout(options.keepalive_timeout)
        .max_concurrent_streams(options.streams_max)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES_MAX)
        .max_header_list_size(HEADERS_BYTES_MAX);
    builder
}

async fn serve_connection<S, B>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    handler: Handler<S>,
    options: HttpOptions,
    mut stop: watch::Receiver<bool>,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Default + Send + 'static,
    B::Error: Into<BoxError>,
{
    let (peer, conduct) = (handler.peer.address, handler.conduct.clone());
    let calls = Begun::default();
    let builder = builder(&options, calls.clone());
    let out = Gathered::new(stream);
    let stream = TokioIo::new(Authorities::new(out.clone(), options.versions, conduct.clone()));
    let connection = builder.serve_connection_with_upgrades(stream, handler);
    let mut connection = std::pin::pin!(Together::new(connection, calls));
    let mut patience = std::pin::pin!(Sleep::lasting(options.header_read_timeout));
    let served = poll_fn(|cx| {
        conduct.begins_turn();
        let polled = out.around(cx, |cx| connection.as_mut().poll(cx)).map(Some);
        let is_over = polled.is_pending()
            && (conduct.is_rude()
                || conduct.reader.is_given_up(cx)
                || !conduct.has_spoken() && patience.as_mut().poll(cx).is_ready());
        if is_over { Poll::Ready(None) } else { polled }
    });
    let ended = tokio::select! {
        biased;
        ended = served => match ended {
            Some(ended) => ended,
            None => {
                tracing::debug!(%peer, pings = conduct.is_rude(), "connection given up: it pings too often, says nothing, or does not read");
                if conduct.is_rude() {
                    calm_down(out).await;
                }
                return;
            }
        },
        () = stopped(&mut stop) => {
            connection.as_mut().connection().graceful_shutdown();
            let rest = poll_fn(|cx| {
                conduct.begins_turn();
                out.around(cx, |cx| connection.as_mut().poll(cx))
            });
            match within(options.drain, rest).await {
                Ok(ended) => ended,
                Err(_) => {
                    crate::reached!("a connection was cut off at stop");
                    tracing::debug!(%peer, "connection cut off at stop");
                    return;
                }
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, error, "connection ended");
    }
}

/// Tells the client why it is cut off, and gives it a moment to read that.
async fn calm_down(mut out: Gathered<impl AsyncRead + AsyncWrite + Unpin>) {
    let farewell = async {
        if out.is_whole() {
            out.write_all(&GOAWAY).await?;
        }
        out.shutdown().await?;
        // What is left unread would make the kernel drop what was sent.
        if tokio::io::copy(&mut (&mut out).take(FAREWELL_BYTES), &mut tokio::io::sink()).await?
            == FAREWELL_BYTES
        {
            // It floods on, and waits for nothing.
            std::future::pending::<()>().await;
        }
        io::Result::Ok(())
    };
    drop(within(FAREWELL, farewell).await);
}

/// Hands a connection's requests to the service.
struct Handler<S> {
    service: S,
    peer: Remote,
    client: Option<ClientName>,
    conduct: Arc<Conduct>,
}

impl<S, B> hyper::service::Service<Request<Incoming>> for Handler<S>
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone,
    B: Body + Default,
{
    type Response = Response<TimedBody<B>>;
    type Error = Infallible;
    type Future = Timed<S::Future>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        request.extensions_mut().insert(self.peer);
        if let Some(client) = &self.client {
            request.extensions_mut().insert(client.clone());
        }
        let alarm = alarm_of(request.headers());
        if let Some(deadline) = alarm.deadline() {
            request.extensions_mut().insert(deadline);
        }
        // Services of this kind are always ready.
        Timed::new(self.service.clone().call(request), alarm, OpenCall::on(&self.conduct))
    }
}
