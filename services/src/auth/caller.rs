//! [`Caller`]: the caller of a method, whose roles can change while the call is handled.

use std::sync::Arc;

use blixard_rpc::{
    Peer, Result, Status,
    call::{Method, Request},
};
use tokio::sync::watch;

use super::{role::Role, rules::Rules};

/// The caller of a method, and the rules that apply to it.
#[derive(Clone)]
pub(super) struct Caller {
    rules: Arc<Rules>,
    peer: Peer,
    method: Method,
}

impl Caller {
    pub(super) fn new(rules: &Arc<Rules>, request: &Request) -> Self {
        Self {
            rules: Arc::clone(rules),
            peer: request.peer.clone(),
            method: request.method.clone(),
        }
    }

    /// Checks whether the caller has the required role now. Denials are logged.
    pub(super) fn check(&self) -> Result<()> {
        self.rules.check(&self.peer, self.method.path())
    }

    /// Returns whether the caller has the permissions of an operator now.
    pub(super) fn is_operator(&self) -> bool {
        self.rules.covers(&self.peer, Role::Operator)
    }

    /// Waits until the caller loses the required role, and returns the status that ends the call.
    pub(super) async fn revoked(self, mut changes: watch::Receiver<()>) -> Status {
        loop {
            // `self.rules` holds the sender, so the channel is never closed and `changed` cannot fail.
            let _ = changes.changed().await;
            if let Err(status) = self.check() {
                return status;
            }
        }
    }
}
