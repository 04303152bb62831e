//! [`VmHost::restore`]: creates one machine with the disks of a backup.

use std::{
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use blixard_rpc::{Result, Status};

use super::{placeholder, vm_host::VmHost};
use crate::vm::{
    api::{Change, Hardware, Vm, VmState, validate},
    backend::{Hypervisor, is_own_file},
    records::{Record, blocking},
};

impl<H: Hypervisor> VmHost<H> {
    /// Creates a stopped machine with a new UUID, and with the name and the settings of `saved`.
    ///
    /// `overlays` runs after the machine has passed the checks. It returns a folder with the synced
    /// overlays, which must be on the file system of the host's folder. The machine appears with all
    /// its disks or not at all.
    ///
    /// # Errors
    /// Returns `ALREADY_EXISTS` if the name is in use, and the errors of `Create` and of `overlays`.
    ///
    /// # Cancel safety
    /// If the future is dropped after `overlays` has completed, disks without a machine can remain.
    pub async fn restore(
        &self,
        saved: Vm,
        hardware: &Hardware,
        overlays: impl Future<Output = Result<PathBuf>>,
    ) -> Result<Vm> {
        let shared = &self.0.shared;
        let mut record = self.record_of(saved, hardware)?;
        shared.check_folders()?;
        self.0.fetch.bases(&record).await?;
        shared.hypervisor.check(&record.spec, false).await?;
        record.set_hardware(
            shared
                .hypervisor
                .hardware(&record.id()?, &record.spec, hardware)
                .await,
        );
        // The checks are repeated after the transfer, which can take hours.
        drop(self.admit(&record).await?);
        self.record_restored(record, overlays.await?).await
    }

    fn record_of(&self, saved: Vm, hardware: &Hardware) -> Result<Record> {
        validate::hardware(hardware)?;
        validate::name("machine", &saved.name)?;
        validate::spec(&saved.spec)?;
        placeholder::check_spec(&saved.spec)?;
        saved.recovery.iter().try_for_each(validate::recovery)?;
        if saved.health_checks.len() > validate::MAX_HEALTH_CHECKS {
            return Err(Status::invalid_argument(format!(
                "a machine has at most {} health checks",
                validate::MAX_HEALTH_CHECKS
            )));
        }
        let mut record = Record::new(saved.name, saved.spec, SystemTime::now());
        record.set_hardware(hardware.clone());
        for it in &saved.health_checks {
            validate::health_check(&it.check)?;
            placeholder::check_probe(&it.check)?;
            validate::reach(
                &it.check.probe,
                &record.listeners(),
                &self.0.shared.health_check_addresses,
            )?;
        }

        (record.health_checks, record.recovery) = (saved.health_checks, saved.recovery);
        // In the state `Created`, an edit could change the base images. The machines of a backup all have a reason.
        if saved.state != VmState::Created || saved.reason.is_some() {
            record.life.state = VmState::Stopped;
        }
        record.life.reason = saved
            .reason
            .filter(|it| it.message.len() <= MAX_REASON_BYTES);
        Ok(record)
    }

    /// Checks the name and the files. The files stay reserved until the result is dropped.
    pub(super) async fn admit(&self, record: &Record) -> Result<impl Send + use<'_, H>> {
        let (shared, entry) = (&self.0.shared, &self.0.entry);
        shared.check_folders()?;
        if shared.records.get(&record.name).is_ok() {
            return Err(exists(&record.name));
        }
        let files = entry
            .reserve_files(shared, &record.name, &record.spec)
            .await?;
        entry.before_create.run(record).await?;
        Ok(files)
    }

    async fn record_restored(&self, mut record: Record, folder: PathBuf) -> Result<Vm> {
        let _files = self.admit(&record).await?;
        let (shared, id, spec) = (&self.0.shared, record.id()?, record.spec.clone());
        let recorded = async {
            let places = shared.hypervisor.places(&id, &spec)?.into_iter();
            let overlays = places.filter(|it| !is_own_file(&spec.disks[it.index as usize]));
            let overlays = Vec::from_iter(overlays.map(|it| it.file));
            let taken = blocking(move || take_all(&folder, &overlays)).await??;
            record.disks = shared.hypervisor.own_disks(&id, &spec).len() as u32;
            shared.check_folders()?;
            if record.disks as usize
                != taken + spec.disks.iter().filter(|it| is_own_file(it)).count()
            {
                return Err(Status::data_loss("a disk has vanished during the restore"));
            }
            if taken > 0 {
                record.life.state = VmState::Stopped;
            }
            let edit = move |known: Option<&Record>, _| match known {
                Some(_) => Err(exists(&record.name)),
                None => Ok(Some(record)),
            };
            shared
                .records
                .change(&id.name, Change::default(), "Restore", edit)
                .await
        };
        let recorded = recorded.await;
        if recorded.is_err() {
            // The first error is the one that the caller needs.
            let _ = shared.hypervisor.remove(&id, &spec).await;
        }
        Ok(recorded?.0)
    }
}

/// Moves all files of a folder to the places with the same names, and returns their number.
fn take_all(folder: &Path, places: &[PathBuf]) -> Result<usize> {
    let mut taken = 0;
    for file in fs::read_dir(folder)? {
        let name = file?.file_name();
        let place = places
            .iter()
            .find(|it| it.ends_with(&name))
            .ok_or_else(|| {
                Status::invalid_argument(format!("the machine has no overlay {name:?}"))
            })?;
        fs::rename(folder.join(name), place)?;
        fs::File::open(place.with_file_name("."))?.sync_all()?;
        taken += 1;
    }
    Ok(taken)
}

pub(super) fn exists(name: &str) -> Status {
    Status::already_exists(format!(
        "there is a machine {name}: delete it first, or use another name"
    ))
}

const MAX_REASON_BYTES: usize = 256;
