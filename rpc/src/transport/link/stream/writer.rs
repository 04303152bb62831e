//! Writes the frames of one call to the sending half of its stream.

use std::{future::poll_fn, mem, pin::pin, task::Poll, time::Duration};

use bytes::{Bytes, BytesMut};

use crate::{
    call::{Batch, Body, check_size},
    message::{
        Codec, Metadata, Priority, SizeLimits, Status,
        length_prefix::{length_prefix_bytes, put_length},
        limits,
    },
    platform::{timeout, wake_worker, yield_to_sockets},
    transport::link::{
        budget::{Budget, SHORT_TURN_BYTES},
        credit::{Permission, StreamCredit},
        io::{Broken, SendHalf, StreamCode},
        wire::{
            Checkpoint, FrameType, Header, RequestId, ResponseHead, StatusHead,
            limits::HEADER_BYTES,
        },
    },
};

/// Minimum size of messages that are passed to the stream by reference. Smaller messages are copied into a batch.
const BY_REFERENCE_BYTES: usize = 4 * 1024;

/// Times after which a stream that waits for its handler asks again.
const FIRST_ASK_INTERVAL: Duration = Duration::from_secs(2);
const LAST_ASK_INTERVAL: Duration = Duration::from_secs(60);

/// Writes the frames of one direction of one call.
///
/// Dropping the writer before [`finish`](Self::finish) resets the stream, so that an aborted call never looks complete.
pub(crate) struct CallWriter<S: SendHalf> {
    half: S,
    id: RequestId,
    codec: Codec,
    /// Queued data that is complete.
    chunks: Vec<Bytes>,
    /// Queued data after `chunks`, to which further frames are appended.
    open: BytesMut,
    /// Small messages, each after its length, that will share a StreamData frame.
    batch: BytesMut,
    budget: Budget,
    /// Bytes that are being written and are counted in the budget.
    counted_bytes: usize,
    /// Set if the messages are requests.
    pub(crate) credit: Option<StreamCredit>,
    /// Set when the response had to make way, because its client did not read it.
    pub(crate) discarded: Option<Status>,
    finished: bool,
    pub(crate) sizes: SizeLimits,
}

/// Reason why one direction of a call could not be written completely.
#[derive(Debug)]
pub(crate) enum WriteError {
    /// The peer stopped the stream, or the connection is lost.
    Broken(Broken),
    /// The body ended with an error.
    Status(Status),
}

impl From<Broken> for WriteError {
    fn from(broken: Broken) -> Self {
        Self::Broken(broken)
    }
}

impl<S: SendHalf> CallWriter<S> {
    pub(crate) fn new(half: S, id: RequestId, codec: Codec, budget: Budget) -> Self {
        Self {
            half,
            id,
            codec,
            chunks: Vec::new(),
            open: BytesMut::new(),
            batch: BytesMut::new(),
            budget,
            counted_bytes: 0,
            credit: None,
            discarded: None,
            finished: false,
            sizes: SizeLimits::new(),
        }
    }

    /// Queues a small frame of any type except StreamData.
    pub(crate) fn put(&mut self, kind: FrameType, fill: impl FnOnce(&mut BytesMut)) {
        let codec = kind.has_codec().then_some(self.codec);
        put_frame(&mut self.open, kind, codec, self.id, fill);
    }

    /// Waits until `bytes` of messages may be queued. Returns the checkpoint that must follow them.
    async fn take_credit(
        &mut self,
        bytes: usize,
        is_single: bool,
    ) -> Result<Option<Checkpoint>, Broken> {
        let Some(credit) = &mut self.credit else {
            return Ok(None);
        };
        match credit.take(bytes, is_single).await {
            Permission::Send => Ok(None),
            Permission::SendAndPing(checkpoint) => Ok(Some(checkpoint)),
            // Boxed, because few streams have to ask.
            Permission::Ask(checkpoint) => Box::pin(self.ask(checkpoint)).await.map(|()| None),
        }
    }

    /// Waits until the handler asks for the next message. The Ping is repeated, because the lane of its Pong may be given up.
    async fn ask(&mut self, checkpoint: Checkpoint) -> Result<(), Broken> {
        let (mut stopped, mut wait) = (pin!(self.half.stopped()), FIRST_ASK_INTERVAL);
        loop {
            self.put_ping(Some(checkpoint));
            self.flush().await?;
            let Some(credit) = &mut self.credit else {
                return Ok(());
            };
            tokio::select! {
                biased;
                answer = timeout(wait, credit.answered(checkpoint)) => if answer.is_ok() { return Ok(()) },
                // The next write returns the reason.
                () = &mut stopped => {
                    self.credit = None;
                    return Ok(());
                }
            }
            wait = (wait * 2).min(LAST_ASK_INTERVAL);
        }
    }

    fn put_ping(&mut self, checkpoint: Option<Checkpoint>) {
        if let Some(checkpoint) = checkpoint {
            self.put_batch();
            self.put(FrameType::Ping, |out| checkpoint.encode(out));
        }
    }

    /// Queues one message in its own StreamData frame.
    async fn put_message(&mut self, message: Bytes, is_single: bool) -> Result<(), WriteError> {
        check_size(message.len(), self.sizes.message_bytes(), "the call")
            .map_err(WriteError::Status)?;
        let bytes = length_prefix_bytes(message.len()) + message.len();
        let checkpoint = self.take_credit(bytes, is_single).await?;
        let header = self.data_header(bytes);
        self.open.extend_from_slice(&header);
        put_length(message.len(), &mut self.open);
        self.put_payload(message);
        self.put_ping(checkpoint);
        Ok(())
    }

    fn put_payload(&mut self, mut payload: Bytes) {
        if payload.len() < BY_REFERENCE_BYTES {
            self.open.extend_from_slice(&payload);
        } else {
            self.chunks.push(self.open.split().freeze());
            while payload.len() > SHORT_TURN_BYTES {
                self.chunks.push(payload.split_to(SHORT_TURN_BYTES));
            }
            self.chunks.push(payload);
        }
    }

    /// Writes all queued data.
    ///
    /// # Cancel safety
    /// This method is not cancel safe: cancellation loses queued data. After cancellation or an error the writer must be dropped.
    pub(crate) async fn flush(&mut self) -> Result<(), Broken> {
        if !self.open.is_empty() {
            self.chunks.push(self.open.split().freeze());
        }
        self.counted_bytes = self.chunks.iter().map(Bytes::len).sum();
        self.budget.add(self.counted_bytes);
        let mut remaining = &mut self.chunks[..];
        while !remaining.is_empty() {
            let count = chunks_in_turn(remaining, self.budget.turn_bytes());
            let (mut turn, later) = remaining.split_at_mut(count);
            while !turn.is_empty() {
                let half = &mut self.half;
                let write = self.budget.after_lanes(|cx| half.poll_write(cx, &mut turn));
                match self.budget.unless_unread(self.counted_bytes, write).await {
                    Ok(written) => written?,
                    Err(status) => {
                        self.discarded = Some(status);
                        return Err(Broken::Lost(
                            "the peer does not read the response".to_owned(),
                        ));
                    }
                }
            }
            remaining = later;
            if !remaining.is_empty() {
                // Yielding makes the runtime poll sockets and timers before the next turn. Without it the tasks of a connection with a
                // large backlog are always ready, and on a busy runtime small calls wait until the backlog is written.
                yield_to_sockets().await;
            }
        }
        self.chunks.clear();
        self.budget.sub(mem::take(&mut self.counted_bytes));
        Ok(())
    }

    /// Writes all messages of `body` and returns its trailing metadata. Messages that are ready at the same time share a frame.
    pub(crate) async fn write_body(&mut self, mut body: Body) -> Result<Metadata, WriteError> {
        if body.as_one().is_some() {
            if let Some(Ok(message)) = body.next().await {
                self.put_message(message, true).await?;
            }
            return Ok(body.take_trailers());
        }
        loop {
            // Queued frames wait for the messages that are ready with them, but for no others.
            let has_queued = self.has_queued();
            let next = poll_fn(|cx| match body.poll_batch(cx) {
                Poll::Pending if !has_queued => Poll::Pending,
                next => Poll::Ready(next),
            });
            match next.await {
                Poll::Pending => {
                    self.put_batch();
                    self.flush().await?;
                }
                Poll::Ready(None) => {
                    self.put_batch();
                    return Ok(body.take_trailers());
                }
                Poll::Ready(Some(Err(status))) => {
                    self.put_batch();
                    return Err(WriteError::Status(status));
                }
                Poll::Ready(Some(Ok(messages))) => self.write_messages(messages).await?,
            }
            if !self.has_queued() {
                // The write has woken the connection, which must not wait while the next item is computed.
                wake_worker().await;
            }
        }
    }

    fn has_queued(&self) -> bool {
        !(self.batch.is_empty() && self.open.is_empty() && self.chunks.is_empty())
    }

    /// Writes messages that were ready together. A single small message stays in the batch, to be written with the messages after it,
    /// and the last messages are written with the end.
    async fn write_messages(&mut self, messages: Batch) -> Result<(), WriteError> {
        match messages.as_many() {
            Some(small) => {
                self.put_batch();
                let checkpoint = self.take_credit(small.len(), false).await?;
                let header = self.data_header(small.len());
                self.open.extend_from_slice(&header);
                self.put_payload(small.clone());
                self.put_ping(checkpoint);
                if !messages.is_last {
                    self.flush().await?;
                }
            }
            None => {
                for message in messages {
                    self.write_message(message).await?;
                }
            }
        }
        Ok(())
    }

    async fn write_message(&mut self, message: Bytes) -> Result<(), WriteError> {
        if message.len() >= BY_REFERENCE_BYTES {
            self.put_batch();
            self.put_message(message, false).await?;
            self.flush().await?;
            return Ok(());
        }
        let checkpoint = self.take_credit(message.len() + 1, false).await?;
        put_length(message.len(), &mut self.batch);
        self.batch.extend_from_slice(&message);
        self.put_ping(checkpoint);
        if self.open.len() + self.batch.len() >= limits::BATCH_BYTES - BY_REFERENCE_BYTES {
            self.put_batch();
            self.flush().await?;
        }
        Ok(())
    }

    /// Ends the stream after the data that was written.
    pub(crate) fn finish(&mut self) {
        self.half.finish();
        self.finished = true;
    }

    /// Queues the StreamEnd frame, which completes this direction of the call.
    pub(crate) fn put_end(&mut self, trailers: &Metadata) {
        self.put(FrameType::StreamEnd, |out| {
            if !trailers.is_empty() {
                ResponseHead::encode(&Metadata::new(), trailers, out);
            }
        });
    }

    /// Queues the Error frame, which ends the call with `status`.
    ///
    /// Long details follow as a message. A client that does not know this stops reading at the status.
    pub(crate) async fn put_status(&mut self, status: &Status) -> Result<(), WriteError> {
        let sizes = self.sizes;
        let split = StatusHead::has_long_details(status, sizes)
            .then(|| StatusHead::split_details(status, &[], sizes))
            .flatten();
        self.put(FrameType::Error, |out| match &split {
            Some((status, _)) => {
                StatusHead::encode_within(status, sizes, out);
                StatusHead::announce_details(out);
            }
            None => StatusHead::encode_within(status, sizes, out),
        });
        match split {
            Some((_, details)) => Box::pin(self.put_message(details, true)).await,
            None => Ok(()),
        }
    }

    /// Resets the stream, unless it was finished.
    pub(crate) fn reset(&mut self, code: StreamCode) {
        if !self.finished {
            self.half.reset(code);
            self.finished = true;
        }
    }

    /// Resolves when the peer has acknowledged all data, has stopped the stream, or the connection is lost.
    pub(crate) fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
        self.half.stopped()
    }

    /// Queues the batch of small messages as one StreamData frame.
    fn put_batch(&mut self) {
        if !self.batch.is_empty() {
            let header = self.data_header(self.batch.len());
            self.open.extend_from_slice(&header);
            self.open.extend_from_slice(&self.batch);
            self.batch.clear();
        }
    }

    fn data_header(&self, payload_bytes: usize) -> [u8; HEADER_BYTES] {
        Header {
            kind: FrameType::StreamData,
            codec: Some(self.codec),
            oneway: false,
            payload_bytes,
            id: self.id,
        }
        .encode()
    }
}

impl<S: SendHalf> Drop for CallWriter<S> {
    fn drop(&mut self) {
        self.budget.sub(self.counted_bytes);
        self.reset(match self.discarded {
            Some(_) => StreamCode::Unread,
            None => StreamCode::Cancelled,
        });
    }
}

/// Returns the number of leading chunks that together have at least `turn_bytes` bytes, or all of them.
fn chunks_in_turn(chunks: &[Bytes], turn_bytes: usize) -> usize {
    let mut bytes = 0;
    let in_turn = chunks.iter().take_while(|chunk| {
        let before = bytes;
        bytes += chunk.len();
        before < turn_bytes
    });
    in_turn.count()
}

/// Sets the priority of a stream to that of its call.
///
/// Stream priorities start at 1. The default priority of a stream, 0, is below all of them.
pub(crate) fn set_priority(send: &mut impl SendHalf, priority: Priority) {
    send.set_priority(i32::from(priority.number()) + 1);
}

/// Appends a frame whose payload `fill` writes.
#[inline]
pub(crate) fn put_frame(
    out: &mut BytesMut,
    kind: FrameType,
    codec: Option<Codec>,
    id: RequestId,
    fill: impl FnOnce(&mut BytesMut),
) {
    let at = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    fill(out);
    let payload_bytes = out.len() - at - HEADER_BYTES;
    let header = Header {
        kind,
        codec,
        oneway: false,
        payload_bytes,
        id,
    };
    out[at..at + HEADER_BYTES].copy_from_slice(&header.encode());
}

#[cfg(test)]
mod tests {
    use std::{
        pin::{Pin, pin},
        task::Context,
        time::Duration,
    };

    use futures_util::future::join_all;
    use tokio::{runtime::Builder, time::timeout};

    use super::*;
    use crate::call::{Amount, BodyStream, Part};

    /// Stream whose peer reads everything immediately, or nothing.
    struct Half {
        is_read: bool,
    }

    impl SendHalf for Half {
        fn poll_write(
            &mut self,
            _: &mut Context<'_>,
            chunks: &mut &mut [Bytes],
        ) -> Poll<Result<(), Broken>> {
            if !self.is_read {
                return Poll::Pending;
            }
            *chunks = &mut [];
            Poll::Ready(Ok(()))
        }

        fn set_priority(&mut self, _: i32) {}

        fn finish(&mut self) {}

        fn reset(&mut self, _: StreamCode) {}

        fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
            std::future::ready(())
        }
    }

    async fn write(budget: &Budget, message: &Bytes, is_read: bool) -> Result<(), WriteError> {
        let (id, budget) = (RequestId([1; 16]), budget.clone());
        let mut writer = CallWriter::new(Half { is_read }, id, Codec::Postcard, budget);
        writer.write_body(Body::one(message.clone())).await?;
        writer.flush().await?;
        Ok(())
    }

    #[tokio::test]
    async fn a_message_over_the_limit_does_not_mark_its_call_as_not_accepted() {
        let message = Bytes::from(vec![7; limits::MAX_ENCODED_BYTES + 1]);
        let written = write(&Budget::detached(), &message, true).await;
        let Err(WriteError::Status(status)) = written else {
            panic!("{written:?}");
        };
        assert_eq!(status.code(), crate::Code::ResourceExhausted);
        assert!(status.was_accepted());
    }

    /// Batches of these numbers of small messages, which are always ready.
    struct Batches(Vec<usize>);

    impl BodyStream for Batches {
        fn poll_part(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: Amount,
        ) -> Poll<Result<Part, Status>> {
            Poll::Ready(self.0.pop().map(|messages| {
                let mut batch = BytesMut::new();
                for _ in 0..messages {
                    put_length(64, &mut batch);
                    batch.extend_from_slice(&[7; 64]);
                }
                Ok(Batch::written(batch.freeze()))
            }))
            .map(Part::of)
        }
    }

    #[test]
    fn the_writer_yields_after_each_batch_if_another_worker_can_go_on() {
        for (workers, pauses) in [(1, 0), (2, 2)] {
            let runtime = Builder::new_multi_thread()
                .worker_threads(workers)
                .enable_time()
                .build()
                .unwrap();
            let (half, id) = (Half { is_read: true }, RequestId([1; 16]));
            let mut writer = CallWriter::new(half, id, Codec::Postcard, Budget::detached());
            let mut write = pin!(writer.write_body(Body::stream(Batches(vec![10, 500]))));
            let mut polls = 0;
            let written = poll_fn(|cx| {
                polls += 1;
                write.as_mut().poll(cx)
            });
            runtime.block_on(written).unwrap();
            assert_eq!(polls, 1 + pauses);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unread_large_messages_do_not_block_others() {
        let budget = Budget::detached();
        let message = Bytes::from(vec![7; crate::message::MAX_MESSAGE_BYTES]);
        let unread = join_all((0..10).map(|_| write(&budget, &message, false)));
        let read = async {
            tokio::select! {
                biased;
                _ = unread => unreachable!("the peer does not read them"),
                written = write(&budget, &message, true) => written,
            }
        };
        let written = timeout(Duration::from_secs(60), read).await;
        written
            .expect("unread messages give their share back")
            .unwrap();
    }
}
