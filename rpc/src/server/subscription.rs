//! [`Subscription`]: ends a response stream when its server shuts down.

use std::task::{Context, Poll};

use futures_util::{
    FutureExt as _,
    future::{Fuse, FusedFuture as _},
};

use crate::{
    call::{BoxFuture, Shutdown, Subscribed},
    message::{Result, Status},
};

/// State of a stream with [`until_shutdown`](crate::Streaming::until_shutdown).
pub(super) struct Subscription {
    shutdown: Fuse<BoxFuture<'static, ()>>,
    polls_left: u8,
}

impl Subscription {
    pub(super) fn new(shutdown: &Shutdown, transport: Option<&Subscribed>) -> Self {
        if let Some(transport) = transport {
            transport.0.get_or_init(|| shutdown.clone());
        }
        Self {
            shutdown: shutdown.clone().begun().boxed().fuse(),
            polls_left: LAST_POLLS,
        }
    }

    /// Polls the stream with `poll`, unless the shutdown ends it.
    pub(super) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<Option<Result<T>>>,
    ) -> Poll<Option<Result<T>>> {
        if !self.shutdown.is_terminated() && self.shutdown.poll_unpin(cx).is_pending() {
            return poll(cx);
        }
        if self.polls_left > 0
            && let Poll::Ready(next) = poll(cx)
        {
            self.polls_left -= 1;
            return Poll::Ready(next);
        }
        Poll::Ready(Some(Err(Status::unavailable(
            "the server is shutting down: call again to continue the stream",
        ))))
    }
}

/// Number of results that a stream may still return if they are ready: its last messages and its own
/// end. The limit ends streams that are always ready.
const LAST_POLLS: u8 = 4;
