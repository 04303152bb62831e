//! Commands that create and check backups of a running cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    path::Path,
    time::{Duration, Instant},
};

use blixard_rpc::{Code, Result, Status, Streaming, runner::Prefer, status::OneLine};
use blixard_services::{
    cluster::{
        BackUpResponse, BackupContent, BackupPart, ClusterAdmin as _, ClusterAdminClient,
        MemberStatus,
    },
    vm::{Vms as _, VmsClient},
};
use futures_util::future::join_all;

use crate::{
    Failure,
    admin::status::Admin,
    archive::{self, ArchiveWriter, Description, Omissions, archiver::Archiver},
    control::Fate,
    monitor::inventory,
    output::say,
};

/// Nodes whose machines a backup contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Nodes {
    /// All members of the cluster.
    All,
    /// The nodes with these ids.
    Some(BTreeSet<u64>),
}

/// Default limit of a backup in MiB per second: slightly less than a link with 1 Gbit/s carries, so that other calls still have room.
pub const DEFAULT_RATE: NonZeroU32 = NonZeroU32::new(105).unwrap();

/// Creates a backup of a running cluster. It contains every write that was acknowledged before the call, and the machines of the nodes.
/// The nodes send at most `max_rate` MiB per second.
///
/// # Errors
///
/// Returns an error and leaves no file if the cluster has no leader, or if the archive cannot be written.
/// The same applies if the archive would lack anything of the chosen nodes, unless `allows_partial` is set.
pub async fn create(
    folder: &Path,
    path: &Path,
    nodes: &Nodes,
    max_rate: NonZeroU32,
    allows_partial: bool,
) -> Result<(), Failure> {
    let archive = ArchiveWriter::create(path)?;
    // TCP carries large files with about half the processor time of QUIC.
    let admin = Admin::updated(Prefer::Grpc, folder).await?.0;
    let mut archive = Archiver::new(archive, max_rate);
    let written = write_all(&admin, &mut archive, folder, nodes, allows_partial).await;
    admin.close().await;
    let (chosen, missing) = match written {
        Ok(written) => written,
        Err(error) => {
            archive.cancel().await;
            return Err(error);
        }
    };
    let size_bytes = archive.finish().await?;
    let machines = if chosen.is_empty() {
        "no machines".to_owned()
    } else {
        format!("the machines of the nodes {chosen:?}")
    };
    let content = format!(
        "contains the data of the cluster and {machines}, in {} MiB",
        size_bytes.div_ceil(1 << 20)
    );
    if path == Path::new("-") {
        eprintln!("the backup {content}");
    } else {
        say!("{} {content}", path.display());
    }
    if !missing.is_empty() {
        eprintln!("{}", archive::report(MISSING, &missing));
    }
    Ok(())
}

/// Writes the files of an archive. Returns the nodes whose machines it contains, and its omissions.
async fn write_all(
    admin: &Admin,
    archive: &mut Archiver,
    folder: &Path,
    nodes: &Nodes,
    allows_partial: bool,
) -> Result<(BTreeSet<u64>, Vec<String>), Failure> {
    let members = admin.cluster().await?.list().await?.members;
    let members = members
        .iter()
        .filter(|it| it.status != MemberStatus::Joined);
    let members: BTreeSet<u64> = members.map(|it| it.id).collect();
    let asked = members.iter().map(async |id| {
        let why = match nodes {
            Nodes::All => absence(admin, *id).await?,
            Nodes::Some(chosen) if chosen.contains(id) => return None,
            Nodes::Some(_) => "of `--nodes`".to_owned(),
        };
        Some((*id, why))
    });
    let absent = BTreeMap::from_iter(join_all(asked).await.into_iter().flatten());
    let chosen = match nodes {
        Nodes::All => members
            .iter()
            .copied()
            .filter(|id| !absent.contains_key(id))
            .collect(),
        Nodes::Some(chosen) => chosen.clone(),
    };
    if let Some(unknown) = chosen.difference(&members).next() {
        return Err(format!("the cluster has no node {unknown}, but {members:?}").into());
    }
    // With `--nodes`, the operator has asked for a part.
    let check = |omissions: &Omissions| -> Result<(), Failure> {
        let mut lines = omissions.lines()?;
        lines.retain(|line| {
            *nodes == Nodes::All
                || chosen
                    .iter()
                    .any(|id| line.starts_with(&format!("node {id}:")))
        });
        match lines.is_empty() || allows_partial {
            true => Ok(()),
            false => Err(format!(
                "the backup would lack: {}.\nNo archive was written. Remove the causes, or add --allow-partial.",
                OneLine(lines.join("; "))
            )
            .into()),
        }
    };
    let mut omissions = Omissions::default();
    omissions.added();
    for (id, why) in &absent {
        omissions.add(*id, &format!("all machines, because {why}"))?;
    }
    check(&omissions)?;
    write(archive, &mut omissions, None, state(admin).await?).await?;
    for id in &chosen {
        let channel = admin.channels.get(id).ok_or_else(|| {
            format!(
                "the address of node {id} is not known yet: run `blixard member ls {}`, and repeat the command",
                folder.display()
            )
        })?;
        let node = ClusterAdminClient::new(channel.clone());
        let machines = async {
            let files = node.back_up(BackupContent::Machines).await?;
            write(archive, &mut omissions, Some(*id), files).await
        };
        machines.await.map_err(|error| {
            if error.is::<std::io::Error>() {
                return format!("the backup cannot be written: {error}");
            }
            format!("the machines of node {id} cannot be read: {error}\nUse `--nodes` to choose other nodes, or `--nodes none`.")
        })?;
    }
    add_missing_machines(admin, &mut omissions).await?;
    check(&omissions)?;
    let added = omissions.added();
    let size_bytes = added.len() as u64;
    archive.begin(archive::OMITTED.to_owned()).await?;
    archive.data(added.into()).await?;
    archive.end(size_bytes).await?;
    Ok((chosen, omissions.lines()?))
}

/// Returns the reason why a node cannot report its machines. A node that the folder does not know
/// yet causes an error later.
async fn absence(admin: &Admin, id: u64) -> Option<String> {
    let node = VmsClient::new(admin.channels.get(&id)?.clone()).with(admin.patience().await);
    if !admin.answers(id).await {
        return Some("the node does not answer".to_owned());
    }
    let refusal = node.list(String::new()).await.err()?;
    (refusal.code() == Code::Unavailable).then(|| refusal.message().to_owned())
}

/// Notes each machine that a node or the cluster knows, and that the archive lacks.
async fn add_missing_machines(admin: &Admin, omissions: &mut Omissions) -> Result<(), Failure> {
    let copied = omissions.machines()?;
    let mut missing = Vec::new();
    for (id, channel) in admin.channels.iter().filter(|it| copied.contains_key(it.0)) {
        let node = VmsClient::new(channel.clone()).with(admin.patience().await);
        let own = inventory::machines(&node).await.into_iter();
        missing.extend(own.map(|vm| (*id, vm, ", which was being moved, created or deleted")));
    }
    let known = admin.machines(None).await?;
    missing.extend(known.into_iter().map(|it| {
        (
            it.node,
            it.vm,
            if it.fate == Fate::Lost {
                ", which is lost"
            } else {
                ""
            },
        )
    }));
    let mut named = BTreeSet::new();
    for vm in copied.into_values().flatten().map(|it| it.vm) {
        // The claim of a name has no UUID.
        named.extend([(vm.name.clone(), String::new()), (vm.name, vm.uuid)]);
    }
    for (id, vm, why) in missing {
        if named.insert((vm.name.clone(), vm.uuid)) {
            omissions.add(id, &format!("the machine {}{why}", vm.name))?;
        }
    }
    Ok(())
}

/// Reads a backup, and prints its content and the files and machines that it lacks.
///
/// # Errors
///
/// Returns an error with the problem if the archive is truncated or was changed, or if it is partial and
/// `allows_partial` is not set.
pub fn verify(path: &Path, allows_partial: bool) -> Result<(), Failure> {
    let (mut files, mut omissions) = (Vec::new(), Omissions::default());
    let Description { cluster, created } = archive::read(path, |file, size_bytes, data| {
        files.push((file.display().to_string(), size_bytes));
        omissions.note(file, data)
    })?;
    let missing = omissions.lines()?;
    let state = if missing.is_empty() {
        "complete"
    } else {
        "undamaged, but partial"
    };
    say!(
        "The backup of the cluster {} from {created} is {state}:",
        OneLine(&cluster)
    );
    for (file, size_bytes) in files {
        say!("{size_bytes:>15} bytes  {file}");
    }
    if missing.is_empty() {
        return Ok(());
    }
    say!("{}", archive::report(MISSING, &missing));
    match allows_partial {
        true => Ok(()),
        false => Err(
            "the backup is partial: keep the earlier ones, or accept that with --allow-partial"
                .into(),
        ),
    }
}

/// Asks the leader for the replicated data. During an election, waits for the next leader.
async fn state(admin: &Admin) -> Result<Streaming<BackUpResponse>, Failure> {
    let began = Instant::now();
    loop {
        let leader = admin.cluster().await?.list().await?.leader;
        let channel = leader.and_then(|it| admin.channels.get(&it));
        let asked = match channel {
            Some(channel) => {
                let leader = ClusterAdminClient::new(channel.clone());
                leader.back_up(BackupContent::State).await
            }
            None => Err(Status::unavailable(
                "the cluster has no leader: start its nodes",
            )),
        };
        match asked {
            Err(status) if status.code() == Code::Unavailable && began.elapsed() < PATIENCE => {
                tokio::time::sleep(PAUSE).await;
            }
            asked => return Ok(asked?),
        }
    }
}

/// Writes the files that a node sends. `node` is its id if the files belong to its machines.
async fn write(
    archive: &mut Archiver,
    omissions: &mut Omissions,
    node: Option<u64>,
    mut files: Streaming<BackUpResponse>,
) -> Result<(), Failure> {
    let folder = node.map(|id| format!("nodes/{id}/")).unwrap_or_default();
    let mut path = String::new();
    while let Some(next) = files.next().await {
        match next?.part {
            BackupPart::File(file) => {
                path = format!("{folder}{}", file.path);
                archive.begin(path.clone()).await?;
            }
            BackupPart::Data(data) => {
                omissions.note(Path::new(&path), &*data)?;
                archive.data(data).await?;
            }
            BackupPart::End(size_bytes) => archive.end(size_bytes).await?,
            BackupPart::Notice(text) => omissions.add(node.unwrap_or_default(), &text)?,
            BackupPart::Unknown => {
                return Err("the node has a later release: use its program for the backup".into());
            }
        }
    }
    Ok(())
}

const MISSING: &str = "Missing in the backup";
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
