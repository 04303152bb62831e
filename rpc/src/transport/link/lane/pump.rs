//! Moves the frames of a lane in both directions.

use std::{
    future::poll_fn,
    mem,
    ops::RangeInclusive,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;

use super::outbox::{CloseOnDrop, Outbox};
use crate::{
    platform::{has_workers, wake_last},
    transport::link::{
        budget::BlockedLane,
        io::{Broken, RecvHalf, SendHalf},
        stream::{FrameReader, ReadError},
        wire::Header,
    },
};

/// Bounds of the number of frames that a pump reads before it writes the responses to them and lets other tasks run.
///
/// Within these bounds the number is about half of the frames that recently arrived together. The peer can then process one half of the
/// responses while this side produces the other half, and neither half needs more packets than necessary.
/// A fixed number, longer turns, or writing only when no task is ready give fewer calls.
const FRAMES_PER_TURN: RangeInclusive<usize> = 32..=128;

/// Lower bound instead of that of [`FRAMES_PER_TURN`] on a runtime with several workers, which can work on more parts at once.
const MIN_PARALLEL_FRAMES: usize = 16;

/// Size of a queue that is written even if [`Frames::expects_frames`]: two packets.
const FULL_WRITE_BYTES: usize = 2400;

/// Handles the frames that arrive on a lane.
pub(crate) trait Frames: Send {
    /// Value that the lane's [`Outbox`] guards.
    type Calls: Send;

    /// Whether frames that have arrived are still handled after a write has found that the connection has ended.
    const READS_AFTER_END: bool = false;

    /// Returns whether another frame can be handled now.
    ///
    /// After `false`, the implementation must make sure that the pump is woken later.
    fn ready(&mut self) -> bool {
        true
    }

    /// Handles one frame. `payload` is a part of `buffer`.
    fn on_frame(&mut self, header: Header, payload: &[u8], buffer: &Bytes)
    -> Result<(), ReadError>;

    /// Called after a series of calls to [`on_frame`](Self::on_frame), before the pump writes or waits.
    fn on_pause(&mut self) {}

    /// Returns `Pending` while the queued frames wait for the other responses of their batch.
    fn poll_batch(&mut self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// Returns whether tasks that are ready now will probably queue more frames. The pump has let other tasks run `turns` times since its
    /// last write.
    fn expects_frames(&mut self, _turns: usize) -> bool {
        false
    }

    /// Returns whether the lane can be ended once its queue is empty.
    fn is_done(&self) -> bool {
        false
    }
}

/// Result of a lane that has ended.
#[derive(Debug)]
pub(crate) enum LaneEnd {
    /// The peer ended the stream, or [`Frames::is_done`] returned true.
    Finished,
    /// The stream could not be read or written.
    Failed(ReadError),
}

/// Reads the frames of a lane and writes the frames in its [`Outbox`].
///
/// Frames that are queued while other tasks run are written together. Only [`Frames::poll_batch`] can delay them for longer.
pub(crate) struct Pump<S, R, F: Frames> {
    pub(crate) send: S,
    reader: FrameReader<R>,
    pub(crate) outbox: Arc<Outbox<F::Calls>>,
    pub(crate) frames: F,
    /// Data taken from the outbox that is not completely written.
    writing: Bytes,
    /// Maximum number of frames that are read in one turn.
    turn: usize,
    min_turn: usize,
    /// Number of frames read since the stream was last found empty.
    together: usize,
    /// Number of times that the queued frames have waited for more frames.
    deferred: usize,
    /// Set while the stream has no room for `writing`.
    blocked: Option<BlockedLane>,
}

impl<S: SendHalf, R: RecvHalf, F: Frames> Pump<S, R, F> {
    pub(crate) fn new(
        send: S,
        mut reader: FrameReader<R>,
        outbox: Arc<Outbox<F::Calls>>,
        frames: F,
    ) -> Self {
        reader.is_lane = true;
        Self {
            send,
            reader,
            outbox,
            frames,
            writing: Bytes::new(),
            turn: *FRAMES_PER_TURN.start(),
            min_turn: if has_workers() {
                MIN_PARALLEL_FRAMES
            } else {
                *FRAMES_PER_TURN.start()
            },
            together: 0,
            deferred: 0,
            blocked: None,
        }
    }

    /// Runs the pump until the lane ends. The outbox is closed when this future completes or is dropped.
    pub(crate) async fn run(&mut self) -> LaneEnd {
        let _closer = CloseOnDrop(Arc::clone(&self.outbox));
        poll_fn(|cx| self.poll(cx)).await
    }

    /// Reads and writes frames as far as possible without waiting.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<LaneEnd> {
        loop {
            let read = match self.poll_read(cx) {
                Ok(read) => read,
                Err(error) => return Poll::Ready(LaneEnd::Failed(error)),
            };
            match self.poll_write(cx) {
                Ok(Write::Empty) if self.frames.is_done() => return Poll::Ready(LaneEnd::Finished),
                Ok(_) => {}
                Err(broken) => {
                    // No more data can arrive, so the window of the stream bounds this loop.
                    if F::READS_AFTER_END && !matches!(broken, Broken::Stream(_)) {
                        while let Ok(Read::More) = self.poll_read(cx) {}
                    }
                    return Poll::Ready(LaneEnd::Failed(ReadError::Broken(broken)));
                }
            }
            match read {
                Read::Ended => return Poll::Ready(LaneEnd::Finished),
                // The write made room for more responses, so more requests can be read.
                Read::Full if self.frames.ready() => {}
                Read::More => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Read::Full | Read::Waiting => return Poll::Pending,
            }
        }
    }

    /// Reads frames until the stream is empty, the turn is over, or [`Frames::ready`] returns false.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>) -> Result<Read, ReadError> {
        for _ in 0..self.turn {
            if !self.frames.ready() {
                self.frames.on_pause();
                return Ok(Read::Full);
            }
            let frames = &mut self.frames;
            let small = self
                .reader
                .take_small(|header, payload, buffer| frames.on_frame(header, payload, buffer));
            let frame = match small {
                Ok(Some(result)) => Poll::Ready(result.map(Some)),
                Err(error) => Poll::Ready(Err(error.into())),
                Ok(None) => self.reader.poll_frame(cx).map(|frame| {
                    frame?
                        .map(|(header, payload)| frames.on_frame(header, &payload, &payload))
                        .transpose()
                }),
            };
            let read = match frame {
                Poll::Ready(Ok(Some(()))) => {
                    self.together += 1;
                    continue;
                }
                Poll::Ready(Ok(None)) => Ok(Read::Ended),
                Poll::Ready(Err(error)) => Err(error),
                Poll::Pending => {
                    let (min, max) = (self.min_turn, *FRAMES_PER_TURN.end());
                    let half = mem::take(&mut self.together) / 2;
                    self.turn = half.max(self.turn - self.turn / 16).clamp(min, max);
                    Ok(Read::Waiting)
                }
            };
            // Frames that were read before an error or the end of the stream are still handled.
            self.frames.on_pause();
            return read;
        }
        self.frames.on_pause();
        Ok(Read::More)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Result<Write, Broken> {
        loop {
            if self.writing.is_empty() {
                let queued_bytes = self.outbox.queued_bytes();
                if queued_bytes > 0 && self.deferred == 0 && self.frames.poll_batch(cx).is_pending()
                {
                    return Ok(Write::Blocked);
                }
                if (1..FULL_WRITE_BYTES).contains(&queued_bytes)
                    && self.frames.expects_frames(self.deferred)
                {
                    self.deferred += 1;
                    wake_last(cx.waker());
                    return Ok(Write::Blocked);
                }
                self.deferred = 0;
                match self.outbox.take(cx) {
                    Some(bytes) => self.writing = bytes,
                    None => return Ok(Write::Empty),
                }
            }
            let mut chunks = [mem::take(&mut self.writing)];
            let mut remaining = &mut chunks[..];
            let written = self.send.poll_write(cx, &mut remaining);
            if let [rest] = remaining {
                self.writing = mem::take(rest);
            }
            match written {
                Poll::Ready(result) => {
                    self.blocked = None;
                    result?;
                }
                Poll::Pending => {
                    self.blocked.get_or_insert_with(|| self.outbox.blocked());
                    return Ok(Write::Blocked);
                }
            }
        }
    }
}

/// Result of [`Pump::poll_read`].
pub(crate) enum Read {
    /// The peer ended the stream.
    Ended,
    /// [`Frames::ready`] returned false.
    Full,
    /// The turn is over, and more frames may be available.
    More,
    /// The stream is empty. The task that polled is woken when more data arrives.
    Waiting,
}

enum Write {
    /// All queued frames were written. The task that polled is woken by the next frame.
    Empty,
    /// The stream has no room, or more frames are expected. The task that polled is woken to try again.
    Blocked,
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use bytes::BytesMut;

    use super::{super::outbox::Wake, *};
    use crate::transport::link::{
        budget::Budget,
        io::StreamCode,
        stream::put_frame,
        wire::{FrameType, RequestId},
    };

    /// Both halves of a stream whose connection has ended after this data had arrived.
    struct Ended(Bytes);

    fn closed() -> Broken {
        Broken::Closed(0, String::new())
    }

    impl SendHalf for Ended {
        fn poll_write(
            &mut self,
            _: &mut Context<'_>,
            _: &mut &mut [Bytes],
        ) -> Poll<Result<(), Broken>> {
            Poll::Ready(Err(closed()))
        }

        fn set_priority(&mut self, _: i32) {}

        fn finish(&mut self) {}

        fn reset(&mut self, _: StreamCode) {}

        fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
            std::future::ready(())
        }
    }

    impl RecvHalf for Ended {
        fn poll_read(
            &mut self,
            _: &mut Context<'_>,
            chunks: &mut [Bytes],
        ) -> Poll<Result<usize, Broken>> {
            chunks[0] = mem::take(&mut self.0);
            Poll::Ready((!chunks[0].is_empty()).then_some(1).ok_or_else(closed))
        }

        fn stop(&mut self, _: StreamCode) {}
    }

    struct Count<const READS: bool>(usize);

    impl<const READS: bool> Frames for Count<READS> {
        type Calls = ();
        const READS_AFTER_END: bool = READS;

        fn on_frame(&mut self, _: Header, _: &[u8], _: &Bytes) -> Result<(), ReadError> {
            self.0 += 1;
            Ok(())
        }
    }

    /// Returns how many of 1000 received frames a pump handles if its first write fails.
    fn handled<const READS: bool>() -> usize {
        let frame =
            |out: &mut BytesMut| put_frame(out, FrameType::Pong, None, RequestId([1; 16]), |_| {});
        let mut received = BytesMut::new();
        (0..1000).for_each(|_| frame(&mut received));
        let budget = Budget::detached();
        let outbox = Outbox::new(budget.clone(), ());
        outbox.put(Wake::Never, frame);
        let reader = FrameReader::new(Ended(received.freeze()), budget);
        let mut pump = Pump::new(Ended(Bytes::new()), reader, outbox, Count::<READS>(0));
        let end = pump.poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(
            end,
            Poll::Ready(LaneEnd::Failed(ReadError::Broken(_)))
        ));
        pump.frames.0
    }

    #[test]
    fn a_failed_write_leaves_no_responses_unread_and_begins_no_more_requests() {
        assert_eq!(handled::<true>(), 1000);
        assert_eq!(handled::<false>(), *FRAMES_PER_TURN.start());
    }
}
