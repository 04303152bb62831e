//! Entry point for the fuzz targets: reads frames from memory, split into arbitrary chunks. Only built with the feature `fuzzing`.

use std::{
    collections::VecDeque,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;

use super::{
    budget::Budget,
    io::{Broken, RecvHalf, StreamCode},
    stream::{FrameReader, ReadError},
    wire::{Header, WireError},
};

/// Result of reading a stream.
#[derive(Debug)]
#[allow(unnameable_types, reason = "the fuzz target only reads its fields")]
pub struct Replay {
    /// Frames in the order in which they were read.
    pub frames: Vec<(Header, Bytes)>,
    /// `Ok` if the stream ended between two frames.
    pub end: Result<(), WireError>,
    /// Largest number of bytes that a partly received payload held.
    pub peak_bytes: usize,
}

/// Reads the frames of a stream that arrives in these chunks.
///
/// # Panics
/// Panics if the reader waits although all bytes have arrived and the whole budget is available. Both would be bugs of the reader.
#[must_use]
pub fn replay(chunks: Vec<Bytes>) -> Replay {
    let budget = Budget::detached();
    let mut reader = FrameReader::new(Chunks(chunks.into()), budget.clone());
    reader.allow_data();
    let mut frames = Vec::new();
    let mut cx = Context::from_waker(Waker::noop());
    let end = loop {
        match reader.poll_frame(&mut cx) {
            Poll::Ready(Ok(Some(frame))) => frames.push(frame),
            Poll::Ready(Ok(None)) => break Ok(()),
            Poll::Ready(Err(ReadError::Wire(error))) => break Err(error),
            Poll::Ready(Err(ReadError::Broken(broken))) => {
                unreachable!("{broken}: a stream in memory cannot fail")
            }
            Poll::Ready(Err(ReadError::Limit(status))) => {
                unreachable!("{status}: only servers have this limit")
            }
            Poll::Pending => {
                unreachable!("all bytes have arrived and the whole budget is available")
            }
        }
    };
    Replay {
        frames,
        end,
        peak_bytes: budget.peak_bytes(),
    }
}

struct Chunks(VecDeque<Bytes>);

impl RecvHalf for Chunks {
    fn poll_read(
        &mut self,
        _: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<usize, Broken>> {
        // Return fewer chunks than there is room for in some of the reads.
        let room = chunks.len().min(1 + self.0.len() % chunks.len());
        let count = room.min(self.0.len());
        for (to, from) in chunks.iter_mut().zip(self.0.drain(..count)) {
            *to = from;
        }
        Poll::Ready(Ok(count))
    }

    fn stop(&mut self, _: StreamCode) {}
}
