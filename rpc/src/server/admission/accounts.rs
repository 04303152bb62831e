//! [`Quotas`]: the limits that the clients of a server share, and the [`Accounts`] of each client.

use std::sync::{Arc, atomic::AtomicBool};

use tokio::sync::Notify;

use super::{
    limits::{ServerLimits, Setting, SharedLimits},
    quota::{Account, Quota},
};
use crate::{call::Standing, platform::text::LogLimiter};

/// Limits that the clients of a server share.
#[derive(Debug)]
pub(super) struct Quotas {
    pub(super) limits: ServerLimits,
    pub(super) shared: SharedLimits,
    connections: Arc<Quota>,
    pub(super) calls: Arc<Quota>,
    /// Limits the log messages about refused calls.
    pub(super) refused_calls: LogLimiter,
}

impl Quotas {
    pub(super) fn new(limits: ServerLimits, shared: SharedLimits) -> Arc<Self> {
        let min = limits.min_reserves;
        Arc::new(Self {
            limits,
            shared,
            connections: Quota::new(limits.connections.max, min.connections),
            calls: Quota::new(limits.calls.max, min.calls),
            refused_calls: LogLimiter::new(),
        })
    }
}

/// Use of the server's limits by one client. All connections of the client share it.
#[derive(Debug)]
pub(super) struct Accounts {
    pub(super) quotas: Arc<Quotas>,
    pub(super) standing: Option<Standing>,
    pub(super) connections: Arc<Account>,
    pub(super) calls: Account,
    pub(super) max_calls: Setting,
    pub(super) critical_calls: Account,
    /// Whether the latest connection of the client has found no place.
    pub(super) is_crowded: AtomicBool,
    pub(super) on_crowded: Notify,
}

impl Accounts {
    pub(super) fn new(
        quotas: &Arc<Quotas>,
        standing: Option<Standing>,
        max_calls: Setting,
    ) -> Arc<Self> {
        Arc::new(Self {
            quotas: Arc::clone(quotas),
            standing,
            max_calls,
            connections: Arc::new(quotas.connections.account(standing)),
            calls: quotas.calls.account(standing),
            critical_calls: quotas.calls.for_critical_calls().account(standing),
            is_crowded: AtomicBool::new(false),
            on_crowded: Notify::new(),
        })
    }

    pub(super) fn in_flight(&self) -> usize {
        self.calls.used() + self.critical_calls.used()
    }
}
