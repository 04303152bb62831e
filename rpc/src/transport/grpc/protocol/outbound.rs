//! [`Outbound`]: sends the messages of a [`Body`] as an HTTP body, on clients and servers.

use std::{
    fmt, mem,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body::Frame;
use tokio::time::Instant;

use super::{
    encoding::Encoding,
    frame::{PREFIX_BYTES, put_prefix},
    status,
};
use crate::{
    call::{Batch, Body, Compression, CompressionChoice, Method, check_size, observe::Side},
    message::{Result, SizeLimits, Status},
    platform::has_workers,
    server::{panicked, too_many_trailers},
    transport::link::wire::StatusHead,
};

/// Maximum size of messages that are copied into a shared chunk. Larger messages are sent without copying.
pub(crate) const COPIED_BYTES: usize = 16 * 1024;

/// Size from which on a chunk takes no further message.
const CHUNK_BYTES: usize = 32 * 1024;

/// The framed messages of a body.
///
/// On a server, the status of the call follows as trailers. gRPC clients cannot send a status, so an error on the client resets the stream.
pub(crate) struct Outbound {
    body: Body,
    method: Method,
    encoding: Option<Encoding>,
    /// The sender's choice for each message whether it is compressed.
    compression: Option<Arc<Compression>>,
    /// The side that sends.
    side: Side,
    deadline: Option<Instant>,
    /// Remaining messages of the last batch.
    batch: Batch,
    chunk: BytesMut,
    /// A large message whose prefix is at the end of the previous chunk.
    message: Option<Bytes>,
    end: Option<Result<()>>,
    done: bool,
    /// Sending the last chunk has woken the connection, which must not wait while the next item is computed.
    wakes_worker: bool,
    sizes: SizeLimits,
    /// Whether the client reads long details of a status from a message.
    sends_long_details: bool,
}

impl Outbound {
    pub(crate) fn new(body: Body, method: Method, encoding: Option<Encoding>, side: Side) -> Self {
        Self {
            body,
            method,
            encoding,
            compression: None,
            side,
            deadline: None,
            batch: Batch::EMPTY,
            chunk: BytesMut::new(),
            message: None,
            end: None,
            done: false,
            wakes_worker: false,
            sizes: SizeLimits::new(),
            sends_long_details: false,
        }
    }

    /// Creates the body of a response that consists of headers only.
    pub(crate) fn nothing() -> Self {
        let method = Method::Path("".into());
        Self {
            done: true,
            ..Self::new(Body::empty(), method, None, Side::Server)
        }
    }

    /// Lets the sender choose for each message whether it is compressed.
    pub(crate) fn with_compression(mut self, compression: Option<Arc<Compression>>) -> Self {
        // Without an encoding, no message is compressed and there is no choice.
        self.compression = compression.filter(|_| self.encoding.is_some());
        self
    }

    pub(crate) const fn with_sizes(mut self, sizes: SizeLimits) -> Self {
        self.sizes = sizes;
        self
    }

    pub(crate) const fn with_long_details(mut self, are_read: bool) -> Self {
        self.sends_long_details = are_read;
        self
    }

    fn choice(&self) -> CompressionChoice {
        match (&self.compression, self.side) {
            (None, _) => CompressionChoice::Never,
            (Some(compression), Side::Client) => compression.requests.choice(),
            (Some(compression), Side::Server) => compression.responses.choice(),
        }
    }

    /// Sets the deadline of the call. The body only stores the deadline; the sender enforces it while the peer does not read.
    pub(crate) fn with_deadline(mut self, deadline: Option<Instant>) -> Self {
        self.deadline = deadline;
        self
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns the size of the large message that follows the last chunk.
    pub(crate) fn held_bytes(&self) -> usize {
        self.message.as_ref().map_or(0, Bytes::len)
    }

    pub(crate) const fn compresses(&self) -> bool {
        self.encoding.is_some()
    }

    /// Discards the remaining messages and ends the body with `status`.
    pub(crate) fn abort(&mut self, status: Status) {
        if !self.done {
            self.fail(status);
        }
    }

    fn fail(&mut self, status: Status) {
        self.end = Some(Err(status));
        (self.body, self.batch) = (Body::empty(), Batch::EMPTY);
    }

    #[cold]
    fn fail_with_details(&mut self, status: Status) {
        let is_long = self.sends_long_details && status::has_long_details(&status, self.sizes);
        match is_long
            .then(|| StatusHead::split_details(&status, status::DETAILS_MARK, self.sizes))
            .flatten()
        {
            Some((status, details)) => {
                self.put_framed(false, details);
                self.fail(status);
            }
            None => self.fail(status),
        }
    }

    /// Returns the next messages. A panic in the message stream, for example in middleware, ends only this call.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        if mem::take(&mut self.wakes_worker) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        // The sender sets its choice while it creates a message. Messages are read one by one, so that a choice does not apply to messages
        // that were created earlier.
        let one_by_one = self.choice() != CompressionChoice::Never;
        let body = &mut self.body;
        let poll = || {
            if one_by_one {
                let next = body.poll_next(cx);
                next.map(|next| next.map(|message| message.map(Batch::one)))
            } else {
                body.poll_batch(cx)
            }
        };
        catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|_| Poll::Ready(Some(Err(panicked()))))
    }

    /// Fills the chunk with the messages that are ready. Returns `Pending` if there are none.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.end.is_none() && self.message.is_none() && self.chunk.len() < CHUNK_BYTES {
            if !self.batch.is_empty() {
                if let Err(status) = self.put_next() {
                    self.fail(status);
                }
                continue;
            }
            match self.poll_batch(cx) {
                Poll::Ready(Some(Ok(batch))) => self.batch = batch,
                Poll::Ready(Some(Err(status))) => self.fail_with_details(status),
                Poll::Ready(None) => self.end = Some(Ok(())),
                Poll::Pending if self.chunk.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready(())
    }

    /// Copies the next message of the batch into the chunk, and further messages as long as they are small.
    fn put_next(&mut self) -> Result<()> {
        if self.encoding.is_none() {
            while self.chunk.len() < CHUNK_BYTES
                && let Some(message) = self.batch.first()
                && message.len() <= COPIED_BYTES
            {
                self.chunk.reserve(PREFIX_BYTES + message.len());
                put_prefix(&mut self.chunk, false, message.len());
                self.chunk.extend_from_slice(message);
                self.batch.drop_first();
            }
            if self.chunk.len() >= CHUNK_BYTES {
                return Ok(());
            }
        }
        match self.batch.next() {
            Some(message) => self.put(message),
            None => {
                self.batch = Batch::EMPTY;
                Ok(())
            }
        }
    }

    fn put(&mut self, message: Bytes) -> Result<()> {
        check_size(
            message.len(),
            self.sizes.message_bytes(),
            self.method.path(),
        )?;
        if let Some(encoding) = self.encoding
            && let Some(compressed) =
                encoding.compress_as(self.choice(), &message, self.sizes.message_bytes())?
        {
            self.put_framed(true, compressed.into());
            return Ok(());
        }
        self.put_framed(false, message);
        Ok(())
    }

    fn put_framed(&mut self, compressed: bool, message: Bytes) {
        let copied = message.len() <= COPIED_BYTES;
        let room = PREFIX_BYTES + if copied { message.len() } else { 0 };
        self.chunk.reserve(room);
        put_prefix(&mut self.chunk, compressed, message.len());
        if copied {
            self.chunk.extend_from_slice(&message);
        } else {
            self.message = Some(message);
        }
    }

    /// Returns the last frame of the body.
    fn finish(&mut self, end: Result<()>) -> Option<Result<Frame<Bytes>, Cancelled>> {
        self.done = true;
        if self.side == Side::Client {
            return end.err().map(|status| Err(Cancelled::new(status)));
        }
        let trailers = match end {
            Ok(()) => {
                let metadata = self.body.take_trailers();
                if self.sizes.of_responses().allow(&metadata) {
                    Ok(status::ok(&metadata))
                } else {
                    Err(too_many_trailers())
                }
            }
            Err(status) => Err(status),
        };
        Some(Ok(Frame::trailers(trailers.unwrap_or_else(|status| {
            let mut block = HeaderMap::with_capacity(4);
            // A call with a response was accepted.
            status::write_within(&status.with_accepted(), self.sizes, &mut block);
            block
        }))))
    }
}

impl http_body::Body for Outbound {
    type Data = Bytes;
    type Error = Cancelled;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Cancelled>>> {
        let this = self.get_mut();
        if this.done {
            return Poll::Ready(None);
        }
        if this.chunk.is_empty()
            && let Some(message) = this.message.take()
        {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        if this.poll_fill(cx).is_pending() {
            return Poll::Pending;
        }
        if !this.chunk.is_empty() {
            this.wakes_worker = this.end.is_none() && this.body.is_stream() && has_workers();
            return Poll::Ready(Some(Ok(Frame::data(this.chunk.split().freeze()))));
        }
        Poll::Ready(match this.end.take() {
            Some(end) => this.finish(end),
            None => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        // The last chunk of a client ends its stream. On a server, the trailers end the stream.
        self.done
            || (self.side == Side::Client
                && self.chunk.is_empty()
                && self.message.is_none()
                && matches!(self.end, Some(Ok(()))))
    }
}

/// Error of a request body that ended with an error. HTTP/2 resets the stream with `CANCEL`, which cancels the call.
#[derive(Debug)]
pub(crate) struct Cancelled {
    status: Status,
    reset: h2::Error,
}

impl Cancelled {
    pub(crate) fn new(status: Status) -> Self {
        Self {
            status,
            reset: h2::Reason::CANCEL.into(),
        }
    }
}

impl fmt::Display for Cancelled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the requests ended with {}", self.status)
    }
}

impl std::error::Error for Cancelled {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.reset)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use http_body::Body as _;

    use super::*;
    use crate::{
        call::{Amount, BodyStream, Part},
        message::Metadata,
    };

    struct Items(Vec<Result<Bytes>>);

    impl BodyStream for Items {
        fn poll_part(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: Amount,
        ) -> Poll<Result<Part>> {
            Poll::Ready((!self.0.is_empty()).then(|| self.0.remove(0))).map(Part::of)
        }
    }

    async fn frames(mut body: Outbound) -> Vec<Result<Frame<Bytes>, Cancelled>> {
        let mut frames = Vec::new();
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            frames.push(frame);
        }
        assert!(body.is_end_stream());
        frames
    }

    fn path() -> Method {
        Method::Path("/a/B".into())
    }

    fn data(frame: &Result<Frame<Bytes>, Cancelled>) -> usize {
        frame.as_ref().unwrap().data_ref().unwrap().len()
    }

    #[tokio::test]
    async fn small_messages_share_a_chunk_and_large_ones_are_not_copied() {
        let large = Bytes::from(vec![1; COPIED_BYTES + 1]);
        let body = Body::stream(Items(vec![
            Ok(Bytes::from_static(b"a")),
            Ok(Bytes::new()),
            Ok(large.clone()),
            Ok(Bytes::from_static(b"b")),
        ]));
        let frames = frames(Outbound::new(body, path(), None, Side::Server)).await;
        assert_eq!(frames.len(), 4);
        assert_eq!(data(&frames[0]), 3 * PREFIX_BYTES + 1);
        let sent = frames[1].as_ref().unwrap().data_ref().unwrap();
        assert_eq!(sent.as_ptr(), large.as_ptr());
        assert_eq!(data(&frames[2]), PREFIX_BYTES + 1);
        let trailers = frames[3].as_ref().unwrap().trailers_ref().unwrap();
        assert_eq!(trailers["grpc-status"], "0");
    }

    #[cfg(feature = "grpc-compression")]
    #[tokio::test]
    async fn each_message_is_compressed_as_its_sender_says() {
        /// Makes a choice while it creates a message, like the stream of a handler.
        struct Saying(Arc<Compression>, Vec<(Option<bool>, Bytes)>);

        impl BodyStream for Saying {
            fn poll_part(
                mut self: Pin<&mut Self>,
                _: &mut Context<'_>,
                _: Amount,
            ) -> Poll<Result<Part>> {
                if self.1.is_empty() {
                    return Poll::Ready(Ok(Part::End(Metadata::new())));
                }
                let (choice, message) = self.1.remove(0);
                if let Some(choice) = choice {
                    self.0.responses.set_choice(choice);
                }
                Poll::Ready(Some(Ok(message))).map(Part::of)
            }
        }

        let (small, large) = (Bytes::from_static(b"small"), Bytes::from(vec![7; 1000]));
        let messages = vec![
            (None, small.clone()),
            (None, large.clone()),
            (Some(false), large.clone()),
            (None, large.clone()),
            (Some(true), small),
            (None, Bytes::new()),
            (None, large.clone()),
            (Some(false), large),
        ];
        for encoding in Encoding::ALL {
            let compression = Arc::new(Compression::default());
            compression.responses.announce();
            let body = Body::stream(Saying(Arc::clone(&compression), messages.clone()));
            let body = Outbound::new(body, path(), Some(*encoding), Side::Server);
            let frames = frames(body.with_compression(Some(compression))).await;
            let mut chunk = frames[0].as_ref().unwrap().data_ref().unwrap().clone();
            let mut flags = Vec::new();
            while !chunk.is_empty() {
                let len = u32::from_be_bytes(chunk[1..PREFIX_BYTES].try_into().unwrap());
                flags.push(chunk[0]);
                let _ = chunk.split_to(PREFIX_BYTES + len as usize);
            }
            assert_eq!(flags, [0, 1, 0, 0, 1, 1, 1, 0], "{}", encoding.name());
        }
    }

    #[tokio::test]
    async fn an_error_is_a_servers_trailers_and_a_clients_reset() {
        let body = || {
            Body::stream(Items(vec![
                Ok(Bytes::new()),
                Err(Status::aborted("enough")),
            ]))
        };
        let sent = frames(Outbound::new(body(), path(), None, Side::Server)).await;
        let trailers = sent[1].as_ref().unwrap().trailers_ref().unwrap();
        assert_eq!(trailers["grpc-status"], "10");
        assert_eq!(trailers["grpc-message"], "enough");
        let sent = frames(Outbound::new(body(), path(), None, Side::Client)).await;
        let error = sent[1].as_ref().unwrap_err();
        let source = std::error::Error::source(error).unwrap();
        let reset = source.downcast_ref::<h2::Error>().unwrap();
        assert_eq!(reset.reason(), Some(h2::Reason::CANCEL));
    }

    #[tokio::test]
    async fn one_message_of_a_client_ends_its_stream() {
        let mut body = Outbound::new(
            Body::one(Bytes::from_static(b"a")),
            path(),
            None,
            Side::Client,
        );
        assert!(!body.is_end_stream());
        let frame = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await;
        assert_eq!(data(&frame.unwrap()), PREFIX_BYTES + 1);
        assert!(body.is_end_stream());
    }

    #[tokio::test]
    async fn trailing_metadata_over_its_limit_is_an_error() {
        let mut metadata = Metadata::new();
        metadata.append("k", "v".repeat(100_000)).unwrap();
        let body = Body::one(Bytes::new()).with_trailers(metadata);
        let sent = frames(Outbound::new(body, path(), None, Side::Server)).await;
        let trailers = sent[1].as_ref().unwrap().trailers_ref().unwrap();
        assert_eq!(trailers["grpc-status"], "13");
    }
}
