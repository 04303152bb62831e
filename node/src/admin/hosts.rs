//! Commands for hosts that are in maintenance, leave or are lost.

use std::{cmp::Reverse, path::Path, time::Duration};

use blixard_rpc::{Code, Context, Status, status::OneLine};
use blixard_services::{
    cluster::{ClusterAdmin as _, ClusterAdminClient, MemberStatus},
    loss::{Action, Asset, losses},
    vm::{Change, Migration, MigrationMode, MigrationPhase, VmState, Vms as _, VmsClient},
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{
    consent::confirm,
    member::{change, lost_with},
    status::Admin,
};
use crate::{
    Failure,
    cluster::Departure,
    control::{Control as _, Fate},
    monitor::inventory::all_machines,
};

/// Removes a node, unless the cluster would lose something with it.
pub(crate) async fn remove(folder: &Path, id: u64, force: bool) -> Result<String, Failure> {
    change(folder, async |admin, cluster| {
        let is_member = cluster.list().await?.members.iter().any(|it| it.id == id && it.status != MemberStatus::Joined);
        let lost = if is_member { left_on(admin, id).await?.join(", ") } else { String::new() };
        // The leader refuses too, but names only the machines if there are any. The operator needs the whole list to decide on --force.
        if !lost.is_empty() && !force {
            return Err(format!(
                "the cluster would lose {lost} with node {id}: move machines with `blixard member drain {id}`, copy images with \
                 `blixard image get`, give up a dead host with `blixard member lost {id}`, or add --force to leave that on the node; nothing was changed"
            ).into());
        }
        if lost.is_empty() {
            // A removed node cannot report any more that its last machine has left.
            is_reported_empty(admin, id).await;
        }
        let how = if force { Departure::Forced } else { Departure::Orderly };
        let removed = format!("{id} was removed and has no role any more");
        Ok(match depart(cluster, id, how).await? {
            true if lost.is_empty() => removed,
            true => format!("{removed}; it keeps {lost}"),
            false => format!("{id} was not a member"),
        })
    })
    .await
}

/// Describes everything that would leave the cluster with a node. The registry names the machines of a silent node.
async fn left_on(admin: &Admin, id: u64) -> Result<Vec<String>, Status> {
    let (names, own) = tokio::join!(names_on(admin, id), admin.losses(id, Action::Leave));
    let machines = names?
        .into_iter()
        .map(|machine| Asset::Machine { machine })
        .collect();
    let mut lost = losses(&Action::Leave, Ok(machines));
    lost.retain(|it| !own.contains(it));
    Ok([lost, own].concat())
}

async fn depart(cluster: &ClusterAdminClient, id: u64, how: Departure) -> Result<bool, Status> {
    Ok(cluster.with(how.options()).remove(id).await?.changed)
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
    set_drained(admin, id, true).await?;
    let next = format!("it receives no machines until `blixard member resume {id}`");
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
            let left = String::from_iter(
                admin
                    .losses(id, Action::Leave)
                    .await
                    .iter()
                    .map(|it| format!("\nit still has {it}")),
            );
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
            leader
                .set_drained(&Context::background(), id, is_drained)
                .await
        })
        .await
}

/// Asks for the consent to give up what a node has, for `member lost` and `member replace`.
///
/// A node that `is_replaced` keeps whatever is still in its folder.
pub(crate) async fn confirm_loss(
    folder: &Path,
    id: u64,
    is_replaced: bool,
    is_given: bool,
) -> Result<(), Failure> {
    if is_given {
        return Ok(());
    }
    let admin = Admin::current(folder).await?;
    let lost = async {
        let is_known = admin.channels.contains_key(&id);
        if !is_known {
            return Ok(Vec::from_iter(
                registered_on(&admin, id)
                    .await?
                    .iter()
                    .map(|it| format!("the machine {it}")),
            ));
        }
        // The command itself refuses a node that runs, or leaves one alone that has its data.
        let has_data = async {
            admin
                .control(id)
                .ok()?
                .with(admin.patience().await)
                .trash()
                .await
                .ok()
        };
        match is_replaced {
            true if has_data.await.is_some() => Ok(Vec::new()),
            false if admin.answers(id).await && registered_on(&admin, id).await?.is_empty() => {
                Ok(Vec::new())
            }
            _ => left_on(&admin, id).await,
        }
    };
    let lost: Result<Vec<String>, Status> = lost.await;
    admin.close().await;
    let mut lost = lost?;
    if let Some(last) = lost.last_mut() {
        *last += &format!(
            " of node {id}{}",
            if is_replaced {
                ", as far as its data folder lacks that now"
            } else {
                ""
            }
        );
    }
    confirm(&lost, false, "--yes")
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
    if is_member && admin.answers(id).await {
        return Err(format!(
            "node {id} answers: use `blixard member drain {id}`, or switch its host off first; nothing was changed"
        ).into());
    }
    machines.retain(|it| it.node == id && it.fate != Fate::Forgotten);
    if !depart(cluster, id, Departure::Lost).await? && machines.is_empty() {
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
    let known = admin.machines(None).await?;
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
