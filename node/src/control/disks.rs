//! Receives the disks of a machine from a backup.

use std::{
    collections::BTreeSet,
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use blixard_rpc::{Result, Status, Streaming};
use blixard_services::vm::OwnDisk;
use blixard_services::vm::{Qemu, VmHost, VmState, Vms as _};
use tokio::fs;

use super::{
    api::{DiskPart, Fate, Placed},
    registry, rules,
    shared::Shared,
};
use crate::{
    durable::{self, Draft},
    failure::reported,
};

/// Creates the machine that the first part describes.
pub(super) async fn restore_machine(
    shared: &Shared,
    host: &VmHost<Qemu>,
    data: &Path,
    mut parts: Streaming<DiskPart>,
) -> Result<Placed> {
    let first = parts.next().await.transpose()?.unwrap_or_default();
    let saved = first
        .saved
        .ok_or_else(|| Status::invalid_argument("the first part must describe the machine"))?;
    let known = registry::shown(shared, None).await?;
    rules::check_restore(&saved, &known)?;
    // A node that has lost a record may still have the disks, and may still run the guest.
    for lost in known.iter().filter(|it| {
        it.fate == Fate::Lost && it.vm.name == saved.vm.name && shared.directory.has_id(it.node)
    }) {
        let unrecorded = if lost.node == shared.id {
            host.unrecorded().await
        } else {
            shared.client(lost.node)?.all_unrecorded().await
        };
        rules::check_gone(lost, unrecorded)?;
    }
    let drafts = Draft::create(data.join(DRAFTS)).map_err(not_stored)?;
    let overlays = async {
        receive(&drafts.0, None, parts)
            .await
            .map(|_| drafts.0.clone())
    };
    let vm = host
        .restore(saved.vm, &saved.hardware, &first.carried, overlays)
        .await?;
    Ok(Placed {
        hardware: host.get_hardware(vm.name.clone()).await?.hardware,
        node: shared.id,
        vm,
        store: shared.replica.store_id(),
        ..saved
    })
}

/// Adopts a machine, unless it lives on elsewhere.
pub(super) async fn adopt(
    shared: &Shared,
    host: &VmHost<Qemu>,
    uuid: &str,
    name: &str,
) -> Result<()> {
    if !host
        .get(name.to_owned())
        .await
        .is_ok_and(|it| it.vm.uuid == uuid)
    {
        rules::check_adoption(shared.id, uuid, &registry::shown(shared, None).await?)?;
    }
    host.adopt(uuid, name).await.map(drop)
}

/// Gives the overlays to a machine that has never run, and returns its name.
pub(super) async fn restore_disks(
    host: &VmHost<Qemu>,
    data: &Path,
    mut parts: Streaming<DiskPart>,
) -> Result<String> {
    let Some(first) = parts.next().await.transpose()? else {
        return Ok(String::new());
    };
    let (name, drafts) = (
        first.machine.clone(),
        Draft::create(data.join(DRAFTS)).map_err(not_stored)?,
    );
    let folder = unused(host, data, &name).await?;
    receive(&drafts.0, Some(first), parts).await?;
    if unused(host, data, &name).await? != folder {
        return Err(Status::aborted(format!(
            "{name} was deleted during its restore"
        )));
    }
    if !OwnDisk::overlays_in(&folder)
        .map_err(not_stored)?
        .is_empty()
    {
        return Err(Status::failed_precondition(format!(
            "{name} has disks of its own: delete it first"
        )));
    }
    // The machine gets all overlays or none.
    drop(Draft(folder.clone()));
    durable::rename(&drafts.0, &folder).map_err(not_stored)?;
    host.mark_restored(&name).await?;
    Ok(name)
}

/// Returns the folder of a machine that has never run.
async fn unused(host: &VmHost<Qemu>, data: &Path, name: &str) -> Result<PathBuf> {
    let vm = host.get(name.to_owned()).await?.vm;
    if vm.state != VmState::Created {
        return Err(Status::failed_precondition(format!(
            "{name} has run, and has disks of its own: delete it first"
        )));
    }
    Ok(data.join("run").join(vm.uuid.replace('-', "")))
}

/// Writes and syncs the files, and returns their names.
async fn receive(
    folder: &Path,
    mut first: Option<DiskPart>,
    mut parts: Streaming<DiskPart>,
) -> Result<BTreeSet<String>> {
    let (mut files, mut machine) = (BTreeSet::new(), None);
    while let Some(part) = match first.take() {
        None => parts.next().await.transpose()?,
        first => first,
    } {
        if *machine.get_or_insert_with(|| part.machine.clone()) != part.machine {
            return Err(Status::invalid_argument(
                "all parts must belong to one machine",
            ));
        }
        let stem = part
            .file
            .strip_suffix(".qcow2")
            .or_else(|| part.file.strip_prefix("file"));
        if !Qemu::DISK_MARKS.contains(&part.file.as_str())
            && !stem.is_some_and(|it| it.chars().all(|it| it.is_ascii_alphanumeric() || it == '-'))
        {
            return Err(Status::invalid_argument(format!(
                "{:?} is no disk",
                part.file
            )));
        }
        let path = folder.join(&part.file);
        let appended = tokio::task::spawn_blocking(move || {
            let file = std::fs::File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(path)?;
            durable::append_sparse(&file, &part.data)
        });
        appended
            .await
            .map_err(io::Error::other)
            .flatten()
            .map_err(not_stored)?;
        files.insert(part.file);
    }
    for file in &files {
        let file = fs::File::open(folder.join(file))
            .await
            .map_err(not_stored)?;
        file.sync_all().await.map_err(not_stored)?;
    }
    Ok(files)
}

/// Deletes the partial disks of a restore that the end of the previous process has interrupted.
pub(crate) fn remove_drafts(data: &Path) {
    drop(Draft(data.join(DRAFTS)));
}

fn not_stored(error: io::Error) -> Status {
    reported("the disks cannot be stored", error)
}

const DRAFTS: &str = "disks.new";
