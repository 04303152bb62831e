//! The machines of all nodes in the replicated map, under `machine/NAME/NODE`. The key of a lost
//! machine continues with `/UUID`, so that a new machine cannot overwrite it.
//!
//! A node's own records decide what runs. The registry only keeps new names unique, and remembers
//! the machines of a node that does not answer.

use blixard_rpc::{Result, Status};
use blixard_services::{
    auth::redacted,
    status::{NodeStatus as _, NodeStatusClient},
    vm::{Cause, DesiredState, Reason, Vm, VmState},
};
use futures_util::future::{join_all, try_join_all};

use super::{
    api::{Fate, Placed},
    history::is_later,
    hosts::{self, Host},
    shared::{Shared, scan},
};
use crate::{monitor::Others, replica::Replica};

/// Returns all records, or those with one name, from the copy of this member.
pub(super) async fn machines(shared: &Shared, name: Option<&str>) -> Result<Vec<Placed>> {
    let prefix = name.map_or_else(|| PREFIX.to_owned(), |name| format!("{PREFIX}{name}/"));
    scan(&shared.replica, &prefix).await
}

/// Returns the records for clients. A machine is lost as soon as its data folder is replaced, before
/// its node reports that.
pub(super) async fn shown(shared: &Shared, name: Option<&str>) -> Result<Vec<Placed>> {
    let (mut all, stores) = (machines(shared, name).await?, shared.stores());
    for it in all.iter_mut().filter(|it| it.fate == Fate::Kept) {
        if stores.get(&it.node).is_some_and(|store| *store != it.store) {
            it.fate = Fate::Lost;
        }
    }
    Ok(all)
}

/// Asks the other members whether they run, and returns their machines for the status page.
pub(crate) async fn others(shared: Shared) -> Others {
    let shared = &shared;
    let asked = shared.others().map(|it| async move {
        let status = NodeStatusClient::new(shared.directory.channel(it.id).ok()?);
        let answer = status
            .with(shared.replica.patience() / 2)
            .raft()
            .await
            .ok()?;
        Some((it.id, answer.leader.is_some()))
    });
    // The records of a node without a leader may be outdated.
    let answers = Vec::from_iter(join_all(asked).await.into_iter().flatten());
    let all = shown(shared, None).await.unwrap_or_default().into_iter();
    let machines = all
        .filter(|it| it.node != shared.id && it.fate == Fate::Kept || it.fate == Fate::Lost)
        .map(|it| {
            let it = Placed {
                vm: redacted(it.vm),
                ..it
            };
            (
                it.node,
                if it.fate == Fate::Kept && answers.contains(&(it.node, true)) {
                    it.vm
                } else {
                    it.into_unknown()
                },
            )
        });
    Others {
        machines: machines.collect(),
        answering: Some(answers.iter().map(|it| it.0).collect()),
        drained: hosts::drained(shared).await.unwrap_or_default(),
    }
}

impl Placed {
    /// Returns the machine with an unknown state, and the reason.
    #[must_use]
    pub fn into_unknown(self) -> Vm {
        let message = match self.fate {
            Fate::Kept => format!("node {} does not answer", self.node),
            _ => format!("lost with node {}; see `blixard vm recreate`", self.node),
        };
        Vm {
            state: VmState::Unspecified,
            reason: Some(Reason {
                cause: Cause::Lost,
                message,
            }),
            since: None,
            process: None,
            health: Default::default(),
            ..self.vm
        }
    }
}

/// Returns all records of one node.
pub(super) async fn of_node(replica: &Replica, node: u64) -> Result<Vec<Placed>> {
    let mut all: Vec<Placed> = scan(replica, PREFIX).await?;
    all.retain(|it| it.node == node);
    Ok(all)
}

/// Records a machine before its node creates or receives it, so that the machine stays listed if the
/// node fails at once. Only a machine that is received has a UUID.
pub(super) async fn claim(shared: &Shared, new: Placed) -> Result<()> {
    shared.change(|shared| record_claim(shared, new)).await
}

async fn record_claim(shared: Shared, new: Placed) -> Result<()> {
    let (name, node) = (&new.vm.name, new.node);
    check_folder(&shared, node, &new)?;
    if Host::of(&shared, node)?.is_drained(&shared) {
        return Err(Status::failed_precondition(format!(
            "node {node} is in maintenance: use another node, or run `blixard member resume {node}`"
        )));
    }
    lose_superseded(&shared, name).await?;
    let mut known = machines(&shared, Some(name)).await?;
    known.retain(|it| it.fate == Fate::Kept);
    if let Some(holder) = known
        .iter()
        .find(|it| it.node != node && new.vm.uuid.is_empty())
    {
        return Err(Status::already_exists(format!(
            "node {0} has a machine {name}: use another name; if that node is gone for ever, run \
             `blixard member lost {0}`",
            holder.node
        )));
    }
    // The node refuses to receive a second machine with this name.
    if !new.vm.uuid.is_empty()
        && known
            .iter()
            .any(|it| it.node == node && !it.vm.uuid.is_empty())
    {
        return Ok(());
    }
    shared.put(&key(name, node), &new).await
}

/// Stores the losses that [`shown`] reports for a name. The node may never report them.
async fn lose_superseded(shared: &Shared, name: &str) -> Result<()> {
    for it in machines(shared, Some(name)).await? {
        if it.fate == Fate::Kept && shared.is_superseded(it.node, &it.store) {
            lose(shared, it).await?;
        }
    }
    Ok(())
}

fn check_folder(shared: &Shared, node: u64, report: &Placed) -> Result<()> {
    if report.fate == Fate::Kept && shared.is_superseded(node, &report.store) {
        return Err(Status::failed_precondition(format!(
            "node {node} does not run with its data folder: see `blixard node status`"
        )));
    }
    Ok(())
}

pub(super) async fn publish(
    shared: &Shared,
    node: u64,
    changed: Vec<Placed>,
    removed: Vec<String>,
) -> Result<()> {
    shared
        .change(|shared| async move {
            let shared = &shared;
            if !shared.directory.has_id(node) {
                return Err(Status::failed_precondition("the node is no member"));
            }
            changed
                .iter()
                .try_for_each(|it| check_folder(shared, node, it))?;
            try_join_all(
                removed
                    .into_iter()
                    .map(|name| async move { shared.remove(&key(&name, node)).await }),
            )
            .await?;
            let stored = changed.into_iter().map(|it| async move {
                match it.fate {
                    Fate::Kept => keep(shared, Placed { node, ..it }).await,
                    _ => lose(shared, Placed { node, ..it }).await,
                }
            });
            try_join_all(stored).await.map(drop)
        })
        .await
}

/// Marks the machines of a former member as lost, or forgets one that is lost.
pub(super) async fn give_up(shared: &Shared, node: u64, forget: Option<String>) -> Result<()> {
    shared
        .change(|shared| async move {
            if forget.is_none() && shared.directory.has_id(node) {
                return Err(Status::failed_precondition(format!(
                    "node {node} is a member: run `blixard member lost {node}`"
                )));
            }
            let shared = &shared;
            let from = if forget.is_some() {
                Fate::Lost
            } else {
                Fate::Kept
            };
            match &forget {
                Some(name) => lose_superseded(shared, name).await?,
                None => Host::edit(shared, node, |it| it.is_lost = true).await?,
            }
            let mut chosen = machines(shared, forget.as_deref()).await?;
            chosen.retain(|it| it.node == node && it.fate == from);
            let done = chosen.into_iter().map(|it| async move {
                match from {
                    Fate::Kept => lose(shared, it).await,
                    _ => bury(shared, it, Fate::Forgotten).await,
                }
            });
            try_join_all(done).await.map(drop)
        })
        .await
}

/// Records a machine that its node has. A new one replaces the lost machines with its name. The
/// claim does not do that, because the creation may still fail.
async fn keep(shared: &Shared, machine: Placed) -> Result<()> {
    let (vm, node) = (&machine.vm, machine.node);
    let known = machines(shared, Some(&vm.name)).await?;
    let before = known
        .iter()
        .find(|it| it.fate == Fate::Kept && it.node == node);
    let is_same = |it: &&Placed| (it.node, &it.vm.uuid) == (node, &vm.uuid);
    let returned = known
        .iter()
        .filter(is_same)
        .find(|it| it.fate != Fate::Kept);
    // The node has not learnt of the loss yet. The record must remain until it has stopped its copy.
    if returned.is_some() && before.filter(is_same).is_none() && should_run(vm) {
        return Ok(());
    }
    match before {
        Some(old) if old.store != machine.store && !is_same(&old) => {
            lose(shared, old.clone()).await?
        }
        Some(claim) if claim.vm.uuid.is_empty() => {
            for old in known.iter().filter(|it| it.fate == Fate::Lost) {
                bury(shared, old.clone(), Fate::Forgotten).await?;
            }
        }
        _ => {}
    }
    shared.put(&key(&vm.name, node), &machine).await?;
    match returned {
        Some(old) => shared.remove(&lost_key(old)).await,
        None => Ok(()),
    }
}

pub(super) const fn should_run(vm: &Vm) -> bool {
    matches!(vm.desired, DesiredState::Running | DesiredState::Paused)
}

/// Frees the name of a machine, unless a newer machine has it.
async fn lose(shared: &Shared, machine: Placed) -> Result<()> {
    let (vm, key) = (&machine.vm, key(&machine.vm.name, machine.node));
    let mut copies = machines(shared, Some(&vm.name)).await?;
    copies.retain(|it| it.fate == Fate::Kept && it.vm.uuid == vm.uuid);
    if copies.iter().all(|it| it.node != machine.node) {
        return Ok(());
    }
    // Both nodes of an interrupted migration have a record. The version grows across nodes.
    let survives = vm.migration.is_some()
        && copies
            .iter()
            .any(|it| is_later(&it.vm, &vm.uuid, vm.version));
    bury(
        shared,
        machine,
        if survives {
            Fate::Forgotten
        } else {
            Fate::Lost
        },
    )
    .await?;
    shared.remove(&key).await
}

async fn bury(shared: &Shared, machine: Placed, fate: Fate) -> Result<()> {
    shared
        .put(&lost_key(&machine), &Placed { fate, ..machine })
        .await
}

fn lost_key(machine: &Placed) -> String {
    format!(
        "{}/{}",
        key(&machine.vm.name, machine.node),
        machine.vm.uuid
    )
}

fn key(name: &str, node: u64) -> String {
    format!("{PREFIX}{name}/{node}")
}

const PREFIX: &str = "machine/";
