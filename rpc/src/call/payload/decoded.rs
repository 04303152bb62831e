//! [`Decoded`]: decodes a stream of messages.

use std::{
    mem,
    task::{Context, Poll, ready},
};

use tokio::task::coop::poll_proceed;

use super::{Batch, Body, encode::Decode};
use crate::{
    call::{Charge, Decoding},
    encoding::Recipient,
    message::{Codec, Metadata, Result, SizeLimits, Status},
};

/// Number of items taken for one unit of the task's budget. The runtime intends one unit for one item; taking several items per unit costs
/// less.
pub(super) const ITEMS_PER_UNIT: usize = 8;

/// Decodes the messages of a body, one by one.
pub(super) struct Decoded<T> {
    messages: Messages,
    codec: Codec,
    sizes: SizeLimits,
    path: &'static str,
    decode: Decode<T>,
    /// Memory of the last item.
    decoding: Decoding,
    /// An empty charge of the caller, if the items are requests.
    pub(super) payer: Option<Charge>,
    pub(super) recipient: Recipient,
    pub(super) is_plain_json: bool,
}

/// The part of [`Decoded`] that does not depend on the type of the items.
struct Messages {
    body: Body,
    /// Remaining messages of the last batch.
    batch: Batch,
    /// Number of items that may be read before the budget of the task is checked again.
    turn_items: usize,
}

impl<T> Decoded<T> {
    pub(super) fn new(
        body: Body,
        codec: Codec,
        sizes: SizeLimits,
        path: &'static str,
        decode: Decode<T>,
    ) -> Self {
        Self {
            messages: Messages::new(body),
            codec,
            sizes,
            path,
            decode,
            decoding: Decoding::default(),
            payer: None,
            recipient: Recipient::Caller,
            is_plain_json: false,
        }
    }

    /// Polls for the next item.
    ///
    /// The message and the item pass through no `Option` or tuple. The compiler would copy them in other parts than they were written in,
    /// which stalls the processor.
    #[inline]
    pub(super) fn poll_next<E>(
        &mut self,
        cx: &mut Context<'_>,
        error: fn(Status) -> E,
    ) -> Poll<Option<Result<T, E>>> {
        // The caller asks for the next item and is therefore done with the last one.
        drop(mem::take(&mut self.decoding));
        while self.messages.turn_items == 0 || self.messages.batch.is_empty() {
            match ready!(self.messages.poll_fill(cx)) {
                Some(Ok(())) => {}
                Some(Err(status)) => return Poll::Ready(Some(Err(error(status)))),
                None => return Poll::Ready(None),
            }
        }
        self.messages.turn_items -= 1;

        let batch = &mut self.messages.batch;
        let len_bytes = batch.skip_prefix();
        let payer = || self.payer.as_ref().map(Charge::sibling);
        let decode = || (self.decode)(batch.split_to(len_bytes), self.codec, self.sizes, self.path);
        let item = self
            .decoding
            .track(len_bytes, payer, || self.recipient.decodes(decode));
        match item {
            Ok(item) => Poll::Ready(Some(Ok(item))),
            Err(status) => {
                self.messages.discard();
                Poll::Ready(Some(Err(error(blamed(self.is_plain_json, status)))))
            }
        }
    }

    pub(super) fn take_trailers(&mut self) -> Metadata {
        self.messages.body.take_trailers()
    }
}

/// A request that cannot be decoded is a fault of the client's library, unless a person has written it as plain JSON.
#[cold]
pub(crate) fn blamed(is_plain_json: bool, status: Status) -> Status {
    if is_plain_json && status.code() == crate::Code::Internal {
        return Status::invalid_argument(status.message());
    }
    status
}

impl Messages {
    const fn new(body: Body) -> Self {
        Self {
            body,
            batch: Batch::EMPTY,
            turn_items: 0,
        }
    }

    /// Renews the turn if it is over, and the batch if it is empty. Returns `None` or an error at the end of the body.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<()>>> {
        // A stream that is always ready must not keep other tasks from running, and its reader must remain cancellable.
        let turn = match self.turn_items {
            0 => Some(ready!(poll_proceed(cx))),
            _ => None,
        };
        let mut filled = Some(Ok(()));
        if self.batch.is_empty() {
            let next = ready!(self.body.poll_batch(cx));
            filled = next.map(|batch| batch.map(|batch| self.batch = batch));
        }
        if let Some(turn) = turn {
            turn.made_progress();
            self.turn_items = ITEMS_PER_UNIT;
        }
        if !matches!(filled, Some(Ok(()))) {
            // The end counts as an item, since a caller may poll an ended stream in a loop.
            self.turn_items -= 1;
        }
        Poll::Ready(filled)
    }

    /// Ends the stream after a message that cannot be decoded. The messages after it cannot be interpreted.
    #[cold]
    fn discard(&mut self) {
        (self.body, self.batch) = (Body::empty(), Batch::EMPTY);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use bytes::Bytes;

    use super::{super::Coding, *};

    #[tokio::test]
    async fn polling_an_ended_stream_in_a_loop_yields() {
        let decode = Coding::<Bytes>::new::<{ crate::message::MESSAGE }>([None; 2]).decoder();
        let mut items = Decoded::new(
            Body::empty(),
            Codec::Postcard,
            SizeLimits::new(),
            "/a/B",
            decode,
        );
        let yields =
            poll_fn(|cx| Poll::Ready((0..10_000).any(|_| items.poll_next(cx, drop).is_pending())));
        assert!(yields.await);
    }
}
