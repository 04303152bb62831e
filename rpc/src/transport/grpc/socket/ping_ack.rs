//! [`DelayedPingAck`]: delays a client's response to the ping of a drain.
//!
//! To drain a connection, `h2` sends a first GOAWAY as a warning, and a ping. When the client has answered the ping, `h2` sends the final
//! GOAWAY and ignores all later calls. According to RFC 9113, no calls can arrive after that. However, clients based on `h2`, such as
//! tonic's, answer the ping before they send the calls in their queue, and do not retry calls that the server has ignored. Therefore the
//! response to the ping is delayed by [`DELAY`], so that the calls that the client has sent directly after it are processed first.

use std::{
    future::Future as _,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use tokio::{
    io::{AsyncRead, ReadBuf},
    time::{Sleep, sleep},
};

use crate::transport::stream::{FrameScanner, HEADER_BYTES, forward_write};

/// Delay of the response to the ping.
const DELAY: Duration = Duration::from_millis(100);

/// The frame with which a client answers the ping that `h2` sends for a drain.
const PING_ACK: [u8; 17] = [
    0, 0, 8, 6, 1, 0, 0, 0, 0, 0x0b, 0x7b, 0xa2, 0xf0, 0x8b, 0x9b, 0xfe, 0x54,
];

/// A connection that delays the response to the ping of a drain.
pub(crate) struct DelayedPingAck<I> {
    io: I,
    drains: Arc<AtomicBool>,
    order: Order,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<I> DelayedPingAck<I> {
    /// Wraps a connection before the client's preface was read. `drains` is set when the connection starts to drain.
    pub(crate) fn new(io: I, drains: &Arc<AtomicBool>) -> Self {
        Self {
            io,
            drains: Arc::clone(drains),
            order: Order::default(),
            timer: None,
        }
    }
}

impl<I: AsyncRead + Unpin> DelayedPingAck<I> {
    fn poll_in_order(
        &mut self,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            io, order, timer, ..
        } = self;
        loop {
            if order.ack == AckState::Reordering {
                let timer = timer.get_or_insert_with(|| Box::pin(sleep(DELAY)));
                if timer.as_mut().poll(cx).is_ready() {
                    order.release_ack();
                }
            }
            if !order.ready.is_empty() {
                let taken = order.ready.len().min(out.remaining());
                out.put_slice(&order.ready.split_to(taken));
                return Poll::Ready(Ok(()));
            }
            let mut bytes = [0; 4096];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut *io).poll_read(cx, &mut read))?;
            if read.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            order.push(read.filled());
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for DelayedPingAck<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.drains.load(Ordering::Relaxed) {
            if self.order.is_over() {
                return Pin::new(&mut self.io).poll_read(cx, out);
            }
            return self.poll_in_order(cx, out);
        }
        let before = out.filled().len();
        let polled = Pin::new(&mut self.io).poll_read(cx, out);
        self.order.scanner.skip(&out.filled()[before..]);
        polled
    }
}

forward_write!(DelayedPingAck);

/// Reorders the data of a draining connection.
#[derive(Debug, Default)]
struct Order {
    /// Data that can be passed on.
    ready: BytesMut,
    /// The beginning of a frame whose header is incomplete. `h2` cannot process it before the rest arrives.
    kept: BytesMut,
    /// Position at the end of `ready`.
    scanner: FrameScanner,
    ack: AckState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum AckState {
    #[default]
    Expected,
    Reordering,
    Passed,
}

impl Order {
    fn push(&mut self, bytes: &[u8]) {
        self.kept.extend_from_slice(bytes);
        while self.ack != AckState::Passed && !self.kept.is_empty() {
            if self.scanner.is_between_frames() {
                let is_expected = self.ack == AckState::Expected;
                if is_expected && self.kept.starts_with(&PING_ACK) {
                    let _ = self.kept.split_to(PING_ACK.len());
                    self.ack = AckState::Reordering;
                    continue;
                }
                let may_be_ack = is_expected && PING_ACK.starts_with(&self.kept);
                if may_be_ack || self.kept.len() < HEADER_BYTES {
                    return;
                }
            }
            let (_, passed) = self.scanner.advance(&self.kept);
            self.ready.unsplit(self.kept.split_to(passed));
        }
        self.ready.unsplit(self.kept.split());
    }

    /// Passes the response on, unless a frame is incomplete.
    fn release_ack(&mut self) {
        if self.ack == AckState::Reordering && self.scanner.is_between_frames() {
            self.ack = AckState::Passed;
            self.ready.extend_from_slice(&PING_ACK);
            self.ready.unsplit(self.kept.split());
        }
    }

    /// Returns whether the remaining data can be passed on unchanged.
    fn is_over(&self) -> bool {
        self.ack == AckState::Passed && self.ready.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::stream::PREFACE;

    fn frame(payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len() as u8, 0, 0, 0, 0, 0, 1][..], payload].concat()
    }

    #[test]
    fn frames_after_the_answer_overtake_it() {
        // The same bytes within another frame, or a response to another ping, must not be delayed.
        let mut other = PING_ACK;
        other[16] = 0;
        let before = [frame(&PING_ACK), other.to_vec(), frame(&[0; 3])].concat();
        let (two, three) = (frame(&[2; 20]), frame(&[]));
        let sent = [&before[..], &PING_ACK, &two].concat();
        // The drain begins within the header or the payload of the first frame.
        for (size, start) in (1..=sent.len()).flat_map(|size| [(size, 4), (size, 12)]) {
            let mut order = Order::default();
            order.scanner.skip(&sent[..start]);
            assert!(!order.scanner.is_between_frames());
            for chunk in sent[start..].chunks(size) {
                order.push(chunk);
                if !order.scanner.is_between_frames() {
                    order.release_ack();
                    assert_ne!(order.ack, AckState::Passed, "not within a frame");
                }
            }
            order.release_ack();
            order.push(&three);
            let expected = [&before[start..], &two, &PING_ACK, &three].concat();
            assert_eq!(order.ready, expected, "chunks of {size}");
        }
    }

    #[test]
    fn whole_frames_never_wait() {
        let mut order = Order::default();
        let sent = frame(&[0; 5]);
        order.push(&sent);
        assert_eq!(order.ready, sent);
    }

    #[tokio::test(start_paused = true)]
    async fn the_answer_comes_after_its_delay() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        let (mut client, server) = tokio::io::duplex(1024);
        let drains = Arc::default();
        let mut server = DelayedPingAck::new(server, &drains);
        let mut bytes = [0; PREFACE.len()];
        client.write_all(PREFACE).await.unwrap();
        server.read_exact(&mut bytes).await.unwrap();
        drains.store(true, Ordering::Relaxed);
        client.write_all(&PING_ACK).await.unwrap();
        let began = tokio::time::Instant::now();
        let mut ack = [0; PING_ACK.len()];
        server.read_exact(&mut ack).await.unwrap();
        assert_eq!((ack, began.elapsed()), (PING_ACK, DELAY));
        client.write_all(&PING_ACK).await.unwrap();
        server.read_exact(&mut ack).await.unwrap();
        assert_eq!((ack, began.elapsed()), (PING_ACK, DELAY));
    }
}
