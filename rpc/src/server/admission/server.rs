//! [`Admission`]: decides which connections a server serves, and drains them at its shutdown.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Mutex, Weak, atomic::Ordering::Relaxed},
};

use futures_util::FutureExt as _;
use tokio::sync::watch;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{
    accounts::{Accounts, Quotas},
    caller::{Caller, Rules},
    fair_semaphore::{FairSemaphore, Permit},
    group::ClientGroup,
    limits::{ServerLimits, Setting, SharedLimits},
};
use crate::{
    call::{Peer, Shutdown, Standing, Total},
    platform::{Instant, lock, timeout},
};

/// The limits and the shutdown of a server, on any transport.
#[derive(Debug)]
pub(crate) struct Admission {
    quotas: Arc<Quotas>,
    places: Arc<FairSemaphore>,
    unknown_places: Arc<FairSemaphore>,
    known: Mutex<HashMap<ClientGroup, Weak<Accounts>>>,
    drain: watch::Sender<Option<Instant>>,
    open: TaskTracker,
}

/// The refusal of a connection.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) full: Full,
    /// Names the setting and its value.
    pub(crate) reason: String,
}

/// The limit that refuses a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Full {
    Peer,
    Server,
    /// The server has room, but not for this client or its standing.
    Share,
    /// The places for clients that may not call any method.
    Unknown,
}

/// The name of a limit, its use and its value.
pub(crate) type Gauge = (&'static str, (usize, usize));

impl Admission {
    pub(crate) fn new(limits: ServerLimits, shared: SharedLimits) -> Self {
        // A closed tracker still counts, and its `wait` ends as soon as it is empty.
        let open = TaskTracker::new();
        open.close();
        Self {
            quotas: Quotas::new(limits, shared),
            places: FairSemaphore::new(limits.connections.max),
            unknown_places: FairSemaphore::new(usize::MAX),
            known: Mutex::default(),
            drain: watch::Sender::new(None),
            open,
        }
    }

    pub(crate) fn limits(&self) -> &ServerLimits {
        &self.quotas.limits
    }

    /// Returns the client of a new connection, or of one request that another HTTP server has received.
    pub(crate) fn caller(
        &self,
        group: ClientGroup,
        peer: Peer,
        rules: Option<Arc<dyn Rules>>,
    ) -> Arc<Caller> {
        let standing = rules.as_ref().and_then(|rules| rules.standing(&peer));
        let memory = self.quotas.shared.memory.allowance(&peer, standing, true);
        Arc::new(Caller {
            accounts: self.accounts(group, standing),
            memory: Arc::new(memory.max_unread_bytes(self.limits().unread_bytes.max)),
            rules: rules.as_ref().map(Arc::downgrade),
            peer,
        })
    }

    /// Admits a connection of a group. The end of another connection may not have been noticed yet, so this waits as long as the group
    /// receives places.
    ///
    /// # Errors
    /// Returns the limit that has no room.
    pub(crate) async fn admit_connection(
        &self,
        group: &ClientGroup,
        caller: &Caller,
    ) -> Result<Permit, Refusal> {
        let (accounts, limits) = (&caller.accounts, self.limits());
        if accounts.standing == Some(Standing::Unknown) {
            let all = match group {
                ClientGroup::OtherProtocol(_) => ClientGroup::OtherProtocol(None),
                _ => ClientGroup::Unknown,
            };
            let place = self
                .unknown_places
                .acquire(all, MAX_UNKNOWN_CONNECTIONS, None);
            return place
                .now_or_never()
                .ok_or_else(|| self.refusal(group, Full::Unknown));
        }
        let max = limits.connections_of(group).max;
        let account = Some(Arc::clone(&accounts.connections));
        let mut place = pin!(self.places.acquire(group.clone(), max, account));
        let (mut found, mut granted) = (place.as_mut().now_or_never(), None);
        while found.is_none() && granted.replace(self.places.granted(group)) != granted {
            accounts.is_crowded.store(true, Relaxed);
            accounts.on_crowded.notify_waiters();
            found = timeout(limits.connection_wait, &mut place).await.ok();
        }
        accounts.is_crowded.store(found.is_none(), Relaxed);
        found.ok_or_else(|| self.crowded(group))
    }

    /// Returns the refusal of a connection that has waited for a place in vain.
    pub(crate) fn crowded(&self, group: &ClientGroup) -> Refusal {
        let full = if self.places.taken(group) >= self.limits().connections_of(group).max {
            Full::Peer
        } else if self.is_full() {
            Full::Server
        } else {
            Full::Share
        };
        self.refusal(group, full)
    }

    /// Returns whether all connections are taken, apart from the reserves.
    pub(crate) fn is_full(&self) -> bool {
        self.places.is_full()
    }

    /// Returns the use of all limits. The transport counts its handshakes, and the calls of its busiest connection.
    pub(crate) fn gauges(&self, handshakes: Vec<Gauge>, most_calls: usize) -> Vec<Gauge> {
        let (quotas, limits) = (&self.quotas, self.limits());
        let gauge = |Setting { name, max }, used| (name, (used, max));
        let mut gauges = vec![gauge(limits.connections, self.places.gauge().0)];
        if let Some(per_address) = limits.connections_per_address {
            let most = self
                .places
                .most(|group| matches!(group, ClientGroup::Address(_)));
            gauges.push(gauge(per_address, most));
        }
        let most = self
            .places
            .most(|group| matches!(group, ClientGroup::Identity(_)));
        gauges.push(gauge(limits.connections_per_identity, most));
        let unknown = Setting::new(limits.unknown_connections, MAX_UNKNOWN_CONNECTIONS);
        gauges.push(gauge(unknown, self.unknown_places.gauge().0));
        gauges.extend(handshakes);
        gauges.push((limits.calls.name, quotas.calls.gauge()));
        if let Some(per_identity) = limits.calls_per_identity {
            gauges.push(gauge(per_identity, self.most_calls()));
        }
        let total = &quotas.shared.memory.total;
        gauges.extend([
            gauge(limits.calls_per_connection, most_calls),
            (Total::SETTING, total.gauge()),
            gauge(limits.unread_bytes, total.queued_bytes()),
        ]);
        gauges
    }

    fn refusal(&self, group: &ClientGroup, full: Full) -> Refusal {
        let Setting { name, max } = match full {
            Full::Peer => self.limits().connections_of(group),
            Full::Server | Full::Share => self.limits().connections,
            Full::Unknown => Setting::new("MAX_UNKNOWN_CONNECTIONS", MAX_UNKNOWN_CONNECTIONS),
        };
        let reason = match full {
            Full::Peer | Full::Server => {
                format!("{max} connections are open, as many as {name} allows")
            }
            Full::Share => format!(
                "no place is left for this client among the {max} connections that {name} allows"
            ),
            Full::Unknown => format!("{max} such connections are open, as many as {name} allows"),
        };
        Refusal { full, reason }
    }

    /// Returns the accounts of a client. If its roles have changed, connections from now on get new accounts.
    fn accounts(&self, group: ClientGroup, standing: Option<Standing>) -> Arc<Accounts> {
        let max_calls = self.limits().calls_of(&group, standing);
        if standing.is_none() && !matches!(group, ClientGroup::Identity(_)) {
            // No limit on connections or calls depends on what this client uses, so its connections need not share a counter.
            return Accounts::new(&self.quotas, None, max_calls);
        }
        let mut known = lock(&self.known);
        if let Some(accounts) = known.get(&group).and_then(Weak::upgrade)
            && accounts.standing == standing
        {
            return accounts;
        }
        if known.len() == known.capacity() {
            known.retain(|_, accounts| accounts.strong_count() > 0);
        }
        let accounts = Accounts::new(&self.quotas, standing, max_calls);
        known.insert(group, Arc::downgrade(&accounts));
        accounts
    }

    /// Returns the calls in flight of the busiest client.
    fn most_calls(&self) -> usize {
        lock(&self.known)
            .values()
            .filter_map(Weak::upgrade)
            .map(|accounts| accounts.in_flight())
            .max()
            .unwrap_or(0)
    }

    pub(crate) fn connections(&self) -> usize {
        self.open.len()
    }

    /// Counts a connection as open until the guard is dropped.
    pub(crate) fn open(&self) -> Open {
        self.open.token()
    }

    /// Starts to drain all connections, each of which aborts its calls at `until`. The first time counts.
    pub(crate) fn drain(&self, until: Instant) {
        self.drain
            .send_if_modified(|drain| drain.is_none() && drain.replace(until).is_none());
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.drain.borrow().is_some()
    }

    pub(crate) fn shutdown(&self) -> Shutdown {
        Shutdown(self.drain.subscribe())
    }

    pub(crate) async fn all_closed(&self) {
        self.open.wait().await;
    }
}

/// An open connection.
pub(crate) type Open = TaskTrackerToken;

/// Maximum number of open connections of unknown peers, on a server that distinguishes callers. Further
/// connections are closed directly after the handshake. These do not count towards `max_connections`.
pub(super) const MAX_UNKNOWN_CONNECTIONS: usize = 256;

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::call::Certificate;

    #[test]
    fn connections_of_one_client_share_their_accounts() {
        let server = Admission::new(ServerLimits::NONE, SharedLimits::default());
        let of = |peer: &Peer, standing| server.accounts(ClientGroup::of(peer), standing);
        let is_shared = |one: &Peer, other: &Peer, standing| {
            Arc::ptr_eq(&of(one, standing), &of(other, standing))
        };
        let member = Some(Standing::Member);
        let [old, new, other] = [("old", 7), ("new", 7), ("other", 8)].map(|(der, key)| {
            Peer::Certificate(Certificate::new(der, Vec::new(), Some([key; 32])))
        });
        assert!(is_shared(&old, &new, member) && is_shared(&old, &new, None));
        assert!(!is_shared(&old, &other, member));
        let at = |port| Peer::Address(SocketAddr::from(([127, 0, 0, 1], port)));
        assert!(is_shared(&at(1), &at(2), Some(Standing::Guest)));
        assert!(!is_shared(&at(1), &at(2), None));

        // A client that has become an operator gets the reserve of operators.
        assert!(!Arc::ptr_eq(
            &of(&old, member),
            &of(&old, Some(Standing::Operator))
        ));
        for key in 0..=u8::MAX {
            of(&Peer::Key([key; 32]), member);
        }
        let known = lock(&server.known).len();
        assert!(known < 16, "{known} clients without a connection");
    }
}
