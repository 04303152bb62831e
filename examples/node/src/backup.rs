//! Commands that create and check backups of a running cluster.

use std::{
    collections::BTreeSet,
    num::NonZeroU32,
    path::Path,
    time::{Duration, Instant},
};

use blixard_raft_cluster::node::Failure;
use blixard_rpc::{Code, Result, Status, Streaming, runner::Prefer, status::OneLine};
use blixard_services::cluster::{
    BackUpResponse, BackupContent, BackupPart, ClusterAdmin as _, ClusterAdminClient, MemberStatus,
};

use crate::{
    archive::{self, ArchiveWriter, Description},
    archiver::Archiver,
    status::Admin,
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
/// Returns an error and leaves no file if the cluster has no leader, if a node does not respond, or if the archive cannot be written.
pub async fn create(
    folder: &Path,
    path: &Path,
    nodes: &Nodes,
    max_rate: NonZeroU32,
) -> Result<(), Failure> {
    let archive = ArchiveWriter::create(path)?;
    // TCP carries large files with about half the processor time of QUIC.
    let admin = Admin::preferring(Prefer::Grpc, folder).await?;
    let mut archive = Archiver::new(archive, max_rate);
    let written = write_all(&admin, &mut archive, folder, nodes).await;
    admin.close().await;
    let chosen = match written {
        Ok(chosen) => chosen,
        Err(error) => {
            archive.cancel().await;
            return Err(error);
        }
    };
    let size_bytes = archive.finish().await?;
    println!(
        "{} contains the data of the cluster and the machines of the nodes {chosen:?}, in {} MiB",
        path.display(),
        size_bytes.div_ceil(1 << 20)
    );
    Ok(())
}

/// Writes the files of an archive. Returns the nodes whose machines it contains.
async fn write_all(
    admin: &Admin,
    archive: &mut Archiver,
    folder: &Path,
    nodes: &Nodes,
) -> Result<BTreeSet<u64>, Failure> {
    let members = admin.cluster().await?.list().await?.members;
    let members = members
        .iter()
        .filter(|it| it.status != MemberStatus::Joined);
    let members: BTreeSet<u64> = members.map(|it| it.id).collect();
    let chosen = match nodes {
        Nodes::All => members.clone(),
        Nodes::Some(chosen) => chosen.clone(),
    };
    if let Some(unknown) = chosen.difference(&members).next() {
        return Err(format!("the cluster has no node {unknown}, but {members:?}").into());
    }
    write(archive, "", state(admin).await?).await?;
    for id in &chosen {
        let channel = admin.channels.get(id).ok_or_else(|| {
            format!(
                "the address of node {id} is not known yet: run `node member ls {}`, and repeat the command",
                folder.display()
            )
        })?;
        let node = ClusterAdminClient::new(channel.clone());
        let machines = async {
            let files = node.back_up(BackupContent::Machines).await?;
            write(archive, &format!("nodes/{id}/"), files).await
        };
        machines.await.map_err(|error| {
            format!("the machines of node {id} cannot be read: {error}\nUse `--nodes` to choose other nodes, or `--nodes none`.")
        })?;
    }
    Ok(chosen)
}

/// Reads a backup, and prints its content.
///
/// # Errors
///
/// Returns an error with the problem if the backup is incomplete or was changed.
pub fn verify(path: &Path) -> Result<(), Failure> {
    let mut files = Vec::new();
    let Description { cluster, created } = archive::read(path, |file, size_bytes, _| {
        files.push((file.display().to_string(), size_bytes));
        Ok(())
    })?;
    println!(
        "The backup of the cluster {} from {created} is complete:",
        OneLine(&cluster)
    );
    for (file, size_bytes) in files {
        println!("{size_bytes:>15} bytes  {file}");
    }
    Ok(())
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

/// Writes the files that a node sends. Their paths begin with `folder`.
async fn write(
    archive: &mut Archiver,
    folder: &str,
    mut files: Streaming<BackUpResponse>,
) -> Result<(), Failure> {
    while let Some(next) = files.next().await {
        match next?.part {
            BackupPart::File(file) => {
                let path = format!("{folder}{}", file.path);
                archive.begin(path).await?;
            }
            BackupPart::Data(data) => archive.data(data).await?,
            BackupPart::End(size_bytes) => archive.end(size_bytes).await?,
            BackupPart::Notice(text) => eprintln!("{folder}: {}", OneLine(text)),
            BackupPart::Unknown => {
                return Err("the node has a later release: use its program for the backup".into());
            }
        }
    }
    Ok(())
}

const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
