//! [`Lifecycle`]: owns the [`Phase`] of a connection, and publishes its changes.

use std::sync::{
    Mutex,
    atomic::{AtomicBool, Ordering},
};

use super::{
    destination::Destination,
    phase::Phase,
    state::{ChannelState, NetworkPath},
};
use crate::{
    message::Status,
    platform::{Instant, lock},
};

/// State of one connection, on any transport. The transport reports, and all others read or wait.
pub(crate) struct Lifecycle {
    phase: Mutex<Phase>,
    /// Written under the lock. It spares each call on a healthy connection that lock.
    is_ready: AtomicBool,
    pub(crate) since: Instant,
    pub(crate) destination: Destination,
}

impl Lifecycle {
    pub(crate) fn new(destination: Destination) -> Self {
        Self {
            phase: Mutex::new(Phase::Dialling),
            is_ready: AtomicBool::new(false),
            since: Instant::now(),
            destination,
        }
    }

    /// Reports an observation, and returns whether it has changed the phase.
    pub(crate) fn enter(&self, next: Phase) -> bool {
        let refuses_calls = matches!(next, Phase::Draining(_) | Phase::Closed(_));
        let mut phase = lock(&self.phase);
        let has_changed = phase.enter(next);
        self.is_ready
            .store(matches!(*phase, Phase::Ready), Ordering::Release);
        drop(phase);
        if has_changed {
            if refuses_calls {
                self.destination.refuse_calls();
            }
            self.destination.publish(None);
        }
        has_changed
    }

    #[inline]
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    pub(crate) fn is_dialling(&self) -> bool {
        matches!(*lock(&self.phase), Phase::Dialling)
    }

    /// Returns the reason why the connection takes no new calls.
    #[inline]
    pub(crate) fn refusal(&self) -> Option<Status> {
        self.reason(|it| matches!(it, Phase::Draining(_) | Phase::Closed(_)))
    }

    /// Returns the reason why the connection has ended.
    #[inline]
    pub(crate) fn end(&self) -> Option<Status> {
        self.reason(|it| matches!(it, Phase::Closed(_)))
    }

    /// Waits until new calls should use another connection.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) async fn unfit(&self) -> Status {
        self.destination.until(|| self.reason(|_| true)).await
    }

    /// Waits until a pool has taken the connection into use, or the connection takes no calls.
    #[cfg(feature = "iroh")]
    pub(crate) async fn adopted(&self) {
        self.destination
            .until(|| {
                (self.destination.with_parents().count() > 1 || self.refusal().is_some())
                    .then_some(())
            })
            .await;
    }

    pub(crate) async fn retired(&self) -> Status {
        self.destination.until(|| self.refusal()).await
    }

    pub(crate) async fn closed(&self) -> Status {
        self.destination.until(|| self.end()).await
    }

    pub(crate) fn state(&self, path: NetworkPath) -> ChannelState {
        match &*lock(&self.phase) {
            Phase::Dialling => ChannelState::Connecting,
            Phase::Ready => ChannelState::Connected {
                since: self.since,
                path,
            },
            Phase::Suspect(_) => ChannelState::Silent,
            Phase::Draining(why) | Phase::Closed(why) => why.to_state(),
        }
    }

    #[inline]
    fn reason(&self, is_meant: fn(&Phase) -> bool) -> Option<Status> {
        if self.is_ready() {
            return None;
        }
        match &*lock(&self.phase) {
            phase @ (Phase::Suspect(why) | Phase::Draining(why) | Phase::Closed(why))
                if is_meant(phase) =>
            {
                Some(why.clone())
            }
            _ => None,
        }
    }
}
