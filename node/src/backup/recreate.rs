//! Creates a lost machine on another node, from its base images or from a backup.

use std::path::Path;

use blixard_rpc::{Code, Context, Status, status::OneLine};
use blixard_services::vm::{Change, Hardware, Vm, VmState, Vms as _, VmsClient};

use super::{disk_files::DiskFiles, saved::Saved};
use crate::{
    Failure,
    admin::{hosts::by_free_memory, status::Admin},
    control::{Control as _, Fate, Placed},
};

/// Creates a lost machine on one of `nodes`, without starting it. Returns the node, the machine, and
/// a statement of the data that is lost.
///
/// # Errors
///
/// Fails if the machine is not lost, if the backup lacks it, if no node has its images, or if one of
/// its disks is a file. [`recreate_with`] accepts such a machine.
pub async fn recreate(
    admin: &Admin,
    name: &str,
    nodes: &[u64],
    backup: Option<&Path>,
) -> Result<(u64, Vm, Vec<String>), Failure> {
    recreate_with(admin, name, nodes, backup, &DiskFiles::default()).await
}

/// Creates a lost machine like [`recreate`], with the files that the operator has chosen as its disks.
///
/// # Errors
///
/// Also fails if `files` lacks a disk, or if another machine uses one of the files.
pub async fn recreate_with(
    admin: &Admin,
    name: &str,
    chosen: &[u64],
    backup: Option<&Path>,
    files: &DiskFiles,
) -> Result<(u64, Vm, Vec<String>), Failure> {
    let mut known = admin.records(Some(name)).await?;
    let lost = Vec::from_iter(
        known
            .iter()
            .filter(|it| it.fate != Fate::Kept)
            .map(|it| it.vm.uuid.clone()),
    );
    known.retain(|it| it.fate != Fate::Forgotten);
    // A machine that has never run is left from an interrupted command.
    let (mut old, nodes) = match known.into_iter().min_by_key(|it| it.fate != Fate::Kept) {
        Some(it) if it.fate == Fate::Lost => (it, by_free_memory(admin, chosen).await),
        Some(it) if it.vm.state == VmState::Created && !lost.is_empty() && chosen.contains(&it.node) && admin.answers(it.node).await => { let node = it.node; (it, vec![node]) }
        Some(Placed { node, .. }) => return Err(format!("{name} belongs to node {node}; if that node is gone for ever, run `blixard member lost {node}`").into()),
        None => return Err(format!("there is no vm {name:?}; `blixard vm ls` lists the names").into()),
    };
    let saved = match backup {
        Some(path) => Some(find(path, &old.vm, &lost).await?),
        None => None,
    };
    if let Some(saved) = &saved {
        // An overlay belongs to the position of its disk.
        old.vm.spec.disks.clone_from(&saved.machine.vm.spec.disks);
    }
    if old.fate == Fate::Lost || saved.is_some() {
        files.apply(&mut old.vm, chosen)?;
    }
    let mut problems = String::new();
    for node in nodes {
        let vms = VmsClient::new(admin.channels[&node].clone());
        if let Err(status) = vms
            .create(name.to_owned(), old.vm.spec.clone(), Change::default())
            .await
        {
            problems += &format!("\n  node {node}: {}.", OneLine(status.message()));
            continue;
        }
        let unsupported = set_hardware(&vms, &old).await?;
        let vm = configure(&vms, &old).await?;
        let mut losses = losses(&vm, node, saved.as_ref().map(|it| it.created.as_str()));
        losses.extend(unsupported);
        if let Some(saved) = saved {
            admin
                .control(node)?
                .restore_disks(&Context::background(), saved.disks(None))
                .await?;
        }
        return Ok((node, vm, losses));
    }
    Err(format!("no node can create {name}; a node needs its kernel, its disks and its base images (`blixard image share`):{problems}").into())
}

/// Forgets a lost machine. Returns its node, or `None` if none of the machines with this name is lost.
///
/// # Errors
///
/// Fails without a leader.
pub async fn forget(admin: &Admin, known: &[Placed]) -> Result<Option<u64>, Status> {
    let Some(lost) = known.iter().find(|it| it.fate == Fate::Lost) else {
        return Ok(None);
    };
    admin
        .on_leader(async |it| {
            it.give_up(
                &Context::background(),
                lost.node,
                Some(lost.vm.name.clone()),
            )
            .await
        })
        .await?;
    Ok(Some(lost.node))
}

/// Finds a machine in a backup, or else one of its `lost` predecessors.
async fn find(path: &Path, vm: &Vm, lost: &[String]) -> Result<Saved, Failure> {
    let all = Saved::read_all(path).await?.into_iter();
    let found = all
        .filter(|it| lost.contains(&it.machine.vm.uuid))
        .max_by_key(|it| it.machine.vm.uuid == vm.uuid);
    let found = found.ok_or_else(|| {
        format!("{} lacks the machine {}, or has only another one with its name: see `blixard vm restore`; nothing was changed", path.display(), vm.name)
    })?;
    found.complete()
}

/// Applies the hardware of the lost machine. Returns the parts that the node does not support.
async fn set_hardware(vms: &VmsClient, old: &Placed) -> Result<Vec<String>, Status> {
    let edit = |part| {
        vms.edit(
            old.vm.name.clone(),
            old.vm.spec.clone(),
            part,
            Change::default(),
        )
    };
    let Hardware {
        machine_type,
        cpu_model,
        network,
        ..
    } = &old.hardware;
    edit(Hardware::default().with_network(*network)).await?;
    let mut unsupported = Vec::new();
    // Another version of QEMU must not prevent the recovery, so each part may fail on its own.
    for (setting, value, part) in [
        (
            "machine type",
            machine_type,
            Hardware::default().with_machine_type(machine_type),
        ),
        (
            "processor model",
            cpu_model,
            Hardware::default().with_cpu_model(cpu_model),
        ),
    ] {
        match edit(part).await {
            Ok(_) => {}
            Err(status) if status.code() == Code::InvalidArgument => unsupported.push(format!(
                "the {setting} {}, which the new node does not support",
                OneLine(value)
            )),
            Err(status) => return Err(status),
        }
    }
    Ok(unsupported)
}

/// Applies the health checks and the recovery policy of the lost machine.
async fn configure(vms: &VmsClient, old: &Placed) -> Result<Vm, Status> {
    let name = || old.vm.name.clone();
    for it in &old.vm.health_checks {
        vms.add_health_check(name(), it.check.clone(), Change::default())
            .await?;
    }
    Ok(vms
        .set_recovery(name(), old.vm.recovery, Change::default())
        .await?
        .vm)
}

fn losses(vm: &Vm, node: u64, backup: Option<&str>) -> Vec<String> {
    let disks = vm
        .spec
        .disks
        .iter()
        .enumerate()
        .filter(|it| !it.1.read_only);
    let disks = disks.map(|(index, disk)| match backup {
        _ if disk.base.is_empty() => format!(
            "all data of disk {index} that the file {} on node {node} lacks",
            disk.image
        ),
        Some(time) => format!("all writes to disk {index} since the backup of {time}"),
        None => format!("all writes to disk {index}, which is its base image again"),
    });
    disks
        .chain(["the memory, the console output and the snapshots of the old machine".to_owned()])
        .collect()
}
