//! [`Disabled`]: services that a node runs without, because one of their files is damaged.

use blixard_rpc::{Code, Status, runner::MigrationStrategy};
use blixard_services::node::{Component, Components, Condition, Weight};

/// Full names of the services that are disabled because a file is damaged, with the components that report the file and the remedy.
#[derive(Debug, Default)]
pub(crate) struct Disabled(Vec<(&'static str, Component)>);

impl Disabled {
    /// Returns `None` if a file of the service is damaged. The node then runs without this service.
    pub(crate) fn unless_damaged<T>(
        &mut self,
        component: &str,
        service: &'static str,
        opened: Result<T, Status>,
        components: &Components,
    ) -> Result<Option<T>, Status> {
        match opened {
            Err(status) if status.code() == Code::DataLoss => {
                tracing::error!(service, %status, "a service is disabled, because a file is damaged");
                let component = components.add(component, Weight::Useful);
                component.set(Condition::NotServing(status.message().to_owned()));
                self.0.push((service, component));
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }

    /// Removes the settings of the disabled services, because a runner accepts only settings of services that it serves.
    pub(crate) fn without(&self, migration: &MigrationStrategy) -> MigrationStrategy {
        let is_served = |name: &str| self.0.iter().all(|(disabled, _)| *disabled != name);
        let services = migration.services().filter(|(name, _)| is_served(name));
        let default = MigrationStrategy::new(migration.default_carry());
        services.fold(default, |all, (name, carry)| all.service(name, carry))
    }
}
