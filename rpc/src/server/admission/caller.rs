//! [`Caller`]: admits the calls of one connection.

use std::{
    future::pending,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use super::{accounts::Accounts, limits::Setting, quota::Account};
use crate::{
    call::{Allowance, CallMemory, Charge, Peer, Standing},
    message::{MethodDescriptor, Priority, Result, Status},
    platform::{sleep, text::OneLine},
};

/// The layers of a server, as far as they decide about its limits.
pub(crate) trait Rules: Send + Sync {
    fn standing(&self, peer: &Peer) -> Option<Standing>;

    fn permits(&self, peer: &Peer, path: &str) -> bool;
}

/// The client of a connection, with its shares of the server's limits.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(super) peer: Peer,
    pub(super) accounts: Arc<Accounts>,
    pub(super) memory: Arc<Allowance>,
    /// Weak, because a service may keep a channel to its caller.
    pub(super) rules: Option<Weak<dyn Rules>>,
}

/// The quota in which a call has its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rank {
    Normal,
    /// The reserve for critical methods.
    Critical,
}

/// A call for which the limits have room.
pub(crate) struct CheckedCall {
    pub(crate) rank: Rank,
    /// Whether the call may use the reserves.
    pub(crate) is_critical: bool,
    pub(crate) memory: CallMemory,
}

impl Caller {
    pub(crate) const fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Returns the standing that the client had when it connected.
    pub(crate) fn standing(&self) -> Option<Standing> {
        self.accounts.standing
    }

    /// Returns the standing that the client has now.
    pub(crate) fn current_standing(&self) -> Option<Standing> {
        match self.rules() {
            Some(rules) => rules.standing(&self.peer),
            None => self.standing(),
        }
    }

    /// Resolves when the client has lost a role. Its connection must then drain, so that the next one gets the limits of its new standing.
    pub(crate) async fn demoted(&self) {
        let Some(standing) = self.standing() else {
            return pending().await;
        };
        sleep(STANDING_INTERVAL).await;
        while self.current_standing() >= Some(standing) {
            sleep(STANDING_INTERVAL).await;
        }
        tracing::debug!(peer = %self.peer, ?standing, "the client of a connection has lost a role");
    }

    /// Returns whether a call may use the reserves: the server declares its method as critical, and the client may call it. The priority
    /// that the client sends does not count.
    #[inline]
    pub(crate) fn is_critical(&self, method: Option<&MethodDescriptor>) -> bool {
        method.is_some_and(|method| method.priority == Priority::Critical && self.may_call(method))
    }

    /// Admits a call, and returns its permit and its memory.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` with the name of the setting, not accepted.
    #[inline]
    pub(crate) fn admit_call(
        self: &Arc<Self>,
        method: Option<&MethodDescriptor>,
    ) -> Result<(CallPermit, CallMemory)> {
        let (rank, is_critical) = self.check(|account| account.take(1).is_ok(), method)?;
        let permit = self.permit(rank);
        if self.accounts.in_flight() > self.accounts.max_calls.max {
            // Another connection of the client has taken its last place at the same time.
            return Err(self.refusal());
        }
        Ok((permit, self.charge(is_critical, 0)?))
    }

    /// Same as [`admit_call`](Self::admit_call) for a call with which these bytes have arrived, but does not count the call. A call that
    /// does not end at once must then [`enter`](Self::enter).
    ///
    /// # Errors
    /// Same as [`admit_call`](Self::admit_call).
    #[inline]
    pub(crate) fn check_call(
        &self,
        method: Option<&MethodDescriptor>,
        arrived_bytes: usize,
    ) -> Result<CheckedCall> {
        let (rank, is_critical) = self.check(Account::has_room, method)?;
        Ok(CheckedCall {
            rank,
            is_critical,
            memory: self.charge(is_critical, arrived_bytes)?,
        })
    }

    /// Counts a call that has passed [`check_call`](Self::check_call).
    #[inline]
    pub(crate) fn enter(self: &Arc<Self>, rank: Rank) -> CallPermit {
        self.account(rank).add(1);
        self.permit(rank)
    }

    /// Returns whether the limits on calls have room for another one.
    #[inline]
    pub(crate) fn has_room(&self, is_critical: bool) -> bool {
        self.find_rank(Account::has_room, is_critical).is_some()
    }

    pub(crate) const fn memory(&self) -> &Arc<Allowance> {
        &self.memory
    }

    /// Returns whether the client has no call in flight on any connection.
    pub(crate) fn is_idle(&self) -> bool {
        self.accounts.in_flight() == 0
    }

    /// Returns whether the latest connection of the client has found no place.
    pub(crate) fn is_crowded(&self) -> bool {
        self.accounts.is_crowded.load(Relaxed)
    }

    /// Resolves when a new connection of the client begins to wait for a place.
    pub(crate) async fn crowded(&self) {
        self.accounts.on_crowded.notified().await;
    }

    /// Decides about a call of any transport. Returns its quota, and whether it is [critical](Self::is_critical).
    #[inline]
    fn check(
        &self,
        fits: impl Fn(&Account) -> bool,
        method: Option<&MethodDescriptor>,
    ) -> Result<(Rank, bool)> {
        let is_critical = self.is_critical(method);
        let rank = self.find_rank(fits, is_critical);
        Ok((rank.ok_or_else(|| self.refusal())?, is_critical))
    }

    #[inline]
    fn charge(&self, is_critical: bool, arrived_bytes: usize) -> Result<CallMemory> {
        CallMemory::new(Charge::new(&self.memory, is_critical), arrived_bytes)
    }

    fn rules(&self) -> Option<Arc<dyn Rules>> {
        self.rules.as_ref()?.upgrade()
    }

    #[inline(never)]
    fn may_call(&self, method: &MethodDescriptor) -> bool {
        self.rules()
            .is_none_or(|rules| rules.permits(&self.peer, method.path))
    }

    #[inline]
    fn find_rank(&self, fits: impl Fn(&Account) -> bool, is_critical: bool) -> Option<Rank> {
        let accounts = &self.accounts;
        if accounts.in_flight() >= accounts.max_calls.max {
            None
        } else if fits(&accounts.calls) {
            Some(Rank::Normal)
        } else {
            (is_critical && fits(&accounts.critical_calls)).then_some(Rank::Critical)
        }
    }

    #[inline]
    fn account(&self, rank: Rank) -> &Account {
        match rank {
            Rank::Normal => &self.accounts.calls,
            Rank::Critical => &self.accounts.critical_calls,
        }
    }

    #[inline]
    fn permit(self: &Arc<Self>, rank: Rank) -> CallPermit {
        CallPermit {
            caller: Arc::clone(self),
            rank,
            is_held: AtomicBool::new(true),
        }
    }

    #[cold]
    fn refusal(&self) -> Status {
        let accounts = &self.accounts;
        let reason = if accounts.in_flight() >= accounts.max_calls.max {
            let Setting { name, max } = accounts.max_calls;
            format!(
                "{max} calls of this peer are in flight over all its connections, as many as {name} allows: wait for some to end"
            )
        } else {
            let Setting { name, max } = accounts.quotas.limits.calls;
            let state = match accounts.standing {
                None => {
                    format!("{max} calls are in flight on this server, as many as {name} allows")
                }
                Some(_) => format!(
                    "no place is left for this client among the {max} calls that {name} allows on this server"
                ),
            };
            format!("{state}: wait for some to end, or raise `{name}`")
        };
        if let Some(left_out) = accounts.quotas.refused_calls.permit() {
            tracing::warn!(peer = %self.peer, standing = ?accounts.standing, left_out, "refused a call: {}", OneLine(&reason));
        }
        Status::resource_exhausted(reason).with_not_accepted()
    }
}

/// The place of a call among the calls of a server. Dropping it frees the place.
#[derive(Debug)]
pub(crate) struct CallPermit {
    caller: Arc<Caller>,
    rank: Rank,
    is_held: AtomicBool,
}

impl CallPermit {
    /// Frees the place before the permit is dropped.
    #[inline]
    pub(crate) fn release(&self) {
        if self.is_held.swap(false, Relaxed) {
            self.caller.account(self.rank).give_back(1);
        }
    }
}

impl Drop for CallPermit {
    #[inline]
    fn drop(&mut self) {
        if *self.is_held.get_mut() {
            self.caller.account(self.rank).give_back(1);
        }
    }
}

/// Interval at which a server with roles checks whether the client of a connection has lost a role.
const STANDING_INTERVAL: Duration = Duration::from_secs(5);
