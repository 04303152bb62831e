//! Permits for concurrent calls on a connection.

use std::{
    mem,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::sync::SemaphorePermit;

use super::{duplex::STALL_TIMEOUT, state::State};
use crate::{
    call::Method,
    message::{Priority, Result, Status},
    platform::sleep,
    transport::link::{
        io::Link,
        lane::Wake,
        limits::{DEFAULT_MAX_CALLS, MAX_CREDIT_BYTES, ONEWAY_SHARES},
        ping::{KEEP_ALIVE_ID, put_ping},
    },
};

/// Interval at which a small call that waits for a permit checks the reserve.
const RESERVE_INTERVAL: Duration = Duration::from_millis(100);

/// Permission for one call to be in flight. Dropping the permit lets another call begin.
pub(super) struct Permit<'a, L: Link>(&'a Arc<State<L>>, Share, OnewayShares);

/// The part that a call takes of what one-way calls may have in flight. Other calls take none.
#[derive(Clone, Copy, Default)]
pub(super) struct OnewayShares(u32);

impl OnewayShares {
    /// Returns the shares of a one-way call that has these bytes on its lane.
    ///
    /// Such calls wait in the server for their predecessors. They get three quarters of the places, so that other calls go on, and their
    /// messages get the server's credit.
    pub(super) fn of<L: Link>(state: &State<L>, lane_bytes: usize) -> Self {
        // A call that begins before the hello keeps its shares.
        let places = state
            .services()
            .map_or(DEFAULT_MAX_CALLS as usize, |_| state.places.limit())
            as u64;
        let all = u64::from(ONEWAY_SHARES);
        let credit_bytes = state.credit.announced_bytes().unwrap_or(MAX_CREDIT_BYTES) as u64;
        let shares =
            (all / (places - places / 4).max(1)).max(all * lane_bytes as u64 / credit_bytes);
        Self(shares.min(all) as u32)
    }
}

/// Limit under which a permit was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Share {
    /// The limit on calls.
    Common,
    /// The limit on calls. A stream holds the place until it is read completely, and is counted for the reserve.
    Stream,
    /// The reserve for small calls.
    Reserved,
    /// The places for nested calls.
    Nested,
}

impl<'a, L: Link> Permit<'a, L> {
    /// Returns a permit if one is available immediately. Only small calls may use the reserve.
    pub(super) fn try_acquire(
        state: &'a Arc<State<L>>,
        priority: Priority,
        is_small: bool,
        shares: OnewayShares,
    ) -> Option<Self> {
        let taken = match shares.0 {
            0 => None,
            shares => Some(state.oneway_shares.try_acquire_many(shares).ok()?),
        };
        let has_place = match priority {
            Priority::Critical => state.places.try_enter_first(),
            _ => state.places.try_enter(),
        };
        if has_place {
            return Some(Self::new(state, Share::Common).with(taken));
        }
        let is_reserved = is_small && state.reserve.try_enter(state.places.limit());
        is_reserved.then(|| Self::new(state, Share::Reserved))
    }

    /// Waits for a permit. Only small calls may use the reserve.
    ///
    /// # Errors
    /// The status of the connection, not accepted, if the connection is closed. `RESOURCE_EXHAUSTED`
    /// if the call may be part of a deadlock.
    pub(super) async fn acquire(
        state: &'a Arc<State<L>>,
        is_small: bool,
        is_nested: bool,
        shares: OnewayShares,
    ) -> Result<Self> {
        let Some(duplex) = &state.duplex else {
            return Self::wait(state, is_small, shares).await;
        };
        let ping = || {
            for lane in state
                .outboxes()
                .iter()
                .filter(|it| it.takes_calls())
                .take(1)
            {
                lane.put(Wake::Now, |out| put_ping(out, KEEP_ALIVE_ID));
            }
        };
        let permit = tokio::select! {
            biased;
            permit = Self::wait(state, is_small, shares) => permit?,
            Ok(()) = duplex.nested.enter(), if is_nested => Self::new(state, Share::Nested),
            () = duplex.stalled(is_nested, &state.link, ping) => return Err(deadlock_status(state)),
        };
        if permit.1 != Share::Reserved {
            duplex.grants[usize::from(permit.1 == Share::Nested)].fetch_add(1, Ordering::Relaxed);
        }
        Ok(permit)
    }

    async fn wait(state: &'a Arc<State<L>>, is_small: bool, shares: OnewayShares) -> Result<Self> {
        // The semaphore is closed only together with the places.
        let taken = match shares.0 {
            0 => None,
            shares => state.oneway_shares.acquire_many(shares).await.ok(),
        };
        let mut entered = pin!(state.places.enter());
        let is_reserved = async {
            while !state.reserve.try_enter(state.places.limit()) {
                sleep(RESERVE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            entered = &mut entered => match entered {
                Ok(()) => Ok(Self::new(state, Share::Common).with(taken)),
                Err(_) => Err(state.closed_status().with_not_accepted()),
            },
            () = is_reserved, if is_small => Ok(Self::new(state, Share::Reserved)),
        }
    }

    fn new(state: &'a Arc<State<L>>, place: Share) -> Self {
        state.liveness.on_call();
        Self(state, place, OnewayShares::default())
    }

    #[inline]
    fn with(mut self, shares: Option<SemaphorePermit<'_>>) -> Self {
        if let Some(shares) = shares {
            self.2 = OnewayShares(shares.num_permits() as u32);
            shares.forget();
        }
        self
    }

    /// Records that a stream holds the place.
    pub(super) fn count_as_stream(&mut self) {
        if self.1 == Share::Common {
            self.1 = Share::Stream;
            self.0.reserve.stream_begins();
        }
    }

    /// Converts the permit for a stream, which can outlive the future of its call.
    pub(super) fn into_owned(mut self) -> OwnedPermit<L> {
        self.count_as_stream();
        let owned = OwnedPermit(Arc::clone(self.0), self.1, self.2);
        mem::forget(self);
        owned
    }
}

impl<L: Link> Drop for Permit<'_, L> {
    fn drop(&mut self) {
        release(self.0, self.1, self.2);
    }
}

/// [`Permit`] without a borrow.
pub(super) struct OwnedPermit<L: Link>(Arc<State<L>>, Share, OnewayShares);

impl<L: Link> Drop for OwnedPermit<L> {
    fn drop(&mut self) {
        release(&self.0, self.1, self.2);
    }
}

fn release<L: Link>(state: &State<L>, place: Share, shares: OnewayShares) {
    match place {
        Share::Common => state.places.leave(),
        Share::Stream => {
            state.reserve.stream_ends();
            state.places.leave();
        }
        Share::Reserved => state.reserve.leave(),
        Share::Nested => state.duplex.iter().for_each(|it| it.nested.leave()),
    }
    if shares.0 > 0 {
        state.oneway_shares.add_permits(shares.0 as usize);
    }
    if let Some(duplex) = &state.duplex
        && !state.is_busy()
    {
        duplex.served.on_own_calls_ended.notify_one();
    }
}

/// Returns the status of a call that received no permit before its deadline.
pub(super) fn limit_status<L: Link>(state: &State<L>, method: &Method) -> Status {
    if state.services().is_none() {
        let (path, peer) = (method.path(), state.link.name());
        return Status::deadline_exceeded(format!(
            "{path}: not sent within its deadline, because {peer} has sent no hello"
        ))
        .with_not_accepted();
    }
    Status::deadline_exceeded(format!(
        "{}: not sent within its deadline, because {} calls are in flight on the connection to {}: that is the server's limit \
         (`{}`)",
        method.path(),
        state.places.limit(),
        state.link.name(),
        L::MAX_CALLS_SETTING,
    ))
    .with_not_accepted()
}

fn deadlock_status<L: Link>(state: &State<L>) -> Status {
    Status::resource_exhausted(format!(
        "none of the {} calls in flight to {} has ended for {STALL_TIMEOUT:?}, and they may wait for this \
         call: raise the peer's limit (`Limits::max_calls`), or nest fewer calls",
        state.places.limit(),
        state.link.name(),
    ))
    .with_not_accepted()
}
