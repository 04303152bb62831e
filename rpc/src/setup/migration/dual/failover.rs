//! [`Failover`]: sends a call over one side, and continues it over the other side.

use std::{mem, time::Duration};

use futures_util::future::OptionFuture;

use super::state::{ChannelState, Route};
use crate::{
    call::{
        Dispatch, Method, Response, Retrier, Wait,
        retry::{Policy, Replayable},
    },
    message::{Code, Result, Status},
    platform::Instant,
    setup::migration::{
        gate::{carried_by, revision},
        mode::Transport,
    },
};

/// The attempts of one call.
pub(super) struct Failover<'a, I: Dispatch, G: Dispatch> {
    state: &'a ChannelState<I, G>,
    /// Side and epoch of the current attempt.
    route: Route,
    method: Method,
    attempts: u32,
    /// Whether the call has left the first side because that side went silent.
    was_silent: bool,
    /// Whether the first side has given the call back unsent.
    was_rerouted: bool,
    /// Side of the next attempt, and the status that has caused it.
    next: Option<(Transport, Status)>,
    /// Side and status of the attempt before the current one.
    previous: Option<(Transport, Status)>,
    restart_time: Duration,
    /// Time at which both sides have first refused the call.
    refused_at: Option<Instant>,
}

impl<'a, I: Dispatch, G: Dispatch> Failover<'a, I, G> {
    pub(super) const fn new(
        state: &'a ChannelState<I, G>,
        route: Route,
        method: Method,
        restart_time: Duration,
    ) -> Self {
        Self {
            state,
            route,
            method,
            attempts: 0,
            was_silent: false,
            was_rerouted: false,
            next: None,
            previous: None,
            restart_time,
            refused_at: None,
        }
    }

    /// Returns the side of the second attempt.
    fn after_first(&self, status: &Status) -> Option<Transport> {
        let (state, side) = (self.state, self.route.first);
        let other = side.other();
        if self.was_silent {
            return Some(other);
        }
        if let Some(to) = carried_by(status) {
            return (to == other).then(|| self.follow(to));
        }
        self.report(status);
        match (status.code(), status.was_accepted()) {
            // The first side has at least answered.
            (Code::Unavailable, true) if state.is_away(other) => Some(side),
            (Code::Unavailable, _) => Some(other),
            // The server has another version. The server on the other side may know the method.
            (Code::Unimplemented, false) => state.is_up(other).then_some(other),
            _ => None,
        }
    }

    /// Returns the side of a further attempt. The service may move back while a redirected call is
    /// on its way to the other side.
    fn after_later(
        &self,
        (side, before): &(Transport, Status),
        status: &Status,
    ) -> Option<Transport> {
        let Some(to) = carried_by(status) else {
            self.report(status);
            return None;
        };
        let has_moved = revision(before).is_some_and(|it| revision(status) > Some(it));
        // The first side may only be slow, and it is the only one that carries the service.
        let was_abandoned = self.attempts == 2 && (self.was_silent || self.was_rerouted);
        (to == *side && (has_moved || was_abandoned) && self.attempts < MAX_ATTEMPTS)
            .then(|| self.follow(to))
    }

    /// Returns whether the call waits for a restart. Meanwhile, one side can be closed while the
    /// other redirects to it.
    fn may_be_restarting(&mut self, status: &Status) -> bool {
        status.code() == Code::Unavailable
            && !status.was_accepted()
            && self.refused_at.get_or_insert_with(Instant::now).elapsed() < self.restart_time
    }

    fn follow(&self, to: Transport) -> Transport {
        self.state.redirected(&self.method, to);
        to
    }

    /// Updates the state of the current side.
    fn report(&self, status: &Status) {
        let side = self.route.first;
        match (status.code(), status.was_accepted()) {
            (Code::Unavailable, true) => self.state.suspect(side),
            (Code::Unavailable, false) => self.state.refused(side, status, self.route.epoch),
            _ => {}
        }
    }
}

impl<I: Dispatch, G: Dispatch> Policy for Failover<'_, I, G> {
    async fn attempt(&mut self, kept: &mut Replayable<'_>) -> Result<Response> {
        let mut request = kept.copy();
        let state = self.state;
        self.attempts += 1;
        if self.refused_at.is_some() {
            // The back-off of a side must not outlast the wait for the restart.
            request.attempt.wait = Wait::Above;
        }
        if let Some((next, status)) = self.next.take() {
            let left = mem::replace(&mut self.route.first, next);
            state.counts[left.index()].moved();
            (self.previous, self.route.epoch) = (Some((left, status)), state.epoch());
        }
        let (side, is_first) = (self.route.first, self.attempts == 1);
        if is_first {
            request.attempt.reroute = state.reroute[side.index()].calls();
            if matches!(request.attempt.retrier, Retrier::Pool) {
                request.attempt.retrier = Retrier::OtherSide;
            }
        }
        let may_leave = is_first && self.method.descriptor().is_some_and(|it| it.idempotent);
        // Created before the call is sent, so that no notification is missed.
        let given_up = may_leave.then(|| state.given_up[side.index()].notified());
        let check = request.attempt.executions.watch();
        let mut is_answered = state.counts[side.index()].begin();
        let result = tokio::select! {
            biased;
            result = state.send(side, request) => result.map_err(check),
            Some(()) = OptionFuture::from(given_up) => {
                self.was_silent = true;
                return Err(Status::unavailable("it no longer answers"));
            }
        };
        self.was_rerouted |= is_first
            && result.as_ref().is_err_and(|it| !it.was_accepted())
            && state.reroute[side.index()].is_wanted();
        *is_answered = is_sign_of_life(&result);
        if is_first && result.is_ok() && self.route.retries_preferred {
            state.redirect_ended(&self.method, side);
        }
        result
    }

    async fn failed(&mut self, status: &Status) -> Option<Duration> {
        let next = match &self.previous {
            _ if status.is_wrong_codec() => None,
            None => self.after_first(status),
            Some(previous) => self.after_later(previous, status),
        };
        if next.is_none() && self.may_be_restarting(status) {
            let route = self.state.route(&self.method).await;
            *self = Self {
                refused_at: self.refused_at,
                ..Self::new(self.state, route, self.method.clone(), self.restart_time)
            };
            return Some(RESTART_PAUSE);
        }
        self.next = Some((next?, status.clone()));
        Some(Duration::ZERO)
    }

    fn give_up(&mut self, status: Status) -> Status {
        let (path, side) = (self.method.path(), self.route.first);
        let is_answer = |it: &Status| it.code() != Code::Unavailable;
        match self.previous.take() {
            None if self.was_silent => Status::unavailable(format!(
                "{path}: {side} no longer answers, and the call was not sent again over {}, because its request stream \
                 is too long, or a layer decides about its retries",
                side.other()
            )),
            None => status,
            Some((left, _)) if left == side || is_answer(&status) || status.is_wrong_codec() => {
                status
            }
            Some((_, before)) if is_answer(&before) => before,
            Some((left, before)) => Status::unavailable(format!(
                "{path} failed on both transports: over {left}: {}; over {side}: {}",
                before.message(),
                status.message()
            ))
            .with_source(status)
            .with_not_accepted(),
        }
    }
}

/// Returns whether the result proves that the peer is alive. Some statuses may also originate on this side of the connection, and prove
/// nothing.
fn is_sign_of_life(result: &Result<Response>) -> bool {
    match result {
        Ok(_) => true,
        Err(status) => {
            status.was_accepted()
                && !matches!(
                    status.code(),
                    Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
                )
        }
    }
}

/// Maximum number of attempts of a call whose service keeps moving.
const MAX_ATTEMPTS: u32 = 8;

/// Delay before a call that waits for a restart begins again.
const RESTART_PAUSE: Duration = Duration::from_millis(50);
