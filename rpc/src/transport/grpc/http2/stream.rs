//! HTTP/2 streams as HTTP bodies: [`RecvBody`] receives a body, and [`Pump`] sends a body.

use std::{
    collections::VecDeque,
    error::Error as StdError,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::{Buf, Bytes};
use h2::{Reason, RecvStream, SendStream};
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame};

use super::{
    receive_buffer::{Discarded, Incoming, ReceiveBuffer},
    traffic::Traffic,
};
use crate::{message::causes, platform::lock};

/// The incoming body of an HTTP/2 stream. Reading the body opens the peer's flow-control window.
pub(crate) struct RecvBody {
    stream: Incoming,
    receive_buffer: Arc<ReceiveBuffer>,
    /// Whether the buffered data may use the reserve of critical calls.
    pub(crate) is_critical: bool,
    is_response: bool,
}

/// A received body, and its optional operations.
pub(crate) trait ReceivedBody:
    HttpBody<Data = Bytes, Error: Into<Box<dyn StdError + Send + Sync>>> + Send + Unpin + 'static
{
    /// Announces that the reader may pause from now on. The default implementation does nothing.
    fn may_stall(&mut self) {}

    /// Takes a body that is one chunk and trailers, if both have arrived and `accepts` accepts the chunk. Otherwise the body stays unread.
    /// The default implementation takes nothing.
    fn take_with_trailers(
        &mut self,
        _accepts: impl FnOnce(&[u8]) -> bool,
    ) -> Option<(Bytes, HeaderMap)> {
        None
    }
}

impl ReceivedBody for RecvBody {
    fn may_stall(&mut self) {
        self.buffer(None);
    }

    #[inline]
    fn take_with_trailers(
        &mut self,
        accepts: impl FnOnce(&[u8]) -> bool,
    ) -> Option<(Bytes, HeaderMap)> {
        let Incoming::Direct(stream) = &mut self.stream else {
            return None;
        };
        let chunk = arrived_chunk(stream)?;
        if accepts(&chunk)
            && let Poll::Ready(Ok(Some(trailers))) =
                stream.poll_trailers(&mut Context::from_waker(Waker::noop()))
        {
            release(stream, &chunk);
            return Some((chunk, trailers));
        }
        self.put_back(chunk);
        None
    }
}

/// Bodies of other HTTP implementations, which have their own buffers.
impl ReceivedBody for tonic::body::Body {}

#[cfg(feature = "grpc-web")]
impl ReceivedBody for hyper::body::Incoming {}

impl RecvBody {
    /// Creates the body of a request that a server has accepted.
    pub(crate) fn new(stream: RecvStream, receive_buffer: &Arc<ReceiveBuffer>) -> Self {
        receive_buffer.traffic().accepted();
        Self {
            is_response: false,
            ..Self::response(Incoming::Direct(stream), receive_buffer)
        }
    }

    /// Creates the body of a response.
    pub(crate) fn response(stream: Incoming, receive_buffer: &Arc<ReceiveBuffer>) -> Self {
        Self {
            stream,
            receive_buffer: Arc::clone(receive_buffer),
            is_critical: false,
            is_response: true,
        }
    }

    /// Stores a chunk that was taken out of `h2` for the reader.
    fn put_back(&mut self, chunk: Bytes) {
        if let Incoming::Direct(stream) = mem::replace(&mut self.stream, Incoming::Moving) {
            let chunks = [chunk].into();
            self.stream =
                Incoming::Buffered(
                    self.receive_buffer
                        .add(stream, chunks, None, self.is_critical),
                );
        }
    }

    fn buffer(&mut self, reader: Option<&Waker>) {
        self.stream = match mem::replace(&mut self.stream, Incoming::Moving) {
            Incoming::Direct(stream) if stream.is_end_stream() => Incoming::Direct(stream),
            Incoming::Direct(stream) => Incoming::Buffered(self.receive_buffer.add(
                stream,
                VecDeque::new(),
                reader.cloned(),
                self.is_critical,
            )),
            other => other,
        };
    }
}

impl HttpBody for RecvBody {
    type Data = Bytes;
    type Error = Box<dyn StdError + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let traffic = this.receive_buffer.traffic();
        let polled = match &mut this.stream {
            Incoming::Direct(stream) => {
                let polled = poll_stream(stream, traffic, cx);
                if polled.is_pending() {
                    this.buffer(Some(cx.waker()));
                }
                polled
            }
            Incoming::Buffered(buffered) => {
                let mut buffered = lock(buffered);
                if let Some(refusal) = &buffered.refusal {
                    return Poll::Ready(Some(Err(Discarded(refusal.clone()).into())));
                }
                if let Some(chunk) = buffered.take() {
                    return Poll::Ready(Some(Ok(read(&mut buffered.stream, traffic, chunk))));
                }
                let polled = poll_stream(&mut buffered.stream, traffic, cx);
                if polled.is_pending() {
                    buffered.set_reader(cx.waker());
                }
                polled
            }
            Incoming::Moving => Poll::Ready(None),
        };
        match polled {
            // A server that does not need the rest of a request resets the stream with `NO_ERROR` after its complete response. A request
            // that ends so is incomplete: its client has stopped, or this server has closed the connection.
            Poll::Ready(Some(Err(error)))
                if this.is_response && error.reason() == Some(Reason::NO_ERROR) =>
            {
                Poll::Ready(None)
            }
            polled => polled.map_err(|error| this.receive_buffer.traffic().explained(error)),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.stream {
            Incoming::Direct(stream) => stream.is_end_stream(),
            Incoming::Buffered(buffered) => {
                let buffered = lock(buffered);
                buffered.is_empty() && buffered.stream.is_end_stream()
            }
            Incoming::Moving => true,
        }
    }
}

fn poll_stream(
    stream: &mut RecvStream,
    traffic: &Traffic,
    cx: &mut Context<'_>,
) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
    Poll::Ready(match ready!(stream.poll_data(cx)) {
        Some(Ok(chunk)) => Some(Ok(read(stream, traffic, chunk))),

        Some(Err(error)) => Some(Err(error)),
        None => match ready!(stream.poll_trailers(cx)) {
            Ok(trailers) => trailers.map(|trailers| Ok(Frame::trailers(trailers))),

            Err(error) => Some(Err(error)),
        },
    })
}

/// Takes the next chunk if it has arrived. `h2` reports an error of the stream again in the next poll.
fn arrived_chunk(stream: &mut RecvStream) -> Option<Bytes> {
    match stream.poll_data(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Some(Ok(chunk))) => Some(chunk),
        _ => None,
    }
}

/// Returns a chunk as a frame, and allows the peer to send the same number of bytes again.
fn read(stream: &mut RecvStream, traffic: &Traffic, chunk: Bytes) -> Frame<Bytes> {
    traffic.read(chunk.len());
    release(stream, &chunk);
    Frame::data(chunk)
}

fn release(stream: &mut RecvStream, chunk: &[u8]) {
    // Fails if the stream has ended, and then no window is needed.
    let _ = stream.flow_control().release_capacity(chunk.len());
}

/// Maximum size of a first chunk that is passed to `h2` without waiting for flow-control capacity. A chunk that has to wait
/// occupies the same memory in `h2` as in this module.
const UNRESERVED_BYTES: usize = 32 * 1024 + 1024;

/// Sends a body on an HTTP/2 stream as fast as the peer reads it.
pub(crate) struct Pump<B: HttpBody<Data: Buf>> {
    stream: SendStream<B::Data>,
    body: B,
    /// A chunk that waits for flow-control capacity, and whether it is the last chunk.
    waiting: Option<(B::Data, bool)>,
    started: bool,
    /// Whether the pump completes only when the peer has room for all data. `h2` itself takes a chunk of any size.
    pub(crate) awaits_room: bool,
}

impl<B> Pump<B>
where
    B: HttpBody<Data: Default> + Unpin,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    pub(crate) const fn new(stream: SendStream<B::Data>, body: B) -> Self {
        Self {
            stream,
            body,
            waiting: None,
            started: false,
            awaits_room: false,
        }
    }

    pub(crate) const fn body_mut(&mut self) -> &mut B {
        &mut self.body
    }

    /// Returns whether the pump waits for the peer to read, rather than for the body.
    pub(crate) const fn is_blocked(&self) -> bool {
        self.waiting.is_some()
    }

    pub(crate) fn reset(&mut self, reason: Reason) {
        self.stream.send_reset(reason);
    }

    /// Completes when the whole body was passed to `h2`, or when the stream has ended early.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.poll_frames(cx));
        self.waiting = None;
        Poll::Ready(())
    }

    fn poll_frames(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            // Polled in every iteration, so that the task is woken by a reset while it waits for the body or for the peer.
            if self.stream.poll_reset(cx).is_ready() {
                return Poll::Ready(());
            }
            if self.waiting.is_some() {
                while self.stream.capacity() == 0 {
                    match ready!(self.stream.poll_capacity(cx)) {
                        Some(Ok(_)) => {}
                        Some(Err(_)) | None => return Poll::Ready(()),
                    }
                }
                let Some((chunk, last)) = self.waiting.take() else {
                    continue;
                };
                let holds_end = last && mem::take(&mut self.awaits_room);
                if self.send(chunk, last && !holds_end) {
                    return Poll::Ready(());
                }
                if holds_end {
                    self.stream.reserve_capacity(1);
                    self.waiting = Some((B::Data::default(), true));
                }
                continue;
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(chunk) => {
                        let last = self.body.is_end_stream();
                        let skips_reservation =
                            !self.started && chunk.remaining() <= UNRESERVED_BYTES;
                        self.started = true;
                        if skips_reservation || !chunk.has_remaining() {
                            if self.send(chunk, last) {
                                return Poll::Ready(());
                            }
                        } else {
                            // Reserves only one byte, since capacity that is reserved but not used is not available to other streams.
                            self.stream.reserve_capacity(1);
                            self.waiting = Some((chunk, last));
                        }
                    }
                    Err(frame) => {
                        if let Ok(trailers) = frame.into_trailers() {
                            let _ = self.stream.send_trailers(trailers);
                            return Poll::Ready(());
                        }
                    }
                },
                Some(Err(error)) => {
                    self.stream.send_reset(reason_of(error));
                    return Poll::Ready(());
                }
                None => {
                    let _ = self.stream.send_data(B::Data::default(), true);
                    return Poll::Ready(());
                }
            }
        }
    }

    /// Passes a chunk to `h2`. Returns whether the stream has ended.
    fn send(&mut self, chunk: B::Data, last: bool) -> bool {
        self.stream.send_data(chunk, last).is_err() || last
    }
}

/// Returns the HTTP/2 reason among the sources of an error, or `INTERNAL_ERROR`.
fn reason_of(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Reason {
    let error = error.into();
    causes(&*error)
        .find_map(|it| it.downcast_ref().and_then(h2::Error::reason))
        .unwrap_or(Reason::INTERNAL_ERROR)
}
