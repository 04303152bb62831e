//! Creates a lost machine on another node, from its base images or from a backup.

use std::{
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use blixard_rpc::{Context, Status, Streaming, status::OneLine};
use blixard_services::vm::{Change, Hardware, Vm, VmState, Vms as _, VmsClient};
use tokio::task::spawn_blocking;

use crate::{
    Failure,
    admin::{hosts::by_free_memory, status::Admin},
    archive::{self, Omissions},
    control::{Control as _, DiskPart, Fate, Placed},
};

/// Creates a lost machine on one of `nodes`, without starting it. Returns the node, the machine, and
/// a statement of the data that is lost.
///
/// # Errors
///
/// Fails if the machine is not lost, if the backup lacks it, or if no node has its images.
pub async fn recreate(
    admin: &Admin,
    name: &str,
    nodes: &[u64],
    backup: Option<&Path>,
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
        Some(it) if it.fate == Fate::Lost => (it, by_free_memory(admin, nodes).await),
        Some(it) if it.vm.state == VmState::Created && !lost.is_empty() && admin.answers(it.node).await => { let node = it.node; (it, vec![node]) }
        Some(Placed { node, .. }) => return Err(format!("{name} belongs to node {node}; if that node is gone for ever, run `blixard member lost {node}`").into()),
        None => return Err(format!("there is no vm {name:?}; `blixard vm ls` lists the names").into()),
    };
    let saved = match backup.map(Path::to_owned) {
        Some(path) => {
            let vm = old.vm.clone();
            Some(spawn_blocking(move || Saved::find(path, &vm, &lost)).await??)
        }
        None => None,
    };
    if let Some(saved) = &saved {
        // An overlay belongs to the position of its disk.
        old.vm.spec.disks.clone_from(&saved.vm.spec.disks);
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
        let vm = configure(&vms, &old).await?;
        let losses = losses(&vm, node, saved.as_ref().map(|it| it.created.as_str()));
        if let Some(saved) = saved {
            admin
                .control(node)?
                .restore_disks(&Context::background(), saved.disks())
                .await?;
        }
        return Ok((node, vm, losses));
    }
    Err(format!("no node can create {name}; bring its files to a node, for example with `blixard image share`:{problems}").into())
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

/// Applies the settings that are not part of the specification.
async fn configure(vms: &VmsClient, old: &Placed) -> Result<Vm, Status> {
    let (name, hardware) = (
        || old.vm.name.clone(),
        Hardware::default().with_network(old.hardware.network),
    );
    vms.edit(name(), old.vm.spec.clone(), hardware, Change::default())
        .await?;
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

/// A machine in a backup.
struct Saved {
    archive: PathBuf,
    folder: PathBuf,
    created: String,
    vm: Vm,
}

impl Saved {
    /// Checks the archive, and finds the machine or else one of its `lost` predecessors.
    fn find(archive: PathBuf, vm: &Vm, lost: &[String]) -> io::Result<Self> {
        let mut files = Omissions::default();
        let created = archive::read(&archive, |file, _, data| files.note(file, data))?
            .created
            .to_string();
        let all = files
            .machines()?
            .into_iter()
            .flat_map(|(node, all)| all.into_iter().map(move |it| (node, it)));
        let found = all
            .filter(|it| lost.contains(&it.1.vm.uuid))
            .max_by_key(|it| it.1.vm.uuid == vm.uuid);
        let (node, found) = found.ok_or_else(|| {
            io::Error::other(format!(
                "{} lacks the machine {}, or has only another one with its name; nothing was changed",
                archive.display(),
                vm.name
            ))
        })?;
        Ok(Self {
            archive,
            folder: Path::new(&format!("nodes/{node}")).join(found.folder),
            created,
            vm: found.vm,
        })
    }

    fn disks(self) -> Streaming<DiskPart> {
        let (parts, stream) = Streaming::strict_channel(4);
        spawn_blocking(move || {
            let sent = archive::read(&self.archive, |path, _, content| {
                let file = path.strip_prefix(&self.folder).ok().and_then(Path::to_str);
                let Some(file) = file.filter(|it| it.ends_with(".qcow2")) else {
                    return Ok(());
                };
                loop {
                    let mut data = Vec::with_capacity(PART_BYTES);
                    if content.take(PART_BYTES as u64).read_to_end(&mut data)? == 0 {
                        return Ok(());
                    }
                    let part = DiskPart {
                        machine: self.vm.name.clone(),
                        file: file.to_owned(),
                        data: data.into(),
                    };
                    parts.blocking_send(part).map_err(io::Error::other)?;
                }
            });
            // Otherwise the stream ends with an error.
            if sent.is_ok() {
                parts.finish();
            }
        });
        stream
    }
}

const PART_BYTES: usize = 1 << 20;
