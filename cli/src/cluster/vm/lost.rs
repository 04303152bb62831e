//! `blixard vm recreate`, `restore` and `adopt`, and `vm delete` for a lost machine.

use std::path::PathBuf;

use blixard_node::{
    admin::consent::confirm,
    backup,
    control::{Control as _, ControlClient, Fate},
};
use blixard_rpc::{Code, Context};
use blixard_services::vm::{VmEvent, Vms as _, VmsClient};
use clap::Args;
use serde_json::json;

use super::machine::{Machine, Name, print_event};
use crate::{
    cluster::nodes::{Nodes, failure},
    error::{Error, Result},
};

/// Create a machine of a lost node again, from its base images or from a backup
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  blixard vm recreate web --backup backup.tar --start")]
pub(crate) struct Recreate {
    #[command(flatten)]
    name: Name,
    /// Take the disks from this backup
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    #[command(flatten)]
    files: backup::DiskFiles,
    /// Also start the machine
    #[arg(long)]
    start: bool,
}

impl Recreate {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        let selected: Vec<_> = nodes.selected().collect();
        let created = backup::recreate(
            &nodes.admin,
            &self.name.name,
            &selected,
            self.backup.as_deref(),
            &self.files,
        );
        let (node, vm, lost) = created.await.map_err(failure)?;
        nodes.output.result(
            &json!({ "lost": lost }),
            lost.iter().map(|it| format!("lost: {it}")),
        )?;
        Machine::new(nodes, node, vm).finish(self.start).await
    }
}

/// Create a machine from a backup; existing machines are never overwritten
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  blixard vm restore web --backup backup.tar --as web-monday")]
pub(crate) struct Restore {
    #[command(flatten)]
    machine: backup::RestoreMachine,
    /// Also start the machine
    #[arg(long)]
    start: bool,
}

impl Restore {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        let selected: Vec<_> = nodes.selected().collect();
        let (it, time) = self
            .machine
            .continuing(self.start)
            .run(&nodes.admin, &selected)
            .await
            .map_err(failure)?;
        nodes.output.aside(
            &json!({ "backup": time }),
            [format!("restored from the backup of {time}")],
        );
        Machine::new(nodes, it.node, it.vm).finish(self.start).await
    }
}

/// Take over a machine that has lost its record, or accept the files that have replaced its disks
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  blixard vm adopt web\n  blixard vm adopt web --as old-web")]
pub(crate) struct Adopt {
    #[command(flatten)]
    name: Name,
    /// New name for a machine without a record [default: NAME]
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
}

impl Adopt {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        let (node, vm) = match &self.name.unrecorded(nodes).await[..] {
            [] => self.name.find(nodes).await.map(|it| (it.node, it.vm))?,
            [only] => only.clone(),
            several => {
                let all = Vec::from_iter(
                    several
                        .iter()
                        .map(|(node, vm)| format!("{} --node {node}", vm.uuid)),
                );
                return Err(Error::usage(format!(
                    "several machines have this name; choose one of: {}",
                    all.join(", ")
                )));
            }
        };
        let name = self.new_name.unwrap_or(vm.name);
        match ControlClient::new(nodes.channel(node))
            .adopt(&Context::background(), vm.uuid, name.clone())
            .await
        {
            Err(status) if status.code() == Code::AlreadyExists => {
                return Err(Error::failed(format!(
                    "the name {name} is in use: add `--as NAME`"
                )));
            }
            adopted => adopted?,
        }
        let vm = VmsClient::new(nodes.channel(node)).get(name).await?.vm;
        Machine::new(nodes, node, vm).finish(false).await
    }
}

/// Deletes a machine if it is lost, and no other has its name. Returns whether it did.
pub(super) async fn forget(name: &Name, nodes: &Nodes, is_confirmed: bool) -> Result<bool> {
    let known = name.known(nodes).await;
    if known.iter().all(|it| it.fate == Fate::Lost)
        && !known.is_empty()
        && name.check_gone(nodes).await?
    {
        confirm(
            &[format!(
                "the lost machine {}, which `blixard vm recreate` could create again",
                name.name
            )],
            is_confirmed,
            "--yes",
        )
        .map_err(failure)?;
        if let Some(node) = backup::forget(&nodes.admin, &known).await? {
            print_event(nodes.output, node, &VmEvent::Removed(name.name.clone()))?;
            return Ok(true);
        }
    }
    Ok(false)
}
