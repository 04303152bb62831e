//! The listeners for TCP and Unix sockets, and the [`Place`] at which a server listens.

use std::{
    any::Any,
    ffi::OsString,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

#[cfg(target_os = "linux")]
use socket2::{SockFilter, SockRef};
use tokio::net::{TcpListener, TcpSocket, TcpStream, ToSocketAddrs, lookup_host};

#[cfg(target_os = "linux")]
use crate::platform::text::OneLine;
#[cfg(unix)]
use crate::transport::stream::peer_of;
use crate::{
    call::Peer,
    platform::text::not_bound,
    transport::{
        grpc::{config::KeepAlive, tcp::Tcp},
        stream::{BACKLOG, Listener},
    },
};

/// What a server must know about one of its listeners before it starts.
#[derive(Default)]
pub(crate) struct Place {
    pub(crate) address: Option<SocketAddr>,
    /// The address or path, if the server has it again after a restart.
    pub(super) lasting_name: Option<OsString>,
    /// Whether each caller is known to arrive as a [`Peer::Address`].
    pub(super) reports_addresses: bool,
}

impl Place {
    /// Describes a listener that other code has opened, perhaps on a random port.
    pub(crate) fn of(listener: &impl Listener) -> Self {
        Self {
            address: listener.local_addr(),
            lasting_name: path_of(listener).map(OsString::from),
            reports_addresses: (listener as &dyn Any).is::<TcpListener>(),
        }
    }

    pub(crate) fn of_local_socket(path: &Path) -> Self {
        Self {
            lasting_name: std::path::absolute(path).ok().map(OsString::from),
            ..Self::default()
        }
    }
}

/// Binds the first address that is available, with a larger [`BACKLOG`] than tokio's default of 1024.
///
/// # Errors
/// Returns the last error if none of the addresses can be bound.
pub(crate) async fn bind(addresses: impl ToSocketAddrs) -> io::Result<(TcpListener, Place)> {
    let mut failed = None;
    for address in lookup_host(addresses).await? {
        match bind_one(address) {
            Ok(listener) => {
                let place = Place {
                    lasting_name: (address.port() != 0).then(|| address.to_string().into()),
                    ..Place::of(&listener)
                };
                return Ok((listener, place));
            }
            Err(error) => failed = Some(io::Error::new(error.kind(), not_bound(address, &error))),
        }
    }
    Err(failed
        .unwrap_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the name has no address")))
}

fn bind_one(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // Same behaviour as tokio. On Windows, the option would allow other processes to take over the port.
    #[cfg(not(windows))]
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

impl Listener for TcpListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, Peer)> {
        let (stream, address) = Self::accept(self).await?;
        // Disables Nagle's algorithm, so that small responses do not wait for acknowledgements of earlier ones. Fails if the client has
        // already disconnected.
        let _ = stream.set_nodelay(true);
        // The server cannot set the probes itself if another listener wraps the stream.
        Tcp::watch(&stream, KeepAlive::limit(None, None), 3);

        Ok((stream, Peer::Address(address)))
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        Self::local_addr(self).ok()
    }

    fn pause(&mut self) {
        #[cfg(target_os = "linux")]
        if shares_port(self) {
            ignore_new_clients(self);
        }
    }

    fn resume(&mut self) {
        #[cfg(target_os = "linux")]
        if shares_port(self) {
            let _ = SockRef::from(&*self).detach_filter();
        }
    }
}

/// Returns whether another process may be listening on the same port. Otherwise there is no reason to delay new clients, since no server
/// could accept them later.
#[cfg(target_os = "linux")]
fn shares_port(listener: &TcpListener) -> bool {
    SockRef::from(listener).reuse_port().unwrap_or(false)
}

/// Makes the operating system ignore the first packet (SYN) of new clients. Closing the socket would reset all connections that were not
/// accepted or whose TCP handshake is in progress. These connections must be accepted first, while no new ones arrive.
///
/// An ignored client repeats its packet after a second, and then reaches the server that has taken over the port.
#[cfg(target_os = "linux")]
fn ignore_new_clients(listener: &TcpListener) {
    const SYN: u32 = 0x02;
    const ACK: u32 = 0x10;
    let program = [
        // ldb [13]: loads the flags of the TCP header.
        SockFilter::new(0x30, 0, 0, 13),
        // and: keeps the flags SYN and ACK. A packet with SYN alone opens a connection.
        SockFilter::new(0x54, 0, 0, SYN | ACK),
        // jeq: continues with the next instruction if only SYN is set, and otherwise skips it.
        SockFilter::new(0x15, 0, 1, SYN),
        // ret: drops the packet.
        SockFilter::new(0x06, 0, 0, 0),
        // ret: accepts the whole packet.
        SockFilter::new(0x06, 0, 0, u32::MAX),
    ];
    if let Err(error) = SockRef::from(listener).attach_filter(&program) {
        tracing::debug!(error = %OneLine(&error), "clients that connect at this moment may be reset");
    }
}

#[cfg(unix)]
impl Listener for tokio::net::UnixListener {
    type Io = tokio::net::UnixStream;

    async fn accept(&mut self) -> io::Result<(Self::Io, Peer)> {
        let (stream, _) = Self::accept(self).await?;
        let peer = peer_of(&stream);
        Ok((stream, peer))
    }
}

/// Returns whether this is a Unix socket whose permissions exclude nobody, as those of systemd and abstract ones by default.
#[cfg(unix)]
pub(super) fn is_open_to_all_users(listener: &dyn Any) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    let file = || path_of(listener)?.metadata().ok();
    listener.is::<tokio::net::UnixListener>() && file().is_none_or(|it| it.mode() & 0o002 != 0)
}

/// Returns the absolute path of a Unix socket that has a file.
#[cfg(unix)]
fn path_of(listener: &dyn Any) -> Option<PathBuf> {
    let socket = listener.downcast_ref::<tokio::net::UnixListener>()?;
    std::path::absolute(socket.local_addr().ok()?.as_pathname()?).ok()
}

#[cfg(not(unix))]
const fn path_of(_: &dyn Any) -> Option<PathBuf> {
    None
}

/// The rule for such a socket.
#[cfg(unix)]
pub(super) fn only_the_owner(caller: &crate::middleware::Caller<'_>) -> crate::Result<()> {
    let owners = [0, rustix::process::geteuid().as_raw()];
    match caller.peer() {
        Peer::Local {
            user: Some(user), ..
        } if owners.contains(user) => Ok(()),
        _ => Err(crate::Status::permission_denied(
            "all users can open this socket, so the server admits only its own user: give the socket other permissions, \
             or give the server a rule that refuses strangers, such as `Authorize`, or `.allow_everyone()`",
        )),
    }
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;

    use super::{TcpListener, TcpStream};
    use crate::transport::stream::Listener;

    #[tokio::test]
    async fn the_system_asks_whether_a_client_is_there() {
        let mut listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = Listener::local_addr(&listener).unwrap();
        let _client = TcpStream::connect(address).await.unwrap();
        let (stream, _) = Listener::accept(&mut listener).await.unwrap();
        assert!(SockRef::from(&stream).keepalive().unwrap());
    }
}
