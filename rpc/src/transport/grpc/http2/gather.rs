//! [`Gather`]: joins DATA frames into one write.
//!
//! Without it, an echo of 1 KiB with 64 calls in flight over TCP needs 1.7 times the processor time.

use std::{
    io::{self, IoSlice},
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::receive_buffer::ReceiveBuffer;

/// A socket that copies DATA frames of medium size, and writes them together.
///
/// `h2` writes each DATA frame of more than 256 bytes on its own, as two slices, and flushes. This type skips that flush. `h2` flushes once
/// more when it has no further frame. If a later version does not, [`ReceiveBuffer::buffer_pending`] makes the task poll `h2` again.
#[derive(Debug)]
pub(crate) struct Gather<I> {
    io: I,
    held: BytesMut,
    skips_flush: bool,
    receive_buffer: Arc<ReceiveBuffer>,
}

impl<I: AsyncWrite + Unpin> Gather<I> {
    pub(crate) fn new(io: I, receive_buffer: &Arc<ReceiveBuffer>) -> Self {
        Self {
            io,
            held: BytesMut::new(),
            skips_flush: false,
            receive_buffer: Arc::clone(receive_buffer),
        }
    }

    fn poll_release(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            // From here on, the socket wakes the task.
            self.receive_buffer.unflushed.take();
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.held))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.held.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Gather<I> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        self.skips_flush = false;
        if len > MAX_COPIED_BYTES || self.held.len() + len > MAX_HELD_BYTES {
            ready!(self.poll_release(cx))?;
        }
        let is_data = slices.len() > 1;
        if len > MAX_COPIED_BYTES || !is_data && self.held.is_empty() {
            return Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        }
        let room = if self.held.is_empty() {
            MAX_HELD_BYTES
        } else {
            len
        };
        self.held.reserve(room);
        slices
            .iter()
            .for_each(|slice| self.held.extend_from_slice(slice));
        self.skips_flush = is_data;
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if mem::take(&mut self.skips_flush) {
            self.receive_buffer.unflushed.register(cx.waker());
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_release(cx))?;
        // An idle connection keeps no buffer.
        self.held = BytesMut::new();
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_release(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Gather<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, out)
    }
}

/// Largest write that is copied. It includes frames of 16 KiB, the default limit of peers.
const MAX_COPIED_BYTES: usize = 20 * 1024;

/// Largest joined write. It stays below the size from which on allocators map memory.
const MAX_HELD_BYTES: usize = 120 * 1024;

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// Writes a DATA frame as `h2` does.
    async fn write_data(socket: &mut Gather<Vec<u8>>, payload: &[u8]) {
        let frame = [IoSlice::new(b"head"), IoSlice::new(payload)];
        let written = socket.write_vectored(&frame).await.unwrap();
        assert_eq!(written, 4 + payload.len());
        socket.flush().await.unwrap();
    }

    #[tokio::test]
    async fn frames_wait_for_the_last_flush_and_keep_their_order() {
        let mut socket = Gather::new(Vec::new(), &Arc::default());
        write_data(&mut socket, b"1").await;
        write_data(&mut socket, b"2").await;
        assert!(socket.io.is_empty());
        socket.write_all(b"trailers").await.unwrap();
        socket.flush().await.unwrap();
        assert_eq!(socket.io, b"head1head2trailers");
        assert_eq!(socket.held.capacity(), 0);
    }

    #[tokio::test]
    async fn large_frames_are_not_copied_and_the_buffer_is_limited() {
        let mut socket = Gather::new(Vec::new(), &Arc::default());
        write_data(&mut socket, b"1").await;
        write_data(&mut socket, &[0; MAX_COPIED_BYTES]).await;
        assert!(socket.io.starts_with(b"head1head\0") && socket.held.is_empty());
        for _ in 0..100 {
            write_data(&mut socket, &[0; 16 * 1024]).await;
            assert!(socket.held.len() <= MAX_HELD_BYTES);
        }
    }
}
