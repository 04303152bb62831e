//! [`GivenStream`]: an open stream that the program has given to a server, and the connections on it.
//!
//! A serial line outlives the programs at its ends. It can hold the bytes of earlier connections, and only a new preface shows that a
//! client has restarted.

use std::{
    any::Any,
    io, mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, ReadBuf},
    sync::oneshot,
};

use crate::{
    platform::text::warn,
    transport::stream::{
        ByteStream, CONTINUATION, DATA, FrameScanner, HEADER_BYTES, HEADERS, PREFACE, forward_write,
    },
};

pub(crate) struct GivenStream<I = ByteStream> {
    io: I,
    unread: BytesMut,
    /// `None` until the connection has read its preface.
    frames: Option<FrameScanner>,
    /// Returns the stream to its listener.
    back: Option<oneshot::Sender<GivenStream>>,
    _guard: Box<dyn Send>,
}

impl GivenStream {
    /// `guard` is dropped together with the stream.
    pub(crate) fn new(io: ByteStream, guard: Box<dyn Send>) -> Self {
        Self {
            io,
            unread: BytesMut::new(),
            frames: None,
            back: None,
            _guard: guard,
        }
    }

    /// Returns the stream of the program, if an accepted connection uses one.
    pub(crate) fn of(io: &dyn Any) -> Option<&ByteStream> {
        let accepted: &dyn Any = &**io.downcast_ref::<ByteStream>()?;
        accepted.downcast_ref().map(|it: &Self| &it.io)
    }

    /// Skips to the newest preface. Returns `false` at the end of the stream.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(crate) async fn find_client(&mut self) -> io::Result<bool> {
        let mut has_warned = false;
        loop {
            let (all, starts) = (&self.unread, 0..self.unread.len());
            let found = newest_preface(all);
            let skipped = found.unwrap_or_else(|| {
                starts
                    .take_while(|at| !PREFACE.starts_with(&all[*at..]))
                    .count()
            });
            if skipped > 0 && !mem::replace(&mut has_warned, true) {
                let text = String::from_utf8_lossy(&all[..skipped.min(MAX_SHOWN_BYTES)]);
                warn(&format!(
                    "skipping input that does not begin a gRPC connection: {text:?}"
                ));
            }
            self.unread.advance(skipped);
            self.unread.reserve(READ_BYTES);
            if found.is_some() || self.io.read_buf(&mut self.unread).await? == 0 {
                return Ok(found.is_some());
            }
        }
    }

    /// Begins a connection. The receiver gets the stream back if another connection begins on it.
    pub(crate) fn lend(mut self) -> (ByteStream, oneshot::Receiver<Self>) {
        let (back, returned) = oneshot::channel();
        (self.back, self.frames) = (Some(back), None);
        (Box::new(self), returned)
    }
}

/// Returns the start of the last connection in `bytes`. Headers and messages may quote a preface, so their frames are not searched.
fn newest_preface(bytes: &[u8]) -> Option<usize> {
    let (mut newest, mut at) = (None, 0);
    while at < bytes.len() {
        at += match bytes[at..] {
            _ if bytes[at..].starts_with(PREFACE) => {
                newest = Some(at);
                PREFACE.len()
            }
            [high @ (0 | 1), middle, low, kind, ..] if newest.is_some() => {
                let frame_bytes =
                    HEADER_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize;
                let has_text = matches!(kind, DATA | HEADERS | CONTINUATION);
                let frame = &bytes[at..bytes.len().min(at + frame_bytes + PREFACE.len() - 1)];
                // A client can have died within a frame.
                let next = frame
                    .windows(PREFACE.len())
                    .position(|window| window == PREFACE);
                next.filter(|next| !has_text || *next < HEADER_BYTES)
                    .unwrap_or(frame_bytes)
            }
            _ => 1,
        };
    }
    newest
}

impl AsyncRead for GivenStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), out.filled().len());
        match this.unread.len().min(out.remaining()) {
            0 => ready!(Pin::new(&mut this.io).poll_read(cx, out))?,
            bytes => out.put_slice(&this.unread.split_to(bytes)),
        }
        let mut rest = &out.filled()[before..];
        // As the start of a frame, this letter would mean a length above `MAX_FRAME_BYTES`.
        while rest.first().is_some_and(|it| {
            *it != PREFACE[0]
                || !this
                    .frames
                    .as_ref()
                    .is_some_and(FrameScanner::is_between_frames)
        }) {
            rest = &rest[this.frames.get_or_insert_default().advance(rest).1..];
        }
        if let Some(back) = this.back.take_if(|_| !rest.is_empty()) {
            this.unread = rest.iter().chain(&this.unread).collect();
            out.set_filled(out.filled().len() - rest.len());
            // The old connection reads an end, and none of its responses can reach the new client.
            let _ = back.send(mem::replace(
                this,
                Self::new(Box::new(tokio::io::empty()), Box::new(())),
            ));
        }
        Poll::Ready(Ok(()))
    }
}

forward_write!(GivenStream);

/// Length of the skipped input in the warning.
const MAX_SHOWN_BYTES: usize = 80;

/// Size of the input buffer of a terminal on Linux.
const READ_BYTES: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len() as u8, kind, 0, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn a_quoted_preface_begins_no_connection() {
        for kind in [DATA, HEADERS, CONTINUATION] {
            let first = [
                b"login: ",
                PREFACE,
                &frame(4, &[]),
                &frame(kind, &[b"<", PREFACE, b">"].concat()),
            ]
            .concat();
            for end in 7 + PREFACE.len()..=first.len() {
                assert_eq!(newest_preface(&first[..end]), Some(7));
            }
            assert_eq!(
                newest_preface(&[&first, PREFACE].concat()),
                Some(first.len())
            );
        }
    }

    #[test]
    fn a_preface_follows_a_client_that_has_died_within_its_settings() {
        let first = [PREFACE, &frame(4, &[0; 12])].concat();
        for end in PREFACE.len()..=first.len() {
            assert_eq!(
                newest_preface(&[&first[..end], PREFACE].concat()),
                Some(end)
            );
        }
    }
}
