//! [`Gates`]: the router of a server, and the migration that applies to its services.

use crate::{
    message::{Result, Status},
    server::{Router, peers::ConnectedPeers},
    setup::migration::{Gate, Migration, MigrationStrategy, Mode, Transport},
};

/// A router, and the migration that its gates enforce.
#[derive(Clone, Debug)]
pub(crate) struct Gates {
    pub(crate) router: Router,
    pub(super) peers: ConnectedPeers,
    pub(super) mode: Mode,
    pub(super) migration: Migration,
    /// `false` for `serve` without a migration, whose calls pass no gate.
    pub(super) is_enforced: bool,
}

impl Gates {
    pub(super) fn check(&self) -> Result<()> {
        self.router.check_paths()?;
        check(&self.migration.current(), &self.router, self.mode)
    }

    /// Returns the router behind the gate of `transport`.
    pub(super) fn router(&self, transport: Transport) -> Router {
        if !self.is_enforced {
            return self.router.clone();
        }
        let gate = Gate::new(transport, self.migration.clone());
        self.router.clone().layer(gate.for_callers_of(&self.router))
    }

    pub(super) fn apply(&self, strategy: MigrationStrategy) -> Result<()> {
        check(&strategy, &self.router, self.mode)?;
        tracing::debug!(?strategy, "a migration strategy was applied");
        self.migration.set(strategy);
        Ok(())
    }
}

/// Checks that a strategy can be applied. The error has the key and the value of the first mistake, and the explanation.
fn check(strategy: &MigrationStrategy, router: &Router, mode: Mode) -> Result<()> {
    let names = || router.names();
    let of_service = |name: &str| format!("migration.services.{name:?}.carry");
    for (name, carry) in strategy.services() {
        if !names().any(|known| known == name) {
            let known: Vec<&str> = names().collect();
            return Err(Status::invalid_argument(format!(
                "{} = {:?}: no such service is served here; those are {known:?}",
                of_service(name),
                carry.name()
            )));
        }
    }
    for name in names() {
        let carry = strategy.of(name);
        let served = Transport::ALL
            .into_iter()
            .any(|transport| mode.serves(transport) && carry.on(transport));
        if !served {
            let is_named = strategy.services().any(|(named, _)| named == name);
            let key = if is_named {
                of_service(name)
            } else {
                "migration.carry".to_owned()
            };
            let (carry, mode) = (carry.name(), mode.name());
            return Err(Status::invalid_argument(format!(
                "{key} = {carry:?}: that is all that carries {name}, and mode = {mode:?} does not serve it; allowed is \"both\" or {mode:?}, or the mode \"dual\""
            )));
        }
    }
    Ok(())
}
