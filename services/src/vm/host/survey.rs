//! Compares the records with the files, and describes what the host has.

use blixard_rpc::Result;

use super::{upkeep::compare, vm_host::VmHost};
use crate::{
    loss::{Action, Asset},
    vm::{backend::Hypervisor, records::blocking},
};

impl<H: Hypervisor> VmHost<H> {
    /// Compares the records with the files and processes, and describes each difference with its remedy.
    ///
    /// # Errors
    /// Returns the error of [`verified_storage`](super::HostConfig::verified_storage) or of [`unrecorded`](Self::unrecorded).
    pub async fn survey(&self) -> Result<Vec<String>> {
        let mut problems = compare(&self.0.shared).await?;
        let unrecorded = self.unrecorded().await?.into_iter();
        problems.extend(
            unrecorded.map(|it| format!("{}: {}", it.name, it.reason.unwrap_or_default().message)),
        );
        Ok(problems)
    }

    /// Describes the machines that an action affects, for [`losses`](crate::loss::losses).
    ///
    /// # Errors
    /// Fails if the folders of the host cannot be read.
    pub async fn assets(&self, action: &Action) -> Result<Vec<Asset>> {
        let (shared, mut records) = (self.0.shared.clone(), self.0.shared.records.all());
        records.retain(|it| action.affects_machine(&it.name));
        let recorded = blocking(move || {
            records
                .iter()
                .map(|it| shared.assets(it))
                .collect::<Result<Vec<_>>>()
        });
        let mut assets = recorded.await??.concat();
        assets.extend(
            self.unrecorded()
                .await?
                .into_iter()
                .map(|it| Asset::Machine { machine: it.name }),
        );
        Ok(assets)
    }
}
