//! Describes what a machine has, for [`losses`].

use blixard_rpc::{Result, Status};

use super::host_state::HostState;
use crate::{
    disk::qcow2::Qcow2,
    loss::{Action, Asset, losses},
    vm::{
        api::DiskFormat,
        backend::{Hypervisor, is_own_file},
        records::{Record, blocking},
    },
};

impl<H: Hypervisor> HostState<H> {
    /// Refuses an action on a machine that would lose something. `remedy` says what to do instead.
    pub(crate) async fn check_lossless(
        &self,
        action: Action,
        record: &Record,
        remedy: &str,
    ) -> Result<()> {
        let (this, record) = (self.clone(), record.clone());
        match &losses(
            &action,
            blocking(move || this.assets(&record)).await.flatten(),
        )[..]
        {
            [] => Ok(()),
            lost => Err(Status::failed_precondition(format!(
                "that would lose {}: {remedy}",
                lost.join(" and ")
            ))),
        }
    }

    /// Returns everything that a machine has on this node. Accesses files.
    pub(crate) fn assets(&self, record: &Record) -> Result<Vec<Asset>> {
        self.check_folders()?;
        let machine = || record.name.clone();
        let disks = self.hypervisor.own_disks(&record.id()?, &record.spec);
        let files = record
            .spec
            .disks
            .iter()
            .filter(|it| is_own_file(it))
            .count();
        let mut assets = vec![Asset::Machine { machine: machine() }];
        assets.extend(
            record
                .life
                .is_active()
                .then(|| Asset::Guest { machine: machine() }),
        );
        // An overlay that is missing counts too, because it may come back.
        assets.extend(
            (disks.len().max(record.disks as usize) > files)
                .then(|| Asset::Overlays { machine: machine() }),
        );
        for disk in disks.iter().filter(|it| it.format == DiskFormat::Qcow2) {
            let found = Qcow2::open(&disk.file).and_then(|it| it.snapshots());
            let names = found
                .map(|all| all.into_iter().map(|it| it.1).collect())
                .map_err(|error| format!("{}: {error}", disk.file.display()));
            assets.push(Asset::Snapshots {
                machine: machine(),
                names,
            });
        }
        let displaced = self.displaced(record).into_iter();
        assets.extend(displaced.map(|it| Asset::DisplacedFile {
            machine: machine(),
            path: it.display().to_string(),
        }));
        Ok(assets)
    }

    /// Returns the files of a guest without which its machine would not start as it is. A file that
    /// the guest only reads may be replaced, for example by an update. Accesses files.
    pub(crate) fn displaced(&self, record: &Record) -> Vec<std::path::PathBuf> {
        let mut displaced = self.open_files.displaced(&record.uuid);
        if !displaced.is_empty() {
            let has_faults = !self.inspect(record).faults.is_empty();
            displaced.retain(|it| has_faults || !it.exists());
        }
        displaced
    }
}
