//! [`SimulatedTcp`]: the byte stream of a connection in a simulation.

use std::{
    any::Any,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    port::Listening,
    stream::{Reader, Writer},
    wire::{Ended, Protocol, Socket},
    world::Process,
};

pub(crate) struct SimulatedTcp {
    socket: Socket,
    writer: Writer,
    reader: Reader,
}

impl SimulatedTcp {
    pub(crate) fn new(socket: Socket) -> Self {
        let (writer, reader) = socket.only_stream();
        Self {
            socket,
            writer,
            reader,
        }
    }
}

impl Process {
    pub(crate) fn listen_tcp(self: &Arc<Self>, port: u16) -> io::Result<Listening> {
        self.listen(Protocol::Tcp, port, Default::default())
    }

    /// Opens a connection, and returns it with its local address.
    pub(crate) async fn connect_tcp(
        self: &Arc<Self>,
        to: SocketAddr,
    ) -> io::Result<(SimulatedTcp, SocketAddr)> {
        let socket = self.connect(Protocol::Tcp, to, Default::default()).await;
        let socket = socket.map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
        let from = socket.address();
        Ok((SimulatedTcp::new(socket), from))
    }
}

impl Socket {
    /// Returns the socket of a byte stream, if the stream is simulated.
    pub(crate) fn of(io: &dyn Any) -> Option<Self> {
        Some(io.downcast_ref::<SimulatedTcp>()?.socket.clone())
    }
}

impl AsyncRead for SimulatedTcp {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let data =
            ready!(self.reader.poll_receive(cx, buffer.remaining())).map_err(|it| error(&it))?;
        buffer.put_slice(&data.unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimulatedTcp {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let take = |room: usize| Bytes::copy_from_slice(&data[..room.min(data.len())]);
        self.writer.poll_send(cx, take).map(|sent| match sent {
            // A peer that has closed its socket says so only in its answer to further data.
            Err(Ended::Stream(_)) => Ok(data.len()),
            sent => sent.map_err(|it| error(&it)),
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.end();
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimulatedTcp {
    fn drop(&mut self) {
        self.socket.clone().linger();
    }
}

fn error(why: &Ended) -> io::Error {
    match why {
        Ended::TimedOut => io::ErrorKind::TimedOut.into(),
        _ => io::ErrorKind::ConnectionReset.into(),
    }
}
