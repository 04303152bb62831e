//! `blixard vm snapshot`.

use blixard_node::admin::consent::confirm;
use blixard_services::{
    loss::Action,
    vm::{Change, Vms as _},
};
use clap::{Args, Subcommand};
use serde_json::json;

use super::machine::Name;
use crate::{
    cluster::{
        format::{age, print_list, size},
        nodes::{Nodes, failure},
    },
    error::Result,
};

/// Manage the snapshots of a machine
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:\n  blixard vm snapshot create web before-upgrade")]
pub(crate) enum Snapshot {
    /// Save the disks of a machine, and its memory if it runs
    #[command(after_help = "Examples:\n  blixard vm snapshot create web before-upgrade")]
    Create(Names),
    /// Return to a snapshot; the memory is lost, and a copy of the current disks goes to the trash
    #[command(after_help = "Examples:\n  blixard vm snapshot restore web before-upgrade")]
    Restore {
        #[command(flatten)]
        discard: Discard,
        /// Do not ask before the memory of a running guest is replaced
        #[arg(long)]
        yes: bool,
    },
    /// Delete a snapshot; a copy of the disks with the snapshot goes to the trash
    #[command(after_help = "Examples:\n  blixard vm snapshot rm web before-upgrade")]
    Rm(Discard),
    /// List snapshots
    #[command(after_help = "Examples:\n  blixard vm snapshot ls web")]
    Ls(Name),
}

#[derive(Args, Debug)]
pub(crate) struct Names {
    #[command(flatten)]
    name: Name,
    /// Name of the snapshot
    snapshot: String,
}

#[derive(Args, Debug)]
pub(crate) struct Discard {
    #[command(flatten)]
    names: Names,
    /// Keep no copy in the trash, which saves the time and the space for it
    #[arg(long)]
    purge: bool,
}

impl Snapshot {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        let (Self::Create(Names { name, .. })
        | Self::Restore {
            discard:
                Discard {
                    names: Names { name, .. },
                    ..
                },
            ..
        }
        | Self::Rm(Discard {
            names: Names { name, .. },
            ..
        })
        | Self::Ls(name)) = &self;
        let machine = name.find(nodes).await?;
        if matches!(self, Self::Restore { yes: false, .. }) && machine.vm.process.is_some() {
            let lost = nodes
                .admin
                .losses(machine.node, Action::RestoreSnapshot(machine.name()))
                .await;
            confirm(&lost, false, "--yes").map_err(failure)?;
        }
        let (vms, name, change) = (&machine.vms, machine.name(), Change::default());
        let (changed, names, [done, unchanged]) = match self {
            Self::Create(it) => (
                vms.create_snapshot(name, it.snapshot.clone(), change)
                    .await?
                    .changed,
                it,
                ["was created", "exists already, and was not changed"],
            ),
            Self::Restore {
                discard: Discard { names: it, purge },
                ..
            } => (
                vms.restore_snapshot(name, it.snapshot.clone(), Change { purge, ..change })
                    .await?
                    .changed,
                it,
                ["was restored"; 2],
            ),
            Self::Rm(Discard { names: it, purge }) => (
                vms.delete_snapshot(name, it.snapshot.clone(), Change { purge, ..change })
                    .await?
                    .changed,
                it,
                ["was deleted", "did not exist"],
            ),
            Self::Ls(_) => {
                let lists = [(machine.node, vms.list_snapshots(name).await?.snapshots)];
                return print_list(
                    nodes.output,
                    "vm.v1.Snapshot",
                    &lists,
                    ["NAME", "AGE", "MEMORY"],
                    |_, it| [it.name.clone(), age(it.created_at), size(it.memory_bytes)],
                );
            }
        };
        let line = format!(
            "snapshot {} {}",
            names.snapshot,
            if changed { done } else { unchanged }
        );
        nodes.output.result(
            &json!({ "node": machine.node, "name": names.snapshot, "changed": changed }),
            [line],
        )
    }
}
