//! [`Encoded`]: encodes a stream of typed messages.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_core::Stream;
use tokio::task::coop::poll_proceed;

use super::{Amount, Batch, Coding, Streaming, decoded::ITEMS_PER_UNIT, encode::SMALL_BYTES};
use crate::{
    call::failure::CallError,
    message::{
        Codec, Result, Status,
        limits::{BATCH_BYTES, MAX_LENGTH_PREFIX_BYTES},
    },
    platform::Instant,
};

/// Size at which a batch is full, in bytes. iroh's task sends this much in one turn, 20 packets, while the next batch is encoded.
const FULL_BYTES: usize = 28 * 1024;

/// Size of a full batch with the items of one more unit, in bytes.
const MAX_BYTES: usize = FULL_BYTES + ITEMS_PER_UNIT * (SMALL_BYTES + MAX_LENGTH_PREFIX_BYTES);
const _: () = assert!(MAX_BYTES <= BATCH_BYTES);

/// Maximum time spent on one batch. When producing the items takes longer, the batch is passed on as it is, and the task yields.
const MAX_BATCH_TIME: Duration = Duration::from_millis(1);

/// Number of budget units that is certain to exhaust the budget that the runtime gives a task for one turn.
const BUDGET_UNITS: usize = 1024;

/// Encodes the items of a stream, one by one or all that are ready together.
pub(crate) struct Encoded<T: 'static, E> {
    stream: Streaming<T, E>,
    coding: &'static Coding<T>,
    codec: Codec,
    limit_bytes: usize,
    path: &'static str,
    /// The next batch while it is being filled. Its first `whole_bytes` bytes are complete messages.
    batch: BytesMut,
    whole_bytes: usize,
    /// Whether the last batch ended because it was full.
    was_full: bool,
    /// The result that followed the last batch, to be returned after it.
    next: Option<Option<Result<Bytes>>>,
    /// Number of items taken between two readings of the clock. The number starts at 1, doubles while items are cheap to produce, and
    /// returns to 1 when they are expensive.
    items_per_unit: usize,
    /// Whether to yield to other tasks before the next item.
    pub(crate) yields: bool,
}

impl<T: 'static, E: CallError> Encoded<T, E> {
    pub(crate) fn new(
        stream: Streaming<T, E>,
        coding: &'static Coding<T>,
        codec: Codec,
        limit_bytes: usize,
        path: &'static str,
    ) -> Self {
        Self {
            stream,
            coding,
            codec,
            limit_bytes,
            path,
            batch: BytesMut::new(),
            whole_bytes: 0,
            was_full: false,
            next: None,
            items_per_unit: 1,
            yields: false,
        }
    }

    /// Sets a message that precedes the items.
    pub(crate) fn after(mut self, first: Option<Bytes>) -> Self {
        self.next = first.map(|it| Some(Ok(it)));
        self
    }

    #[inline]
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Option<Result<Batch>>> {
        match amount {
            Amount::One => self.poll_message(cx).map_ok(Batch::one),
            Amount::Ready => self.poll_batch(cx),
        }
    }

    /// Polls for the next message. Takes an item from the stream only when it is called.
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        if let Some(next) = self.next.take() {
            return Poll::Ready(next);
        }
        // A stream that is always ready must not keep other tasks from running, and its sender must remain cancellable.
        let turn = ready!(poll_proceed(cx));
        let item = ready!(Pin::new(&mut self.stream).poll_next(cx));
        turn.made_progress();
        Poll::Ready(item.map(|item| {
            let item = item.map_err(Status::of_error)?;
            self.coding
                .encode_owned(item, self.codec, self.limit_bytes, self.path)
        }))
    }

    /// Polls for the small messages that are ready together, or for a single large message.
    ///
    /// # Panics
    /// Panics if the stream or an encoder panics. [`fail`](Self::fail) then preserves the messages that were complete.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        if let Some(next) = self.next.take() {
            return Poll::Ready(next.map(|message| message.map(Batch::one)));
        }
        if mem::take(&mut self.yields) {
            end_turn(cx);
            return Poll::Pending;
        }
        if mem::take(&mut self.was_full) {
            // The stream is probably still ready. A buffer that grows in steps would copy the batch once more.
            self.batch.reserve(MAX_BYTES);
        }
        // A large message, or the reason why an item could not be encoded.
        let mut unbatched = None;
        let mut begin = (self.items_per_unit == 1).then(Instant::now);
        while self.whole_bytes < FULL_BYTES {
            let Poll::Ready(turn) = poll_proceed(cx) else {
                break;
            };
            for _ in 0..self.items_per_unit {
                let polled = self.stream.poll_read(cx, |item| {
                    let appended = (self.coding.append)(
                        item,
                        self.codec,
                        self.limit_bytes,
                        self.path,
                        &mut self.batch,
                    );
                    if !matches!(appended, Ok(None)) {
                        unbatched = appended.transpose();
                    }
                });
                let Poll::Ready(item) = polled else {
                    return self.end_pending();
                };
                turn.made_progress();
                match item {
                    Some(Ok(())) if unbatched.is_none() => self.whole_bytes = self.batch.len(),
                    Some(Ok(())) => return self.end_batch(unbatched),
                    Some(Err(error)) => return self.end_batch(Some(Err(Status::of_error(error)))),
                    None => return self.end_batch(None),
                }
            }
            if begin.get_or_insert_with(Instant::now).elapsed() > MAX_BATCH_TIME {
                (self.yields, self.items_per_unit) = (true, 1);
                break;
            }
            self.items_per_unit = ITEMS_PER_UNIT.min(2 * self.items_per_unit);
        }
        self.was_full = self.whole_bytes >= FULL_BYTES;
        self.end_pending()
    }

    /// Ends the messages with `status`, after those that are complete.
    pub(crate) fn fail(&mut self, status: Status) -> Poll<Option<Result<Batch>>> {
        self.batch.truncate(self.whole_bytes);
        self.end_batch(Some(Err(status)))
    }

    fn end_pending(&mut self) -> Poll<Option<Result<Batch>>> {
        if self.whole_bytes == 0 {
            return Poll::Pending;
        }
        Poll::Ready(Some(Ok(self.take_batch())))
    }

    fn end_batch(&mut self, next: Option<Result<Bytes>>) -> Poll<Option<Result<Batch>>> {
        if self.whole_bytes == 0 {
            return Poll::Ready(next.map(|message| message.map(Batch::one)));
        }
        let mut batch = self.take_batch();
        batch.is_last = next.is_none();
        self.next = Some(next);
        Poll::Ready(Some(Ok(batch)))
    }

    fn take_batch(&mut self) -> Batch {
        self.whole_bytes = 0;
        Batch::written(self.batch.split().freeze())
    }
}

/// Exhausts the budget of the task for this turn. A caller that polls again before it has returned to the runtime, such as a writer with
/// other work to do, then finds nothing ready.
fn end_turn(cx: &mut Context<'_>) {
    for _ in 0..BUDGET_UNITS {
        match poll_proceed(cx) {
            Poll::Ready(turn) => turn.made_progress(),
            // The runtime wakes the task after it has processed timers and sockets.
            Poll::Pending => return,
        }
    }
    // Without a runtime the budget is unlimited.
    cx.waker().wake_by_ref();
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, task::Waker, thread::sleep};

    use super::*;

    type Items = Vec<Result<Bytes>>;

    fn encoded(
        items: impl Iterator<Item = Result<Bytes>> + Send + 'static,
    ) -> Encoded<Bytes, Status> {
        let stream = Streaming::new(futures_util::stream::iter(items));
        Encoded::new(
            stream,
            const { &Coding::new::<{ crate::message::MESSAGE }>([None; 2]) },
            Codec::Postcard,
            100_000,
            "/a/B",
        )
    }

    fn small() -> Result<Bytes> {
        Ok(Bytes::from_static(b"small"))
    }

    /// Returns all batches until the end: the lengths of the messages of each batch, or the text of an error.
    async fn batches(mut stream: Encoded<Bytes, Status>) -> Vec<String> {
        let mut batches = Vec::new();
        while let Some(batch) = poll_fn(|cx| stream.poll_batch(cx)).await {
            batches.push(match batch {
                Ok(batch) => format!("{:?}", batch.lengths().collect::<Vec<_>>()),
                Err(status) => status.message().to_owned(),
            });
        }
        batches
    }

    #[tokio::test(start_paused = true)]
    async fn ready_items_are_batched_in_order() {
        let large = || Ok(Bytes::from(vec![7; 50_000]));
        let items: Items = vec![small(), small(), large(), large(), small()];
        assert_eq!(
            batches(encoded(items.into_iter())).await,
            ["[5, 5]", "[50000]", "[50000]", "[5]"]
        );
        assert_eq!(batches(encoded(Items::new().into_iter())).await, [""; 0]);
    }

    #[tokio::test]
    async fn items_before_an_error_are_preserved() {
        let failed = Err(Status::internal("failed"));
        let items: Items = vec![small(), failed];
        assert_eq!(batches(encoded(items.into_iter())).await, ["[5]", "failed"]);
        let items: Items = vec![small(), Ok(Bytes::from(vec![7; 100_001]))];
        let batches = batches(encoded(items.into_iter())).await;
        assert_eq!(batches[0], "[5]");
        assert!(batches[1].contains("over the limit"), "{batches:?}");
    }

    #[tokio::test]
    async fn the_size_of_a_batch_is_limited() {
        let items = std::iter::repeat_with(|| Ok(Bytes::from(vec![7; SMALL_BYTES - 1]))).take(100);
        let mut stream = encoded(items);
        let mut count = 0;
        while let Some(batch) = poll_fn(|cx| stream.poll_batch(cx)).await {
            let batch = batch.unwrap();
            assert!(batch.as_many().unwrap().len() <= BATCH_BYTES);
            count += batch.count();
        }
        assert_eq!(count, 100);
    }

    #[test]
    fn expensive_items_are_sent_at_once_and_the_task_yields() {
        let mut made = 0;
        let items = std::iter::repeat_with(move || {
            made += 1;
            // Sleeps after many items that are cheap to produce.
            if made > 10_000 {
                sleep(2 * MAX_BATCH_TIME);
            }
            small()
        });
        let mut stream = encoded(items);
        let cx = &mut Context::from_waker(Waker::noop());
        let mut cheap = 10_000_isize;
        let mut next = |cheap: &mut isize| loop {
            if let Poll::Ready(Some(Ok(batch))) = stream.poll_batch(cx) {
                let count = batch.count();
                *cheap -= isize::try_from(count).unwrap();
                return count;
            }
        };
        while cheap > 0 {
            next(&mut cheap);
        }
        // The clock is read after each unit of items. If the cheap items end with a unit, all items of the next unit are expensive.
        assert!(cheap >= -(ITEMS_PER_UNIT as isize), "{cheap}: seen at once");
        for _ in 0..3 {
            assert_eq!(next(&mut cheap), 1);
        }
    }

    #[tokio::test]
    async fn polling_again_in_the_same_turn_returns_nothing() {
        let mut stream = encoded(std::iter::repeat_with(|| {
            sleep(2 * MAX_BATCH_TIME);
            small()
        }));
        for _ in 0..3 {
            // Polls like a writer, which flushes its buffer when nothing is ready and then polls again.
            poll_fn(|cx| {
                assert!(stream.poll_batch(cx).is_ready());
                assert!(stream.poll_batch(cx).is_pending());
                assert!(stream.poll_batch(cx).is_pending());
                Poll::Ready(())
            })
            .await;
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn items_before_a_panic_are_preserved() {
        let items = [small(), small()].into_iter().chain(std::iter::from_fn(|| {
            std::panic::panic_any("the stream panicked");
        }));
        let mut stream = encoded(items);
        let next = poll_fn(|cx| {
            let polled = std::panic::AssertUnwindSafe(|| stream.poll_batch(cx));
            std::panic::catch_unwind(polled)
                .unwrap_or_else(|_| stream.fail(Status::unknown("panicked")))
        });
        assert_eq!(next.await.unwrap().unwrap().count(), 2);
        let end = poll_fn(|cx| stream.poll_batch(cx)).await.unwrap();
        assert_eq!(end.unwrap_err().message(), "panicked");
    }
}
