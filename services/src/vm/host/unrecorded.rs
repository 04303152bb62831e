//! Finds the disks and guests that do not match the records, and adopts them.

use std::{collections::BTreeMap, path::Path, time::SystemTime};

use crate::vm::backend::disk::OwnDisk;
use blixard_rpc::{Result, Status};

use super::{restore::exists, vm_host::VmHost};
use crate::vm::{
    api::{
        Cause, Change, DesiredState, Migration, Reason, Vm, VmProcess, VmSpec, VmState, validate,
    },
    backend::{Hypervisor, MachineId},
    keeper::{UNPROVEN, description},
    records::{Marks, Record, blocking, missing},
};

impl<H: Hypervisor> VmHost<H> {
    /// Returns the machines that have files or a process on this node, but no record. The reason of each names its remedy.
    ///
    /// # Errors
    /// Fails if the folder of the machines cannot be read.
    pub async fn unrecorded(&self) -> Result<Vec<Vm>> {
        let shared = self.0.shared.clone();
        blocking(move || {
            // A machine that is created or deleted meanwhile is in one of the two lists.
            let (before, traces) = (shared.records.all(), shared.hypervisor.traces()?);
            let mut is_active = BTreeMap::new();
            for record in before.into_iter().chain(shared.records.all()) {
                *is_active.entry(record.uuid.clone()).or_default() |= record.life.is_active();
            }
            let strays = traces.into_iter().filter_map(|(id, process)| {
                let recorded: Option<bool> = is_active.get(&id.uuid.to_string()).copied();
                if recorded.is_some_and(|is_active| is_active || process.is_none()) {
                    return None;
                }
                let folder = shared.hypervisor.folder_of(&id)?;
                let described =
                    description::read(&folder, &id.uuid.to_string()).filter(|_| recorded.is_none());
                stray(id, process, &folder, described)
            });
            Ok(strays.collect())
        })
        .await?
    }

    /// Records an [unrecorded](Self::unrecorded) machine under a name. Its guest keeps running. With another name than before, the machine gets
    /// another MAC address at its next start, because a successor may have the old one.
    ///
    /// If the machine has a record, the files that are now at the paths of its disks become its disks.
    ///
    /// # Errors
    /// Returns `NOT_FOUND` without a description, `ALREADY_EXISTS` if the name is in use, and the errors of the checks before a creation.
    pub async fn adopt(&self, uuid: &str, name: &str) -> Result<Vm> {
        let shared = &self.0.shared;
        validate::name("machine", name)?;
        shared.check_folders()?;
        if let Some(record) = shared.records.all().into_iter().find(|it| it.uuid == uuid) {
            if record.name != name {
                return Err(Status::failed_precondition(format!(
                    "{} has a record, and keeps its name",
                    record.name
                )));
            }
            return self.accept_files(&record).await;
        }
        let id = MachineId {
            name: name.to_owned(),
            uuid: uuid.parse().map_err(|_| missing(name))?,
        };
        let described = shared
            .hypervisor
            .folder_of(&id)
            .and_then(|it| description::read(&it, uuid));
        let mut record = described.ok_or_else(|| {
            Status::not_found(format!(
                "the settings of {name} are lost: see `blixard vm ls`"
            ))
        })?;
        if record.name != name {
            record.name = id.name;
            record.renew_mac_address();
        }
        (record.life.state, record.life.reason, record.life.since) =
            (VmState::Stopped, None, Some(SystemTime::now()));
        // The keeper then finds the process, and records its state.
        record.process = shared
            .hypervisor
            .traces()?
            .into_iter()
            .find(|it| it.0.uuid == id.uuid)
            .and_then(|it| it.1);
        if record.process.is_some() {
            (record.life.state, record.life.desired) = (VmState::Running, DesiredState::Running);
        }
        let _files = self.admit(&record).await?;
        // The application may know this UUID as lost. It learns of the return as it does for a machine from another node.
        let mut arriving = record.clone();
        arriving.life.migration = Some(Migration::default());
        self.0.entry.before_receive.run(&arriving).await?;
        let edit = move |known: Option<&Record>, _| match known {
            Some(_) => Err(exists(&record.name)),
            None => Ok(Some(record)),
        };
        Ok(shared
            .records
            .change(name, Change::default(), "Adopt", edit)
            .await?
            .0)
    }

    /// Gives a machine on a bridge another MAC address from its next start on, because a successor has taken its address.
    ///
    /// # Errors
    /// Returns `NOT_FOUND` if there is no such machine.
    pub async fn renew_mac_address(&self, name: &str) -> Result<()> {
        let edit = |known: Option<&Record>, _| {
            Ok(known.cloned().map(|mut it| {
                it.renew_mac_address();
                it
            }))
        };
        self.0
            .shared
            .records
            .change(name, Change::default(), "RenewMac", edit)
            .await
            .map(drop)
    }

    async fn accept_files(&self, record: &Record) -> Result<Vm> {
        let (shared, name) = (&self.0.shared, &record.name);
        if shared.prove(record).await.is_ok() {
            return Ok(record.view());
        }
        if record.life.is_active() {
            return Err(Status::failed_precondition(format!(
                "{name} still runs with its previous disks: save their data if you need it, and stop it"
            )));
        }
        if let Some(unproven) = shared
            .hypervisor
            .folder_of(&record.id()?)
            .map(|it| it.join(UNPROVEN))
            .filter(|it| it.exists())
        {
            // The disks must be there, or a file that appears later would count as accepted.
            if let Some(disk) = shared
                .inspect(record)
                .faults
                .iter()
                .find(|it| !it.file.exists())
            {
                return Err(Status::data_loss(format!("{name}: {disk}")));
            }
            std::fs::remove_file(unproven)?;
        }
        let mut accepted = record.clone();
        (accepted.marks, accepted.life.reason) = (Marks::default(), None);
        let found = shared.inspect(&accepted);
        if let Some(disk) = found.faults.first() {
            return Err(Status::data_loss(format!("{name}: {disk}")));
        }
        accepted.marks = found.marks.unwrap_or_default();
        let change = Change::default().if_version(record.version);
        Ok(shared
            .records
            .change(name, change, "Adopt", |_, _| Ok(Some(accepted)))
            .await?
            .0)
    }
}

/// Describes a folder or a process without a record. Returns `None` for a folder with nothing to keep.
fn stray(
    id: MachineId,
    process: Option<VmProcess>,
    folder: &Path,
    described: Option<Record>,
) -> Option<Vm> {
    let (shown, uuid) = (folder.display(), id.uuid.to_string());
    let message = match (&described, process.as_ref().map(|it| it.pid)) {
        (Some(Record { name, .. }), Some(pid)) => format!(
            "it runs without a record, as process {pid} with its files in {shown}: run `blixard vm adopt {name}`"
        ),
        (Some(Record { name, .. }), None) => format!(
            "its files in {shown} have no record: run `blixard vm adopt {name}`, or move that folder away"
        ),
        (None, Some(pid)) => format!(
            "it runs without a record, as process {pid}: bring back its data folder and restart the node, or end the process"
        ),
        (None, None) => match OwnDisk::overlays_in(folder).map(|it| !it.is_empty()) {
            Ok(false) => return None,
            Ok(true) => format!(
                "the disks in {shown} have no record and no settings: restore newer records, or move that folder away"
            ),
            Err(error) => format!(
                "{shown} has no record, and cannot be read: {error}: repair that folder, or move it away"
            ),
        },
    };
    let name = if id.name.is_empty() {
        uuid.clone()
    } else {
        id.name
    };
    let record =
        described.unwrap_or_else(|| Record::new(name, VmSpec::default(), SystemTime::now()));
    Some(Vm {
        uuid,
        process,
        state: VmState::Unspecified,
        since: None,
        reason: Some(Reason {
            cause: Cause::Lost,
            message,
        }),
        ..record.view()
    })
}
