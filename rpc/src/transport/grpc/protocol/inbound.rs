//! [`Inbound`]: reads messages from an HTTP body. [`Requests`] and [`Responses`] add how the server and the client handle the end of the
//! body.

use std::{
    error::Error as StdError,
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Body as HttpBody;

use super::{
    encoding::Encoding,
    frame::{BadFlag, Deframer, Prefix},
    status::{self, CallContext, DETAILS_MARK, Sent},
    timeout::CallDeadline,
};
use crate::{
    call::{
        Amount, Batch, BodyStream, CallMemory, Compression, Intake, Method, Part, check_size,
        observe::Side,
    },
    encoding::encoded_limit_bytes,
    message::{Metadata, Result, Status, causes},
    transport::grpc::http2::{Discarded, ReceivedBody},
};

/// Reads the messages in an HTTP body, decompresses them and enforces their size limit.
pub(crate) struct Inbound<B> {
    /// `None` after the end of the body.
    body: Option<B>,
    deframer: Deframer,
    method: Method,
    encoding: Option<Encoding>,
    limit_bytes: usize,
    /// The side that reads the body.
    side: Side,
    /// Charges the requests to the memory of the server. `None` on clients.
    intake: Option<Intake>,
    trailers: HeaderMap,
    /// A message that [`poll_whole`](Self::poll_whole) has read before it found that the body has not ended.
    ahead: Option<Bytes>,
    /// Records for each message whether it was compressed.
    compression: Option<Arc<Compression>>,
    /// Whether the body ended without an end-of-stream flag. Over HTTP/2, this means that the peer has reset the stream with `NO_ERROR`,
    /// which is not an error of the body. Bodies of other sources, such as HTTP/1.1, always set the flag.
    has_stopped: bool,
}

/// Reason why no further message can be read.
pub(crate) enum BodyError<E> {
    /// A message is malformed or too large.
    Malformed(Status),
    /// The body ended within a message.
    Cut,
    /// The stream was reset, or the connection was lost.
    Body(E),
}

impl<B: HttpBody<Data = Bytes> + Unpin> Inbound<B> {
    pub(crate) fn new(
        body: B,
        method: Method,
        encoding: Option<Encoding>,
        limit_bytes: usize,
    ) -> Self {
        Self {
            body: Some(body),
            deframer: Deframer::default(),
            method,
            encoding,
            limit_bytes,
            side: Side::Client,
            intake: None,
            trailers: HeaderMap::new(),
            ahead: None,
            compression: None,
            has_stopped: false,
        }
    }

    /// Records for each message whether it was compressed.
    pub(crate) fn set_compression(&mut self, compression: Option<Arc<Compression>>) {
        self.compression = compression;
    }

    /// Tells the body that its reader may pause for any length of time. See [`ReceivedBody::may_stall`].
    pub(crate) fn may_stall(&mut self)
    where
        B: ReceivedBody,
    {
        if let Some(body) = &mut self.body {
            body.may_stall();
        }
    }

    /// Makes this the reader of a server, which charges the requests to `intake`.
    pub(crate) fn serve(&mut self, intake: Option<Intake>) {
        (self.side, self.intake) = (Side::Server, intake);
    }

    /// Lets the requests that the handler reads count towards the memory of their call.
    pub(crate) fn keep_in(&mut self, memory: Option<&mut CallMemory>) {
        if let Some((memory, intake)) = memory.zip(self.intake.as_mut()) {
            memory.keep(intake);
        }
    }

    /// Replaces the last message with its conversion, for which as much memory again is reserved.
    #[cfg(feature = "grpc-connect")]
    pub(crate) fn convert(
        &mut self,
        message: Bytes,
        convert: impl FnOnce(&[u8]) -> Result<Bytes>,
    ) -> Result<Bytes> {
        self.reserve(message.len())?;
        self.deliver(convert(&message)?)
    }

    /// Adds a frame that was taken from the body, after the messages of earlier frames were read.
    pub(crate) fn push(&mut self, frame: http_body::Frame<Bytes>) {
        match frame.into_data() {
            Ok(chunk) => self.deframer.push(chunk),
            Err(frame) => self.trailers = frame.into_trailers().unwrap_or_default(),
        }
    }

    /// Returns the next message, or `None` at the end of the body.
    pub(crate) fn poll_message(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, BodyError<B::Error>>>> {
        if let Some(message) = self.ahead.take() {
            return Poll::Ready(Some(Ok(message)));
        }
        if let Some(intake) = &mut self.intake {
            intake.advance();
        }
        loop {
            match self.deframed() {
                Ok(None) => {}
                Ok(Some(message)) => return Poll::Ready(Some(Ok(message))),
                Err(status) => return self.fail(BodyError::Malformed(status)),
            }
            let Some(body) = &mut self.body else {
                return Poll::Ready(None);
            };
            if let Some(intake) = &mut self.intake {
                ready!(intake.poll_place(cx, self.deframer.awaited_bytes()));
            }
            match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                Some(Ok(frame)) => self.push(frame),
                Some(Err(error)) => return self.fail(BodyError::Body(error)),
                None if self.deframer.is_empty() => {
                    self.has_stopped = !body.is_end_stream();
                    self.body = None;
                    if self.has_stopped && self.side == Side::Server {
                        // The caller may have reset the stream, and then its requests must not count as complete. Yielding once lets the
                        // server notice a reset and drop the handler. Without a reset, the next poll reports the end.
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                    return Poll::Ready(None);
                }
                None => return self.fail(BodyError::Cut),
            }
        }
    }

    /// Returns all messages that have arrived together, or the next message. Returns `None` at the end of the body.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Option<Result<Batch, BodyError<B::Error>>>> {
        if amount == Amount::Ready
            && self.ahead.is_none()
            && self.encoding.is_none()
            && let Some(batch) = self.deframer.whole_messages(self.limit_bytes)
        {
            if let Some(intake) = &mut self.intake
                && let Err(status) =
                    intake.deliver_bytes(batch.size_bytes() + self.deframer.rest_bytes())
            {
                return self.fail(BodyError::Malformed(status));
            }
            self.note(false, 0);
            return Poll::Ready(Some(Ok(batch)));
        }
        self.poll_message(cx)
            .map(|message| message.map(|message| message.map(Batch::one)))
    }

    /// Returns the only message if the message and the end of the body have arrived. Otherwise the message can still be read later.
    pub(crate) fn poll_whole(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, BodyError<B::Error>>> {
        match ready!(self.poll_message(cx)) {
            Some(Ok(message)) if self.is_at_end() => {
                self.body = None;
                Poll::Ready(Ok(message))
            }
            Some(Ok(message)) => {
                self.ahead = Some(message);
                Poll::Pending
            }
            Some(Err(error)) => Poll::Ready(Err(error)),
            None => Poll::Pending,
        }
    }

    /// Reads a body that is one message without framing, as in unary calls of the Connect protocol. `received` keeps the part that has
    /// arrived.
    #[cfg(feature = "grpc-connect")]
    pub(crate) fn poll_unframed(
        &mut self,
        cx: &mut Context<'_>,
        received: &mut Vec<u8>,
    ) -> Poll<Option<Result<Bytes, BodyError<B::Error>>>> {
        loop {
            let Some(body) = &mut self.body else {
                return Poll::Ready(None);
            };
            let chunk = match ready!(Pin::new(body).poll_frame(cx)) {
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return self.fail(BodyError::Body(error)),
                None => break,
            };
            let len_bytes = received.len() + chunk.len();
            let mut capacity = received.capacity();
            if len_bytes > capacity {
                capacity = len_bytes.max(capacity + capacity / 2);
            }
            if let Err(status) = check_size(len_bytes, self.limit_bytes, self.path())
                .and_then(|()| self.reserve(capacity))
            {
                return self.fail(BodyError::Malformed(status));
            }
            received.reserve_exact(capacity - received.len());
            received.extend_from_slice(&chunk);
        }
        self.body = None;
        received.shrink_to_fit();
        let message = self.unpack(std::mem::take(received).into(), self.encoding);
        Poll::Ready(Some(message.map_err(BodyError::Malformed)))
    }

    pub(crate) fn path(&self) -> &str {
        self.method.path()
    }

    /// Returns the trailers, which are complete after the end of the body.
    pub(crate) fn take_trailers(&mut self) -> HeaderMap {
        std::mem::take(&mut self.trailers)
    }

    fn is_at_end(&self) -> bool {
        self.deframer.is_empty() && self.body.as_ref().is_none_or(B::is_end_stream)
    }

    /// Ends the body with an error. The data after a malformed message cannot be interpreted.
    fn fail<T>(
        &mut self,
        error: BodyError<B::Error>,
    ) -> Poll<Option<Result<T, BodyError<B::Error>>>> {
        self.body = None;
        self.intake = None;
        self.deframer = Deframer::default();
        Poll::Ready(Some(Err(error)))
    }

    /// Extracts the next message from the received data.
    fn deframed(&mut self) -> Result<Option<Bytes>> {
        let prefix = self.deframer.prefix().map_err(|BadFlag(flag)| {
            Status::internal(format!(
                "{}: a message begins with the invalid flag {flag}; valid flags are 0 and 1",
                self.method.path()
            ))
        })?;
        let Some(Prefix {
            compressed,
            len_bytes,
        }) = prefix
        else {
            return Ok(None);
        };
        check_size(len_bytes, self.limit_bytes, self.method.path())?;
        let encoding = match (compressed, self.encoding) {
            (false, _) => None,
            (true, Some(encoding)) => Some(encoding),
            (true, None) => {
                return Err(Status::internal(format!(
                    "{}: a message is compressed, but the header grpc-encoding is missing",
                    self.method.path()
                )));
            }
        };
        if let Some(capacity) = self.deframer.next_capacity() {
            self.reserve(capacity)?;
        }
        let Some(message) = self.deframer.message() else {
            return Ok(None);
        };
        let message = self.unpack(message, encoding)?;
        self.note(compressed, message.len());
        Ok(Some(message))
    }

    fn note(&self, compressed: bool, bytes: usize) {
        if let Some(compression) = &self.compression {
            let messages = match self.side {
                Side::Client => &compression.responses,
                Side::Server => &compression.requests,
            };
            messages.set_arrived(compressed, self.encoding.map_or(0, |_| bytes));
        }
    }

    /// Decompresses a complete message if necessary, and charges the result.
    #[inline]
    fn unpack(&mut self, mut message: Bytes, encoding: Option<Encoding>) -> Result<Bytes> {
        if let Some(encoding) = encoding {
            let reserve = |bytes| match &mut self.intake {
                Some(intake) => intake.reserve(message.len() + bytes),
                None => Ok(()),
            };
            let limit_bytes = encoded_limit_bytes(self.limit_bytes);
            message = encoding
                .decompress(&message, limit_bytes, self.method.path(), reserve)?
                .into();
        }
        self.deliver(message)
    }

    #[inline]
    fn deliver(&mut self, message: Bytes) -> Result<Bytes> {
        let Some(intake) = &mut self.intake else {
            return Ok(message);
        };
        let message = intake.deliver(message)?;
        intake.reserve(self.deframer.rest_bytes()).map(|()| message)
    }

    fn reserve(&mut self, bytes: usize) -> Result<()> {
        match &mut self.intake {
            Some(intake) => intake.reserve(bytes),
            None => Ok(()),
        }
    }
}

/// Error of a body whose content is malformed, as opposed to a lost connection.
#[derive(Debug)]
pub(crate) struct Malformed(pub(crate) &'static str);

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl StdError for Malformed {}

/// The requests of a call on the server.
pub(crate) struct Requests<B>(pub(crate) Inbound<B>);

impl<B> Requests<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    /// Converts an error of the body into the status that the handler receives.
    pub(crate) fn status(path: &str, error: BodyError<B::Error>) -> Status {
        match error {
            BodyError::Malformed(status) => status,
            BodyError::Cut => Status::internal(format!(
                "{path}: the requests end in the middle of a message"
            )),
            BodyError::Body(error) => {
                let error: Box<dyn StdError + Send + Sync> = error.into();
                if let Some(Malformed(what)) = cause(&*error) {
                    Status::internal(format!("{path}: {what}"))
                } else if let Some(Discarded(refusal)) = cause(&*error) {
                    refusal.clone()
                } else {
                    Status::cancelled(format!(
                        "{path}: the caller cancelled the call, or its connection was lost"
                    ))
                }
            }
        }
    }
}

/// Returns the error of this type among the sources of an error.
fn cause<'e, E: StdError + 'static>(error: &'e (dyn StdError + 'static)) -> Option<&'e E> {
    causes(error).find_map(|it| it.downcast_ref())
}

impl<B> BodyStream for Requests<B>
where
    B: HttpBody<Data = Bytes> + Unpin + Send,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        let inbound = &mut self.0;
        let next = ready!(inbound.poll(cx, amount));
        Poll::Ready(Part::of(next.map(|batch| {
            batch.map_err(|error| Self::status(inbound.path(), error))
        })))
    }
}

/// The responses to a call on the client. The trailers contain the status of the call.
pub(crate) struct Responses<B, G> {
    pub(crate) inbound: Inbound<B>,
    deadline: Option<CallDeadline>,
    /// The details of the status in the trailers, if they have arrived as a message.
    details: Option<Bytes>,
    /// Stops sending requests when the responses are dropped.
    _guard: G,
}

impl<B, G> Responses<B, G>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    pub(crate) fn new(inbound: Inbound<B>, deadline: Option<CallDeadline>, guard: G) -> Self {
        Self {
            inbound,
            deadline,
            details: None,
            _guard: guard,
        }
    }

    /// Returns the next messages, or the end of the call.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, amount: Amount) -> Poll<Result<Part>> {
        loop {
            let error = match ready!(self.inbound.poll(cx, amount)) {
                Some(Ok(mut batch))
                    if batch
                        .first()
                        .is_some_and(|message| message.starts_with(DETAILS_MARK)) =>
                {
                    self.details = batch.next();
                    continue;
                }
                Some(Ok(batch)) => return Poll::Ready(Ok(Part::Messages(batch))),
                Some(Err(error)) => Some(error),
                None => None,
            };
            return Poll::Ready(self.end(error).map(Part::End));
        }
    }

    /// Returns the result of the call.
    fn end(&mut self, error: Option<BodyError<B::Error>>) -> Result<Metadata> {
        let trailers = self.inbound.take_trailers();
        let call = CallContext {
            path: self.inbound.path(),
            deadline: self.deadline,
        };
        let end = error.map(|error| match error {
            BodyError::Malformed(status) => status,
            BodyError::Cut => Status::internal(format!(
                "{call}: the responses end in the middle of a message"
            )),
            // A server that has begun its response has seen the call, whatever its reset says.
            BodyError::Body(error) => status::of_error(error, call, Sent::Maybe).with_accepted(),
        });
        // The status that the server has sent takes precedence over errors of the body.
        match (status::read(&trailers), end) {
            (Some(Err(status)), _) => Err(match self.details.take() {
                Some(details) => status::with_long_details(
                    call.ended_with(status),
                    &details,
                    self.inbound.limit_bytes,
                ),
                None => call.ended_with(status),
            }),
            (_, Some(status)) => Err(status),
            (Some(Ok(_)), None) if self.details.is_some() => Err(Status::internal(format!(
                "{call}: a response is not protobuf"
            ))),
            (Some(Ok(metadata)), None) => Ok(metadata),
            (None, None) if self.inbound.has_stopped => Err(Status::internal(format!(
                "{call}: the server reset the stream (NO_ERROR) and sent no status"
            ))),
            (None, None) => Err(status::missing(call)),
        }
    }
}

impl<B, G> BodyStream for Responses<B, G>
where
    B: HttpBody<Data = Bytes> + Unpin + Send,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
    G: Send + Unpin,
{
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        self.poll(cx, amount)
    }
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, task::Waker};

    use bytes::BytesMut;
    use http_body::Frame;

    use super::*;
    use crate::{
        call::{Charge, Peer, Total},
        message::Code,
        server::admission::InboundMemory,
        transport::grpc::protocol::frame::put_prefix,
    };

    /// A body with a single chunk, whose end the test controls.
    struct Sent {
        chunk: Option<Bytes>,
        ends: bool,
    }

    impl HttpBody for Sent {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            match self.chunk.take() {
                Some(chunk) => Poll::Ready(Some(Ok(Frame::data(chunk)))),
                None if self.ends => Poll::Ready(None),
                None => Poll::Pending,
            }
        }

        fn is_end_stream(&self) -> bool {
            self.ends && self.chunk.is_none()
        }
    }

    #[test]
    fn a_message_is_charged_until_its_call_ends() {
        static MESSAGE: [u8; 60_000] = [7; 60_000];
        let memory = InboundMemory::default();
        memory.total.set(150_000, Total::SETTING);
        let allowance = Arc::new(memory.allowance(&Peer::Unknown, None, false));
        let cx = &mut Context::from_waker(Waker::noop());
        let encodings = Encoding::ALL.iter().copied().map(Some);
        for encoding in encodings.chain([None]) {
            let sent = || {
                let message = match encoding {
                    Some(encoding) => encoding.compress(&MESSAGE).unwrap(),
                    None => MESSAGE.to_vec(),
                };
                let mut chunk = BytesMut::new();
                put_prefix(&mut chunk, encoding.is_some(), message.len());
                chunk.extend_from_slice(&message);
                let body = Sent {
                    chunk: Some(chunk.freeze()),
                    ends: false,
                };
                let method = Method::Path("/a.B/C".into());
                let mut inbound = Inbound::new(body, method, encoding, MESSAGE.len());
                let mut call = CallMemory::new(Charge::new(&allowance, false), 0).unwrap();
                inbound.serve(Some(call.intake(None)));
                inbound.keep_in(Some(&mut call));
                (inbound, call)
            };
            let check_refused = || {
                let refused = sent()
                    .0
                    .poll_message(&mut Context::from_waker(Waker::noop()));
                let Poll::Ready(Some(Err(BodyError::Malformed(status)))) = refused else {
                    panic!("there is room for one");
                };
                assert_eq!(status.code(), Code::ResourceExhausted);
            };
            let (mut first, call) = sent();
            let message = first.poll_message(cx);
            assert!(matches!(message, Poll::Ready(Some(Ok(message))) if message[..] == MESSAGE));
            assert!(first.poll_message(cx).is_pending());
            check_refused();
            first.body.as_mut().unwrap().ends = true;
            assert!(matches!(first.poll_message(cx), Poll::Ready(None)));
            drop(first);
            check_refused();
            drop(call);
            assert_eq!(memory.total.gauge().0, 0);
        }
    }
}
