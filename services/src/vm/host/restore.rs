//! Creates one machine with the disks of a backup, or with those of an item in the trash.

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use blixard_rpc::{Result, Status};

use super::{placeholder, vm_host::VmHost};
use crate::vm::{
    api::{Cause, Change, DesiredState, Disk, Hardware, Reason, Vm, VmState, validate},
    backend::{Hypervisor, OwnDisk, is_own_file},
    migration::disks,
    records::{Record, blocking},
};
use crate::{
    database, disk_space, private_files,
    trash::{ItemKind, place_new},
};

impl<H: Hypervisor> VmHost<H> {
    /// Creates a stopped machine with a new UUID, and with the name and the settings of `saved`.
    /// `disks` runs after the machine has passed the checks. It returns a folder with the synced disks, under
    /// the names of [`OwnDisk::copy_name`]. The folder contains the overlays, and the files with the positions
    /// `carried`. Such a file gets a new name if the image folder has its name. The machine appears with all
    /// its disks or not at all.
    ///
    /// # Errors
    /// Returns `ALREADY_EXISTS` if the name is in use, and the errors of `Create` and of `disks`.
    ///
    /// # Cancel safety
    /// If the future is dropped after `disks` has completed, disks without a machine can remain.
    pub async fn restore(
        &self,
        saved: Vm,
        hardware: &Hardware,
        carried: &[u32],
        disks: impl Future<Output = Result<PathBuf>>,
    ) -> Result<Vm> {
        let shared = &self.0.shared;
        let mut record = self.record_of(saved, hardware)?;
        shared.check_folders()?;
        self.0.fetch.bases(&record).await?;
        self.rename_files(&mut record, carried)?;
        if carried.is_empty() {
            shared.hypervisor.check(&record.spec, false).await?;
        }
        record.set_hardware(
            shared
                .hypervisor
                .hardware(&record.id()?, &record.spec, hardware)
                .await,
        );
        // The checks are repeated after the transfer, which can take hours.
        drop(self.admit(&record).await?);
        self.record_restored(record, disks.await?, carried, !carried.is_empty())
            .await
    }

    /// Creates a stopped machine with a new UUID from an item in the trash, under its former name or
    /// under `name`. A disk that was a file gets a new name if the image folder has its name.
    ///
    /// # Errors
    /// Returns `NOT_FOUND` without such an item, and `ALREADY_EXISTS` if the name is in use.
    ///
    /// # Cancel safety
    /// If the future is dropped, disks without a machine can remain. The item stays until the machine exists.
    pub async fn bring_back(&self, id: &str, name: Option<String>) -> Result<Vm> {
        let (trash, id) = (self.0.shared.trash.clone(), id.to_owned());
        let item = blocking(move || trash.find_whole(&id)).await??;
        if item.label.kind != ItemKind::Machine {
            return Err(Status::failed_precondition(format!(
                "the item {} is no machine",
                item.id()
            )));
        }
        let old: Record = database::decode(&item.label.details, "a machine in the trash")?;
        let name = name.unwrap_or_else(|| old.name.clone());
        validate::name("machine", &name)?;
        let mut record = Record::new(name, old.spec.clone(), SystemTime::now());
        record.set_hardware(old.hardware());
        // Only a machine that was deleted has no successor with its address.
        if old.life.desired != DesiredState::Deleted || record.name != old.name {
            record.renew_mac_address();
        }
        let has_file = |(index, disk): &(u32, &Disk)| {
            is_own_file(disk)
                && item
                    .folder
                    .join(OwnDisk::copy_name(*index as usize, disk))
                    .exists()
        };
        let carried = Vec::from_iter((0..).zip(&old.spec.disks).filter(has_file).map(|it| it.0));
        // A file that has stayed may belong to another machine by now. The other disks must come back without it.
        let others = self.0.shared.records.all();
        let is_used = |disk: &Disk| {
            others
                .iter()
                .flat_map(|it| &it.spec.disks)
                .any(|it| it.image == disk.image)
        };
        let used = (0..)
            .zip(&old.spec.disks)
            .filter(|(index, it)| is_own_file(it) && !carried.contains(index) && is_used(it));
        let used = Vec::from_iter(used);
        record.life.reason = used.first().map(|(index, disk)| Reason {
            cause: Cause::Lost,
            message: format!(
                "its disk {index} is missing, because another machine uses the file {:?} now",
                disk.image
            ),
        });
        let renamed = Vec::from_iter(used.iter().map(|it| it.0).chain(carried.iter().copied()));
        self.rename_files(&mut record, &renamed)?;
        // The files that have stayed in the image folder must still be the same.
        let stays = |name: &str| {
            (0..)
                .zip(&old.spec.disks)
                .any(|(index, it)| it.image == name && !renamed.contains(&index))
        };
        record.marks = old.marks.clone();
        record.marks.disks.retain(|it| stays(&it.name));
        (record.health_checks, record.recovery, record.life.state) =
            (old.health_checks.clone(), old.recovery, VmState::Stopped);
        record.tidy();
        let vm = self
            .record_restored(record.clone(), item.folder.clone(), &carried, false)
            .await?;
        let trash = self.0.shared.trash.clone();
        blocking(move || trash.discard(&item)).await??;
        // The survey reports an image that no node has.
        let _ = self.0.fetch.bases(&record).await;
        Ok(vm)
    }

    /// Gives the files at these positions names that neither the image folder nor a machine has.
    fn rename_files(&self, record: &mut Record, carried: &[u32]) -> Result<()> {
        let (shared, id) = (&self.0.shared, record.id()?);
        for index in carried {
            let is_taken = |record: &Record| {
                let name = &record.spec.disks[*index as usize].image;
                shared
                    .records
                    .all()
                    .iter()
                    .any(|it| it.spec.disks.iter().any(|it| it.image == *name))
                    || shared
                        .hypervisor
                        .own_disks(&id, &record.spec)
                        .iter()
                        .any(|it| it.index == *index && it.file.symlink_metadata().is_ok())
            };
            let old = record
                .spec
                .disks
                .get(*index as usize)
                .filter(|it| is_own_file(it));
            let old = PathBuf::from(
                &old.ok_or_else(|| {
                    Status::invalid_argument(format!(
                        "disk {index} of the machine is no writable file"
                    ))
                })?
                .image,
            );
            for prefix in [
                record.name.clone(),
                format!("{}-{:.8}", record.name, record.uuid),
            ] {
                if is_taken(record) {
                    let new = old.with_file_name(format!(
                        "{prefix}-{}",
                        old.file_name().unwrap_or_default().display()
                    ));
                    record.spec.disks[*index as usize].image = new.display().to_string();
                }
            }
        }
        Ok(())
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

    /// Gives a machine the disks in a folder, and records it. The folder stays as it is.
    async fn record_restored(
        &self,
        mut record: Record,
        folder: PathBuf,
        carried: &[u32],
        checks: bool,
    ) -> Result<Vm> {
        let _files = self.admit(&record).await?;
        let (shared, id, spec) = (&self.0.shared, record.id()?, record.spec.clone());
        let mut places = shared.hypervisor.places(&id, &spec)?;
        places.retain(|it| {
            !is_own_file(&spec.disks[it.index as usize]) || carried.contains(&it.index)
        });
        let mut is_placed = Vec::new();
        let recorded = async {
            let named =
                Vec::from_iter(places.iter().map(|it| (it.name_in(&spec), it.file.clone())));
            let source = folder.clone();
            let taken = blocking(move || take_all(&source, &named)).await??;
            is_placed.extend(
                places
                    .iter()
                    .map(|it| it.file.clone())
                    .filter(|it| it.exists()),
            );
            shared.hypervisor.settle(&id, &spec)?;
            // The marks come last, because `settle` refuses marked disks.
            if let Some(own) = shared.hypervisor.folder_of(&id) {
                let host = shared.clone();
                let placed = blocking(move || {
                    for mark in host.hypervisor.marks_in(&folder) {
                        private_files::create_folder(&own)
                            .map_err(|error| disk_space::failed(own.display(), &error))?;
                        place_new(&folder.join(mark), &own.join(mark))?;
                    }
                    Ok::<_, Status>(())
                });
                placed.await??;
            }
            if checks {
                shared.hypervisor.check(&spec, false).await?;
            }
            record.disks = shared.hypervisor.own_disks(&id, &spec).len() as u32;
            shared.check_folders()?;
            if record.disks as usize + carried.len()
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
            // A file that is still at its temporary path has not got the name, which may belong to another file.
            let has_settled = |it: &OwnDisk| {
                carried.contains(&it.index)
                    && places.iter().any(|place| {
                        place.index == it.index
                            && is_placed.contains(&place.file)
                            && !place.file.exists()
                    })
            };
            let settled = Vec::from_iter(
                shared
                    .hypervisor
                    .own_disks(&id, &spec)
                    .into_iter()
                    .filter(has_settled),
            );
            disks::remove(&[settled, places].concat());
            // The first error is the one that the caller needs.
            let _ = shared.hypervisor.remove(&id, &spec).await;
        }
        Ok(recorded?.0)
    }
}

/// Puts the files of a folder at their places, and returns how many of them the folder has.
fn take_all(folder: &Path, places: &[(String, PathBuf)]) -> Result<usize> {
    if let Some(stranger) = OwnDisk::overlays_in(folder)?
        .iter()
        .find(|it| !places.iter().any(|(name, _)| it.ends_with(name)))
    {
        return Err(Status::invalid_argument(format!(
            "the machine has no overlay {:?}",
            stranger.file_name().unwrap_or_default()
        )));
    }
    let found = Vec::from_iter(
        places
            .iter()
            .filter(|it| folder.join(&it.0).symlink_metadata().is_ok()),
    );
    found
        .iter()
        .try_for_each(|(name, place)| place_new(&folder.join(name), place))?;
    Ok(found.len())
}

pub(super) fn exists(name: &str) -> Status {
    Status::already_exists(format!(
        "there is a machine {name}: delete it first, or use another name"
    ))
}

const MAX_REASON_BYTES: usize = 256;
