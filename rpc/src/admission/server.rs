//! [`Admission`]: decides which connections a server serves, and drains them at its shutdown.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Mutex, Weak, atomic::Ordering},
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::sync::watch;

use super::{
    accounts::{Accounts, Full, Quotas},
    fair_semaphore::{FairSemaphore, Permit},
    group::ClientGroup,
};
use crate::{
    call::{Shutdown, Standing},
    platform::{Instant, lock, timeout},
};

/// The limits and the shutdown of a server, on any transport.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) quotas: Quotas,
    pub(crate) places: Arc<FairSemaphore>,
    pub(crate) unknown_places: Arc<FairSemaphore>,
    known: Mutex<HashMap<ClientGroup, Weak<Accounts>>>,
    drain: watch::Sender<Option<Instant>>,
    open: watch::Sender<usize>,
}

impl Admission {
    pub(crate) fn new(quotas: Quotas) -> Self {
        Self {
            places: FairSemaphore::new(quotas.connections.limit),
            unknown_places: FairSemaphore::new(usize::MAX),
            quotas,
            known: Mutex::default(),
            drain: watch::Sender::new(None),
            open: watch::Sender::new(0),
        }
    }

    /// Returns the accounts of a client that may have `max_calls` calls in flight. If its roles have
    /// changed, connections from now on get new accounts.
    pub(crate) fn accounts(
        &self,
        group: ClientGroup,
        standing: Option<Standing>,
        max_calls: usize,
    ) -> Arc<Accounts> {
        if standing.is_none() && !matches!(group, ClientGroup::Identity(_)) {
            // Nothing depends on what this client uses, so its connections need not share a counter.
            return Accounts::new(&self.quotas, None, usize::MAX);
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

    /// Takes one of the `max` places of a group. The end of another connection may not have been
    /// noticed yet, so this waits until the group has received no place for `patience`.
    pub(crate) async fn place(
        &self,
        group: ClientGroup,
        accounts: &Accounts,
        max: usize,
        patience: Duration,
    ) -> Result<Permit, Full> {
        if accounts.standing == Some(Standing::Unknown) {
            let all = match group {
                ClientGroup::OtherProtocol(_) => ClientGroup::OtherProtocol(None),
                _ => ClientGroup::Unknown,
            };
            return self
                .unknown_places
                .acquire(all, MAX_UNKNOWN_CONNECTIONS, None)
                .now_or_never()
                .ok_or(Full::Unknown);
        }
        let mut place = pin!(self.places.acquire(
            group.clone(),
            max,
            Some(Arc::clone(&accounts.connections))
        ));
        let (mut found, mut granted) = (place.as_mut().now_or_never(), None);
        while found.is_none() && granted.replace(self.places.granted(&group)) != granted {
            accounts.is_crowded.store(true, Ordering::Relaxed);
            accounts.on_crowded.notify_waiters();
            found = timeout(patience, &mut place).await.ok();
        }
        accounts
            .is_crowded
            .store(found.is_none(), Ordering::Relaxed);
        found.ok_or_else(|| match self.places.is_full() {
            true => Full::Server,
            false if self.places.taken(&group) >= max => Full::Peer,
            false => Full::Share,
        })
    }

    /// Returns the calls in flight of the busiest client.
    pub(crate) fn most_calls(&self) -> usize {
        lock(&self.known)
            .values()
            .filter_map(Weak::upgrade)
            .map(|it| it.in_flight())
            .max()
            .unwrap_or(0)
    }

    pub(crate) fn connections(&self) -> usize {
        *self.open.borrow()
    }

    /// Counts a connection as open until the guard is dropped.
    pub(crate) fn open(&self) -> Open {
        self.open.send_modify(|open| *open += 1);
        Open(self.open.clone())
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
        let _ = self.open.subscribe().wait_for(|open| *open == 0).await;
    }
}

/// An open connection.
pub(crate) struct Open(watch::Sender<usize>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.send_modify(|open| *open -= 1);
    }
}

/// Maximum number of open connections of unknown peers, on a server that distinguishes callers. Further
/// connections are closed directly after the handshake. These do not count towards `max_connections`.
pub const MAX_UNKNOWN_CONNECTIONS: usize = 256;

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::{
        admission::Quota,
        call::{Certificate, Peer},
    };

    #[test]
    fn connections_of_one_client_share_their_accounts() {
        let [connections, calls, inbound_bytes, unread_bytes] =
            [100; 4].map(|it| Quota::new(it, 1));
        let server = Admission::new(Quotas {
            connections,
            calls,
            inbound_bytes,
            unread_bytes,
        });
        let of = |peer: &Peer, standing| server.accounts(ClientGroup::of(peer), standing, 10);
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
