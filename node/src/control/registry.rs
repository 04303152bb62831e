//! The machines of all nodes in the replicated map, under `machine/NAME/NODE`. The key of a lost
//! machine continues with `/UUID`, so that a new machine cannot overwrite it.
//!
//! A node's own records decide what runs. The registry only keeps new names unique, and remembers
//! the machines of a node that does not answer.

use blixard_rpc::{Result, Status};
use blixard_services::{
    auth::redacted,
    vm::{Cause, Reason, Vm, VmState},
};
use futures_util::future::{join_all, try_join_all};

use super::{
    api::{Fate, Placed},
    shared::Shared,
};
use crate::monitor::Others;

/// Returns all records, or those with one name, from the copy of this member.
pub(super) async fn machines(shared: &Shared, name: Option<&str>) -> Result<Vec<Placed>> {
    let prefix = name.map_or_else(|| PREFIX.to_owned(), |name| format!("{PREFIX}{name}/"));
    shared.scan(&prefix).await
}

/// Asks the other members whether they run, and returns their machines for the status page.
pub(crate) async fn others(shared: Shared) -> Others {
    let shared = &shared;
    let asked = shared
        .directory
        .members()
        .into_iter()
        .filter(|it| it.id != shared.id);
    let asked = asked.map(|it| async move {
        shared
            .directory
            .answers(it.id, shared.replica.patience() / 2)
            .await
            .then_some(it.id)
    });
    let answering: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    let all = machines(shared, None).await.unwrap_or_default().into_iter();
    let machines = all
        .filter(|it| it.node != shared.id && it.fate == Fate::Kept || it.fate == Fate::Lost)
        .map(|it| {
            let it = Placed {
                vm: redacted(it.vm),
                ..it
            };
            (
                it.node,
                if it.fate == Fate::Kept && answering.contains(&it.node) {
                    it.vm
                } else {
                    it.into_unknown()
                },
            )
        });
    Others {
        machines: machines.collect(),
        answering: Some(answering),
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
pub(super) async fn of_node(shared: &Shared, node: u64) -> Result<Vec<Placed>> {
    let mut all: Vec<Placed> = shared.scan(PREFIX).await?;
    all.retain(|it| it.node == node);
    Ok(all)
}

/// Records a new machine, unless another node has one with its name.
pub(super) async fn claim(shared: &Shared, new: Placed) -> Result<()> {
    shared.change(|shared| async move {
        let name = &new.vm.name;
        let known = machines(&shared, Some(name)).await?;
        if let Some(holder) = known.iter().find(|it| it.fate == Fate::Kept && it.node != new.node) {
            return Err(Status::already_exists(format!(
                "node {0} has a machine {name}: use another name; if that node is gone for ever, run \
                 `blixard member lost {0}`", holder.node)));
        }
        shared.put(&key(name, new.node), &new).await
    }).await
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
    let key = key(&machine.vm.name, machine.node);
    let is_new = shared.get::<Placed>(&key)?.vm.uuid.is_empty();
    shared.put(&key, &machine).await?;
    if is_new {
        for old in machines(shared, Some(&machine.vm.name)).await? {
            if old.fate != Fate::Kept
                && (old.node, &old.vm.uuid) == (machine.node, &machine.vm.uuid)
            {
                shared.remove(&lost_key(&old)).await?;
            } else if old.fate == Fate::Lost {
                bury(shared, old, Fate::Forgotten).await?;
            }
        }
    }
    Ok(())
}

/// Frees the name of a machine, unless a newer machine has it.
async fn lose(shared: &Shared, machine: Placed) -> Result<()> {
    let key = key(&machine.vm.name, machine.node);
    if shared.get::<Placed>(&key)?.vm.uuid == machine.vm.uuid {
        bury(shared, machine, Fate::Lost).await?;
        shared.remove(&key).await?;
    }
    Ok(())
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
