//! `blixard vm recreate`, and `vm delete` for a lost machine.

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
        );
        let (node, vm, lost) = created.await.map_err(failure)?;
        nodes.output.result(
            &json!({ "lost": lost }),
            lost.iter().map(|it| format!("lost: {it}")),
        )?;
        let machine = Machine::new(nodes, node, vm);
        if self.start {
            machine.start().await
        } else {
            machine.print(&machine.vm)
        }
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
