//! [`Rewind`]: a connection whose first bytes are inspected to detect the protocol, and then read again.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use crate::transport::stream::{PREFACE, forward_write};

/// A connection whose first bytes can be inspected before they are read.
pub(crate) struct Rewind<I> {
    io: I,
    first: BytesMut,
}

impl<I> Rewind<I> {
    pub(crate) fn new(io: I) -> Self {
        Self {
            io,
            first: BytesMut::new(),
        }
    }

    /// Returns whether the client speaks HTTP/2.
    pub(crate) fn is_http2(&self) -> bool {
        self.first.starts_with(PREFACE)
    }
}

impl<I: AsyncRead + Unpin> Rewind<I> {
    /// Waits for the first bytes.
    ///
    /// # Errors
    /// Returns an error if the connection was lost, or closed before the first byte.
    pub(crate) async fn any(&mut self) -> io::Result<()> {
        if self.first.is_empty() && self.more().await? == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the client closed the connection before it sent anything",
            ));
        }
        Ok(())
    }

    /// Waits for enough bytes to distinguish HTTP/2 from other protocols.
    ///
    /// # Errors
    /// Returns an error if the connection was lost.
    pub(crate) async fn preface(&mut self) -> io::Result<()> {
        while self.first.len() < PREFACE.len() && PREFACE.starts_with(&self.first) {
            if self.more().await? == 0 {
                break;
            }
        }
        Ok(())
    }

    async fn more(&mut self) -> io::Result<usize> {
        let missing = PREFACE.len() - self.first.len();
        self.first.reserve(missing);
        let mut io = (&mut self.io).take(missing as u64);
        io.read_buf(&mut self.first).await
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Rewind<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, out);
        }
        let taken = self.first.len().min(out.remaining());
        out.put_slice(&self.first[..taken]);
        self.first.advance(taken);
        if self.first.is_empty() {
            self.first = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

forward_write!(Rewind);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_was_peeked_is_read_again() {
        for (sent, is_http2) in [
            (&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nand more"[..], true),
            (b"POST / HTTP/1.1\r\n\r\n", false),
            (b"PRI", false),
        ] {
            let mut io = Rewind::new(sent);
            io.any().await.unwrap();
            io.preface().await.unwrap();
            assert_eq!(io.is_http2(), is_http2, "{sent:?}");
            let mut read = Vec::new();
            io.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, sent);
        }
        assert!(Rewind::new(&b""[..]).any().await.is_err());
    }
}
