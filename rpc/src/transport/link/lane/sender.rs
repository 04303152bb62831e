//! [`LaneSender`]: sends the beginning of a stream of messages on a lane.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::BytesMut;

use super::outbox::{Outbox, Wake};
use crate::{
    call::{Batch, Body},
    message::{Codec, Status, length_prefix::put_length, limits::MAX_LENGTH_PREFIX_BYTES},
    platform::wake_worker,
    transport::link::{
        limits::LANE_CREDIT_BYTES,
        stream::put_frame,
        wire::{FrameType, Mark, RequestId, limits::HEADER_BYTES},
    },
};

/// One direction of a call on a lane. Its credit bounds what it queues, so it never waits for room.
pub(crate) struct LaneSender<T> {
    pub(crate) outbox: Arc<Outbox<T>>,
    pub(crate) id: RequestId,
    pub(crate) codec: Codec,
    credit_bytes: usize,
}

/// The reason why a body sends nothing more on its lane.
pub(crate) enum Sent {
    /// The body has ended, and has its trailers.
    All,
    Failed(Status),
    /// The next messages exceed the credit, and are still in the body.
    Outgrown,
}

impl<T> LaneSender<T> {
    pub(crate) fn new(outbox: &Arc<Outbox<T>>, id: RequestId, codec: Codec) -> Self {
        Self {
            outbox: Arc::clone(outbox),
            id,
            codec,
            credit_bytes: LANE_CREDIT_BYTES,
        }
    }

    /// Queues the messages that are ready together, without waking the pump. Returns `None` if more may follow.
    pub(crate) fn poll_queue(
        &mut self,
        cx: &mut Context<'_>,
        body: &mut Body,
    ) -> Poll<Option<Sent>> {
        loop {
            let batch = match ready!(body.poll_batch(cx)) {
                None => return Poll::Ready(Some(Sent::All)),
                Some(Err(status)) => return Poll::Ready(Some(Sent::Failed(status))),
                Some(Ok(batch)) => batch,
            };
            let bytes = HEADER_BYTES + MAX_LENGTH_PREFIX_BYTES + batch.size_bytes();
            let Some(left) = self.credit_bytes.checked_sub(bytes) else {
                body.put_back(batch);
                return Poll::Ready(Some(Sent::Outgrown));
            };
            self.credit_bytes = left;
            let is_last = batch.is_last;
            self.outbox.put(Wake::Never, |out| {
                put_frame(
                    out,
                    FrameType::StreamData,
                    Some(self.codec),
                    self.id,
                    |out| put_messages(batch, out),
                );
            });
            if !is_last {
                return Poll::Ready(None);
            }
        }
    }

    /// Sends messages as they become ready, and whatever the call has queued before. The caller wakes the pump for the last ones.
    pub(crate) async fn send(&mut self, body: &mut Body) -> Sent {
        let mut has_queued = true;
        loop {
            let next = poll_fn(|cx| match self.poll_queue(cx, body) {
                Poll::Pending if !has_queued => Poll::Pending,
                polled => Poll::Ready(polled),
            });
            match next.await {
                Poll::Ready(Some(sent)) => return sent,
                Poll::Ready(None) | Poll::Pending => has_queued = false,
            }
            self.outbox.wake();
            // The pump must not wait while the next message is computed.
            wake_worker().await;
        }
    }

    /// Queues the StreamEnd frame whose payload `fill` writes.
    pub(crate) fn put_end(&self, wake: Wake, fill: impl FnOnce(&mut BytesMut)) {
        self.outbox.put(wake, |out| {
            put_frame(out, FrameType::StreamEnd, None, self.id, fill)
        });
    }

    pub(crate) fn put_mark(&self, mark: Mark) {
        self.put_end(Wake::Now, |out| mark.put(out));
    }
}

fn put_messages(batch: Batch, out: &mut BytesMut) {
    if let Some(messages) = batch.as_many() {
        return out.extend_from_slice(messages);
    }
    for message in batch {
        put_length(message.len(), out);
        out.extend_from_slice(&message);
    }
}
