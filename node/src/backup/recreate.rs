//! Creates a lost machine on another node, from its base images or from a backup.

use std::{path::Path, time::Duration};

use blixard_rpc::{Code, Context, Status, status::OneLine};
use blixard_services::vm::{Hardware, Network, Vm, VmState, Vms as _, VmsClient};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep},
};

use super::{disk_files::DiskFiles, machine::create_on_any, saved::Saved};
use crate::{
    Failure,
    admin::{hosts::by_free_memory, status::Admin},
    control::{Control as _, Fate, Placed, Recreation, recreation},
};

/// Creates a lost machine on one of the `chosen` nodes, without starting it. Returns the node, the machine, and a statement of the data
/// that is lost. The machine appears with its settings and disks, or not at all. `files` are the operator's choice for disks that are files.
///
/// # Errors
///
/// Fails if the machine is not lost, if the backup lacks it, if no node has its images, if `files` lacks a disk, or if another machine
/// uses one of the files.
pub async fn recreate(
    admin: &Admin,
    name: &str,
    chosen: &[u64],
    backup: Option<&Path>,
    files: &DiskFiles,
) -> Result<(u64, Vm, Vec<String>), Failure> {
    // Reading the archive can take minutes, so all attempts share the result.
    let (began, found) = (Instant::now(), OnceCell::new());
    loop {
        match attempt(admin, name, chosen, backup, &found, files).await {
            // The node of an interrupted command is about to report its machine, or to free the name.
            Err(error)
                if error.downcast_ref().map(Status::code) == Some(Code::AlreadyExists)
                    && began.elapsed() < CLAIM_PATIENCE =>
            {
                sleep(PAUSE).await
            }
            done => return done,
        }
    }
}

async fn attempt(
    admin: &Admin,
    name: &str,
    chosen: &[u64],
    backup: Option<&Path>,
    found: &OnceCell<Saved>,
    files: &DiskFiles,
) -> Result<(u64, Vm, Vec<String>), Failure> {
    let known = admin.records(Some(name)).await?;
    let work = recreation(name, &known)?;
    let mut saved = match backup {
        Some(path) => Some(
            found
                .get_or_try_init(|| find(path, name, &known))
                .await?
                .clone(),
        ),
        None => None,
    };
    let (mut wanted, nodes) = match work {
        Recreation::Exists(node) => return complete(admin, name, (node, chosen), saved).await,
        Recreation::Create {
            lost,
            reserved: Some(node),
        } if chosen.contains(&node) => (lost.clone(), vec![node]),
        Recreation::Create { lost, .. } => (lost.clone(), by_free_memory(admin, chosen).await),
    };
    (wanted.vm.state, wanted.vm.reason) = (VmState::Created, saved.as_ref().map(Saved::reason));
    if let Some(saved) = &saved {
        // A disk in the backup belongs to its position. Disks that were added since then follow.
        let (old, disks) = (&saved.machine.vm.spec.disks, &mut wanted.vm.spec.disks);
        if disks != old {
            // A successor of the machine in the backup has its own names for the same files.
            let later = if wanted.vm.uuid == saved.machine.vm.uuid {
                0
            } else {
                old.len()
            };
            let added = Vec::from_iter(
                disks
                    .iter()
                    .skip(later)
                    .filter(|it| !old.contains(it))
                    .cloned(),
            );
            *disks = [old.clone(), added].concat();
        }
    }
    let mut carried = saved
        .as_ref()
        .map(|it| it.carried.clone())
        .unwrap_or_default();
    files.apply(&mut wanted.vm, chosen, &mut carried)?;
    saved
        .iter_mut()
        .for_each(|it| it.carried.clone_from(&carried));
    // A registry that 0.1.1 has stored lacks the bridge and the MAC address.
    let lacks_bridge =
        wanted.hardware.network == Network::Bridge && wanted.hardware.bridge.is_empty();
    if lacks_bridge {
        wanted.hardware = match &saved {
            Some(saved) => saved.machine.hardware.clone(),
            None => wanted.hardware.with_network(Network::Isolated),
        };
    }
    let refusal = format!(
        "no node can create {name}; a node needs its kernel, its disks and its base images (`blixard image share`)"
    );
    let new = create_on_any(admin, &nodes, &wanted, saved.as_ref(), &refusal).await?;
    let mut losses = losses(&new.vm, new.node, saved.as_ref());
    losses.extend(unsupported(&wanted.hardware, &new.hardware));
    if lacks_bridge && new.hardware.bridge.is_empty() {
        losses.push("the bridge, which `blixard vm edit --bridge` sets again".to_owned());
    }
    Ok((new.node, new.vm, losses))
}

/// Returns the machine that an earlier command has created. If it has never had disks, it gets those of the backup.
async fn complete(
    admin: &Admin,
    name: &str,
    (node, chosen): (u64, &[u64]),
    saved: Option<Saved>,
) -> Result<(u64, Vm, Vec<String>), Failure> {
    if !chosen.contains(&node) || !admin.answers(node).await {
        return Err(format!("{name} belongs to node {node}; if that node is gone for ever, run `blixard member lost {node}`").into());
    }
    let vm = VmsClient::new(admin.channels[&node].clone())
        .get(name.to_owned())
        .await?
        .vm;
    let Some(mut saved) = saved else {
        let losses = if vm.state == VmState::Created {
            losses(&vm, node, None)
        } else {
            vec!["nothing further, because the machine was created again before".to_owned()]
        };
        return Ok((node, vm, losses));
    };
    let losses = losses(&vm, node, Some(&saved));
    let bases = |vm: &Vm| {
        Vec::from_iter(
            vm.spec
                .disks
                .iter()
                .map(|it| (it.base.clone(), it.read_only)),
        )
    };
    if vm.state == VmState::Created && bases(&vm) == bases(&saved.machine.vm) {
        saved.carried.clear();
        admin
            .control(node)?
            .restore_disks(&Context::background(), saved.disks(None))
            .await?;
    } else if vm.reason != Some(saved.reason()) {
        return Err(format!("{name} was created again before, and belongs to node {node}; `blixard vm restore {name} --as NAME` reads a backup beside it; nothing was changed").into());
    }
    Ok((node, vm, losses))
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

/// Finds the lost machine in a backup, or else one of its predecessors.
async fn find(path: &Path, name: &str, known: &[Placed]) -> Result<Saved, Failure> {
    let fate = |saved: &Saved| {
        known
            .iter()
            .find(|it| it.fate != Fate::Kept && it.vm.uuid == saved.machine.vm.uuid)
            .map(|it| it.fate)
    };
    let all = Saved::read_all(path).await?.into_iter();
    let found = all
        .filter(|it| fate(it).is_some())
        .max_by_key(|it| fate(it) == Some(Fate::Lost));
    let found = found.ok_or_else(|| {
        format!("{} lacks the machine {name}, or has only another one with its name: see `blixard vm restore`; nothing was changed", path.display())
    })?;
    found.complete()
}

/// Names the hardware that the new node has replaced. Another version of QEMU must not prevent the recovery.
fn unsupported(old: &Hardware, new: &Hardware) -> Vec<String> {
    let parts = [
        ("machine type", &old.machine_type, &new.machine_type),
        ("processor model", &old.cpu_model, &new.cpu_model),
    ];
    let replaced = parts
        .into_iter()
        .filter(|(_, old, new)| !old.is_empty() && old != new);
    replaced
        .map(|(setting, old, _)| {
            format!(
                "the {setting} {}, which the new node does not support",
                OneLine(old)
            )
        })
        .collect()
}

fn losses(vm: &Vm, node: u64, backup: Option<&Saved>) -> Vec<String> {
    let disks = vm
        .spec
        .disks
        .iter()
        .enumerate()
        .filter(|it| !it.1.read_only);
    let disks = disks.map(|(index, disk)| match backup {
        _ if disk.base.is_empty()
            && !backup.is_some_and(|it| it.carried.contains(&(index as u32))) =>
        {
            format!(
                "all data of disk {index} that the file {} on node {node} lacks",
                disk.image
            )
        }
        Some(saved) if index < saved.machine.vm.spec.disks.len() => format!(
            "all writes to disk {index} since the backup of {}",
            saved.created
        ),
        _ => format!("all writes to disk {index}, which is its base image again"),
    });
    disks
        .chain(["the memory, the console output and the snapshots of the old machine".to_owned()])
        .collect()
}

/// Time in which a node frees a name that it has reserved in vain.
const CLAIM_PATIENCE: Duration = Duration::from_secs(25);
const PAUSE: Duration = Duration::from_millis(500);
