//! [`ReplayBuffer`]: keeps the first messages of a request stream until the call is answered, so that the call can be sent again from its
//! beginning.

use std::{
    collections::VecDeque,
    mem,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use bytes::Bytes;

use super::{Batch, Body, BodyStream};
use crate::platform::lock;
use crate::status::{Result, Status};

/// Maximum number of request bytes kept for one call. The first message is kept whatever its size.
pub const MAX_KEPT_BYTES: usize = 256 * 1024;

/// Maximum number of request bytes kept by one channel, over all its calls. A call for which there is no room is sent once.
pub const MAX_KEPT_TOTAL_BYTES: usize = 32 * 1024 * 1024;

/// Memory that a kept message needs in addition to its content, in bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// Keeps the messages that are read from a request stream.
pub(super) struct ReplayBuffer(Arc<Mutex<State>>);

struct State {
    phase: Phase,
    kept: KeptMessages,
}

enum Phase {
    /// The messages that are read are kept.
    Recording(Body),
    /// The stream has ended successfully, and all its messages are kept.
    Complete,
    /// No messages are kept any more, and the reader takes over the body the next time it is polled.
    Released(Body),
    /// The reader has taken over the body, the stream has failed, or the stream was rewound. Nothing can be replayed any more.
    Closed,
}

impl ReplayBuffer {
    /// Returns a body that reads from `body`, and the buffer that keeps the messages. `total_bytes` counts the bytes kept by all buffers.
    pub(super) fn record(body: Body, total_bytes: &Arc<AtomicUsize>) -> (Body, Self) {
        let state = Arc::new(Mutex::new(State {
            phase: Phase::Recording(body),
            kept: KeptMessages {
                messages: VecDeque::new(),
                bytes: 0,
                total_bytes: Arc::clone(total_bytes),
            },
        }));
        let reader = Reader {
            body: None,
            state: Arc::clone(&state),
        };
        (Body::stream(reader), Self(state))
    }

    /// Returns the stream from its beginning, if all messages that were read are still available. The first reader returns an error from
    /// then on.
    pub(super) fn rewind(self) -> Option<Body> {
        let mut state = lock(&self.0);
        let rest = match mem::replace(&mut state.phase, Phase::Closed) {
            Phase::Recording(body) => body,
            Phase::Complete => Body::empty(),
            released @ Phase::Released(_) => {
                state.phase = released;
                return None;
            }
            Phase::Closed => return None,
        };
        let messages = state.kept.take();
        drop(state);
        Some(Body::stream(Rewound { messages, rest }))
    }

    /// Returns all messages, if the stream has ended and none was given up.
    pub(super) fn whole(&self) -> Option<Body> {
        let state = lock(&self.0);
        matches!(state.phase, Phase::Complete).then(|| {
            Body::stream(Rewound {
                messages: state.kept.messages.clone(),
                rest: Body::empty(),
            })
        })
    }

    /// Stops keeping messages, because the call was answered. The reader takes over the stream.
    pub(super) fn release(self) {
        let mut state = lock(&self.0);
        state.phase = match mem::replace(&mut state.phase, Phase::Closed) {
            Phase::Recording(body) => Phase::Released(body),
            Phase::Complete => Phase::Released(Body::empty()),
            other => other,
        };
        let messages = state.kept.take();
        drop(state);
        drop(messages);
    }
}

/// The messages that were read.
struct KeptMessages {
    messages: VecDeque<Bytes>,
    bytes: usize,
    total_bytes: Arc<AtomicUsize>,
}

impl KeptMessages {
    /// Keeps `message`. Returns whether the limits allow it.
    fn keep(&mut self, message: &Bytes) -> bool {
        let bytes = message.len() + MESSAGE_OVERHEAD_BYTES;
        let fits = self.messages.is_empty() || self.bytes + bytes <= MAX_KEPT_BYTES;
        if !fits {
            return false;
        }
        let total_bytes = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.bytes += bytes;
        self.messages.push_back(message.clone());
        total_bytes <= MAX_KEPT_TOTAL_BYTES
    }

    fn take(&mut self) -> VecDeque<Bytes> {
        self.total_bytes
            .fetch_sub(mem::take(&mut self.bytes), Ordering::Relaxed);
        mem::take(&mut self.messages)
    }
}

impl Drop for KeptMessages {
    fn drop(&mut self) {
        self.take();
    }
}

struct Reader {
    /// The body, once messages are no longer kept.
    body: Option<Body>,
    state: Arc<Mutex<State>>,
}

impl BodyStream for Reader {
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        let this = self.get_mut();
        if let Some(body) = &mut this.body {
            return body.poll_next(cx);
        }
        let mut state = lock(&this.state);
        let State { phase, kept } = &mut *state;
        let body = match phase {
            Phase::Recording(body) => body,
            Phase::Complete => return Poll::Ready(None),
            Phase::Released(body) => {
                let body = mem::replace(body, Body::empty());
                *phase = Phase::Closed;
                drop(state);
                return this.body.insert(body).poll_next(cx);
            }
            Phase::Closed => {
                return Poll::Ready(Some(Err(Status::cancelled(
                    "the call was sent again, and the new attempt receives its requests",
                ))));
            }
        };
        let polled = body.poll_next(cx);
        match &polled {
            Poll::Pending => {}
            Poll::Ready(Some(Ok(message))) => {
                if !kept.keep(message)
                    && let Phase::Recording(body) = mem::replace(phase, Phase::Closed)
                {
                    this.body = Some(body);
                    kept.take();
                }
            }
            // An error of the request stream ends the call, on every transport.
            Poll::Ready(Some(Err(_))) => {
                *phase = Phase::Closed;
                kept.take();
            }
            Poll::Ready(None) => *phase = Phase::Complete,
        }
        polled
    }

    fn poll_batch(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        if let Some(body) = &mut self.body {
            return body.poll_batch(cx);
        }
        // Messages that may be replayed are kept one by one.
        self.poll_message(cx)
            .map(|message| message.map(|message| message.map(Batch::one)))
    }
}

/// The messages that were read, followed by the rest of the stream.
struct Rewound {
    messages: VecDeque<Bytes>,
    rest: Body,
}

impl BodyStream for Rewound {
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        let this = self.get_mut();
        match this.messages.pop_front() {
            Some(message) => Poll::Ready(Some(Ok(message))),
            None => this.rest.poll_next(cx),
        }
    }

    fn poll_batch(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        let this = self.get_mut();
        match this.messages.pop_front() {
            Some(message) => Poll::Ready(Some(Ok(Batch::one(message)))),
            None => this.rest.poll_batch(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    /// Request stream of these messages. The message `!` stands for an error.
    struct Messages(VecDeque<Bytes>);

    impl BodyStream for Messages {
        fn poll_message(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
            Poll::Ready(self.get_mut().0.pop_front().map(|message| {
                if message == "!" {
                    return Err(Status::aborted("as asked"));
                }
                Ok(message)
            }))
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
        buffer.release();
        assert_eq!(total_bytes.load(Ordering::Relaxed), 0);
        assert_eq!(rest(&mut body).await, messages[1..]);
    }

    #[tokio::test]
    async fn batches_are_preserved_when_nothing_is_kept() {
        /// Stream whose batches contain two messages each.
        struct Pairs;

        impl BodyStream for Pairs {
            fn poll_message(
                self: Pin<&mut Self>,
                _: &mut Context<'_>,
            ) -> Poll<Option<Result<Bytes>>> {
                Poll::Ready(Some(Ok(Bytes::from_static(b"alone"))))
            }

            fn poll_batch(
                self: Pin<&mut Self>,
                _: &mut Context<'_>,
            ) -> Poll<Option<Result<Batch>>> {
                Poll::Ready(Some(Ok(Batch::written(Bytes::from_static(&[1, 7, 0])))))
            }
        }

        async fn together(body: &mut Body) -> usize {
            let batch = poll_fn(|cx| body.poll_batch(cx)).await;
            batch.unwrap().unwrap().count()
        }

        let (mut body, buffer) = ReplayBuffer::record(Body::stream(Pairs), &Arc::default());
        assert_eq!(together(&mut body).await, 1);
        assert_eq!(together(&mut body).await, 1);
        let mut again = buffer.rewind().unwrap();
        let counts = [
            together(&mut again).await,
            together(&mut again).await,
            together(&mut again).await,
        ];
        assert_eq!(counts, [1, 1, 2]);

        let (mut body, buffer) = ReplayBuffer::record(Body::stream(Pairs), &Arc::default());
        buffer.release();
        assert_eq!(together(&mut body).await, 1, "it learns of it");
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
        let (sender, stream) = crate::Streaming::<String>::channel(1);
        drop(stream);
        drop(sender);
        struct Once(Option<std::task::Waker>, bool);
        impl BodyStream for Arc<Mutex<Once>> {
            fn poll_message(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
            ) -> Poll<Option<Result<Bytes>>> {
                let mut once = self.get_mut().lock().unwrap();
                if once.1 {
                    return Poll::Ready(None);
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
