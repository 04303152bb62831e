//! Commands for hosts that move, leave or are lost.

use std::{
    cmp::Reverse,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    path::Path,
    time::Duration,
};

use blixard_rpc::{Code, Context, Status, status::OneLine};
use blixard_services::{
    cluster::ClusterAdmin as _,
    vm::{Change, MigrationMode, VmState, Vms as _, VmsClient},
};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{member::change, status::Admin};
use crate::{
    Failure,
    control::{Control as _, Fate, Placed},
    monitor::inventory::all_machines,
};

/// Removes a node, unless it has machines.
pub(crate) async fn remove(folder: &Path, id: u64, force: bool) -> Result<String, Failure> {
    change(folder, async |admin, cluster| {
        let names = names_on(admin, id).await?.join(", ");
        if !names.is_empty() && !force {
            return Err(format!(
                "node {id} has the machines {names}: move them with `blixard member drain {id}`, give \
                 them up with `blixard member lost {id}`, or add --force to leave them there; nothing \
                 was changed"
            ).into());
        }
        // A removed node cannot report any more that its last machine has left.
let is_kept = |it: &Placed| it.node == id && it.fate == Fate::Kept;
let reported = async { while names.is_empty() && admin.machines(None).await.is_ok_and(|it| it.iter().any(is_kept)) { sleep(PAUSE).await; } };
let _ = timeout(100 * PAUSE, reported).await;
Ok(match cluster.remove(id).await?.changed {
            true if names.is_empty() => format!("{id} was removed and has no role any more"),
            true => format!("{id} was removed and has no role any more; it keeps the machines {names}"),
            false => format!("{id} was not a member"),
        })
    }).await
}

/// Moves all machines of a node to the nodes with the most free memory.
pub(crate) async fn drain(folder: &Path, id: u64) -> Result<String, Failure> {
    change(folder, async |admin, _| {
        admin.control(id)?;
        if !admin.answers(id).await {
            return Err(format!(
                "node {id} does not answer: start it, or run `blixard member lost {id}`"
            )
            .into());
        }
        let (source, mut problems) = (VmsClient::new(admin.channels[&id].clone()), String::new());
        let mut targets: Vec<_> = admin
            .channels
            .keys()
            .copied()
            .filter(|it| *it != id)
            .collect();
        'machines: for name in names_on(admin, id).await? {
            let mut problem = "no other node runs machines".to_owned();
            targets = by_free_memory(admin, &targets).await;
            for to in &targets {
                match migrate(&source, &name, *to).await {
                    Ok(()) => {
                        eprintln!("{name} was moved to node {to}");
                        continue 'machines;
                    }
                    Err(status) => problem = format!("node {to}: {}", OneLine(status.message())),
                }
            }
            problems += &format!("\n  {name}: {problem}.");
        }
        if !problems.is_empty() {
            return Err(format!(
                "machines remain on node {id}; remove the causes, and repeat the command:{problems}"
            )
            .into());
        }
        Ok(format!(
            "node {id} has no machines; `blixard member rm {id}` removes it"
        ))
    })
    .await
}

/// Removes a node that does not answer, and frees the names of its machines.
pub(crate) async fn lose(folder: &Path, id: u64) -> Result<String, Failure> {
    change(folder, async |admin, cluster| {
        // Checks the role and the release of the leader before anything changes.
        let mut machines = admin.records(None).await?;
        if admin.answers(id).await {
            return Err(format!(
                "node {id} answers: use `blixard member drain {id}`; nothing was changed"
            )
            .into());
        }
        machines.retain(|it| it.node == id && it.fate != Fate::Forgotten);
        if !cluster.remove(id).await?.changed && machines.is_empty() {
            return Err(format!(
                "the cluster has no node {id}: `blixard member ls` prints the members"
            )
            .into());
        }
        admin
            .on_leader(async |it| it.give_up(&Context::background(), id, None).await)
            .await?;
        let mut text =
            format!("node {id} is lost and was removed; if it returns, it stops its machines");
        for name in machines.iter().map(|it| OneLine(&it.vm.name)) {
            text += &format!(
                "\n{name} is lost: `blixard vm recreate {name}` creates it on another node"
            );
        }
        Ok(text)
    })
    .await
}

/// Changes the addresses of a member. `host` replaces the host in both, and keeps their ports.
pub(crate) async fn set_address(
    folder: &Path,
    id: u64,
    host: Option<String>,
    [mut iroh, mut grpc]: [Option<String>; 2],
) -> Result<String, Failure> {
    change(folder, async |admin, cluster| {
        let member = cluster
            .list()
            .await?
            .members
            .into_iter()
            .find(|it| it.id == id);
        let member = member.ok_or_else(|| {
            format!("the cluster has no node {id}: `blixard member ls` prints the members")
        })?;
        let port = |address: &str| address.rsplit(':').next()?.parse::<u16>().ok();
        if let Some(host) = host {
            let found = (host.as_str(), 0)
                .to_socket_addrs()
                .ok()
                .and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
            let ip = found
                .ok_or_else(|| {
                    format!(
                        "--host {host:?} has no address; for other ports, use --iroh and --grpc"
                    )
                })?
                .ip();
            let host = if matches!(host.parse(), Ok(IpAddr::V6(_))) {
                format!("[{host}]")
            } else {
                host
            };
            iroh = iroh.or_else(|| Some(SocketAddr::new(ip, port(&member.iroh)?).to_string()));
            grpc = grpc.or_else(|| Some(format!("https://{host}:{}", port(&member.grpc)?)));
        }
        let (iroh, grpc) = (iroh.unwrap_or_default(), grpc.unwrap_or_default());
        admin
            .on_leader(async |it| {
                it.set_address(&Context::background(), id, iroh.clone(), grpc.clone())
                    .await
            })
            .await?;
        Ok(format!(
            "node {id} is at {}",
            format!("{iroh} {grpc}").trim()
        ))
    })
    .await
}

/// Returns those of these nodes that run machines, beginning with the most free memory.
pub(crate) async fn by_free_memory(admin: &Admin, ids: &[u64]) -> Vec<u64> {
    let asked = ids.iter().map(async |id| {
        let node = VmsClient::new(admin.channels.get(id)?.clone()).with(admin.patience().await);
        let has = node.resources().await.ok()?;
        Some((
            Reverse(has.memory_bytes.saturating_sub(has.taken_memory_bytes)),
            *id,
        ))
    });
    let mut nodes: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    nodes.sort_unstable();
    nodes.into_iter().map(|it| it.1).collect()
}

/// Returns the names of the machines on a node, from the node itself if it answers.
async fn names_on(admin: &Admin, id: u64) -> Result<Vec<String>, Status> {
    let Some(channel) = admin.channels.get(&id) else {
        return Ok(Vec::new());
    };
    let machines =
        match all_machines(&VmsClient::new(channel.clone()).with(admin.patience().await)).await {
            Ok((own, _)) => own,
            Err(_) => match admin.machines(None).await {
                Err(status) if crate::control::needs_upgrade(&status) => Vec::new(),
                known => known?
                    .into_iter()
                    .filter(|it| it.node == id && it.fate == Fate::Kept)
                    .map(|it| it.vm)
                    .collect(),
            },
        };
    Ok(machines
        .iter()
        .map(|it| OneLine(&it.name).to_string())
        .collect())
}

/// Moves a machine, or completes a move that is in progress.
async fn migrate(source: &VmsClient, name: &str, to: u64) -> Result<(), Status> {
    let mut has_begun = false;
    loop {
        let vm = match source.get(name.to_owned()).await {
            Err(status) if status.code() == Code::NotFound => return Ok(()),
            found => found?.vm,
        };
        if !matches!(
            vm.state,
            VmState::Migrating | VmState::Starting | VmState::Stopping
        ) {
            if has_begun {
                return Err(Status::aborted(
                    vm.reason.map(|it| it.message).unwrap_or_default(),
                ));
            }
            source
                .migrate(
                    vm.name,
                    to.to_string(),
                    MigrationMode::Unspecified,
                    Change::default(),
                )
                .await?;
            has_begun = true;
        }
        sleep(PAUSE).await;
    }
}

const PAUSE: Duration = Duration::from_millis(100);
