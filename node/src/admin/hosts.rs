//! Commands for hosts that are in maintenance, leave or are lost.

use std::{cmp::Reverse, path::Path, time::Duration};

use blixard_rpc::{Code, Context, Status, status::OneLine};
use blixard_services::{
    cluster::{ClusterAdmin as _, ClusterAdminClient, MemberReachability},
    vm::{Change, Migration, MigrationMode, MigrationPhase, VmState, Vms as _, VmsClient},
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{
    last_copy::{confirm, is_attended, only_copy},
    member::{change, lost_with},
    status::Admin,
};
use crate::{
    Failure,
    cluster::Departure,
    control::{Control as _, Fate, needs_upgrade},
    monitor::inventory::all_machines,
};

/// Removes a node, unless it has machines.
pub(crate) async fn remove(folder: &Path, id: u64, force: bool) -> Result<String, Failure> {
    change(folder, async |admin, cluster| {
        let names = names_on(admin, id).await?.join(", ");
        if !names.is_empty() && !force {
            return Err(has_machines(id, &names).into());
        }
        let left = match admin.left_on(id).await.map(|it| it.join(", ")) {
            Ok(left) if left.is_empty() || force => left,
            Ok(left) => {
                return Err(format!(
                    "node {id} has {left}: add --force to give that up; nothing was changed"
                )
                .into());
            }
            Err(status) if !force && is_running_member(admin, cluster, id).await? => {
                return Err(not_listed(id, &status).into());
            }
            // Removing a dead host needs no option. Its files stay, and `member add` takes it back.
            Err(_) => "any images on its disk, which it has not listed".to_owned(),
        };
        let how = if force {
            Departure::Forced
        } else {
            Departure::Orderly
        };
        if names.is_empty() {
            // A removed node cannot report any more that its last machine has left.
            is_reported_empty(admin, id).await;
        }
        let mut removed = format!("{id} was removed and has no role any more");
        if !left.is_empty() {
            removed += &format!("; it keeps {left}");
        }
        Ok(match depart(admin, cluster, id, how).await? {
            true if names.is_empty() => removed,
            true => format!("{removed}; it keeps the machines {names}"),
            false => format!("{id} was not a member"),
        })
    })
    .await
}

/// Returns whether a node is a member, and answers this client or the leader.
async fn is_running_member(
    admin: &Admin,
    cluster: &ClusterAdminClient,
    id: u64,
) -> Result<bool, Status> {
    let reachable = async || {
        let mut members = cluster.list().await?.members.into_iter();
        Ok::<_, Status>(members.find(|it| it.id == id).map(|it| it.reachable))
    };
    let began = Instant::now();
    if reachable().await?.is_some() && admin.answers(id).await {
        return Ok(true);
    }
    // The leader notices only after some heartbeats that a host has just been switched off.
    while reachable().await? == Some(MemberReachability::Reachable) {
        if began.elapsed() > 100 * PAUSE {
            return Ok(true);
        }
        sleep(PAUSE).await;
    }
    Ok(false)
}

fn not_listed(id: u64, status: &Status) -> String {
    format!(
        "node {id} runs, but does not list its images and disks, which may be the only copies ({}): \
         repair it, or add --force to give them up; nothing was changed",
        OneLine(status.message())
    )
}

/// Asks the leader itself if possible, because a follower of an earlier release does not forward `how`.
async fn depart(
    admin: &Admin,
    any: &ClusterAdminClient,
    id: u64,
    how: Departure,
) -> Result<bool, Status> {
    let leader = admin
        .informed()
        .await
        .ok()
        .filter(|it| it.1 == Some(it.0) && it.0 != id);
    let leader = leader.map(|it| ClusterAdminClient::new(admin.channels[&it.0].clone()));
    Ok(leader
        .as_ref()
        .unwrap_or(any)
        .with(how.options())
        .remove(id)
        .await?
        .changed)
}

fn has_machines(id: u64, names: &str) -> String {
    format!(
        "node {id} has the machines {names}: move them with `blixard member drain {id}`, give \
         them up with `blixard member lost {id}`, or add --force to leave them there; nothing \
         was changed"
    )
}

/// Begins the maintenance of a node, and moves all its machines to other nodes.
pub(crate) async fn drain(folder: &Path, id: u64) -> Result<String, Failure> {
    change(folder, async |admin, _| drain_with(admin, id).await).await
}

async fn drain_with(admin: &Admin, id: u64) -> Result<String, Failure> {
    admin.control(id)?;
    if !admin.answers(id).await {
        return Err(format!(
            "this computer does not reach node {id}: start it, or run `blixard member lost {id}` if it is gone"
        ).into());
    }
    let source = VmsClient::new(admin.channels[&id].clone()).with(CALL_DEADLINE);
    if let Err(status) = source.list(String::new()).await
        && !registered_on(admin, id).await?.is_empty()
    {
        return Err(format!("node {id}: {}; nothing was changed", status.message()).into());
    }
    let next = match set_drained(admin, id, true).await {
        Ok(()) => format!("it receives no machines until `blixard member resume {id}`"),
        // Operators drain nodes in order to upgrade them.
        Err(status)
            if matches!(
                status.code(),
                Code::Unimplemented | Code::FailedPrecondition
            ) =>
        {
            "it can still receive machines, because maintenance needs an upgrade of all nodes"
                .to_owned()
        }
        Err(status) => return Err(status.into()),
    };
    // A machine that the leader has permitted just before can arrive during the first round.
    let mut problems = String::new();
    for _ in 0..3 {
        problems = move_all(admin, &source, id).await?;
        if !problems.is_empty() {
            break;
        }
        if is_reported_empty(admin, id).await {
            let unknown = |status: Status| {
                format!(
                    "node {id} may have machines without a record ({}); {next}",
                    OneLine(status.message())
                )
            };
            let strays = admin.control(id)?.all_unrecorded().await.map_err(unknown)?;
            if !strays.is_empty() {
                problems = strays
                    .into_iter()
                    .map(|it| {
                        format!(
                            "\n  {}: {}.",
                            OneLine(it.name),
                            OneLine(it.reason.unwrap_or_default().message)
                        )
                    })
                    .collect();
                break;
            }
            let left = match admin.last_images(id).await {
                Ok(images) => String::from_iter(
                    images
                        .iter()
                        .map(|it| format!("\nit still has {}", only_copy(it))),
                ),
                Err(status) => format!("\nits images are unknown: {}", OneLine(status.message())),
            };
            return Ok(format!(
                "node {id} has no machines; {next}; `blixard member rm {id}` removes it{left}"
            ));
        }
        problems = format!(
            "\n  {}: see `blixard node status`.",
            registered_on(admin, id).await?.join(", ")
        );
    }
    Err(format!(
        "machines remain on node {id}; {next}; remove the causes, and repeat the command:{problems}"
    )
    .into())
}

/// Moves each machine to the node with the most free memory that takes it. Returns the failures.
async fn move_all(admin: &Admin, source: &VmsClient, id: u64) -> Result<String, Status> {
    let (drained, mut problems) = (admin.drained().await, String::new());
    let mut targets = Vec::from_iter(admin.channels.keys().copied());
    targets.retain(|it| *it != id && !drained.contains(it));
    'machines: for name in names_on(admin, id).await? {
        let mut refusals = Vec::new();
        targets = by_free_memory(admin, &targets).await;
        for to in &targets {
            // A node of an earlier release would take the machine into the wrong data folder.
            if !admin.is_fit(admin.channels[to].clone()).await {
                refusals.push(format!("node {to} is not healthy"));
                continue;
            }
            match migrate(source, &name, *to).await {
                Ok(()) => {
                    eprintln!("{name} was moved to node {to}");
                    continue 'machines;
                }
                Err(status) => refusals.push(format!("node {to}: {}", OneLine(status.message()))),
            }
        }
        if refusals.is_empty() {
            refusals.push("no other node is in service and runs machines".to_owned());
        }
        problems += &format!("\n  {name}: {}.", refusals.join("; "));
    }
    Ok(problems)
}

/// Ends the maintenance of a node.
pub(crate) async fn resume(folder: &Path, id: u64) -> Result<String, Failure> {
    change(folder, async |admin, _| {
        set_drained(admin, id, false).await?;
        Ok(format!("node {id} is in service, and receives machines"))
    })
    .await
}

async fn set_drained(admin: &Admin, id: u64, is_drained: bool) -> Result<(), Status> {
    admin
        .on_leader(async |leader| {
            if leader.drained().await.is_err_and(|it| needs_upgrade(&it)) {
                return Err(Status::unimplemented(
                    "the leader needs an upgrade for maintenance",
                ));
            }
            leader
                .set_drained(&Context::background(), id, is_drained)
                .await
        })
        .await
}

/// On a terminal, names the machines of a node that `member lost` or `member replace` would give up, and asks.
///
/// A node that `is_replaced` keeps the machines that are still in its folder.
pub(crate) async fn confirm_loss(folder: &Path, id: u64, is_replaced: bool) -> Result<(), Failure> {
    if !is_attended() {
        return Ok(());
    }
    let names = change(folder, async |admin, _| {
        Ok(registered_on(admin, id).await?.join(", "))
    })
    .await?;
    if names.is_empty() {
        return Ok(());
    }
    let loss = if is_replaced {
        "each machine that is no longer in that folder"
    } else {
        "them"
    };
    confirm(&format!(
        "The data folder of node {id} has the only copy of the machines {names}, and the cluster will give up on {loss}"
    ))
}

/// Removes a node that no member reaches, and frees the names of its machines.
pub(crate) async fn lose(folder: &Path, id: u64) -> Result<String, Failure> {
    change(folder, async |admin, cluster| {
        lose_with(admin, cluster, id).await
    })
    .await
}

async fn lose_with(
    admin: &Admin,
    cluster: &ClusterAdminClient,
    id: u64,
) -> Result<String, Failure> {
    // Checks the role and the release of the leader before anything changes.
    let mut machines = admin.records(None).await?;
    let is_member = cluster.list().await?.members.iter().any(|it| it.id == id);
    if is_member && admin.answers(id).await
        || is_reached_by_unguarded_leader(admin, cluster, id).await?
    {
        return Err(format!(
            "node {id} answers: use `blixard member drain {id}`, or switch its host off first; nothing was changed"
        ).into());
    }
    machines.retain(|it| it.node == id && it.fate != Fate::Forgotten);
    if !depart(admin, cluster, id, Departure::Lost).await? && machines.is_empty() {
        return Err(format!(
            "the cluster has no node {id}: `blixard member ls` prints the members"
        )
        .into());
    }
    admin
        .on_leader(async |it| it.give_up(&Context::background(), id, None).await)
        .await?;
    Ok(format!(
        "node {id} is lost and was removed; if it returns, it runs its machines until it reaches a member that it knows{}",
        lost_with(admin, id, false).await
    ))
}

/// Returns whether a leader of an earlier release reaches a node. Such a leader removes any node.
async fn is_reached_by_unguarded_leader(
    admin: &Admin,
    cluster: &ClusterAdminClient,
    id: u64,
) -> Result<bool, Status> {
    if admin.on_leader(async |it| it.drained().await).await.is_ok() {
        return Ok(false);
    }
    let members = cluster.list().await?.members;
    Ok(members
        .iter()
        .any(|it| it.id == id && it.reachable == MemberReachability::Reachable))
}

/// Returns those of these nodes that run machines: first the healthy ones in service, beginning with
/// the most free memory.
pub(crate) async fn by_free_memory(admin: &Admin, ids: &[u64]) -> Vec<u64> {
    let drained = admin.drained().await;
    let asked = ids.iter().map(async |id| {
        let channel = admin.channels.get(id)?;
        let has = VmsClient::new(channel.clone())
            .with(admin.patience().await)
            .resources()
            .await
            .ok()?;
        let is_fit = !drained.contains(id) && admin.is_fit(channel.clone()).await;
        Some((
            Reverse((
                is_fit,
                has.memory_bytes.saturating_sub(has.taken_memory_bytes),
            )),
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
    match all_machines(&VmsClient::new(channel.clone()).with(admin.patience().await)).await {
        Ok((own, _)) => Ok(own.iter().map(|it| OneLine(&it.name).to_string()).collect()),
        Err(_) => registered_on(admin, id).await,
    }
}

async fn registered_on(admin: &Admin, id: u64) -> Result<Vec<String>, Status> {
    let known = match admin.machines(None).await {
        Err(status) if needs_upgrade(&status) => Vec::new(),
        known => known?,
    };
    let kept = known
        .iter()
        .filter(|it| it.node == id && it.fate == Fate::Kept);
    Ok(kept.map(|it| OneLine(&it.vm.name).to_string()).collect())
}

/// Waits for a moment until the cluster knows no machine on a node.
async fn is_reported_empty(admin: &Admin, id: u64) -> bool {
    let reported = async {
        while !registered_on(admin, id).await.is_ok_and(|it| it.is_empty()) {
            sleep(PAUSE).await;
        }
    };
    timeout(100 * PAUSE, reported).await.is_ok()
}

/// Moves a machine, or completes a move that is in progress.
async fn migrate(source: &VmsClient, name: &str, to: u64) -> Result<(), Status> {
    let (mut has_begun, mut progressed) = (false, Instant::now());
    loop {
        let vm = match source.get(name.to_owned()).await {
            Err(status) if status.code() == Code::NotFound => return Ok(()),
            found => found?.vm,
        };
        match vm
            .migration
            .as_ref()
            .filter(|it| it.phase == MigrationPhase::Offered)
        {
            Some(Migration { node, .. }) if progressed.elapsed() > CALL_DEADLINE => {
                return Err(Status::unavailable(format!(
                    "it waits for the answer of node {node}: start that node, or run `blixard member lost {node}`"
                )));
            }
            Some(_) => {}
            None => progressed = Instant::now(),
        }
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

const CALL_DEADLINE: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(100);
