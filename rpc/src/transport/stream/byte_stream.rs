//! [`ByteStream`]: a connection of any type.

use std::{any::Any, io};

use tokio::io::{AsyncRead, AsyncWrite};

#[cfg(unix)]
use crate::call::Peer;

/// A local socket, a pair of pipes, or a stream of the program. All share this type, so that the client and the server are compiled
/// only once for them.
pub(crate) type ByteStream = Box<dyn Duplex>;

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Any + Send + Unpin {}

impl<I: AsyncRead + AsyncWrite + Any + Send + Unpin> Duplex for I {}

/// Erases the type of a stream. A Unix socket stays recognisable, because the system names its peer.
pub(crate) fn byte_stream(
    io: impl AsyncRead + AsyncWrite + Send + 'static,
) -> io::Result<ByteStream> {
    if (&io as &dyn Any).is::<tokio::fs::File>() {
        return Err(io::Error::other(
            "a file of tokio cannot write while it waits for input; open the device in non-blocking mode, for example with tokio-serial",
        ));
    }
    let io = &mut Some(io);
    #[cfg(unix)]
    if let Some(socket) = (io as &mut dyn Any)
        .downcast_mut()
        .and_then(Option::<tokio::net::UnixStream>::take)
    {
        return Ok(Box::new(socket));
    }
    Ok(Box::new(Box::pin(
        io.take().expect("only a socket was taken"),
    )))
}

/// Returns the Unix socket of a connection, if it has one.
#[cfg(unix)]
pub(crate) fn unix_socket(io: &dyn Any) -> Option<&tokio::net::UnixStream> {
    let stream = io.downcast_ref::<ByteStream>();
    stream.map_or(io, |it| &**it).downcast_ref()
}

/// Returns the user and the process at the other end of a Unix socket.
#[cfg(unix)]
pub(crate) fn peer_of(io: &dyn Any) -> Peer {
    let credentials = unix_socket(io).and_then(|it| it.peer_cred().ok());
    credentials.map_or(Peer::Unknown, |it| Peer::Local {
        user: Some(it.uid()),
        // Linux reports zero for a process outside of the server's namespace.
        process: it.pid().filter(|id| *id > 0).map(i32::unsigned_abs),
    })
}
