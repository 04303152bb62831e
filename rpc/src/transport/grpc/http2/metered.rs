//! [`Metered`]: the socket below `h2`, which passes all traffic through a [`Meter`].

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{receive_buffer::ReceiveBuffer, traffic::Meter};
use crate::transport::stream::HEADER_BYTES;

/// A socket that measures its traffic. It stops reading while the streams must be buffered, or while `h2` might queue too much.
#[derive(Debug)]
pub(crate) struct Metered<I> {
    io: I,
    receive_buffer: Arc<ReceiveBuffer>,
    meter: Meter,
    /// A frame header that a read has divided. The meter can hide a frame only if it sees the whole
    /// header before `h2` does.
    header: [u8; HEADER_BYTES],
    /// Bytes at the end of `header` that have not arrived.
    missing_bytes: usize,
    /// Bytes at the end of `header` that `h2` has not read.
    withheld_bytes: usize,
}

impl<I> Metered<I> {
    pub(crate) fn new(io: I, receive_buffer: &Arc<ReceiveBuffer>) -> Self {
        Self {
            io,
            receive_buffer: Arc::clone(receive_buffer),
            meter: Meter::default(),
            header: [0; HEADER_BYTES],
            missing_bytes: 0,
            withheld_bytes: 0,
        }
    }

    fn wrote(
        &mut self,
        cx: &Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.meter
            .wrote(self.receive_buffer.traffic(), cx, &written);
        written
    }
}

impl<I: AsyncWrite + Unpin> Metered<I> {
    /// Writes the frame that must precede those of `h2`, if there is one.
    fn poll_send_next(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self {
            io,
            receive_buffer,
            meter,
            ..
        } = self;
        let traffic = receive_buffer.traffic();
        traffic.poll_send_next(|bytes| {
            let written = Pin::new(&mut *io).poll_write(cx, bytes);
            meter.wrote(traffic, cx, &written);
            written
        })
    }
}

impl<I: AsyncRead + Unpin> Metered<I> {
    /// Completes the divided header, and passes it on.
    fn poll_header(&mut self, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.missing_bytes > 0 {
            let mut rest = ReadBuf::new(&mut self.header[HEADER_BYTES - self.missing_bytes..]);
            ready!(Pin::new(&mut self.io).poll_read(cx, &mut rest))?;
            if rest.filled().is_empty() {
                self.meter.end();
                return Poll::Ready(Ok(()));
            }
            self.missing_bytes = rest.remaining();
            if self.missing_bytes == 0 {
                self.meter
                    .read(self.receive_buffer.traffic(), &mut self.header);
            }
        }
        let passed = self.withheld_bytes.min(out.remaining());
        out.put_slice(&self.header[HEADER_BYTES - self.withheld_bytes..][..passed]);
        self.withheld_bytes -= passed;
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Metered<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let traffic = this.receive_buffer.traffic();
        traffic.check_server()?;
        if let Some(reason) = traffic.lost.get() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                reason.as_str(),
            )));
        }
        if this.receive_buffer.is_due() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if !this.meter.may_read(traffic, cx) {
            return Poll::Pending;
        }
        if this.withheld_bytes > 0 {
            return this.poll_header(cx, out);
        }
        let before = out.filled().len();
        let polled = Pin::new(&mut this.io).poll_read(cx, out);
        let received = &mut out.filled_mut()[before..];
        if received.is_empty() {
            if polled.is_ready() && out.remaining() > 0 {
                this.meter.end();
            }
            return polled;
        }
        this.receive_buffer.arrived(received.len());
        let begun = this.meter.read(traffic, received);
        if begun > 0 {
            let passed = received.len() - begun;
            this.header[..begun].copy_from_slice(&received[passed..]);
            (this.missing_bytes, this.withheld_bytes) = (HEADER_BYTES - begun, HEADER_BYTES);
            out.set_filled(before + passed);
            // An empty read would mean the end of the connection.
            if passed == 0 {
                return this.poll_header(cx, out);
            }
        }
        polled
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Metered<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.meter.discards(self.receive_buffer.traffic()) {
            return Poll::Ready(Ok(bytes.len()));
        }
        ready!(self.poll_send_next(cx))?;
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.wrote(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.meter.discards(self.receive_buffer.traffic()) {
            return Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        }
        ready!(self.poll_send_next(cx))?;
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.wrote(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        // Flushing can write data, since TLS encrypts data first and writes it later.
        self.wrote(cx, flushed.map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn one_empty_frame_after_a_message_is_hidden_in_reads_of_every_size() {
        let message: &[u8] = &[0, 0, 1, 0, 0, 0, 0, 0, 1, 7];
        let empty = |kind, flags| [0, 0, 0, kind, flags, 0, 0, 0, 1];
        let frames = |kind| {
            [
                message,
                &empty(kind, 0),
                &empty(0, 0),
                message,
                &empty(0, 1),
            ]
            .concat()
        };
        let sent = frames(0);
        for size in 1..=sent.len() {
            let mut socket = Metered::new(&*sent, &Arc::default());
            let (mut chunk, mut passed) = (vec![0; size], Vec::new());
            while let count @ 1.. = socket.read(&mut chunk).await.unwrap() {
                passed.extend_from_slice(&chunk[..count]);
            }
            assert_eq!(passed, frames(0xff), "in reads of {size}");
        }
    }
}
