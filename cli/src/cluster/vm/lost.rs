//! `blixard vm recreate` and `restore`, and `vm delete` for a lost machine.

use std::path::PathBuf;

use blixard_node::{backup, control::Fate};
use blixard_services::vm::VmEvent;
use clap::Args;
use serde_json::json;

use super::machine::{Machine, Name, print_event};
use crate::{
    cluster::nodes::{Nodes, failure},
    error::Result,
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
        let created = backup::recreate_with(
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

/// Deletes a machine if it is lost, and no other has its name. Returns whether it did.
pub(super) async fn forget(name: &Name, nodes: &Nodes) -> Result<bool> {
    let known = name.known(nodes).await;
    if known.iter().all(|it| it.fate == Fate::Lost)
        && let Some(node) = backup::forget(&nodes.admin, &known).await?
    {
        print_event(nodes.output, node, &VmEvent::Removed(name.name.clone()))?;
        return Ok(true);
    }
    Ok(false)
}
