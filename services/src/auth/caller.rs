//! [`Caller`]: the caller of a method, whose roles can change while the call is handled.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
};

use blixard_rpc::{
    Peer, Result, Status,
    call::{Method, Request},
};

use super::{changes::Subscription, role::Role, rules::Rules};
use crate::permit::{Check as _, Permit};

/// The caller of a method, and the rules that apply to it.
#[derive(Clone)]
pub(super) struct Caller {
    rules: Arc<Rules>,
    peer: Peer,
    method: Method,
}

impl Caller {
    #[inline]
    pub(super) fn new(rules: &Arc<Rules>, request: &Request) -> Self {
        Self {
            rules: Arc::clone(rules),
            peer: request.peer.clone(),
            method: request.method.clone(),
        }
    }

    #[inline]
    pub(super) fn permit(&self) -> Permit {
        let Self {
            rules,
            peer,
            method,
        } = self.clone();
        Permit::new(rules, peer, method)
    }

    /// Checks whether the caller has the required role now. Denials are logged.
    fn check(&self) -> Result<()> {
        self.rules.check(&self.peer, self.method.path())
    }

    /// Returns whether the caller has the permissions of an operator now.
    pub(super) fn is_operator(&self) -> bool {
        self.rules.covers(&self.peer, Role::Operator)
    }
}

/// Ends a call when its caller loses the required role.
pub(super) struct Revocation {
    pub(super) caller: Caller,
    changes: Subscription,
}

impl Revocation {
    /// Observes the changes of the peers from now on.
    #[inline]
    pub(super) fn new(caller: Caller) -> Self {
        let changes = caller.rules.changes.subscribe();
        Self { caller, changes }
    }

    /// Checks the caller again if the peers have changed.
    #[inline]
    pub(super) fn check(&mut self) -> Result<()> {
        if self.caller.rules.changes.take(&mut self.changes) {
            self.caller.check()?;
        }
        Ok(())
    }

    /// Returns the status that ends the call, once the caller has lost the role.
    pub(super) fn poll(&mut self, cx: &Context<'_>) -> Poll<Status> {
        ready!(self.caller.rules.changes.poll(&mut self.changes, cx));
        self.caller.check().err().map_or(Poll::Pending, Poll::Ready)
    }
}
