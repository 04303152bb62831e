//! Changes the specification and the hardware of a machine that does not run.

use std::{net::SocketAddr, sync::Arc};

use blixard_rpc::{Code, Result, Status};

use super::{entry::Entry, placeholder};
use crate::vm::{
    api::{Change, DesiredState, Disk, Hardware, Network, VmSpec, VmState, validate},
    backend::{Hypervisor, is_own_file},
    keeper::HostState,
    records::{Answer, Record, disk_name, missing},
};

/// Answers `Edit`.
pub(super) async fn edit<H: Hypervisor>(
    shared: &HostState<H>,
    entry: &Entry,
    name: String,
    spec: VmSpec,
    wanted: Hardware,
    change: Change,
) -> Result<Answer> {
    validate::name("machine", &name)?;
    validate::spec(&spec)?;
    validate::hardware(&wanted)?;
    placeholder::check_spec(&spec)?;
    let content = format!("Edit {spec:?} {}", digested(&wanted));
    // A repeated request gets its first response, so errors are reported only when the change is about to be made.
    let checked = shared.records.get(&name);
    let possible = match &checked {
        Ok(record) => check_on_node(shared, record, &spec, &wanted).await,
        Err(status) => Err(status.clone()),
    };
    let files = entry.reserve_files(shared, &name, &spec).await;
    let possible = possible.and_then(|()| files.as_ref().map(drop).map_err(Status::clone));
    let exceptions = Arc::clone(&shared.health_check_addresses);
    let named = name.clone();
    let edit = move |record: Option<&Record>, _| {
        let record = record.ok_or_else(|| missing(&named))?;
        let edited = edited(record, &spec, &wanted);
        if record.spec == spec && record.hardware() == edited.hardware() {
            return Ok(None);
        }
        check_state(record)?;
        check_overlays(record, &spec)?;
        check_health_checks(record, &edited, &exceptions)?;
        possible?;
        if checked?.version != record.version {
            return Err(Status::aborted(format!(
                "{named} was changed by another request: read it again"
            )));
        }
        Ok(Some(edited))
    };
    shared.records.change(&name, change, &content, edit).await
}

fn edited(record: &Record, spec: &VmSpec, wanted: &Hardware) -> Record {
    let mut edited = record.clone();
    // The number of overlays that must exist stays the same.
    edited.disks = record.disks.saturating_sub(own_files(&record.spec)) + own_files(spec);
    let is_written = |name: &str| {
        spec.disks
            .iter()
            .enumerate()
            .any(|(index, it)| !it.read_only && disk_name(index, it) == name)
    };
    edited.marks.disks.retain(|it| is_written(&it.name));
    edited.set_spec(spec.clone());
    edited.edition = record.edition.max(1) + 1;
    let wanted = Hardware {
        slots: Vec::new(),
        ..wanted.clone()
    };
    edited.set_hardware(wanted.or(&edited.hardware()));
    edited
}

/// Returns the text by which a repeated request is recognised, also if a node of 0.1.1 has stored its digest.
fn digested(wanted: &Hardware) -> String {
    let Hardware {
        machine_type,
        cpu_model,
        network,
        ..
    } = wanted;
    if wanted.needs_check() || !wanted.port_addresses.is_empty() {
        return format!("{wanted:?}");
    }
    format!(
        "Hardware {{ machine_type: {machine_type:?}, cpu_model: {cpu_model:?}, network: {network:?} }}"
    )
}

/// Checks that a new or edited machine can run on this node.
pub(super) async fn check_machine<H: Hypervisor>(
    shared: &HostState<H>,
    record: &Record,
    spec: &VmSpec,
    wanted: &Hardware,
) -> Result<()> {
    shared.check_folders()?;
    shared.hypervisor.check(spec, false).await?;
    check_supported(
        wanted,
        &shared
            .hypervisor
            .hardware(&record.id()?, spec, wanted)
            .await,
    )?;
    let hardware = edited(record, spec, wanted).hardware();
    if !wanted.mac_address.is_empty() && wanted.mac_address != record.hardware().mac_address {
        return Err(Status::invalid_argument(
            "the node chooses the MAC address, so that it is unique: leave it empty",
        ));
    }
    if !wanted.slots.is_empty() && wanted.slots != record.hardware().slots {
        return Err(Status::invalid_argument(
            "the node chooses the slots of devices: leave them empty",
        ));
    }
    if hardware.network == Network::Bridge && !spec.ports.is_empty() {
        return Err(Status::invalid_argument(
            "a machine on a bridge is reached at its own address: remove its forwarded ports",
        ));
    }
    shared.hypervisor.check_network(&hardware).await
}

/// Checks the change against the files and the hypervisor of the node.
async fn check_on_node<H: Hypervisor>(
    shared: &HostState<H>,
    record: &Record,
    spec: &VmSpec,
    wanted: &Hardware,
) -> Result<()> {
    check_state(record)?;
    check_machine(shared, record, spec, wanted).await?;
    let (hypervisor, id) = (&shared.hypervisor, record.id()?);
    if spec.disks == record.spec.disks {
        return Ok(());
    }
    hypervisor.settle(&id, &record.spec)?;
    let is_added = |disk: &Disk| !disk.read_only && !record.spec.disks.contains(disk);
    if !spec.disks.iter().any(is_added) {
        return Ok(());
    }
    let snapshots = match hypervisor.snapshots(&id, &record.spec).await {
        // The disks do not support snapshots, or a file that is being replaced is gone.
        Err(status)
            if matches!(
                status.code(),
                Code::FailedPrecondition | Code::NotFound | Code::Unimplemented
            ) =>
        {
            Vec::new()
        }
        listed => listed?,
    };
    if let Some(snapshot) = snapshots.first() {
        return Err(Status::failed_precondition(format!(
            "{} has snapshots such as {}, which a new writable disk does not contain: delete them first, or add the disk as read-only",
            record.name, snapshot.name
        )));
    }
    Ok(())
}

fn check_supported(wanted: &Hardware, supported: &Hardware) -> Result<()> {
    let complete = wanted.clone().or(supported);
    let why = if complete.machine_type != supported.machine_type {
        format!(
            "the machine type {}: use a versioned type such as {:?}",
            wanted.machine_type, supported.machine_type
        )
    } else if complete.cpu_model != supported.cpu_model {
        format!(
            "the processor model {}: use a model such as {:?}",
            wanted.cpu_model, supported.cpu_model
        )
    } else if complete.network != supported.network {
        "this kind of network: keep the machine isolated".to_owned()
    } else {
        return Ok(());
    };
    Err(Status::invalid_argument(format!(
        "the hypervisor of this node does not support {why}"
    )))
}

fn check_state(record: &Record) -> Result<()> {
    let life = &record.life;
    let why = if life.desired == DesiredState::Deleted {
        "is being deleted: create it again when it is gone"
    } else if life.state == VmState::Migrating {
        "is being migrated: wait until the migration is complete"
    } else if life.is_active() {
        "is not stopped: stop it first"
    } else if life.recover_at.is_some() {
        "has failed, and is to be started again: stop it first"
    } else {
        return Ok(());
    };
    Err(Status::failed_precondition(format!(
        "{} {why}",
        record.name
    )))
}

/// Checks that every overlay keeps its base image. The position of a disk identifies its overlay.
fn check_overlays(record: &Record, spec: &VmSpec) -> Result<()> {
    if record.life.state == VmState::Created {
        return Ok(());
    }
    for (index, disk) in record.spec.disks.iter().enumerate() {
        if !disk.read_only && !disk.base.is_empty() && spec.disks.get(index) != Some(disk) {
            return Err(Status::failed_precondition(format!(
                "disk {index} of {} contains its changes to a base image: keep this disk at its position, or create a new machine",
                record.name
            )));
        }
    }
    Ok(())
}

/// Checks that no health check loses the port to which it connects.
fn check_health_checks(record: &Record, edited: &Record, exceptions: &[SocketAddr]) -> Result<()> {
    for status in &record.health_checks {
        let reaches =
            |it: &Record| validate::reach(&status.check.probe, &it.listeners(), exceptions).is_ok();
        if reaches(record) && !reaches(edited) {
            return Err(Status::failed_precondition(format!(
                "the health check {} of {} connects to a port that would be removed: remove the health check first",
                status.check.name, record.name
            )));
        }
    }
    Ok(())
}

fn own_files(spec: &VmSpec) -> u32 {
    let files = spec.disks.iter().filter(|disk| is_own_file(disk));
    u32::try_from(files.count()).unwrap_or_default()
}
