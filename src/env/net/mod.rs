//! Sockets, and HTTP over them: one source for production and simulation.
//!
//! tonic, hyper and h2 are runtime-neutral below their transport; this is that
//! transport, over [`Stream`]. In simulation the stream is repaired where the
//! simulated network is unlike a real one ([`stream`]), so real bytes, real
//! HTTP/2, limits and deadlines run there. TLS ([`tls`]) is a layer of the
//! stream that nothing above it knows of. **Never** what a request means, and
//! never a second try: whoever calls decides on retries.

mod accepts;
mod authority;
mod bound;
mod channel;
mod conduct;
mod connector;
mod deadline;
pub mod endpoint;
#[cfg(test)]
pub(crate) mod fake;
mod gathered;
mod header_block;
mod http_server;
#[cfg(madsim)]
pub mod links;
mod listener;
mod socket;
mod stream;
mod streams;
#[cfg(test)]
#[cfg(not(madsim))]
mod tests;
pub mod tls;
mod trouble;
mod unread;
mod upload;

pub use accepts::Accepts;
#[doc(hidden)]
pub use authority::passes_in_any_pieces;
pub use channel::Channel;
pub use connector::Connector;
pub use deadline::{Deadline, TimedBody, grpc_timeout};
pub use endpoint::{Endpoint, EndpointError, Scheme};
#[doc(hidden)]
pub use http_server::serve_in_memory;
pub use http_server::{ClientName, Remote, serve_http};
pub use listener::Listener;
pub use socket::Socket;
pub use stream::Stream;
pub use trouble::{Trouble, trouble};
pub use unread::{LARGE_BYTES, Unread, Weight};

use std::{sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// What a server speaks on a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Versions {
    #[default]
    Both,
    Http1,
    Http2,
}

/// Limits and timers of HTTP connections (both sides).
#[derive(Clone, Debug)]
pub struct HttpOptions {
    /// HTTP/2 ping interval; `None` = off. A client pings only while calls are open.
    pub keepalive_interval: Option<Duration>,
    pub keepalive_timeout: Duration,
    /// A server ends connections whose clients ping more often than this (N5); zero = never.
    pub ping_interval_min: Duration,
    pub versions: Versions,
    pub connect_timeout: Duration,
    /// How a client connects.
    pub connector: Connector,
    /// A failed connect is not tried again before this has passed.
    pub reconnect_backoff: Duration,
    pub streams_max: u32,
    /// Bytes a server may send on one HTTP/2 stream before it must wait for its client.
    pub stream_window_bytes: u32,
    /// How long a stopping server waits for open connections.
    pub drain: Duration,
    /// From a connection's begin, or the answer before, until the headers of a request are there (N6).
    pub header_read_timeout: Duration,
    /// A server's answers that wait for their readers, on all ports that share this.
    pub unread: Arc<Unread>,
    /// A permit for each connection that a server may have, on all ports that share this; more wait in the kernel.
    pub connections: Arc<Semaphore>,
}

impl Default for HttpOptions {
    fn default() -> Self {
        HttpOptions {
            keepalive_interval: Some(Duration::from_secs(2)),
            keepalive_timeout: Duration::from_secs(6),
            ping_interval_min: Duration::ZERO,
            versions: Versions::Both,
            connect_timeout: Duration::from_secs(2),
            connector: Connector::default(),
            reconnect_backoff: Duration::from_millis(100),
            streams_max: u32::MAX,
            stream_window_bytes: STREAM_WINDOW_BYTES,
            drain: Duration::from_secs(7),
            header_read_timeout: Duration::from_secs(300),
            unread: Unread::new(UNREAD_BYTES_MAX),
            connections: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
        }
    }
}

/// Bytes a peer may send on one HTTP/2 stream before it must wait for us. With
/// the 64 KiB of RFC 9113, one 1 MiB value costs 16 round trips.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The same for all streams of a connection together.
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// Largest HTTP/2 frame taken; a big value then needs fewer of them.
const FRAME_BYTES_MAX: u32 = 64 << 10;
/// Bytes of one stream that may wait in memory for the peer's window (I10).
const SEND_BUFFER_BYTES_MAX: usize = 1 << 20;
/// Bytes of large answers that may wait for their readers (I10).
const UNREAD_BYTES_MAX: u64 = 256 << 20;
/// Bytes of headers taken in one request or answer.
const HEADERS_BYTES_MAX: u32 = 256 << 10;

const _: () = assert!(STREAM_WINDOW_BYTES <= CONNECTION_WINDOW_BYTES);
const _: () = assert!(FRAME_BYTES_MAX >= 16 << 10 && FRAME_BYTES_MAX < 1 << 24); // RFC 9113, 4.2
