//! [`DualChannel`]: one channel over two transports. This file sends calls, and continues them over the other side where that is safe. The
//! module `switch` selects the side.

use std::{fmt, future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use futures_util::TryFutureExt as _;
use tokio::{sync::futures::Notified, time::sleep};

use super::{
    config::DualConfig,
    counts::DualStats,
    state::{ChannelState, Route},
};
use crate::{
    call::{Codec, Kept, Request, Response},
    code::Code,
    dispatch::{BoxFuture, Channel, Dispatch},
    method::{MethodDescriptor, ServiceDescriptor},
    retry::{Pushback, is_in_time},
    runner::{
        Carry, Migration, MigrationStrategy, Prefer, Transport,
        gate::{carried_by, revision},
    },
    status::{Result, Status},
};

/// Maximum number of attempts of a call whose service keeps moving.
const MAX_ATTEMPTS: u32 = 8;

/// One channel over two transports. Calls use the preferred transport, and the other one while the preferred transport is away.
///
/// The [module documentation](super::super) describes when the channel switches, and when it returns.
///
/// A call continues over the other side only if this is safe: if it is certain that the first side did not process the call, or if the
/// method is idempotent. A request stream is then sent again from its beginning, for which up to [`MAX_KEPT_BYTES`] of it are kept. Any
/// other call that is lost ends with `UNAVAILABLE`. The deadline of a call applies to all its attempts together.
///
/// The channel follows a service that a server has moved; see [`MigrationStrategy`]. A call is sent at most twice, unless the server moves
/// the service again between two attempts. The call then follows the service, in up to eight attempts.
///
/// Calls are encoded so that both sides can carry them: in postcard if both sides support it, and in protobuf otherwise.
///
/// While the channel is in use, it sends gRPC health checks to both sides, without credentials. Clones share the same channel.
///
/// [`MAX_KEPT_BYTES`]: super::MAX_KEPT_BYTES
///
/// ```
/// use blixard_rpc::{Channel, Memory, Router, runner::DualChannel};
///
/// # async fn example(iroh: Channel, grpc: Channel) {
/// let channel = DualChannel::new(iroh, grpc); // a pooled channel each, for any number of clients
/// println!("{} calls over iroh, {} over gRPC", channel.stats().iroh.calls, channel.stats().grpc.calls);
/// # }
/// ```
pub struct DualChannel<I: Dispatch = Channel, G: Dispatch = Channel> {
    shared: Arc<ChannelState<I, G>>,
    _monitor: Arc<MonitorGuard<I, G>>,
}

/// Stops the monitor task when the last clone of the channel is dropped. The sides are dropped with it.
struct MonitorGuard<I: Dispatch, G: Dispatch>(Arc<ChannelState<I, G>>);

impl<I: Dispatch, G: Dispatch> Drop for MonitorGuard<I, G> {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl<I: Dispatch, G: Dispatch> DualChannel<I, G> {
    /// Creates a channel that prefers `iroh`.
    pub fn new(iroh: I, grpc: G) -> Self {
        Self::with_config(iroh, grpc, DualConfig::default(), Migration::default())
    }

    /// Creates a channel with the given preference.
    pub fn preferring(prefer: Prefer, iroh: I, grpc: G) -> Self {
        let strategy = MigrationStrategy::new(Carry::Both(prefer));
        Self::with_config(iroh, grpc, DualConfig::default(), Migration::new(strategy))
    }

    /// Creates a channel that takes the preference for each service from `migration`, at the time of each call.
    pub fn with_config(iroh: I, grpc: G, config: DualConfig, migration: Migration) -> Self {
        let shared = ChannelState::new(iroh, grpc, config, migration);
        let monitor = Arc::new(MonitorGuard(Arc::clone(&shared)));
        Self {
            shared,
            _monitor: monitor,
        }
    }

    /// Returns the statistics of the channel and of its two sides.
    #[must_use]
    pub fn stats(&self) -> DualStats {
        self.shared.stats()
    }

    /// Returns the migration that determines the preferred side. It can be changed at any time.
    #[must_use]
    pub fn migration(&self) -> &Migration {
        &self.shared.migration
    }

    /// Returns the side over iroh.
    #[must_use]
    pub fn iroh(&self) -> &I {
        &self.shared.iroh
    }

    /// Returns the side over gRPC.
    #[must_use]
    pub fn grpc(&self) -> &G {
        &self.shared.grpc
    }
}

impl<I: Dispatch, G: Dispatch> Dispatch for DualChannel<I, G> {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        let shared = &*self.shared;
        let route = shared.route(&request.method).await;
        let is_idempotent = request
            .method
            .descriptor()
            .is_some_and(|method| method.idempotent);
        let kept = Kept::of(&mut request, &shared.kept_bytes);
        request.recall = Some(Arc::clone(&shared.recall[route.first.index()]));
        // Created before the call is sent, so that no notification is missed.
        let given_up = is_idempotent.then(|| shared.given_up[route.first.index()].notified());
        match shared.attempt(route.first, request, given_up).await {
            Attempt::Ended(Ok(response)) => {
                if route.retries_preferred {
                    shared.redirect_ended(&kept.head().method, route.first);
                }
                kept.stop();
                Ok(response)
            }
            Attempt::Ended(Err(status)) => {
                if shared.may_fail_over(&route, kept.head(), &status) {
                    // Boxed, so that successful calls do not pay for the size of this future.
                    Box::pin(shared.fail_over(route.first, kept, Some(status))).await
                } else {
                    Err(status)
                }
            }
            Attempt::GivenUp => Box::pin(shared.fail_over(route.first, kept, None)).await,
        }
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let (iroh, grpc) =
                tokio::join!(self.iroh().close_channel(), self.grpc().close_channel());
            iroh.and(grpc)
        })
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        // The request cannot be encoded again when it continues over the other side, so that its encoding must suit both sides.
        match self.shared.grpc.codec(service) {
            Codec::Protobuf => Codec::Protobuf,
            Codec::Postcard => self.shared.iroh.codec(service),
        }
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        let ChannelState { iroh, grpc, .. } = &*self.shared;
        iroh.resolve(path).or_else(|| grpc.resolve(path))
    }
}

impl<I: Dispatch, G: Dispatch> Clone for DualChannel<I, G> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            _monitor: Arc::clone(&self._monitor),
        }
    }
}

impl<I: Dispatch, G: Dispatch> fmt::Debug for DualChannel<I, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DualChannel")
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}

/// Outcome of a call on one side.
enum Attempt {
    Ended(Result<Response>),
    /// The side went silent, and the call may continue over the other side.
    GivenUp,
}

impl<I: Dispatch, G: Dispatch> ChannelState<I, G> {
    /// Sends a call over one side. Waits until the call is answered, or until `given_up` is notified.
    async fn attempt(
        &self,
        side: Transport,
        mut request: Request,
        given_up: Option<Notified<'_>>,
    ) -> Attempt {
        let is_oneway = request.is_oneway();
        let mut waiting = self.counts[side.index()].begin();
        let check = request.executions.watch();
        let mut sent = pin!(self.send(side, request).map_err(check));
        let attempt = match given_up {
            None => Attempt::Ended(sent.await),
            Some(given_up) => {
                let mut given_up = pin!(given_up);
                poll_fn(|cx| match sent.as_mut().poll(cx) {
                    Poll::Ready(result) => Poll::Ready(Attempt::Ended(result)),
                    Poll::Pending => given_up.as_mut().poll(cx).map(|()| Attempt::GivenUp),
                })
                .await
            }
        };
        if let Attempt::Ended(result) = &attempt
            && is_sign_of_life(result, is_oneway)
        {
            waiting.answered();
        }
        attempt
    }

    /// Returns whether a call that failed with `status` on the first side may be sent over the other side. Also updates the state of the
    /// first side.
    fn may_fail_over(&self, route: &Route, head: &Request, status: &Status) -> bool {
        let (first, other) = (route.first, route.first.other());
        let is_safe = if status.is_wrong_codec() {
            // The request is encoded in a codec that the peer does not accept. Only the client that encoded the request can correct this.
            false
        } else if let Some(to) = carried_by(status) {
            if to == other {
                self.redirected(&head.method, to);
            }
            to == other
        } else {
            let is_idempotent = head
                .method
                .descriptor()
                .is_some_and(|method| method.idempotent);
            match (status.code(), status.was_accepted()) {
                (Code::Unavailable, false) => {
                    self.refused(first, status, route.epoch);
                    true
                }
                (Code::Unavailable, true) => {
                    self.suspect(first);
                    is_idempotent && Pushback::of(status) != Some(Pushback::Never)
                }
                // The server has another version. The server on the other side may know the method.
                (Code::Unimplemented, false) => self.is_up(other),
                _ => false,
            }
        };
        is_safe && is_in_time(head.deadline, Duration::ZERO)
    }

    /// Sends a call again that the side `first` has not completed. `failed` is the status of that attempt, or `None` if the side went
    /// silent.
    async fn fail_over(
        &self,
        mut first: Transport,
        mut kept: Kept,
        mut failed: Option<Status>,
    ) -> Result<Response> {
        let (method, deadline) = (kept.head().method.clone(), kept.head().deadline);
        let path = method.path();
        // If the first side has answered and the other side is away, the call is sent to the first side again.
        let was_accepted = failed.as_ref().is_some_and(Status::was_accepted);
        let mut other = if was_accepted && self.is_away(first.other()) {
            first
        } else {
            first.other()
        };
        if let Some(status) = &failed
            && let Some(Pushback::After(delay)) = Pushback::of(status)
        {
            if !is_in_time(deadline, delay) {
                return Err(status.clone());
            }
            sleep(delay).await;
        }
        let mut attempts = 1;
        let (second, epoch) = loop {
            let Some(mut request) = kept.again() else {
                return Err(failed.unwrap_or_else(|| {
                    Status::unavailable(format!("{path}: {first} no longer answers, and the request stream is too long to be sent again over {other}"))
                }));
            };
            attempts += 1;
            self.counts[first.index()].moved();
            tracing::debug!(path, from = first.name(), to = other.name(), reason = ?failed, "a call continues over the other transport");
            let epoch = self.epoch();
            // The service may move to the first side while a redirected call is on its way to the other side.
            let first_revision = failed.as_ref().and_then(revision);
            let may_return = first_revision.is_some() && attempts < MAX_ATTEMPTS;
            let for_return = may_return.then(|| Kept::of(&mut request, &self.kept_bytes));
            let second = match self.attempt(other, request, None).await {
                Attempt::Ended(Ok(response)) => {
                    if let Some(kept) = for_return {
                        kept.stop();
                    }
                    return Ok(response);
                }
                Attempt::Ended(Err(second)) => second,
                Attempt::GivenUp => unreachable!("only an attempt with `given_up` is given up"),
            };
            let has_moved =
                carried_by(&second) == Some(first) && revision(&second) > first_revision;
            match for_return {
                Some(again) if has_moved && is_in_time(deadline, Duration::ZERO) => kept = again,
                _ => break (second, epoch),
            }
            self.redirected(&method, first);
            (first, other, failed) = (other, first, Some(second));
        };
        if second.code() == Code::Unavailable && carried_by(&second).is_none() {
            if second.was_accepted() {
                self.suspect(other);
            } else {
                self.refused(other, &second, epoch);
            }
        }
        if other == first {
            return Err(second.with_accepted());
        }
        Err(combined_status(path, first, failed, second))
    }
}

/// Returns whether the result proves that the peer is alive. Some statuses may also originate on this side of the connection, and prove
/// nothing.
fn is_sign_of_life(result: &Result<Response>, is_oneway: bool) -> bool {
    match result {
        Ok(_) => !is_oneway,
        Err(status) => {
            status.was_accepted()
                && !matches!(
                    status.code(),
                    Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
                )
        }
    }
}

/// Returns the status of a call that failed on both sides.
fn combined_status(
    path: &str,
    first_side: Transport,
    first: Option<Status>,
    second: Status,
) -> Status {
    let was_accepted = second.was_accepted() || first.as_ref().is_none_or(Status::was_accepted);
    if second.code() != Code::Unavailable || second.is_wrong_codec() {
        return if was_accepted {
            second.with_accepted()
        } else {
            second
        };
    }
    let first_says = match first {
        // This status is an answer, while the other side has not answered.
        Some(first) if first.code() != Code::Unavailable => {
            return if was_accepted {
                first.with_accepted()
            } else {
                first
            };
        }
        Some(first) => first.message().to_owned(),
        None => "it no longer answers".to_owned(),
    };
    let status = Status::unavailable(format!(
        "{path} failed on both transports: over {first_side}: {first_says}; over {}: {}",
        first_side.other(),
        second.message()
    ))
    .with_source(second);
    if was_accepted {
        status
    } else {
        status.with_not_accepted()
    }
}
