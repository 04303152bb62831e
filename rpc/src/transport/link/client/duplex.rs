//! [`Duplex`]: the part of a calling side that exists only if the peer calls too.
//!
//! # Nested calls at the limit
//! A handler may call its caller, whose handler calls back. If the outer calls have reached the limit,
//! the inner calls would wait for them for ever. Up to [`NESTED_CALLS`] calls that are known to come from a
//! handler can therefore run above the limit. That does not cover deeper chains, or handlers that hide
//! their context. A call thus also gives up if its queue stands still for [`STALL_TIMEOUT`] while
//! this side handles calls of the peer.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::{
    server::admission::CallLimiter,
    transport::link::{io::Link, server::ServedPeer, services::Services, silence::while_heard},
};

/// State of a connection with calls in both directions.
pub(super) struct Duplex {
    /// Limit on calls and services for the hello. `None` on the side that has accepted the connection.
    pub(super) offer: Option<(u32, Services)>,
    /// Calls of the peer that this side handles.
    pub(super) served: Arc<ServedPeer>,
    pub(super) nested: CallLimiter,
    /// Number of waiting calls that have received a common place, and a nested place.
    pub(super) grants: [AtomicU64; 2],
}

impl Duplex {
    pub(super) fn new(offer: Option<(u32, Services)>, served: Arc<ServedPeer>) -> Box<Self> {
        Box::new(Self {
            offer,
            served,
            nested: CallLimiter::new(NESTED_CALLS),
            grants: Default::default(),
        })
    }

    /// Resolves when a waiting call may be part of a deadlock.
    pub(super) async fn stalled(&self, is_nested: bool, link: &impl Link, ping: impl Fn()) {
        let queues = &self.grants[..=usize::from(is_nested)];
        let grants = || queues.iter().map(|it| it.load(Relaxed)).sum::<u64>();
        loop {
            let before = grants();
            // An outage is no deadlock. Only an acknowledgement rules out an outage in one direction.
            while_heard(link, STALL_TIMEOUT / 2, pending::<()>()).await;
            let acknowledged = link.acknowledged();
            ping();
            while_heard(link, STALL_TIMEOUT / 2, pending::<()>()).await;
            if grants() == before
                && link.acknowledged() != acknowledged
                && !self.served.caller.is_idle()
            {
                return;
            }
        }
    }
}

/// Number of places for nested calls. A server accepts these calls and their streams above its limit.
const NESTED_CALLS: usize = 16;

pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
