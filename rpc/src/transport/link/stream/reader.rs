//! Reads frames from the receiving half of a stream.

use std::{
    collections::VecDeque,
    fmt,
    future::poll_fn,
    mem::{self, ManuallyDrop},
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};

use super::upload::Upload;
use crate::{
    call::Intake,
    message::{SizeLimits, Status},
    transport::link::{
        budget::{Budget, OpenStream},
        io::{Broken, RecvHalf, StreamCode},
        limits::LANE_CREDIT_BYTES,
        wire::{FrameType, Header, WireError, append_part, limits::HEADER_BYTES, next_capacity},
    },
};

/// Maximum number of chunks, of about one packet each, that one read takes from the stream.
const CHUNKS: usize = 64;

/// Splits the data of a stream into frames.
///
/// The reader holds at most one partly received payload. The memory of that payload is proportional to the bytes that have arrived, not
/// to the length in the header, so a peer cannot reserve memory with a header alone.
pub(crate) struct FrameReader<R> {
    half: R,
    chunks: VecDeque<Bytes>,
    header: PartialHeader,
    payload: Option<(Header, Vec<u8>)>,
    /// Set while StreamData frames are allowed. Otherwise their header alone is an error, and none of their payload is stored.
    data_stream: Option<OpenStream>,
    /// Whether the stream is a lane, whose small StreamData frames are always allowed.
    pub(crate) is_lane: bool,
    budget: Budget,
    /// Bytes of the partly received payload that are counted in the budget.
    counted_bytes: usize,
    /// Charges the payloads to the memory of the server.
    pub(crate) intake: Option<Intake>,
    /// Set when `intake` has refused the partly received payload.
    refusal: Option<Status>,
    /// Whether the peer has ended the stream.
    ended: bool,
    /// Limits of the call. Lanes keep the defaults.
    pub(crate) sizes: SizeLimits,

    pub(crate) upload: Option<Arc<Upload>>,
}

#[derive(Default)]
struct PartialHeader {
    bytes: [u8; HEADER_BYTES],
    filled: usize,
}

/// Reason why no next frame could be read.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// The peer violated the protocol.
    Wire(WireError),
    /// The stream or the connection has ended.
    Broken(Broken),
    /// The server has no memory left for the message.
    Limit(Status),
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wire(error) => error.fmt(f),
            Self::Broken(broken) => broken.fmt(f),
            Self::Limit(status) => status.fmt(f),
        }
    }
}

impl From<WireError> for ReadError {
    fn from(error: WireError) -> Self {
        Self::Wire(error)
    }
}

impl<R: RecvHalf> FrameReader<R> {
    pub(crate) fn new(half: R, budget: Budget) -> Self {
        Self {
            half,
            chunks: VecDeque::new(),
            header: PartialHeader::default(),
            payload: None,
            data_stream: None,
            is_lane: false,
            budget,
            counted_bytes: 0,
            intake: None,
            refusal: None,
            ended: false,
            sizes: SizeLimits::new(),

            upload: None,
        }
    }

    /// Adds data that was read from the stream before this reader was created.
    pub(crate) fn unread(&mut self, data: Bytes) {
        if !data.is_empty() {
            self.chunks.push_front(data);
        }
    }

    /// Charges the responses that follow to the memory of the server, if this side also serves the peer.
    pub(crate) fn charge_responses(&mut self) {
        self.intake = self.budget.intake_of_responses();
    }

    /// Allows StreamData frames from now on.
    pub(crate) fn allow_data(&mut self) {
        self.data_stream = Some(self.budget.stream());
    }

    /// Refuses further StreamData frames.
    pub(crate) fn refuse_data(&mut self) {
        self.data_stream = None;
    }

    /// Reads the next frame. Returns `None` if the stream ended between two frames.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<(Header, Bytes)>, ReadError>> {
        if let Some(intake) = &mut self.intake {
            intake.advance();
        }
        loop {
            if let Some((header, mut payload)) = self.take_frame()? {
                if let Some(intake) = &mut self.intake
                    && header.kind == FrameType::StreamData
                {
                    payload = intake.deliver(payload).map_err(ReadError::Limit)?;
                }
                return Poll::Ready(Ok(Some((header, payload))));
            }
            if let Some(status) = self.refusal.clone() {
                self.discard_refused();
                return Poll::Ready(Err(ReadError::Limit(status)));
            }
            if self.ended {
                let clean = self.payload.is_none() && self.header.filled == 0;
                return Poll::Ready(if clean {
                    Ok(None)
                } else {
                    Err(WireError::Truncated.into())
                });
            }
            ready!(self.poll_fill(cx))?;
        }
    }

    /// Reads the next frame, as [`poll_frame`](Self::poll_frame) does.
    ///
    /// # Cancel safety
    /// This method is cancel safe: partly received frames stay in the reader.
    pub(crate) async fn frame(&mut self) -> Result<Option<(Header, Bytes)>, ReadError> {
        poll_fn(|cx| self.poll_frame(cx)).await
    }

    /// Takes the next frame from the data that has already arrived.
    pub(crate) fn take_frame(&mut self) -> Result<Option<(Header, Bytes)>, WireError> {
        loop {
            if let Some((header, _)) = &self.payload {
                let header = *header;
                if !self.take_payload(header.payload_bytes) {
                    return Ok(None);
                }
                let (header, payload) = self.payload.take().expect("the payload was checked above");
                self.reset_count();
                return Ok(Some((header, payload.into())));
            }
            let Some(header) = self.take_header()? else {
                return Ok(None);
            };
            if header.kind == FrameType::StreamData
                && self.data_stream.is_none()
                && !self.is_of_lane(header)
            {
                return Err(WireError::Unexpected("StreamData frame"));
            }
            // Most frames are completely in one chunk. Their payload is not copied.
            match self.chunks.front_mut() {
                Some(chunk) if chunk.len() >= header.payload_bytes => {
                    let payload = chunk.split_to(header.payload_bytes);
                    return Ok(Some((header, payload)));
                }
                None if header.payload_bytes == 0 => return Ok(Some((header, Bytes::new()))),
                _ => self.payload = Some((header, Vec::new())),
            }
        }
    }

    /// Passes the next frame to `read` without copying it, if the frame is completely in one chunk. The last argument of `read` is that
    /// chunk.
    ///
    /// Returns `None` otherwise. The frame is then left for [`poll_frame`](Self::poll_frame).
    pub(crate) fn take_small<T>(
        &mut self,
        read: impl FnOnce(Header, &[u8], &Bytes) -> T,
    ) -> Result<Option<T>, WireError> {
        if self.payload.is_some() || self.header.filled > 0 {
            return Ok(None);
        }
        while self.chunks.front().is_some_and(Bytes::is_empty) {
            self.chunks.pop_front();
        }
        let Some(chunk) = self.chunks.front() else {
            return Ok(None);
        };
        let Some((header, rest)) = chunk.split_first_chunk() else {
            return Ok(None);
        };
        let header = Header::decode(header)?;
        if header.kind == FrameType::StreamData && !self.is_of_lane(header)
            || rest.len() < header.payload_bytes
        {
            return Ok(None);
        }
        let read = read(header, &rest[..header.payload_bytes], chunk);
        self.chunks[0].advance(HEADER_BYTES + header.payload_bytes);
        Ok(Some(read))
    }

    const fn is_of_lane(&self, data: Header) -> bool {
        self.is_lane && data.payload_bytes <= LANE_CREDIT_BYTES
    }

    /// Returns the bytes that have arrived of an incomplete payload.
    pub(crate) const fn partial_bytes(&self) -> usize {
        self.counted_bytes
    }

    /// Asks the peer to stop sending.
    pub(crate) fn stop(&mut self, code: StreamCode) {
        self.half.stop(code);
    }

    /// Reads more data from the stream. A large request first waits for its place.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ReadError>> {
        if let Some((header, _)) = &self.payload
            && let Some(intake) = &mut self.intake
        {
            ready!(intake.poll_place(cx, header.payload_bytes));
        }
        // Empty chunks own nothing, but dropping each costs a call. Filled chunks are taken out below, or dropped after an error.
        let mut chunks = ManuallyDrop::new([const { Bytes::new() }; CHUNKS]);
        let read = match &self.upload {
            Some(upload) => upload.poll(cx, |cx| self.half.poll_read(cx, &mut *chunks)),
            None => self.half.poll_read(cx, &mut *chunks),
        };
        let count = match ready!(read) {
            Ok(count) => count,
            Err(broken) => {
                drop(ManuallyDrop::into_inner(chunks));
                return Poll::Ready(Err(ReadError::Broken(broken)));
            }
        };
        if count == 0 {
            self.ended = true;
        }
        self.budget
            .read_bytes()
            .fetch_add(chunks[..count].iter().map(Bytes::len).sum(), Relaxed);
        let filled = chunks.iter_mut().take(count).map(mem::take);
        self.chunks.extend(filled.filter(|chunk| !chunk.is_empty()));
        Poll::Ready(Ok(()))
    }

    fn take_header(&mut self) -> Result<Option<Header>, WireError> {
        while let Some(chunk) = self.chunks.front_mut() {
            if chunk.is_empty() {
                self.chunks.pop_front();
                continue;
            }
            let PartialHeader { bytes, filled } = &mut self.header;
            let count = chunk.len().min(HEADER_BYTES - *filled);
            bytes[*filled..*filled + count].copy_from_slice(&chunk[..count]);
            chunk.advance(count);
            *filled += count;
            if *filled == HEADER_BYTES {
                *filled = 0;
                return Header::decode_within(bytes, self.sizes).map(Some);
            }
        }
        Ok(None)
    }

    /// Moves received data to the payload and returns whether the payload is complete.
    fn take_payload(&mut self, wanted: usize) -> bool {
        let Some((_, payload)) = &mut self.payload else {
            return false;
        };
        let before = payload.len();
        while payload.len() < wanted {
            let Some(chunk) = self.chunks.front_mut() else {
                break;
            };
            let count = chunk.len().min(wanted - payload.len());
            if let Some(intake) = &mut self.intake
                && let Some(capacity) = next_capacity(payload, count, wanted)
                && let Err(status) = intake.reserve(capacity)
            {
                self.refusal = Some(status);
                break;
            }
            append_part(payload, &chunk[..count], wanted);
            if count == chunk.len() {
                self.chunks.pop_front();
            } else {
                chunk.advance(count);
            }
        }
        let (count, is_complete) = (payload.len() - before, payload.len() == wanted);
        self.counted_bytes += count;
        self.budget.add(count);
        is_complete
    }

    /// Frees a refused payload at once. Other calls may run before this reader is dropped, and would all be refused too.
    #[cold]
    fn discard_refused(&mut self) {
        self.payload = None;
        self.chunks.clear();
        self.reset_count();
        if let Some(intake) = &mut self.intake {
            // A lower amount always succeeds.
            let _ = intake.reserve(0);
        }
    }

    fn reset_count(&mut self) {
        self.budget.sub(mem::take(&mut self.counted_bytes));
    }
}

impl<R> Drop for FrameReader<R> {
    fn drop(&mut self) {
        self.upload.iter().for_each(|it| it.end());
        self.budget.sub(self.counted_bytes);
    }
}
