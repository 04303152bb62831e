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
    outbound::Side,
    status::{self, CallContext, Sent},
    timeout::CallDeadline,
};
use crate::{
    admission::{Account, Charge, Exceeded},
    call::{Batch, BodyStream, Compression, Method, check_size},
    metadata::Metadata,
    proto::encoded_limit_bytes,
    status::{Result, Status},
    transport::grpc::http2::ReceivedBody,
    wire::limits::BATCH_BYTES,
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
    /// Memory of the incomplete request, charged to the account of the server's client. `None` on clients, and after the end of the body.
    charge: Option<Charge>,
    /// Account that is used if the first account has no room, for calls with critical priority.
    reserve: Option<Arc<Account>>,
    /// Whether the body must contain exactly one message. Such a message can be used only when the body has ended, so it counts as
    /// incomplete until then.
    single: bool,
    /// Size of the single message, once it has arrived.
    single_bytes: usize,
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
            charge: None,
            reserve: None,
            single: false,
            single_bytes: 0,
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

    /// Charges incomplete requests to `account`, or to `reserve` if the account has no room. `single` is whether the body must contain
    /// exactly one message.
    pub(crate) fn charge_to(
        &mut self,
        account: &Arc<Account>,
        reserve: Option<&Arc<Account>>,
        single: bool,
    ) {
        self.side = Side::Server;
        self.charge = Some(Charge::new(Arc::clone(account)));
        self.reserve = reserve.cloned();
        self.single = single;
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
        loop {
            match self.deframed() {
                Ok(None) => {}
                Ok(Some(message)) => return Poll::Ready(Some(Ok(message))),
                Err(status) => return self.fail(BodyError::Malformed(status)),
            }
            let Some(body) = &mut self.body else {
                return Poll::Ready(None);
            };
            match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                Some(Ok(frame)) => self.push(frame),
                Some(Err(error)) => return self.fail(BodyError::Body(error)),
                None if self.deframer.is_empty() => {
                    self.has_stopped = !body.is_end_stream();
                    self.body = None;
                    self.charge = None;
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
    pub(crate) fn poll_batch(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Batch, BodyError<B::Error>>>> {
        if self.ahead.is_none()
            && self.encoding.is_none()
            && let Some(batch) = self.deframer.whole_messages(self.limit_bytes)
        {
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
            self.single_bytes += chunk.len();
            if let Err(status) = check_size(self.single_bytes, self.limit_bytes, self.path())
                .and_then(|()| self.charge())
            {
                return self.fail(BodyError::Malformed(status));
            }
            received.extend_from_slice(&chunk);
        }
        (self.body, self.charge) = (None, None);
        let received = std::mem::take(received);
        let message = match self.encoding {
            Some(encoding) => encoding.decompress(
                &received,
                encoded_limit_bytes(self.limit_bytes),
                self.path(),
            ),
            None => Ok(received),
        };
        Poll::Ready(Some(message.map(Bytes::from).map_err(BodyError::Malformed)))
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
        self.charge = None;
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
        let Some(message) = self.deframer.message() else {
            self.charge()?;
            return Ok(None);
        };
        let mut message = match encoding {
            None => message,
            Some(encoding) => encoding
                .decompress(
                    &message,
                    encoded_limit_bytes(self.limit_bytes),
                    self.method.path(),
                )?
                .into(),
        };
        if message.len() > BATCH_BYTES
            && self.method.descriptor().is_none()
            && let Some(charge) = &mut self.charge
        {
            message = charge.move_to(message).map_err(|it| self.exceeded(it))?;
        }
        if self.single && !self.is_at_end() {
            self.single_bytes += message.len();
        }
        self.charge()?;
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

    /// Charges the memory of the incomplete request.
    fn charge(&mut self) -> Result<()> {
        let Some(charge) = &mut self.charge else {
            return Ok(());
        };
        let bytes = self.single_bytes + self.deframer.held_bytes();
        let mut charged = charge.set(bytes);
        if charged.is_err()
            && let Some(reserve) = self.reserve.take()
        {
            *charge = Charge::new(reserve);
            charged = charge.set(bytes);
        }
        charged.map_err(|it| self.exceeded(it))
    }

    fn exceeded(&self, Exceeded(limit_bytes): Exceeded) -> Status {
        Status::resource_exhausted(format!(
            "{}: the server has reached its limit of {limit_bytes} bytes of incomplete requests \
             (GrpcConfig::max_inbound_bytes, --max-buffer-bytes of a tunnel), or this client its \
             share of them; send fewer large requests at once",
            self.method.path()
        ))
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
            BodyError::Body(error) => match malformed(&*error.into()) {
                Some(Malformed(what)) => Status::internal(format!("{path}: {what}")),
                None => Status::cancelled(format!(
                    "{path}: the caller cancelled the call, or its connection was lost"
                )),
            },
        }
    }
}

/// Returns the [`Malformed`] error among the sources of an error.
fn malformed<'e>(error: &'e (dyn StdError + 'static)) -> Option<&'e Malformed> {
    let mut source = Some(error);
    while let Some(error) = source {
        if let Some(malformed) = error.downcast_ref() {
            return Some(malformed);
        }
        source = error.source();
    }
    None
}

impl<B> BodyStream for Requests<B>
where
    B: HttpBody<Data = Bytes> + Unpin + Send,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        let inbound = &mut self.get_mut().0;
        let message = ready!(inbound.poll_message(cx));
        Poll::Ready(
            message.map(|message| message.map_err(|error| Self::status(inbound.path(), error))),
        )
    }

    fn poll_batch(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        let inbound = &mut self.get_mut().0;
        let batch = ready!(inbound.poll_batch(cx));
        Poll::Ready(batch.map(|batch| batch.map_err(|error| Self::status(inbound.path(), error))))
    }
}

/// The responses to a call on the client. The trailers contain the status of the call.
pub(crate) struct Responses<B, G> {
    pub(crate) inbound: Inbound<B>,
    deadline: Option<CallDeadline>,
    metadata: Metadata,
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
            metadata: Metadata::new(),
            _guard: guard,
        }
    }

    /// Returns the next message, or the trailing metadata at the end of the call.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Next>> {
        Poll::Ready(match ready!(self.inbound.poll_message(cx)) {
            Some(Ok(message)) => Ok(Next::Message(message)),
            Some(Err(error)) => self.end(Some(error)).map(Next::End),
            None => self.end(None).map(Next::End),
        })
    }

    /// Converts a read item for the caller. At the end of the call, it stores the trailing metadata.
    fn read<T>(&mut self, polled: Option<Result<T, BodyError<B::Error>>>) -> Option<Result<T>> {
        let error = match polled {
            Some(Ok(read)) => return Some(Ok(read)),
            Some(Err(error)) => Some(error),
            None => None,
        };
        match self.end(error) {
            Ok(metadata) => {
                self.metadata = metadata;
                None
            }
            Err(status) => Some(Err(status)),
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
            (Some(Err(status)), _) => Err(call.ended_with(status)),
            (_, Some(status)) => Err(status),
            (Some(Ok(metadata)), None) => Ok(metadata),
            (None, None) if self.inbound.has_stopped => Err(Status::internal(format!(
                "{call}: the server reset the stream (NO_ERROR) and sent no status"
            ))),
            (None, None) => Err(status::missing(call)),
        }
    }
}

/// The next item of a response stream.
pub(crate) enum Next {
    Message(Bytes),
    End(Metadata),
}

impl<B, G> BodyStream for Responses<B, G>
where
    B: HttpBody<Data = Bytes> + Unpin + Send,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
    G: Send + Unpin,
{
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        let this = self.get_mut();
        let message = ready!(this.inbound.poll_message(cx));
        Poll::Ready(this.read(message))
    }

    fn poll_batch(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        let this = self.get_mut();
        let batch = ready!(this.inbound.poll_batch(cx));
        Poll::Ready(this.read(batch))
    }

    fn trailers(self: Pin<&mut Self>) -> Metadata {
        std::mem::take(&mut self.get_mut().metadata)
    }
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, task::Waker};

    use bytes::BytesMut;
    use http_body::Frame;

    use super::*;
    use crate::{admission::Quota, code::Code, transport::grpc::protocol::frame::put_prefix};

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
    fn the_only_message_is_held_until_the_end_has_come() {
        const MESSAGE: [u8; 60] = [7; 60];
        let account = Arc::new(Quota::new(100, 1).account(None));
        let cx = &mut Context::from_waker(Waker::noop());
        let encodings = Encoding::ALL.iter().copied().map(Some);
        for encoding in encodings.chain([None]) {
            let sent = |single| {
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
                let mut inbound = Inbound::new(body, method, encoding, 1000);
                inbound.charge_to(&account, None, single);
                inbound
            };
            let mut first = sent(true);
            let message = first.poll_message(cx);
            assert!(matches!(message, Poll::Ready(Some(Ok(message))) if message[..] == MESSAGE));
            assert!(first.poll_message(cx).is_pending());
            let refused = sent(true).poll_message(cx);
            let Poll::Ready(Some(Err(BodyError::Malformed(status)))) = refused else {
                panic!("there is room for one");
            };
            assert_eq!(status.code(), Code::ResourceExhausted);
            // A message of a stream is no longer charged when it is complete.
            let message = sent(false).poll_message(cx);
            assert!(matches!(message, Poll::Ready(Some(Ok(_)))));
            first.body.as_mut().unwrap().ends = true;
            assert!(matches!(first.poll_message(cx), Poll::Ready(None)));
            let message = sent(true).poll_message(cx);
            assert!(matches!(message, Poll::Ready(Some(Ok(_)))));
        }
    }
}
