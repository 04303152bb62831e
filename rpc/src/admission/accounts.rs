//! [`Quotas`]: the limits that the clients of a server share, and the [`Accounts`] of each client.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::sync::Notify;

use super::quota::{Account, Quota};
use crate::call::Standing;

/// Limits that the clients of a server share.
#[derive(Debug)]
pub(crate) struct Quotas {
    pub(crate) connections: Arc<Quota>,
    pub(crate) calls: Arc<Quota>,
    /// Limits the memory of incomplete requests.
    pub(crate) inbound_bytes: Arc<Quota>,
    /// Limits the memory of unread responses.
    pub(crate) unread_bytes: Arc<Quota>,
}

/// Use of the server's limits by one client. All connections of the client share it.
#[derive(Debug)]
pub(crate) struct Accounts {
    pub(crate) standing: Option<Standing>,
    pub(super) connections: Arc<Account>,
    pub(crate) calls: Account,
    pub(crate) max_calls: usize,
    critical_calls: Account,
    pub(crate) inbound_bytes: Arc<Account>,
    pub(crate) critical_inbound_bytes: Arc<Account>,
    pub(crate) unread_bytes: Arc<Account>,
    /// Whether the latest connection of the client has found no place.
    pub(super) is_crowded: AtomicBool,
    pub(crate) on_crowded: Notify,
}

/// The quota in which a call has its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rank {
    Normal,
    /// The reserve for critical methods.
    Critical,
}

/// The limit that refuses a connection or a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Full {
    Peer,
    Server,
    /// The server has room, but not for this client or its standing.
    Share,
    /// The places for clients that may not call any method.
    Unknown,
}

impl Accounts {
    pub(super) fn new(quotas: &Quotas, standing: Option<Standing>, max_calls: usize) -> Arc<Self> {
        Arc::new(Self {
            standing,
            max_calls,
            connections: Arc::new(quotas.connections.account(standing)),
            calls: quotas.calls.account(standing),
            critical_calls: quotas.calls.for_critical_calls().account(standing),
            inbound_bytes: Arc::new(quotas.inbound_bytes.account(standing)),
            critical_inbound_bytes: Arc::new(
                quotas.inbound_bytes.for_critical_calls().account(standing),
            ),
            unread_bytes: Arc::new(quotas.unread_bytes.account(standing)),
            is_crowded: AtomicBool::new(false),
            on_crowded: Notify::new(),
        })
    }

    /// Decides about a new call. `fits` takes the place, or only looks for it if the transport counts
    /// a call only once it leaves the task of its connection.
    #[inline]
    pub(crate) fn admit(
        &self,
        fits: impl Fn(&Account) -> bool,
        is_critical: impl FnOnce() -> bool,
    ) -> Result<Rank, Full> {
        if self.in_flight() >= self.max_calls {
            Err(Full::Peer)
        } else if fits(&self.calls) {
            Ok(Rank::Normal)
        } else if is_critical() && fits(&self.critical_calls) {
            Ok(Rank::Critical)
        } else {
            Err(Full::Server)
        }
    }

    pub(crate) const fn of(&self, rank: Rank) -> &Account {
        match rank {
            Rank::Normal => &self.calls,
            Rank::Critical => &self.critical_calls,
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.calls.used() + self.critical_calls.used()
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.is_crowded.load(Ordering::Relaxed)
    }
}
