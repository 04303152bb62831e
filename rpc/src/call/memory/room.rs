//! [`Room`]: charges the responses that wait to be sent, and delays the handlers that would add to them.
//!
//! A large response counts from its creation until its transport drops it. It exists by then, so its charge cannot fail. The server
//! slows the caller instead: a handler begins only when there is room for what its method has returned recently.
//!
//! For example, responses may use 600 MiB, and a client asks for 150 responses of 8 MiB. A connection may use as much as remains free, so
//! 37 handlers begin. Each further one begins when a response has been sent. Methods with small responses never wait.
//!
//! If handlers without room turn out to have large responses, the others of their method are paused at their next `await`.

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
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Fuse, FusedFuture as _},
};

use super::{
    charge::guarded_bytes,
    outflow::{MethodSlot, Share},
    total::Allowance,
};
use crate::{
    message::Status,
    platform::{Sleep, sleep, text::LogLimiter, timeout, until},
};

impl Allowance {
    /// Returns what a handler of this method must wait for, if the method has had large responses.
    #[inline]
    pub(crate) fn room_for_response(self: &Arc<Self>, method: MethodSlot) -> Option<Box<Room>> {
        (self.expected(method).load(Relaxed) > 0).then(|| Room::new(self, method))
    }

    /// Returns what a handler without room must wait for, if such handlers have filled the share of the connection.
    #[inline]
    pub(crate) fn pause(self: &Arc<Self>, method: MethodSlot) -> Option<Box<Room>> {
        let bytes = self.expected(method).load(Relaxed) as usize;
        (bytes > 0 && !method.is_stream)
            .then(|| Room::after_pause(self, method, bytes))
            .flatten()
    }

    /// Charges a large response until it is dropped.
    pub(crate) fn queue(self: &Arc<Self>, method: MethodSlot, message: Bytes) -> Bytes {
        let bytes = u32::try_from(message.len()).unwrap_or(u32::MAX);
        self.expected(method).fetch_max(bytes, Relaxed);
        let queued = Queued::new(self, method, message.len());
        guarded_bytes(message, queued)
    }

    /// Completes when the responses of this connection must make way: its client has received next to nothing for [`UNREAD_TIME`], and
    /// the server is above its limit, cannot answer another client, or has paused handlers, which may hold locks.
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
                && (outflow.starved.load(Relaxed) > 0
                    || self.shares[0].paused.load(Relaxed) > 0
                    || outflow.bytes() > self.max_queued_bytes())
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
        let free = self.max_queued_bytes().saturating_sub(all);
        // Only the end of a response wakes a call that waits, so one of them is always allowed.
        (all == 0 || bytes == 0 || own + bytes <= free.min(self.free_bytes()))
            .then(|| Queued::new(self, method, bytes))
    }

    /// Completes when the client has stopped reading.
    async fn stalled(self: Arc<Self>, method: MethodSlot) {
        let sent = &self.share(method).sent;
        loop {
            let before = sent.load(Relaxed);
            sleep(RESERVED_TIME).await;
            if sent.load(Relaxed) == before {
                return;
            }
        }
    }

    async fn reserve(self: Arc<Self>, method: MethodSlot) -> Queued {
        static LOG: LogLimiter = LogLimiter::new();
        let (outflow, share) = (&self.total().outflow, self.share(method));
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
pub(crate) struct Queued {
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

    /// Lowers the expected size of the method to some eighths of it.
    fn expect_less(&self, eighths: u32) {
        let lower = |bytes: u32| {
            let lower = bytes / 8 * eighths;
            Some(if lower as usize > LARGE_RESPONSE_BYTES {
                lower
            } else {
                0
            })
        };
        let _ = self
            .allowance
            .expected(self.method)
            .try_update(Relaxed, Relaxed, lower);
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let (outflow, share) = (
            &self.allowance.total().outflow,
            self.allowance.share(self.method),
        );
        share.bytes.fetch_sub(self.bytes, Relaxed);
        share.sent.fetch_add(1, Relaxed);
        outflow.bytes.fetch_sub(self.bytes, Relaxed);
        outflow.on_sent.notify_waiters();
    }
}

/// The room for the first response of a call.
pub(crate) enum Room {
    /// The second future completes when the handler of a stream may begin without room. Only its first item then waits.
    Awaited(
        BoxFuture<'static, Queued>,
        Option<Fuse<BoxFuture<'static, ()>>>,
    ),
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
        let is_first = allowance.share(method).line.try_lock().is_ok();
        if is_first && let Some(queued) = allowance.try_reserve(method) {
            return Box::new(Self::reserved(queued));
        }
        // A client may open all of its streams before it reads any.
        let stalled = method
            .is_stream
            .then(|| Arc::clone(allowance).stalled(method).boxed().fuse());
        Box::new(Self::Awaited(
            Arc::clone(allowance).reserve(method).boxed(),
            stalled,
        ))
    }

    #[cold]
    fn after_pause(
        allowance: &Arc<Allowance>,
        method: MethodSlot,
        expected_bytes: usize,
    ) -> Option<Box<Self>> {
        let (share, all) = (allowance.share(method), allowance.total().outflow.bytes());
        // Handlers with room never take as much.
        if share.bytes.load(Relaxed)
            <= allowance.max_queued_bytes().saturating_sub(all) + 2 * expected_bytes
        {
            return None;
        }
        share.paused.fetch_add(1, Relaxed);
        let paused = DropGuard::new(Arc::clone(allowance), move |it| {
            _ = it.share(method).paused.fetch_sub(1, Relaxed)
        });
        let reserved = async move { Arc::clone(&paused).reserve(method).await };
        Some(Box::new(Self::Awaited(reserved.boxed(), None)))
    }

    const fn reserved(queued: Queued) -> Self {
        Self::Reserved(Reserved {
            queued,
            lapse: None,
        })
    }

    /// Returns whether the call has room for a large response, or waits for it.
    pub(crate) const fn is_claimed(&self) -> bool {
        match self {
            Self::Awaited(..) => true,
            Self::Reserved(reserved) => reserved.queued.bytes > 0,
            Self::Lapsed => false,
        }
    }

    /// Completes when the first response may be produced.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Self::Awaited(awaited, _) = self {
            *self = Self::reserved(ready!(awaited.poll_unpin(cx)));
        }
        Poll::Ready(())
    }

    /// Completes when the handler may run.
    pub(crate) fn poll_handler(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match (self.poll(cx), self) {
            (_, Self::Awaited(_, Some(stalled))) if stalled.is_terminated() => Poll::Ready(()),
            (_, Self::Awaited(_, Some(stalled))) => stalled.poll_unpin(cx),
            (polled, _) => polled,
        }
    }

    /// Records that the handler waits. It gives its room back after [`RESERVED_TIME`].
    pub(crate) fn on_wait(&mut self, cx: &mut Context<'_>) {
        if let Self::Reserved(Reserved { lapse, queued }) = self
            && lapse
                .get_or_insert_with(|| Box::pin(sleep(RESERVED_TIME)))
                .as_mut()
                .poll(cx)
                .is_ready()
        {
            // Otherwise one large response would let only a few idle calls of its method begin in each second.
            queued.expect_less(4);
            *self = Self::Lapsed;
        }
    }

    /// Records that the first response was small, so that a method stops waiting after some dozens of these.
    pub(crate) fn on_small_response(&self) {
        if let Self::Reserved(Reserved { queued, .. }) = self {
            queued.expect_less(7);
        }
    }
}

/// Size above which a response counts. The limits on calls bound the smaller ones.
pub(crate) const LARGE_RESPONSE_BYTES: usize = 16 * 1024;

/// Time for which a handler that waits keeps the room for its response.
const RESERVED_TIME: Duration = Duration::from_secs(1);

/// Time for which a client may read nothing although other clients need its memory.
const UNREAD_TIME: Duration = Duration::from_secs(5);

/// More than the pings and acknowledgements of [`UNREAD_TIME`].
const PROGRESS_BYTES: u64 = 8 * 1024;

const SETTINGS: &str = "`IrohServer::max_unread_bytes`, `GrpcServer::max_unread_bytes`, two thirds of `Router::max_inbound_bytes`, \
                        `--max-buffer-bytes` of a tunnel";
