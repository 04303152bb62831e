//! [`Quota`]: a limit of a server that its peers share, so that no peer can use up what the others need.
//!
//! Without layers that distinguish callers, a quota is a plain limit. Otherwise two rules apply:
//!
//! - A peer may use at most as much as remains free. A single peer can therefore use half of the limit, two peers a third each, and so on.
//! - Operators and nodes have reserves beyond the limit, as described in [`Standing`].

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use crate::call::Standing;

/// A limit that the peers of a server share, for example on its calls.
#[derive(Debug)]
pub(crate) struct Quota {
    limit: usize,
    /// Size of each of the two reserves.
    reserve: usize,
    critical: OnceLock<Arc<Self>>,
    used: AtomicUsize,
}

impl Quota {
    /// Creates a quota. Each of the two reserves is an eighth of the limit, and at least `min_reserve`.
    pub(crate) fn new(limit: usize, min_reserve: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            reserve: Standing::reserve(limit, min_reserve),
            critical: OnceLock::new(),
            used: AtomicUsize::new(0),
        })
    }

    /// Returns the reserve for calls with critical priority. Peers of all standings share it once this quota refuses them. It is as large
    /// as each of the other reserves.
    pub(crate) fn for_critical_calls(&self) -> Arc<Self> {
        Arc::clone(
            self.critical
                .get_or_init(|| Self::new(self.reserve, self.reserve)),
        )
    }

    /// Opens the account of a peer. All connections of the peer must share it.
    pub(crate) fn account(self: &Arc<Self>, standing: Option<Standing>) -> Account {
        Account {
            quota: Arc::clone(self),
            standing,
            used: AtomicUsize::new(0),
        }
    }

    fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the use and the limit.
    pub(crate) fn gauge(&self) -> (usize, usize) {
        (self.used(), self.limit)
    }

    /// Returns up to which total use the quota is available to peers of this standing.
    const fn limit_of(&self, standing: Option<Standing>) -> usize {
        Standing::ceiling(standing, self.limit, self.reserve)
    }
}

/// Use of a [`Quota`] by one peer.
#[derive(Debug)]
pub(crate) struct Account {
    quota: Arc<Quota>,
    standing: Option<Standing>,
    used: AtomicUsize,
}

/// The request exceeds the quota or the share of the peer. Contains the limit of the quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exceeded(pub(crate) usize);

impl Account {
    /// Takes an amount from the quota. The caller returns it with [`give_back`](Self::give_back).
    ///
    /// # Errors
    /// Returns the limit if the quota, or the share of this peer, has less left.
    pub(crate) fn take(&self, amount: usize) -> Result<(), Exceeded> {
        let total = self.quota.used.fetch_add(amount, Ordering::Relaxed);
        let own = self.used.fetch_add(amount, Ordering::Relaxed);
        let own = if self.standing.is_some() { own } else { 0 };
        let wanted = total.saturating_add(own).saturating_add(amount);
        if wanted <= self.quota.limit_of(self.standing) {
            return Ok(());
        }
        self.give_back(amount);
        Err(Exceeded(self.quota.limit))
    }

    /// Returns whether the quota and the share of this peer have room for another unit.
    pub(crate) fn has_room(&self) -> bool {
        let own = match self.standing {
            Some(_) => self.used.load(Ordering::Relaxed),
            None => 0,
        };
        self.quota.used().saturating_add(own) < self.quota.limit_of(self.standing)
    }

    /// Takes an amount even if the quota has less left, after [`has_room`](Self::has_room) was checked. Concurrent calls can therefore
    /// exceed the limit slightly.
    pub(crate) fn add(&self, amount: usize) {
        self.quota.used.fetch_add(amount, Ordering::Relaxed);
        self.used.fetch_add(amount, Ordering::Relaxed);
    }

    /// Returns the amount that the peer uses.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) const fn standing(&self) -> Option<Standing> {
        self.standing
    }

    /// Returns an amount to the quota.
    pub(crate) fn give_back(&self, amount: usize) {
        self.used.fetch_sub(amount, Ordering::Relaxed);
        self.quota.used.fetch_sub(amount, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes single units until the quota refuses, and returns their number.
    fn fill(account: &Account) -> usize {
        (0..).take_while(|_| account.take(1).is_ok()).count()
    }

    #[test]
    fn without_standings_a_quota_is_a_plain_limit() {
        let quota = Quota::new(10, 4);
        let (one, two) = (quota.account(None), quota.account(None));
        assert_eq!(fill(&one), 10);
        assert_eq!(two.take(1), Err(Exceeded(10)));
        one.give_back(3);
        assert_eq!(fill(&two), 3);
    }

    #[test]
    fn each_peer_leaves_room_for_the_next() {
        let quota = Quota::new(80, 1);
        let member = || quota.account(Some(Standing::Member));
        let members: Vec<_> = (0..20).map(|_| member()).collect();
        let shares: Vec<_> = members.iter().map(fill).collect();
        assert_eq!(shares[..4], [40, 20, 10, 5]);
        assert!(shares.iter().sum::<usize>() <= 80);
        // Operators and nodes are served, whatever the members do.
        assert!(fill(&quota.account(Some(Standing::Operator))) >= 5);
        assert!(fill(&quota.account(Some(Standing::Node))) >= 5);
        assert_eq!(fill(&quota.account(Some(Standing::Guest))), 0);
    }

    #[test]
    fn a_limit_of_one_has_room_for_a_peer_of_each_standing() {
        let quota = Quota::new(1, 1);
        for standing in [Standing::Guest, Standing::Operator, Standing::Node] {
            assert_eq!(fill(&quota.account(Some(standing))), 1, "{standing:?}");
        }
    }
}
