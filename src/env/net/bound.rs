//! What is bound and dialled, below everything else: ports and paths.

use super::{Endpoint, Scheme, Socket};
use crate::env::timer::within;
use std::{io, net::SocketAddr, path::Path, time::Duration};
use tokio::net::{TcpListener, TcpStream, lookup_host};
#[cfg(not(madsim))]
use tokio::net::{TcpSocket, UnixListener, UnixStream};

/// Who connects by a unix socket has no address: this stands for it.
#[cfg(not(madsim))]
const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED), 0);

/// A bound port, or a unix socket.
#[derive(Debug)]
pub enum Bound {
    Tcp(TcpListener),
    #[cfg(not(madsim))]
    Unix {
        listener: UnixListener,
        _name: Name,
    },
}

/// The name of a unix socket, which goes with it.
#[cfg(not(madsim))]
#[derive(Debug)]
pub struct Name {
    path: std::path::PathBuf,
    /// Whether another socket has taken the name is told by its number.
    inode: Option<u64>,
}

#[cfg(not(madsim))]
impl Name {
    fn of(path: &Path) -> Name {
        Name { path: path.to_owned(), inode: Name::inode(path) }
    }

    fn inode(path: &Path) -> Option<u64> {
        std::fs::symlink_metadata(path).ok().map(|metadata| std::os::unix::fs::MetadataExt::ino(&metadata))
    }
}

#[cfg(not(madsim))]
impl Drop for Name {
    fn drop(&mut self) {
        if Name::inode(&self.path) == self.inode {
            drop(std::fs::remove_file(&self.path));
        }
    }
}

impl Bound {
    /// `is_shared`: others may listen there too.
    pub async fn port(address: SocketAddr, is_shared: bool) -> io::Result<Bound> {
        Ok(Bound::Tcp(listen(address, is_shared).await?))
    }

    /// Takes the place of what lies there, the socket of a process that was killed mostly; not of one on which
    /// somebody listens.
    #[cfg(not(madsim))]
    pub fn path(path: &Path) -> io::Result<Bound> {
        if std::os::unix::net::UnixStream::connect(path).is_ok() {
            return Err(io::Error::from_raw_os_error(rustix::io::Errno::ADDRINUSE.raw_os_error()));
        }
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        Ok(Bound::Unix { listener: UnixListener::bind(path)?, _name: Name::of(path) })
    }

    #[cfg(madsim)]
    pub fn path(_: &Path) -> io::Result<Bound> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// # Errors
    /// Descriptors lack ([`crate::env::os::descriptors`]): try again in a while.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        #[cfg(not(madsim))]
        if !crate::env::os::descriptors::fill_reserve() {
            return Err(io::Error::other("no file descriptors are left"));
        }
        match self {
            Bound::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                let socket = Socket::new(stream)?;
                #[cfg(madsim)]
                super::links::Links::get().place(madsim::plugin::node(), socket.local_address()?.ip());
                Ok((socket, plain(peer)))
            }
            #[cfg(not(madsim))]
            Bound::Unix { listener, .. } => Ok((Socket::Unix(listener.accept().await?.0), NOWHERE)),
        }
    }

    pub fn local_address(&self) -> io::Result<SocketAddr> {
        match self {
            Bound::Tcp(listener) => listener.local_addr(),
            #[cfg(not(madsim))]
            Bound::Unix { .. } => Ok(NOWHERE),
        }
    }
}

/// An IPv4 address as what it is, also where a socket for both kinds has it.
pub(super) fn plain(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// As in Go, all addresses are those of both kinds, whichever is named.
#[cfg(not(madsim))]
#[allow(clippy::unused_async)] // The simulated one is.
async fn listen(address: SocketAddr, is_shared: bool) -> io::Result<TcpListener> {
    if address.ip().is_unspecified() {
        let all = SocketAddr::new(std::net::Ipv6Addr::UNSPECIFIED.into(), address.port());
        match listen_at(all, is_shared) {
            // There may be no IPv6 here.
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {}
            result => return result,
        }
    }
    listen_at(address, is_shared)
}

/// With room for all the clients that come back at once when a member does; the kernel has its own
/// bound, and tokio's own default is 128.
#[cfg(not(madsim))]
fn listen_at(address: SocketAddr, is_shared: bool) -> io::Result<TcpListener> {
    const BACKLOG: u32 = 4096;
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        let socket = TcpSocket::new_v6()?;
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
        socket
    };
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(is_shared)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(madsim)]
async fn listen(address: SocketAddr, _: bool) -> io::Result<TcpListener> {
    TcpListener::bind(address).await
}

/// Connects, name resolution included; each address of a name is tried in turn, for its share of `timeout`.
pub async fn reach(endpoint: &Endpoint, timeout: Duration) -> io::Result<Socket> {
    if matches!(endpoint.scheme(), Scheme::Unix | Scheme::Unixs) {
        return reach_path(endpoint.host()).await;
    }
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    let addresses: Vec<_> = lookup_host(endpoint.authority()).await?.collect();
    let share = timeout / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1);
    for address in addresses {
        match within(share, dial(address)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}

#[cfg(not(madsim))]
async fn reach_path(path: &str) -> io::Result<Socket> {
    Ok(Socket::Unix(UnixStream::connect(path).await?))
}

#[cfg(madsim)]
#[allow(clippy::unused_async)] // The real one is.
async fn reach_path(_: &str) -> io::Result<Socket> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(madsim))]
async fn dial(address: SocketAddr) -> io::Result<Socket> {
    Socket::new(TcpStream::connect(address).await?)
}

/// madsim refuses a connect over a cut link at once; a real one waits for an
/// answer that does not come.
#[cfg(madsim)]
async fn dial(address: SocketAddr) -> io::Result<Socket> {
    use super::links::{Links, RETRANSMIT};
    use crate::env::timer::Sleep;
    let links = Links::get();
    loop {
        while links.own_address().is_some_and(|own| links.is_apart(own, address.ip())) {
            crate::reached!("a connect waits for a cut link");
            Sleep::lasting(RETRANSMIT).await;
        }
        let is_barred = links.own_address().is_some_and(|own| links.is_barred(own, address.ip()));
        if is_barred || links.left(address, 0) == Some(0) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let result = TcpStream::connect(address).await;
        // The link may have been cut while the connect was under way.
        if links.own_address().is_some_and(|own| links.is_apart(own, address.ip())) {
            continue;
        }
        let socket = Socket::new(result?)?;
        links.place(madsim::plugin::node(), socket.local_address()?.ip());
        return Ok(socket);
    }
}
