//! [`Machine`]: finds a machine in the cluster, and waits for the effect of a change.

use blixard_node::control::{ControlClient, Fate, Placed, check_gone};
use blixard_services::vm::{
    Change, Hardware, MigrationPhase, Vm, VmEvent, VmSpec, VmState, Vms as _, VmsClient,
};
use clap::Args;
use serde_json::json;

use crate::{
    cluster::{
        format::{to_json, word},
        nodes::{Answers, Nodes, of_node},
    },
    error::{Error, Exit, Result},
    output::Output,
};

#[derive(Args, Debug)]
pub(crate) struct Name {
    /// Name of the machine
    pub(super) name: String,
}

impl Name {
    pub(super) async fn find(&self, nodes: &Nodes) -> Result<Machine> {
        let known = self.known(nodes).await;
        let kept: Vec<_> = known
            .iter()
            .filter(|it| it.fate == Fate::Kept && nodes.admin.channels.contains_key(&it.node))
            .collect();
        // The cluster may not know the latest move.
        let mut owners = self
            .owners(&if kept.len() == 1 {
                nodes.waiting_for(kept[0].node)
            } else {
                nodes.clone()
            })
            .await?;
        if owners.found.is_empty()
            && kept.is_empty()
            && let Some((node, vm)) = self.unrecorded(nodes).await.pop()
        {
            return Err(Error::failed(format!(
                "{} on node {node}: {}",
                vm.name,
                reason(&vm)
            )));
        }
        if let ([], Some(Placed { node, fate, .. })) = (
            &owners.found[..],
            kept.first().copied().or_else(|| known.first()),
        ) {
            let name = &self.name;
            if *fate == Fate::Lost {
                return Err(Error::failed(format!(
                    "{name} was lost with node {node}; run `blixard vm recreate {name}`"
                )));
            }
            if owners.silent.contains(node) || kept.is_empty() {
                return Err(Error::new(
                    Exit::Unreachable,
                    format!(
                        "{name} is on node {node}, which does not answer for it: see `blixard node status`; if the node is gone for ever, \
                     run `blixard member lost {node}`"
                    ),
                ));
            }
            owners = self.owners(nodes).await?;
            if owners.found.is_empty() && owners.without_service.contains(node) {
                return Err(Error::failed(format!(
                    "{name} is on node {node}, which runs without its machines: see `blixard node status`"
                )));
            }
        }
        let (node, vm) = owners.only("vm", &self.name)?;
        Ok(Machine::new(nodes, node, vm))
    }

    /// Returns the selected machines with this name that the cluster knows.
    pub(super) async fn known(&self, nodes: &Nodes) -> Vec<Placed> {
        let mut known = nodes
            .admin
            .machines(Some(&self.name))
            .await
            .unwrap_or_default();
        known.retain(|it| nodes.is_selected(it.node));
        known
    }

    /// Returns the machines without a record that have this name or UUID, with their nodes.
    pub(super) async fn unrecorded(&self, nodes: &Nodes) -> Vec<(u64, Vm)> {
        let answers = nodes
            .quietly()
            .ask(async |it| ControlClient::new(it).all_unrecorded().await)
            .await;
        let all = answers
            .into_iter()
            .flat_map(|it| it.found)
            .flat_map(|(node, all)| all.into_iter().map(move |it| (node, it)));
        all.filter(|(_, it)| it.name == self.name || it.uuid == self.name)
            .collect()
    }

    /// Checks that no member still has the guest or the disks of a lost machine with this name. Returns whether there is a lost machine.
    pub(super) async fn check_gone(&self, nodes: &Nodes) -> Result<bool> {
        let name = &self.name;
        let mut lost = nodes.admin.machines(Some(name)).await?;
        lost.retain(|it| it.fate == Fate::Lost && nodes.is_selected(it.node));
        for it in &lost {
            if let Some(channel) = nodes.admin.channels.get(&it.node) {
                let control = ControlClient::new(channel.clone());
                check_gone(it, nodes.promptly(control.all_unrecorded()).await)?;
            }
        }
        Ok(!lost.is_empty())
    }

    pub(super) async fn owners(&self, nodes: &Nodes) -> Result<Answers<Vm>> {
        let mut owners = nodes
            .ask(async |it| Ok(VmsClient::new(it).get(self.name.clone()).await?.vm))
            .await?;
        if owners.found.len() > 1 {
            owners.found.retain(|(_, vm)| {
                vm.migration
                    .as_ref()
                    .is_none_or(|it| it.phase != MigrationPhase::Receiving)
            });
        }
        Ok(owners)
    }
}

pub(super) struct Machine {
    pub(super) node: u64,
    /// The state before the command.
    pub(super) vm: Vm,
    pub(super) vms: VmsClient,
    pub(super) output: Output,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Goal {
    State(VmState),
    NewProcess,
    Off,
    Deleted,
    Moved,
}

impl Machine {
    pub(super) fn new(nodes: &Nodes, node: u64, vm: Vm) -> Self {
        Self {
            node,
            vm,
            vms: VmsClient::new(nodes.channel(node)),
            output: nodes.output,
        }
    }

    pub(super) fn name(&self) -> String {
        self.vm.name.clone()
    }

    pub(super) async fn start(&self) -> Result<()> {
        let changed = self.vms.start(self.name(), Change::default()).await?.vm;
        self.wait(changed, Goal::State(VmState::Running)).await
    }

    /// Starts a new machine, or only prints it.
    pub(super) async fn finish(&self, starts: bool) -> Result<()> {
        if starts {
            self.start().await
        } else {
            self.print(&self.vm)
        }
    }

    /// Changes the machine, unless another request has changed it since it was read.
    pub(super) async fn edit(&self, spec: VmSpec, hardware: Hardware) -> Result<Vm> {
        let change = Change::default().if_version(self.vm.version);
        Ok(self.vms.edit(self.name(), spec, hardware, change).await?.vm)
    }

    /// Follows the machine from the response to a change until it reaches the goal, and prints the result.
    pub(super) async fn wait(&self, changed: Vm, goal: Goal) -> Result<()> {
        if self.has_reached(&changed, goal) {
            return self.print(&changed);
        }
        let mut events = self.vms.watch(Some(changed.version)).await?;
        while let Some(next) = events.next().await {
            let event = next.map_err(|it| of_node(self.node, it))?.event;
            let is_reached = match &event {
                VmEvent::Changed(vm) if vm.uuid == changed.uuid => {
                    let continues = match goal {
                        Goal::Deleted => true,
                        Goal::Moved => vm.state == VmState::Migrating,
                        _ => {
                            // A guest that has not shut down runs again.
                            !(changed.state == VmState::Stopping
                                && vm.state == VmState::Running
                                && vm.process == changed.process)
                                && vm.desired == changed.desired
                                && !matches!(vm.state, VmState::Failed | VmState::Unspecified)
                        }
                    };
                    let is_reached = self.has_reached(vm, goal);
                    if continues && !is_reached {
                        continue;
                    }
                    is_reached
                }
                VmEvent::Removed(name) if *name == changed.name => goal == Goal::Deleted,
                VmEvent::Moved(moved) if moved.uuid == changed.uuid => goal == Goal::Moved,
                _ => continue,
            };
            return match is_reached {
                true => print_event(self.output, self.node, &event),
                false => Err(Error::failed(describe(self.node, &event))),
            };
        }
        Err(Error::failed(format!(
            "node {} has stopped; it completes the change when it starts again",
            self.node
        )))
    }

    pub(super) fn print(&self, vm: &Vm) -> Result<()> {
        print_event(self.output, self.node, &VmEvent::Changed(vm.clone().into()))
    }

    fn has_reached(&self, vm: &Vm, goal: Goal) -> bool {
        match goal {
            Goal::State(state) => vm.state == state,
            Goal::NewProcess => vm.state == VmState::Running && vm.process != self.vm.process,
            Goal::Off => matches!(
                vm.state,
                VmState::Created | VmState::Stopped | VmState::Failed
            ),
            Goal::Deleted | Goal::Moved => false,
        }
    }
}

pub(super) fn print_event(output: Output, node: u64, event: &VmEvent) -> Result<()> {
    let json = match event {
        VmEvent::Changed(vm) => to_json(MESSAGE, node, &**vm)?,
        VmEvent::Removed(name) => json!({ "node": node, "name": name, "deleted": true }),
        VmEvent::Moved(moved) => {
            json!({ "node": node, "name": moved.name, "movedTo": moved.node.parse::<u64>().ok() })
        }
        VmEvent::Synced | VmEvent::Unknown => return Ok(()),
    };
    output.result(&json, [describe(node, event)])
}

pub(super) fn reason(vm: &Vm) -> String {
    vm.reason
        .as_ref()
        .map(|it| it.message.clone())
        .unwrap_or_default()
}

fn describe(node: u64, event: &VmEvent) -> String {
    match event {
        VmEvent::Changed(vm) => format!(
            "{} on node {node}: {}: {}",
            vm.name,
            word(vm.state),
            reason(vm)
        )
        .trim_end_matches(": ")
        .to_owned(),
        VmEvent::Removed(name) => format!("{name} on node {node}: deleted"),
        VmEvent::Moved(moved) => format!(
            "{} on node {node}: moved to node {}",
            moved.name, moved.node
        ),
        VmEvent::Synced | VmEvent::Unknown => String::new(),
    }
}

pub(super) const MESSAGE: &str = "vm.v1.Vm";
