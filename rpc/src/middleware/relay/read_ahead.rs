//! [`ReadAhead`]: recognizes bodies with a single message, which transports send much faster than streams.

use std::{
    fmt,
    future::poll_fn,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use super::stream::Forwarded;
use crate::{
    call::{Body, Method},
    platform::{Instant, timeout_at},
};

/// Reads the beginning of the bodies in one direction.
///
/// The headers, the message and the end of a unary call often arrive in separate packets. A stream may instead wait for the other side. The
/// relay therefore waits only briefly, and only for methods whose last body has ended that soon. A wrong guess costs only time.
#[derive(Clone)]
pub(super) struct ReadAhead {
    /// Indexed by a hash of the path, so that peers cannot grow the table.
    is_slow: Arc<[AtomicBool; SLOTS]>,
}

pub(super) enum Arrived {
    Whole(Body),
    Part(Forwarded),
}

impl ReadAhead {
    pub(super) async fn read(&self, method: &Method, mut body: Body) -> Arrived {
        if !body.is_stream() {
            return Arrived::Whole(body);
        }
        let slot =
            || BuildHasherDefault::<DefaultHasher>::new().hash_one(method.path()) as usize % SLOTS;
        let (mut first, until) = (None, Instant::now() + MAX_WAIT);
        let second = loop {
            let next = match poll_fn(|cx| Poll::Ready(body.poll_next(cx))).await {
                Poll::Ready(next) => next,
                Poll::Pending if self.is_slow[slot()].load(Relaxed) => break None,
                Poll::Pending => match timeout_at(until, body.next()).await {
                    Ok(next) => next,
                    Err(_) => {
                        self.is_slow[slot()].store(true, Relaxed);
                        break None;
                    }
                },
            };
            match next {
                Some(Ok(message)) if first.is_none() => first = Some(message),
                Some(second) => break Some(second),
                None => {
                    return Arrived::Whole(
                        first
                            .map_or_else(Body::empty, Body::one)
                            .with_trailers(body.take_trailers()),
                    );
                }
            }
        };
        let (is_slow, slot) = (Arc::clone(&self.is_slow), slot());
        let on_end = move || is_slow[slot].store(Instant::now() > until, Relaxed);
        Arrived::Part(Forwarded::new(
            first.map(Ok).into_iter().chain(second).collect(),
            body,
            on_end,
        ))
    }
}

impl Default for ReadAhead {
    fn default() -> Self {
        Self {
            is_slow: Arc::new([const { AtomicBool::new(false) }; SLOTS]),
        }
    }
}

impl fmt::Debug for ReadAhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadAhead").finish_non_exhaustive()
    }
}

const SLOTS: usize = 4096;
const MAX_WAIT: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use std::{pin::Pin, task::Context};

    use bytes::Bytes;
    use tokio::{sync::mpsc, time::sleep};

    use super::*;
    use crate::{
        call::{Amount, BodyStream, Part},
        message::Result,
    };

    struct Late(mpsc::Receiver<Result<Bytes>>);

    impl BodyStream for Late {
        fn poll_part(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            _: Amount,
        ) -> Poll<Result<Part>> {
            self.0.poll_recv(cx).map(Part::of)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_relay_waits_only_if_the_last_body_was_quick() {
        let (ahead, method) = (ReadAhead::default(), Method::Path("/a.B/C".into()));
        for (delay_ms, waited_ms, is_whole) in [
            (2, 2, true),
            (50, 5, false),
            (50, 0, false),
            (2, 0, false),
            (2, 2, true),
        ] {
            let ((sender, messages), begin) = (mpsc::channel(1), Instant::now());
            tokio::spawn(async move {
                sleep(Duration::from_millis(delay_ms)).await;
                sender.send(Ok("one".into())).await
            });
            let mut body = match ahead.read(&method, Body::stream(Late(messages))).await {
                Arrived::Whole(body) => body,
                Arrived::Part(stream) => Body::stream(stream),
            };
            assert_eq!(
                (begin.elapsed().as_millis(), !body.is_stream()),
                (waited_ms, is_whole)
            );
            assert_eq!(body.next().await.unwrap().unwrap(), "one");
            assert!(body.next().await.is_none());
        }
    }
}
