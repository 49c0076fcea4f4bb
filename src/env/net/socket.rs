//! A connected socket.
//!
//! Production: TCP with TCP_NODELAY (Nagle and delayed acknowledgements
//! together would cost 40 ms a request), or a unix socket. Simulation: madsim's stream with what
//! it lacks:
//! - an empty flush sends nothing (madsim makes a message of it, which wakes
//!   the peer, which flushes: peers would keep each other awake without end);
//! - the end of the stream and a reset do not cross a link that is cut
//!   ([`super::links`]), since no packet would;
//! - every byte handed to the wire goes into the trace hash.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

#[cfg(not(madsim))]
pub use production::Socket;
#[cfg(madsim)]
pub use simulated::Socket;

#[cfg(not(madsim))]
mod production {
    use super::{super::bound::plain, *};
    use rustix::net::sockopt;
    use std::net::SocketAddr;
    use std::time::Duration;
    use tokio::net::UnixStream;

    /// From when on the kernel asks whether the other side is there; again after a quarter of it.
    const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

    /// A connected socket, with TCP_NODELAY if it has such a thing.
    #[derive(Debug)]
    pub enum Socket {
        Tcp(TcpStream),
        Unix(UnixStream),
    }

    /// The same call on either kind.
    macro_rules! either {
        ($socket:expr, $stream:ident => $call:expr) => {
            match $socket {
                Socket::Tcp($stream) => $call,
                Socket::Unix($stream) => $call,
            }
        };
    }

    impl Socket {
        pub(in crate::env::net) fn new(stream: TcpStream) -> io::Result<Socket> {
            stream.set_nodelay(true)?;
            // HTTP/1.1 has no pings: who is gone without a word would keep its stream for ever.
            sockopt::set_socket_keepalive(&stream, true)?;
            sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE)?;
            sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_IDLE / 4)?;
            Ok(Socket::Tcp(stream))
        }

        pub(in crate::env::net) fn local_address(&self) -> io::Result<SocketAddr> {
            match self {
                Socket::Tcp(stream) => Ok(plain(stream.local_addr()?)),
                Socket::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
            }
        }

        /// Whether the other side begins as TLS does; on a unix socket it is taken to.
        pub(in crate::env::net) async fn begins_as_tls(&mut self) -> io::Result<bool> {
            const HANDSHAKE: u8 = 22;
            let Socket::Tcp(stream) = self else { return Ok(true) };
            let mut first = [0];
            Ok(stream.peek(&mut first).await? == 1 && first[0] == HANDSHAKE)
        }
    }

    impl AsyncRead for Socket {
        fn poll_read(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            either!(self.get_mut(), stream => Pin::new(stream).poll_read(cx, buffer))
        }
    }

    impl AsyncWrite for Socket {
        fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            either!(self.get_mut(), stream => Pin::new(stream).poll_write(cx, bytes))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buffers: &[io::IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            either!(self.get_mut(), stream => Pin::new(stream).poll_write_vectored(cx, buffers))
        }

        fn is_write_vectored(&self) -> bool {
            true
        }

        fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            either!(self.get_mut(), stream => Pin::new(stream).poll_flush(cx))
        }

        fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            either!(self.get_mut(), stream => Pin::new(stream).poll_shutdown(cx))
        }
    }
}

#[cfg(madsim)]
mod simulated {
    use super::*;
    use crate::env::{
        net::links::{Links, RETRANSMIT},
        timer::Sleep,
    };
    use std::{net::SocketAddr, sync::Arc, task::ready, time::Duration};

    /// A connected simulated socket.
    pub struct Socket {
        inner: TcpStream,
        local: SocketAddr,
        peer: SocketAddr,
        /// Bytes were written since the last flush.
        unflushed: bool,
        links: Arc<Links>,
        /// Bytes that were read.
        brought: usize,
        /// The other side has ended the stream; its FIN arrives when this fires.
        end: Option<Pin<Box<Sleep>>>,
    }

    impl std::fmt::Debug for Socket {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "Socket({} to {})", self.local, self.peer)
        }
    }

    impl Socket {
        pub(in crate::env::net) fn new(inner: TcpStream) -> io::Result<Socket> {
            let (local, peer) = (inner.local_addr()?, inner.peer_addr()?);
            Ok(Socket { inner, local, peer, unflushed: false, links: Links::get(), brought: 0, end: None })
        }

        pub(in crate::env::net) fn local_address(&self) -> io::Result<SocketAddr> {
            Ok(self.local)
        }

        /// Nobody looks at bytes before they are read here.
        #[allow(clippy::unused_async)] // The real one is.
        pub(in crate::env::net) async fn begins_as_tls(&mut self) -> io::Result<bool> {
            Ok(true)
        }
    }

    impl AsyncRead for Socket {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            loop {
                if let Some(end) = &mut self.end {
                    ready!(end.as_mut().poll(cx));
                    if !self.links.is_cut(self.peer.ip(), self.local.ip()) {
                        return Poll::Ready(Ok(()));
                    }
                    crate::reached!("the end of a stream waits for a cut link");
                    self.end = Some(Box::pin(Sleep::lasting(RETRANSMIT)));
                    continue;
                }
                let before = buffer.filled().len();
                ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
                if let Some(left) = self.links.left(self.local, self.brought)
                    && before + left < buffer.filled().len()
                {
                    buffer.set_filled(before + left);
                    self.end = Some(Box::pin(Sleep::lasting(RETRANSMIT)));
                }
                self.brought += buffer.filled().len() - before;
                if buffer.filled().len() > before || buffer.remaining() == 0 {
                    return Poll::Ready(Ok(()));
                }
                // A FIN takes as long as data would.
                let delay_us = madsim::rand::Rng::gen_range(&mut madsim::rand::thread_rng(), 1_000..10_000);
                self.end = Some(Box::pin(Sleep::lasting(Duration::from_micros(delay_us))));
            }
        }
    }

    impl AsyncWrite for Socket {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            crate::trace!("wire", u64::from(self.local.port()) << 16 | u64::from(self.peer.port()), bytes);
            self.unflushed |= !bytes.is_empty();
            if self.links.is_barred(self.local.ip(), self.peer.ip()) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            Pin::new(&mut self.inner).poll_write(cx, bytes)
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            if !self.unflushed {
                return Poll::Ready(Ok(()));
            }
            self.unflushed = false;
            match ready!(Pin::new(&mut self.inner).poll_flush(cx)) {
                // The other end is gone, but its reset cannot reach us: to us the
                // bytes are merely on their way.
                Err(_) if self.links.is_apart(self.peer.ip(), self.local.ip()) => {
                    crate::reached!("a write to a dead peer over a cut link");
                    Poll::Ready(Ok(()))
                }
                result => Poll::Ready(result),
            }
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            ready!(self.as_mut().poll_flush(cx))?;
            Pin::new(&mut self.inner).poll_shutdown(cx)
        }
    }
}
