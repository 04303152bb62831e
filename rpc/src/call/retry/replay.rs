//! [`ReplayBuffer`]: keeps the first messages of a request stream until the call is answered, so that the call can be sent again from its
//! beginning.

use std::{
    mem,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use crate::{
    call::{
        Amount, Batch, Body, BodyStream, Part,
        state::{MAX_KEPT_BYTES, MAX_KEPT_TOTAL_BYTES},
    },
    message::{Result, Status},
    platform::lock,
};

/// Keeps the messages that are read from a request stream, until the last handle is dropped.
pub(super) struct ReplayBuffer(Arc<Mutex<State>>);

struct State {
    /// The messages that no reader has taken yet.
    source: Body,
    kept: KeptMessages,
    /// Whether all messages that were taken from `source` are kept.
    is_whole: bool,
    /// Number of the current reader, and of the batches that it has read.
    reader: u64,
    position: usize,
    handles: usize,
}

impl ReplayBuffer {
    /// Returns a body that reads from `body`, and the buffer that keeps the messages. `total_bytes` counts the bytes kept by all buffers.
    ///
    /// If a loop further up records this very body already, both share its buffer.
    pub(super) fn record(body: Body, total_bytes: &Arc<AtomicUsize>) -> (Body, Self) {
        if let Some(Reader { state, number, .. }) = body.source() {
            let mut shared = lock(state);
            if (shared.reader, shared.position) == (*number, 0) && shared.is_whole {
                shared.handles += 1;
                drop(shared);
                let buffer = Self(Arc::clone(state));
                return (body, buffer);
            }
        }
        let kept = KeptMessages {
            batches: Vec::new(),
            bytes: 0,
            total_bytes: Arc::clone(total_bytes),
        };
        let buffer = Self(Arc::new(Mutex::new(State {
            source: body,
            kept,
            is_whole: true,
            reader: 0,
            position: 0,
            handles: 1,
        })));
        (buffer.reader(0), buffer)
    }

    /// Returns the stream from its beginning, if all messages that were read are still available. The earlier readers return an error from
    /// then on.
    pub(super) fn rewind(&self) -> Option<Body> {
        let mut state = lock(&self.0);
        state.is_whole.then(|| {
            (state.reader, state.position) = (state.reader + 1, 0);
            self.reader(state.reader)
        })
    }

    /// Returns all messages, if the stream has ended and none was given up.
    pub(super) fn whole(&self) -> Option<Body> {
        let state = lock(&self.0);
        (state.is_whole && !state.source.is_stream()).then(|| {
            let mut batches = state.kept.batches.clone().into_iter();
            Body::from_fn(move |_, _| Poll::Ready(Part::of(batches.next().map(Ok))))
        })
    }

    fn reader(&self, number: u64) -> Body {
        Body::stream(Reader {
            state: Arc::clone(&self.0),
            number,
            rest: None,
        })
    }
}

impl Drop for ReplayBuffer {
    fn drop(&mut self) {
        let mut state = lock(&self.0);
        state.handles -= 1;
        if state.handles == 0 && state.position == state.kept.batches.len() {
            state.give_up();
        }
    }
}

impl State {
    fn give_up(&mut self) {
        self.is_whole = false;
        self.kept.clear();
    }
}

/// The messages that were read.
struct KeptMessages {
    batches: Vec<Batch>,
    bytes: usize,
    total_bytes: Arc<AtomicUsize>,
}

impl KeptMessages {
    /// Keeps `batch`. Returns whether the limits allow it.
    fn keep(&mut self, batch: &Batch) -> bool {
        let bytes = batch.size_bytes() + BATCH_OVERHEAD_BYTES;
        if !self.batches.is_empty() && self.bytes + bytes > MAX_KEPT_BYTES {
            return false;
        }
        let total_bytes = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.bytes += bytes;
        self.batches.push(batch.clone());
        total_bytes <= MAX_KEPT_TOTAL_BYTES
    }

    fn clear(&mut self) {
        self.total_bytes
            .fetch_sub(mem::take(&mut self.bytes), Ordering::Relaxed);
        self.batches = Vec::new();
    }
}

impl Drop for KeptMessages {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The request stream of one attempt.
struct Reader {
    state: Arc<Mutex<State>>,
    number: u64,
    /// The source, once messages are no longer kept.
    rest: Option<Body>,
}

impl BodyStream for Reader {
    fn poll_part(self: Pin<&mut Self>, cx: &mut Context<'_>, amount: Amount) -> Poll<Result<Part>> {
        let Self {
            state,
            number,
            rest,
        } = self.get_mut();
        if let Some(rest) = rest {
            return rest.poll_part(cx, amount);
        }
        let mut state = lock(state);
        if state.reader != *number {
            return Poll::Ready(Err(Status::cancelled(
                "the call was sent again, and the new attempt receives its requests",
            )));
        }
        if let Some(batch) = state.kept.batches.get(state.position).cloned() {
            state.position += 1;
            return Poll::Ready(Ok(Part::Messages(batch)));
        }
        if state.handles == 0 || !state.is_whole {
            state.give_up();
            let source = rest.insert(mem::replace(&mut state.source, Body::empty()));
            drop(state);
            return source.poll_part(cx, amount);
        }
        let part = ready!(state.source.poll_part(cx, amount));
        match &part {
            Ok(Part::Messages(batch)) if state.kept.keep(batch) => state.position += 1,
            Ok(Part::End(_)) => {}
            // An error of the request stream ends the call, on every transport.
            _ => state.give_up(),
        }
        Poll::Ready(part)
    }
}

/// Memory that a kept batch needs in addition to its content, in bytes.
const BATCH_OVERHEAD_BYTES: usize = 64;

#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, future::poll_fn};

    use bytes::Bytes;

    use super::*;

    /// Request stream of these messages. The message `!` stands for an error.
    struct Messages(VecDeque<Bytes>);

    impl BodyStream for Messages {
        fn poll_part(self: Pin<&mut Self>, _: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
            Poll::Ready(self.get_mut().0.pop_front().map(|message| {
                if message == "!" {
                    return Err(Status::aborted("as asked"));
                }
                Ok(message)
            }))
            .map(Part::of)
        }
    }

    fn record(messages: &[Bytes]) -> (Body, ReplayBuffer, Arc<AtomicUsize>) {
        let total_bytes = Arc::default();
        let body = Body::stream(Messages(messages.iter().cloned().collect()));
        let (body, buffer) = ReplayBuffer::record(body, &total_bytes);
        (body, buffer, total_bytes)
    }

    fn texts(texts: &[&'static str]) -> Vec<Bytes> {
        texts
            .iter()
            .map(|text| Bytes::from_static(text.as_bytes()))
            .collect()
    }

    async fn rest(body: &mut Body) -> Vec<Bytes> {
        let mut all = Vec::new();
        while let Some(message) = body.next().await {
            all.push(message.unwrap());
        }
        all
    }

    #[tokio::test]
    async fn the_whole_stream_is_replayed_after_any_number_of_reads() {
        let messages = texts(&["a", "b", "c"]);
        for read in 0..=4 {
            let (mut first, buffer, total_bytes) = record(&messages);
            for message in messages.iter().map(Some).chain([None]).take(read) {
                assert_eq!(first.next().await.transpose().unwrap().as_ref(), message);
            }
            let mut second = buffer.rewind().expect("all is kept");
            assert_eq!(rest(&mut second).await, messages, "{read}");
            drop(buffer);
            assert_eq!(total_bytes.load(Ordering::Relaxed), 0);
            if read < 4 {
                let status = first.next().await.unwrap().unwrap_err();
                assert_eq!(status.code(), crate::Code::Cancelled);
            }
        }
    }

    #[tokio::test]
    async fn a_released_buffer_keeps_nothing_and_the_reader_continues() {
        let messages = texts(&["a", "b", "c"]);
        let (mut body, buffer, total_bytes) = record(&messages);
        body.next().await.unwrap().unwrap();
        assert!(total_bytes.load(Ordering::Relaxed) > 0);
        drop(buffer);
        assert_eq!(total_bytes.load(Ordering::Relaxed), 0);
        assert_eq!(rest(&mut body).await, messages[1..]);
    }

    #[tokio::test]
    async fn nested_loops_keep_each_message_once() {
        let messages = texts(&["a", "b"]);
        let (body, outer, total_bytes) = record(&messages);
        let (mut body, inner) = ReplayBuffer::record(body, &total_bytes);
        assert_eq!(rest(&mut body).await, messages);
        assert_eq!(
            total_bytes.load(Ordering::Relaxed),
            2 * (1 + BATCH_OVERHEAD_BYTES)
        );
        assert_eq!(rest(&mut inner.rewind().unwrap()).await, messages);
        drop(inner);
        assert_eq!(rest(&mut outer.rewind().unwrap()).await, messages);
    }

    #[tokio::test]
    async fn batches_are_kept_and_replayed_whole() {
        /// Stream whose batches contain two messages each.
        struct Pairs;

        impl BodyStream for Pairs {
            fn poll_part(
                self: Pin<&mut Self>,
                _: &mut Context<'_>,
                amount: Amount,
            ) -> Poll<Result<Part>> {
                Poll::Ready(Ok(Part::Messages(match amount {
                    Amount::One => Batch::one("alone".into()),
                    Amount::Ready => Batch::written(Bytes::from_static(&[1, 7, 0])),
                })))
            }
        }

        async fn together(body: &mut Body) -> usize {
            let batch = poll_fn(|cx| body.poll_batch(cx)).await;
            batch.unwrap().unwrap().count()
        }

        let (mut body, buffer) = ReplayBuffer::record(Body::stream(Pairs), &Arc::default());
        assert_eq!(body.next().await.unwrap().unwrap(), "alone");
        assert_eq!(together(&mut body).await, 2);
        let mut singly = buffer.rewind().unwrap();
        for message in [&b"alone"[..], &[7], &[]] {
            assert_eq!(singly.next().await.unwrap().unwrap(), message);
        }
        let mut again = buffer.rewind().unwrap();
        drop(buffer);
        let counts = [
            together(&mut again).await,
            together(&mut again).await,
            together(&mut again).await,
        ];
        assert_eq!(counts, [1, 2, 2]);

        let (mut body, buffer) = ReplayBuffer::record(Body::stream(Pairs), &Arc::default());
        drop(buffer);
        assert_eq!(together(&mut body).await, 2);
    }

    #[tokio::test]
    async fn a_long_stream_is_not_kept_and_a_long_message_is() {
        let long = Bytes::from(vec![0; MAX_KEPT_BYTES]);
        let (mut body, buffer, total_bytes) = record(&[long.clone(), "b".into(), "c".into()]);
        assert_eq!(body.next().await.unwrap().unwrap(), long);
        assert!(total_bytes.load(Ordering::Relaxed) >= MAX_KEPT_BYTES);
        assert_eq!(body.next().await.unwrap().unwrap(), "b");
        assert_eq!(total_bytes.load(Ordering::Relaxed), 0);
        assert!(buffer.rewind().is_none());
        assert_eq!(rest(&mut body).await, ["c"], "it goes on where it was");
    }

    #[tokio::test]
    async fn the_total_size_of_kept_messages_is_limited() {
        let (mut body, buffer, total_bytes) = record(&texts(&["a", "b"]));
        total_bytes.store(MAX_KEPT_TOTAL_BYTES, Ordering::Relaxed);
        body.next().await.unwrap().unwrap();
        assert_eq!(total_bytes.load(Ordering::Relaxed), MAX_KEPT_TOTAL_BYTES);
        assert!(buffer.rewind().is_none());
        assert_eq!(rest(&mut body).await, ["b"]);
    }

    #[tokio::test]
    async fn a_failed_stream_is_not_replayed() {
        let (mut body, buffer, total_bytes) = record(&texts(&["a", "!"]));
        body.next().await.unwrap().unwrap();
        body.next().await.unwrap().unwrap_err();
        assert!(buffer.rewind().is_none());
        assert_eq!(total_bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn the_reader_of_the_replayed_stream_is_woken() {
        let (sender, stream) = crate::Streaming::<String>::strict_channel(1);
        drop(stream);
        sender.finish();
        struct Once(Option<std::task::Waker>, bool);
        impl BodyStream for Arc<Mutex<Once>> {
            fn poll_part(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                _: Amount,
            ) -> Poll<Result<Part>> {
                let mut once = self.get_mut().lock().unwrap();
                if once.1 {
                    return Poll::Ready(Ok(Part::End(crate::Metadata::new())));
                }
                once.0 = Some(cx.waker().clone());
                Poll::Pending
            }
        }
        let source = Arc::new(Mutex::new(Once(None, false)));
        let (mut first, buffer) =
            ReplayBuffer::record(Body::stream(Arc::clone(&source)), &Arc::default());
        poll_fn(|cx| Poll::Ready(first.poll_next(cx).is_pending())).await;
        let mut second = buffer.rewind().unwrap();
        let end = tokio::spawn(async move { second.next().await.is_none() });
        tokio::task::yield_now().await;
        {
            let mut once = source.lock().unwrap();
            once.1 = true;
            once.0.take().unwrap().wake();
        }
        assert!(end.await.unwrap());
    }
}
