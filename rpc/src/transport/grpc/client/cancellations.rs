//! [`Cancellations`]: keeps a client from looking like a flood of resets.
//!
//! A cancelled call frees its place at once. While a server does not read, the resets of any number of calls could therefore pile up in
//! front of it, and it would close the connection when it reads them. Before that limit, the client sends a probe, and new calls wait for
//! the answer. The server has then seen all earlier calls. A PING would not prove that, because `h2` answers it before it hands them over.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use futures_util::{FutureExt as _, future::Shared};

use crate::{call::BoxFuture, platform::lock, transport::grpc::http2::MIN_UNSEEN_CANCELLED};

/// The calls of a connection that were cancelled before their response began, and that the server may not have seen.
#[derive(Default)]
pub(super) struct Cancellations {
    unseen: Arc<AtomicUsize>,
    /// The probe in flight. It outlives the calls that wait for it, and ends with the connection.
    probe: Mutex<Option<Shared<BoxFuture<'static, ()>>>>,
}

impl Cancellations {
    pub(super) fn counter(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.unseen)
    }

    /// Returns whether a new call must wait for a probe. `in_flight` returns the number of calls that may still be
    /// cancelled, and the limit of the server for them.
    #[inline]
    pub(super) fn are_too_many(&self, in_flight: impl FnOnce() -> (usize, usize)) -> bool {
        let unseen = self.unseen.load(SeqCst);
        unseen > 0 && {
            let (in_flight, max_calls) = in_flight();
            unseen >= MIN_UNSEEN_CANCELLED / 2
                || unseen + in_flight > MIN_UNSEEN_CANCELLED.max(max_calls)
        }
    }

    /// Waits for the probe in flight, or for a new one that `send` makes.
    pub(super) async fn confirm<F: Future + Send + 'static>(&self, send: impl FnOnce() -> F) {
        let probe = {
            let mut probe = lock(&self.probe);
            probe.take_if(|probe| probe.peek().is_some());
            let begin = || {
                let (unseen, answer) = (self.counter(), send());
                let seen = unseen.load(SeqCst);
                answer
                    .map(move |_| _ = unseen.fetch_sub(seen, SeqCst))
                    .boxed()
                    .shared()
            };
            probe.get_or_insert_with(begin).clone()
        };
        probe.await;
    }
}
