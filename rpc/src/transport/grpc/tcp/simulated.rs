//! [`SimulatedTcp`]: the byte stream of a connection in a simulation.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::platform::simulated::{Ended, Reader, Socket, Writer};

pub(crate) struct SimulatedTcp {
    pub(super) socket: Socket,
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
