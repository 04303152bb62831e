//! Body of a request or response that is read from the stream of its call, and the statuses of streams that fail.

use std::{
    any::Any,
    future::poll_fn,
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;

use super::{
    reader::{FrameReader, ReadError},
    requeue::Requeue,
};
use crate::{
    call::{Amount, Batch, BodyStream, BoxFuture, Part},
    message::{
        Codec, MAX_MESSAGE_BYTES, METADATA_ADVICE, Metadata, Result, SizeLimits, Status,
        length_prefix::only_message, message_advice,
    },
    transport::link::{
        io::{Broken, RecvHalf, StreamCode},
        wire::{Checkpoint, FrameType, Header, ResponseHead, StatusHead, WireError},
    },
};

/// Side of the connection that reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Client,
    Server,
}

/// Reads the messages of one direction of a call up to its explicit end. It reads frames only on demand.
pub(crate) struct RecvBody<R: RecvHalf> {
    reader: FrameReader<R>,
    side: Side,
    codec: Codec,
    batch: Batch,
    requeue: Requeue,
    trailers: Metadata,
    /// Whether the body has exactly one message. The message counts as partly received until the explicit end has arrived.
    single: bool,
    /// The status that has ended the call, while its details are arriving.
    failed: Option<Status>,
    /// The size of the next message and the answer to the Ping that has announced it, until that answer is queued.
    pong: Option<(usize, BoxFuture<'static, ()>)>,
    ended: bool,
    /// Guards that must live as long as the call, such as the permit of the call.
    _keep: Box<dyn Any + Send>,
}

impl<R: RecvHalf> RecvBody<R> {
    pub(crate) fn new(
        mut reader: FrameReader<R>,
        side: Side,
        codec: Codec,
        single: bool,
        keep: impl Any + Send,
    ) -> Self {
        reader.allow_data();
        if side == Side::Client {
            reader.charge_responses();
        }
        Self {
            reader,
            side,
            codec,
            batch: Batch::EMPTY,
            requeue: Requeue::default(),
            trailers: Metadata::new(),
            single,
            failed: None,
            pong: None,
            ended: false,
            _keep: Box::new(keep),
        }
    }

    /// Reads frames until there are messages, or the body ends.
    fn poll_messages(
        &mut self,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Option<Result<Batch>>> {
        let end = loop {
            if let Some(taken) = self.batch.split_off(amount) {
                return Poll::Ready(Some(Ok(taken)));
            }
            ready!(self.requeue.poll(cx));
            if let Some((next_bytes, pong)) = &mut self.pong {
                if let Some(intake) = &mut self.reader.intake {
                    ready!(intake.poll_place_ahead(cx, *next_bytes));
                }
                ready!(pong.as_mut().poll(cx));
                self.pong = None;
            }
            break match ready!(self.reader.poll_frame(cx)) {
                Ok(Some((header, payload))) => match self.on_frame(header, payload) {
                    Ok(Some(())) => continue,
                    Ok(None) => None,
                    Err(status) => Some(Err(status)),
                },
                Ok(None) => Some(Err(wire_status(self.side, &WireError::Truncated))),
                // The reader refuses StreamData only after the message of a single-message body.
                Err(ReadError::Wire(WireError::Unexpected(_))) if self.single => {
                    Some(Err(Status::unimplemented(
                        "the method takes exactly one request message, and got more than one message",
                    )))
                }
                Err(mut error) => {
                    // Names the limit that the user has set, without the allowance for the encoding.
                    let message_bytes = self.reader.sizes.message_bytes();
                    if let ReadError::Wire(WireError::TooLarge { limit_bytes, .. }) = &mut error
                        && message_bytes >= MAX_MESSAGE_BYTES
                    {
                        *limit_bytes = message_bytes.min(*limit_bytes);
                    }
                    Some(Err(read_status(self.side, &error)))
                }
            };
        };
        if let Some(Err(_)) = &end {
            self.reader.stop(StreamCode::Protocol);
        }
        self.ended = true;
        self.reader.upload.iter().for_each(|it| it.end());
        Poll::Ready(end)
    }

    /// Returns the status of an Error frame, with the details that may follow it.
    pub(crate) async fn status(mut self, head: &[u8]) -> Status {
        if let Err(status) = self.on_status(head) {
            return status;
        }
        match poll_fn(|cx| self.poll_messages(cx, Amount::One)).await {
            Some(Err(status)) => status,
            _ => wire_status(self.side, &WireError::Truncated),
        }
    }

    /// Returns the status, unless its details follow.
    fn on_status(&mut self, head: &[u8]) -> Result<()> {
        let status = StatusHead::decode_within(head, self.reader.sizes)
            .map_err(|error| wire_status(self.side, &error))?;
        if !StatusHead::announces_details(head) {
            return Err(status);
        }
        self.failed = Some(status);
        Ok(())
    }

    fn on_frame(&mut self, header: Header, payload: Bytes) -> Result<Option<()>> {
        if let Some(status) = self.failed.take() {
            let joined =
                match only_message(&payload).filter(|_| header.kind == FrameType::StreamData) {
                    Some(details) => StatusHead::with_details(status, details, self.reader.sizes),
                    None => Err(WireError::Unexpected(
                        "frame in place of the details of a status",
                    )),
                };
            return Err(joined.unwrap_or_else(|error| wire_status(self.side, &error)));
        }
        match header.kind {
            FrameType::StreamData if header.codec == Some(self.codec) => {
                self.batch =
                    Batch::received(payload).map_err(|e| wire_status(self.side, &e.into()))?;
                if !self.single {
                    self.requeue = Requeue::after(self.batch.as_many().map_or(0, Bytes::len));
                } else if !self.batch.is_empty() {
                    // The call has memory for this one message.
                    self.reader.refuse_data();
                }
                Ok(Some(()))
            }
            FrameType::StreamData => Err(wire_status(self.side, &WireError::Malformed("codec"))),
            FrameType::StreamEnd => {
                let head = ResponseHead::decode_within(&payload, self.reader.sizes)
                    .map_err(|e| wire_status(self.side, &e))?;
                self.trailers = head.trailers;
                Ok(None)
            }
            FrameType::Ping if let Some(upload) = &self.reader.upload => {
                let checkpoint =
                    Checkpoint::decode(&payload).map_err(|e| wire_status(self.side, &e))?;
                let pong = upload
                    .server
                    .upgrade()
                    .map(|server| server.pong(header.id, checkpoint));
                self.pong = pong.map(|pong| (checkpoint.next_bytes, pong));
                Ok(Some(()))
            }
            FrameType::Error if self.side == Side::Client => self.on_status(&payload).map(Some),
            _ => Err(wire_status(
                self.side,
                &WireError::Unexpected("frame in a call's stream"),
            )),
        }
    }
}

impl<R: RecvHalf> BodyStream for RecvBody<R> {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        let this = &mut *self;
        let next = ready!(this.poll_messages(cx, amount));
        Poll::Ready(Part::or_end(next, || mem::take(&mut this.trailers)))
    }
}

impl<R: RecvHalf> Drop for RecvBody<R> {
    fn drop(&mut self) {
        if !self.ended {
            // A client that drops a response cancels the call. A server only skips the rest of the request.
            self.reader.stop(match self.side {
                Side::Client => StreamCode::Cancelled,
                Side::Server => StreamCode::Done,
            });
        }
    }
}

/// Returns the status of a call whose stream could not be read.
pub(crate) fn read_status(side: Side, error: &ReadError) -> Status {
    match error {
        ReadError::Wire(error) => wire_status(side, error),
        ReadError::Broken(broken) => broken_status(side, broken),
        ReadError::Limit(status) => status.clone(),
    }
}

/// Returns the status of a call on whose stream the peer violated the protocol.
pub(crate) fn wire_status(side: Side, error: &WireError) -> Status {
    let peer = match side {
        Side::Client => "the server",
        Side::Server => "the client",
    };
    match error {
        WireError::TooLarge { limit_bytes, .. } => {
            let is_head = *limit_bytes <= SizeLimits::HIGHEST.metadata_bytes();
            let advice = if is_head {
                METADATA_ADVICE
            } else {
                message_advice(*limit_bytes)
            };
            Status::resource_exhausted(format!("{peer} sent a {error}: {advice}"))
        }
        WireError::Truncated if side == Side::Server => {
            Status::cancelled("the client ended its messages without saying so")
        }
        WireError::Truncated => {
            Status::unavailable("the server ended the call without an explicit end")
        }
        _ => Status::internal(format!("{peer} broke the protocol: {error}")),
    }
}

/// Returns the status of a call whose stream or connection has ended.
fn broken_status(side: Side, broken: &Broken) -> Status {
    match (side, broken) {
        (Side::Server, Broken::Stream(_)) => Status::cancelled("the client cancelled the call"),
        (Side::Client, Broken::Stream(code)) if *code == StreamCode::Unread as u64 => Status::resource_exhausted(
            "the server discarded the response, because this client read nothing while the server had no room \
             (`IrohServer::max_unread_bytes`, `GrpcServer::max_unread_bytes`)",
        ),
        (Side::Client, Broken::Stream(code)) => Status::unavailable(format!(
            "the server ended the call's stream with code {code}{}",
            cause_of(*code)
        )),
        (_, broken) => Status::unavailable(broken.to_string()),
    }
    .with_source(broken.clone())
}

/// Returns the limits for which a server ends a stream with this code.
const fn cause_of(code: u64) -> &'static str {
    if code == StreamCode::Protocol as u64 {
        ": its first frame was malformed, or did not arrive in time (`Limits::first_frame`)"
    } else if code == StreamCode::Cancelled as u64 {
        ": the deadline has passed, or the server shuts down"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use bytes::BytesMut;

    use super::*;
    use crate::{
        call::Body,
        message::{Code, length_prefix::put_length},
        transport::link::{
            budget::Budget,
            stream::put_frame,
            wire::{RequestId, limits::HEADER_BYTES},
        },
    };

    /// Chunks that arrive one by one. The last chunk of the vector arrives first.
    struct Arrived(Vec<Bytes>);

    impl RecvHalf for Arrived {
        fn poll_read(
            &mut self,
            _: &mut Context<'_>,
            chunks: &mut [Bytes],
        ) -> Poll<Result<usize, Broken>> {
            let Some(chunk) = self.0.pop() else {
                return Poll::Ready(Ok(0));
            };
            chunks[0] = chunk;
            Poll::Ready(Ok(1))
        }

        fn stop(&mut self, _: StreamCode) {}
    }

    fn put(out: &mut BytesMut, kind: FrameType, messages: &[&[u8]]) {
        let codec = (kind == FrameType::StreamData).then_some(Codec::Postcard);
        put_frame(out, kind, codec, RequestId([1; 16]), |out| {
            for message in messages {
                put_length(message.len(), out);
                out.extend_from_slice(message);
            }
        });
    }

    #[tokio::test]
    async fn the_reader_lets_other_tasks_run_only_after_a_large_batch() {
        let (item, large) = (&[7; 64][..], &[7; 70_000][..]);
        for (messages, pauses) in [(vec![item; 10], 0), (vec![large], 0), (vec![item; 500], 2)] {
            let mut sent = BytesMut::new();
            put(&mut sent, FrameType::StreamData, &messages);
            put(&mut sent, FrameType::StreamData, &messages);
            put(&mut sent, FrameType::StreamEnd, &[]);
            let reader = FrameReader::new(Arrived(vec![sent.freeze()]), Budget::detached());
            let body = RecvBody::new(reader, Side::Client, Codec::Postcard, false, ());
            let (mut body, mut count, mut polls) = (Body::stream(body), 0, 0);
            poll_fn(|cx| {
                polls += 1;
                while let Some(message) = ready!(body.poll_next(cx)) {
                    message.unwrap();
                    count += 1;
                }
                Poll::Ready(())
            })
            .await;
            assert_eq!((count, polls), (2 * messages.len(), 1 + pauses));
        }
    }

    #[tokio::test]
    async fn messages_keep_their_order_for_any_chunks_and_any_mix_of_reads() {
        let large = vec![7; 70_000];
        let frames: [&[&[u8]]; 6] = [
            &[b"a", b"b", b"c"],
            &[],
            &[&large],
            &[b""],
            &[b"d", b"", b"e", b"f"],
            &[b"g", b"h"],
        ];
        let mut sent = BytesMut::new();
        for messages in frames {
            put(&mut sent, FrameType::StreamData, messages);
        }
        put(&mut sent, FrameType::StreamEnd, &[]);
        let (sent, messages) = (sent.freeze(), frames.concat());
        for (pieces, together) in [19, 1000, 1 << 20]
            .into_iter()
            .flat_map(|pieces| (0..8).map(move |together| (pieces, together)))
        {
            let mut arrived: Vec<_> = sent.chunks(pieces).map(|it| sent.slice_ref(it)).collect();
            arrived.reverse();
            let reader = FrameReader::new(Arrived(arrived), Budget::detached());
            let body = RecvBody::new(reader, Side::Client, Codec::Postcard, false, ());
            let (mut body, mut got) = (Body::stream(body), Vec::new());
            for turn in 0.. {
                if together >> (turn % 3) & 1 == 1 {
                    match poll_fn(|cx| body.poll_batch(cx)).await {
                        Some(batch) => got.extend(batch.unwrap()),
                        None => break,
                    }
                } else {
                    match body.next().await {
                        Some(message) => got.push(message.unwrap()),
                        None => break,
                    }
                }
            }
            assert!(
                got == messages,
                "chunks of {pieces} bytes, batches as in {together:03b}"
            );
        }
    }

    #[tokio::test]
    async fn the_header_of_a_second_message_is_refused_if_one_is_expected() {
        let mut sent = BytesMut::new();
        put(&mut sent, FrameType::StreamData, &[b"a"]);
        let first_bytes = sent.len();
        put(&mut sent, FrameType::StreamData, &[b"b"]);
        sent.truncate(first_bytes + HEADER_BYTES);
        let reader = FrameReader::new(Arrived(vec![sent.freeze()]), Budget::detached());
        let body = RecvBody::new(reader, Side::Server, Codec::Postcard, true, ());
        let mut body = Body::stream(body);
        assert_eq!(body.next().await.unwrap().unwrap(), "a");
        let status = body.next().await.unwrap().unwrap_err();
        assert_eq!(status.code(), Code::Unimplemented, "{status}");
    }

    #[tokio::test]
    async fn an_error_after_messages_is_returned_after_them() {
        let mut sent = BytesMut::new();
        put(&mut sent, FrameType::StreamData, &[b"a", b"b"]);
        put(&mut sent, FrameType::Ping, &[]);
        let reader = FrameReader::new(Arrived(vec![sent.freeze()]), Budget::detached());
        let body = RecvBody::new(reader, Side::Client, Codec::Postcard, false, ());
        let mut body = Body::stream(body);
        let batch = poll_fn(|cx| body.poll_batch(cx)).await.unwrap().unwrap();
        assert_eq!(batch.collect::<Vec<_>>(), ["a", "b"]);
        let status = poll_fn(|cx| body.poll_batch(cx)).await.unwrap();
        assert_eq!(status.unwrap_err().code(), Code::Internal);
        assert!(poll_fn(|cx| body.poll_batch(cx)).await.is_none());
    }
}
