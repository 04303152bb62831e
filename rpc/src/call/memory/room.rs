//! [`Room`]: charges the responses that wait to be sent, and delays the handlers that would add to them.
//!
//! A large response counts from its creation until its transport drops it. It exists by then, so its charge cannot fail. The server
//! slows the caller instead: a handler begins only when there is room for what its method has returned recently.
//!
//! For example, responses may use 600 MiB, and a client asks for 150 responses of 8 MiB. A connection may use as much as remains free, so
//! 37 handlers begin. Each further one begins when a response has been sent. Methods with small responses never wait.
//!
//! Nothing is known of a method before its first response. Only a few of its calls then begin at once, as *trials*.

use std::{
    mem::DropGuard,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::{
    charge::guarded_bytes,
    outflow::{MethodSlot, Share},
    total::Allowance,
};
use crate::{
    message::{MAX_MESSAGE_BYTES, Status},
    platform::{Sleep, sleep, text::LogLimiter, timeout, until},
};

impl Allowance {
    /// Returns what a handler of this method must wait for, unless the responses of the method are known to be small.
    #[inline]
    pub(crate) fn room_for_response(self: &Arc<Self>, method: MethodSlot) -> Option<Box<Room>> {
        (self.expected(method).load(Relaxed) > 0).then(|| Room::new(self, method))
    }

    /// Charges a large response until it is dropped.
    pub(crate) fn queue(self: &Arc<Self>, method: MethodSlot, message: Bytes) -> Bytes {
        let bytes = u32::try_from(message.len()).unwrap_or(u32::MAX);
        self.expected(method).fetch_max(bytes, Relaxed);
        let queued = Queued::new(self, method, message.len());
        guarded_bytes(message, queued)
    }

    /// Completes when the responses of this connection must make way: its client has received next to nothing for [`UNREAD_TIME`], and
    /// the server is above its limit or cannot answer another client.
    ///
    /// `sent_bytes` counts what the connection has sent, and `is_queued` tells whether the response in question still waits.
    pub(crate) async fn left_unread(
        &self,
        sent_bytes: impl Fn() -> u64,
        is_queued: impl Fn() -> bool,
    ) -> Status {
        static LOG: LogLimiter = LogLimiter::new();
        let outflow = &self.total().outflow;
        loop {
            let before = sent_bytes();
            sleep(UNREAD_TIME).await;
            if sent_bytes() < before + PROGRESS_BYTES
                && is_queued()
                && self.shares.iter().any(|it| it.bytes.load(Relaxed) > 0)
                && (outflow.starved.load(Relaxed) > 0 || outflow.bytes() > self.max_queued_bytes())
            {
                break;
            }
        }
        let status = Status::resource_exhausted(format!(
            "the response was discarded, because its client has read nothing for {UNREAD_TIME:?} while the server had no room: \
             responses share {} bytes ({SETTINGS})",
            self.max_queued_bytes()
        ));
        if let Some(left_out) = LOG.permit() {
            tracing::warn!(left_out, %status, "discarded a response");
        }
        status
    }

    #[inline]
    fn expected(&self, method: MethodSlot) -> &AtomicU32 {
        &self.total().outflow.expected_bytes[usize::from(method.index)]
    }

    fn share(&self, method: MethodSlot) -> &Share {
        &self.shares[usize::from(method.is_stream)]
    }

    /// Takes the room for a response, if as much remains free as the connection uses.
    fn try_reserve(self: &Arc<Self>, method: MethodSlot) -> Option<Queued> {
        let bytes = self.expected(method).load(Relaxed) as usize;
        let (all, own) = (
            self.total().outflow.bytes(),
            self.share(method).bytes.load(Relaxed),
        );
        if bytes <= LARGE_RESPONSE_BYTES {
            return (bytes == 0 || self.begin_trial(method)).then(|| Queued::new(self, method, 0));
        }
        let free = self.max_queued_bytes().saturating_sub(all);
        // Only the end of a response wakes a call that waits, so one of them is always allowed.
        (all == 0 || own + bytes <= free.min(self.free_bytes()))
            .then(|| Queued::new(self, method, bytes))
    }

    /// Counts a trial, unless the responses of the earlier ones could take a quarter of the room.
    fn begin_trial(&self, method: MethodSlot) -> bool {
        let trials =
            (self.max_queued_bytes() / 4 / MAX_MESSAGE_BYTES).clamp(1, LARGE_RESPONSE_BYTES - 1);
        let next = |number| {
            (1..=trials)
                .contains(&(number as usize))
                .then_some(number + 1)
        };
        self.expected(method)
            .try_update(Relaxed, Relaxed, next)
            .is_ok()
    }

    /// Waits for the first response of a method. If that takes long, its calls wait for other reasons, and may all begin.
    async fn until_known(&self, method: MethodSlot) {
        let (expected, on_sent) = (self.expected(method), &self.total().outflow.on_sent);
        let is_unknown = |bytes| (1..=LARGE_RESPONSE_BYTES).contains(&(bytes as usize));
        let known = until(on_sent, || {
            (!is_unknown(expected.load(Relaxed))).then_some(())
        });
        if timeout(TRIAL_TIME, known).await.is_err() {
            let _ = expected.try_update(Relaxed, Relaxed, |bytes| is_unknown(bytes).then_some(0));
        }
    }

    async fn reserve(self: Arc<Self>, method: MethodSlot) -> Queued {
        static LOG: LogLimiter = LogLimiter::new();
        let (outflow, share) = (&self.total().outflow, self.share(method));
        self.until_known(method).await;
        if self.expected(method).load(Relaxed) == 0 {
            return Queued::new(&self, method, 0);
        }
        let _first = share.line.lock().await;
        let mut starved = None;
        loop {
            let reserved = until(&outflow.on_sent, || {
                if self.shares.iter().all(|it| it.bytes.load(Relaxed) == 0) {
                    starved.get_or_insert_with(|| {
                        outflow.starved.fetch_add(1, Relaxed);
                        DropGuard::new((), |()| _ = outflow.starved.fetch_sub(1, Relaxed))
                    });
                }
                self.try_reserve(method)
            });
            if let Ok(reserved) = timeout(UNREAD_TIME, reserved).await {
                return reserved;
            }
            if let Some(left_out) = LOG.permit() {
                tracing::warn!(
                    own_bytes = share.bytes.load(Relaxed),
                    all_bytes = outflow.bytes(),
                    settings = SETTINGS,
                    left_out,
                    "calls wait, because earlier responses have not been read"
                );
            }
        }
    }
}

/// Bytes of responses that count until this value is dropped.
struct Queued {
    allowance: Arc<Allowance>,
    method: MethodSlot,
    bytes: usize,
}

impl Queued {
    fn new(allowance: &Arc<Allowance>, method: MethodSlot, bytes: usize) -> Self {
        allowance.share(method).bytes.fetch_add(bytes, Relaxed);
        allowance.total().outflow.bytes.fetch_add(bytes, Relaxed);
        Self {
            allowance: Arc::clone(allowance),
            method,
            bytes,
        }
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let (outflow, share) = (
            &self.allowance.total().outflow,
            self.allowance.share(self.method),
        );
        share.bytes.fetch_sub(self.bytes, Relaxed);
        outflow.bytes.fetch_sub(self.bytes, Relaxed);
        outflow.on_sent.notify_waiters();
    }
}

/// The room for the first response of a call.
pub(crate) enum Room {
    Awaited(BoxFuture<'static, Reserved>),
    Reserved(Reserved),
    /// The handler has taken long, and may not answer for hours.
    Lapsed,
}

pub(crate) struct Reserved {
    queued: Queued,
    lapse: Option<Pin<Box<Sleep>>>,
}

impl Room {
    #[cold]
    fn new(allowance: &Arc<Allowance>, method: MethodSlot) -> Box<Self> {
        let reserved = |queued| Reserved {
            queued,
            lapse: None,
        };
        let is_large = allowance.expected(method).load(Relaxed) as usize > LARGE_RESPONSE_BYTES;
        let is_first = !is_large || allowance.share(method).line.try_lock().is_ok();
        Box::new(
            match is_first.then(|| allowance.try_reserve(method)).flatten() {
                Some(queued) => Self::Reserved(reserved(queued)),
                None => {
                    let queued = Arc::clone(allowance).reserve(method);
                    Self::Awaited(Box::pin(async move { reserved(queued.await) }))
                }
            },
        )
    }

    /// Completes when the handler may begin.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Self::Awaited(awaited) = self {
            *self = Self::Reserved(ready!(awaited.as_mut().poll(cx)));
        }
        Poll::Ready(())
    }

    /// Records that the handler waits. It gives its room back after [`RESERVED_TIME`].
    pub(crate) fn on_wait(&mut self, cx: &mut Context<'_>) {
        if let Self::Reserved(Reserved { lapse, .. }) = self
            && lapse
                .get_or_insert_with(|| Box::pin(sleep(RESERVED_TIME)))
                .as_mut()
                .poll(cx)
                .is_ready()
        {
            *self = Self::Lapsed;
        }
    }

    /// Records that the first response was small, so that a method stops waiting after some dozens of these.
    pub(crate) fn on_small_response(&self) {
        if let Self::Reserved(Reserved { queued, .. }) = self {
            let expected = queued.allowance.expected(queued.method);
            let lower = expected.load(Relaxed) / 8 * 7;
            let is_large = lower as usize > LARGE_RESPONSE_BYTES;
            expected.store(if is_large { lower } else { 0 }, Relaxed);
        }
    }
}

/// Size above which a response counts. The limits on calls bound the smaller ones.
pub(crate) const LARGE_RESPONSE_BYTES: usize = 16 * 1024;

/// Time for which a handler that waits keeps the room for its response.
const RESERVED_TIME: Duration = Duration::from_secs(1);

/// Time for which calls wait for the first response of their method.
const TRIAL_TIME: Duration = Duration::from_millis(100);

/// Time for which a client may read nothing although other clients need its memory.
const UNREAD_TIME: Duration = Duration::from_secs(5);

/// More than the pings and acknowledgements of [`UNREAD_TIME`].
const PROGRESS_BYTES: u64 = 8 * 1024;

const SETTINGS: &str = "`IrohServer::max_unread_bytes`, `GrpcServer::max_unread_bytes`, two thirds of `Router::max_inbound_bytes`, \
                        `--max-buffer-bytes` of a tunnel";
