//! [`Lease`]: the use of a pooled connection by one call.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use super::{entry::Entry, slot::Next};
use crate::{
    call::{Connect, Refused},
    message::Status,
    platform::{Instant, timeout},
};

/// A connection that is in use by a call. The connection does not count as idle until the lease is dropped.
pub(super) struct Lease<C: Connect> {
    entry: Arc<Entry<C>>,
    attempt: u64,
    answered: bool,
    /// Whether the server has failed the call. `None` if the call was cancelled.
    pub(super) has_failed: Option<bool>,
    /// The beginning of a call that waits for the answer of its server.
    pub(super) waits_since: Option<Instant>,
    /// The deadline of such a call. A call that times out is cancelled by its caller.
    pub(super) deadline: Option<Instant>,
    is_stream: bool,
    pub(super) connection: C::Connection,
}

impl<C: Connect> Lease<C> {
    /// Counts the call, and returns whether the earlier streams leave room for it. An eighth of the
    /// places remains for the unary calls that are in flight. A new connection may not know its limit
    /// yet, so `at_most` is that of an earlier one.
    #[inline]
    pub(super) fn claim(&mut self, is_stream: bool, at_most: usize) -> bool {
        let streams = &self.entry.streams;
        self.is_stream = is_stream;
        let before = if is_stream {
            streams.fetch_add(1, Ordering::Relaxed)
        } else {
            streams.load(Ordering::Relaxed)
        };
        before == 0 || {
            let max = C::max_calls(&self.connection).min(at_most);
            before < max - max / 8
        }
    }

    /// Undoes [`claim`](Self::claim).
    #[inline]
    pub(super) fn unclaim(&mut self) {
        if std::mem::take(&mut self.is_stream) {
            self.entry.streams.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub(super) const fn entry(&self) -> &Arc<Entry<C>> {
        &self.entry
    }

    /// Records that the call was answered. The connection then counts as useful, even if the server closes it early.
    pub(super) const fn answered(&mut self) {
        self.answered = true;
    }

    /// Returns whether this is the first call to report the loss of its connection. All calls on a lost connection count as one failure.
    pub(super) fn is_first_lost(&self) -> bool {
        self.entry.lock().slot.count_loss(self.attempt)
    }

    /// Waits up to `limit` for the end of the connection. Returns whether the connection accepts no new calls. In that case, later calls
    /// use a new connection.
    pub(super) async fn is_over(&self, limit: Duration) -> bool {
        match timeout(limit, C::closed(&self.connection)).await {
            Ok(reason) => {
                self.entry.closed(self.attempt, reason);
                true
            }
            Err(_) => false,
        }
    }
}

impl<C: Connect> Drop for Lease<C> {
    fn drop(&mut self) {
        self.unclaim();
        let mut state = self.entry.lock();
        state
            .slot
            .release(self.attempt, self.answered, Instant::now);
        if self.has_failed.is_none() {
            state.health.suspect(Instant::now());
        }
        if self.attempt != state.slot.attempt() {
            return;
        }
        match (self.has_failed, self.waits_since) {
            _ if self.deadline.is_some_and(|it| Instant::now() >= it) => {
                state.health.ejection.end(true, Instant::now)
            }
            (Some(has_failed), _) => state.health.ejection.end(has_failed, Instant::now),
            (None, Some(since)) => state.health.ejection.given_up(since, Instant::now()),
            (None, _) => {}
        }
    }
}

/// Result of a request for a connection.
pub(super) enum Answer<C: Connect> {
    Call(Lease<C>),
    /// The caller must call [`dial`](Entry::dial) with this attempt number and then wait.
    Dial(u64),
    Wait,
    /// There is no connection at the moment, for the given reason.
    Refuse(Status),
}

impl<C: Connect> Entry<C> {
    /// Returns a lease of the connection, if the connection is open.
    pub(super) fn try_acquire(self: &Arc<Self>) -> Option<Lease<C>> {
        let mut state = self.lock();
        let connection = state.slot.try_acquire()?;
        state.health.ejection.begin(Instant::now);
        Some(self.lease(state.slot.attempt(), connection))
    }

    pub(super) fn acquire(self: &Arc<Self>, has_waited: bool) -> Answer<C> {
        let mut state = self.lock();
        match state.slot.acquire(Instant::now(), has_waited) {
            Next::Call(connection) => Answer::Call(self.lease(state.slot.attempt(), connection)),
            Next::Dial(attempt) => Answer::Dial(attempt),
            Next::Wait => Answer::Wait,
            Next::Refuse(reason) => Answer::Refuse(self.unreachable(&reason)),
        }
    }

    fn lease(self: &Arc<Self>, attempt: u64, connection: C::Connection) -> Lease<C> {
        Lease {
            entry: Arc::clone(self),
            attempt,
            answered: false,
            has_failed: None,
            waits_since: None,
            deadline: None,
            is_stream: false,
            connection,
        }
    }

    fn unreachable(&self, reason: &Status) -> Status {
        let (peer, mut why) = (format!("{:?}", self.peer), reason.message().to_owned());
        if !why.contains(&peer) {
            why = if Refused::is_source_of(reason) {
                format!("the server {peer} refuses this client: {why}")
            } else {
                format!("cannot reach {peer}: {why}")
            };
        }
        let code = reason.code().of_connection();
        if (code, &*why) == (reason.code(), reason.message()) {
            return reason.clone().with_not_accepted();
        }
        Status::new(code, why)
            .with_source(reason.clone())
            .with_not_accepted()
    }
}
