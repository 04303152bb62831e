//! [`Listener`]: source of the connections of a server.

use std::{io, net::SocketAddr};

use tokio::io::{AsyncRead, AsyncWrite};

use crate::call::Peer;

/// Source of the connections of a server, such as a TCP or Unix socket. Any source of byte streams can implement it.
pub trait Listener: Send + 'static {
    /// Byte stream of a connection.
    type Io: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// Waits for the next connection. Returns its byte stream and the peer, if the peer is known.
    ///
    /// # Errors
    /// Returns an error if no connection can be accepted at the moment. The server logs the error and tries again after a short pause.
    ///
    /// # Cancel safety
    /// No connection may be lost when the future is dropped.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Io, Peer)>> + Send;

    /// Returns the address of the listener, if it is a network address.
    fn local_addr(&self) -> Option<SocketAddr> {
        None
    }

    /// Delays new clients, while clients that have already connected can still be accepted. The server calls this method when it shuts
    /// down, and then accepts connections until none has arrived for 100 ms. The default implementation does nothing.
    fn pause(&mut self) {}

    /// Ends a [`pause`](Self::pause). The server calls this method directly before it drops the listener, since another process may use the
    /// same socket.
    fn resume(&mut self) {}
}

/// Number of connections that the operating system queues until the server accepts them. Linux limits it to `net.core.somaxconn`.
pub(crate) const BACKLOG: u32 = 4096;
