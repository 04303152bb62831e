//! [`RestoreMachine`]: creates one machine from a backup, beside all existing ones.

use std::path::PathBuf;

use blixard_rpc::{Code, Context, status::OneLine};
use clap::Args;

use super::{disk_files::DiskFiles, saved::Saved};
use crate::{
    Failure,
    admin::{hosts::by_free_memory, status::Admin},
    control::{Control as _, Fate, Placed},
};

/// Arguments of `vm restore`.
#[derive(Args, Debug)]
#[command(about = None, long_about = None)]
pub struct RestoreMachine {
    /// Name of the machine in the backup
    name: String,
    /// File with the backup
    #[arg(long, value_name = "FILE")]
    backup: PathBuf,
    /// Name of the new machine [default: NAME]
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Node that had the machine, if the backup has several with the name
    #[arg(long, value_name = "ID")]
    from: Option<u64>,
    #[command(flatten)]
    files: DiskFiles,
}

impl RestoreMachine {
    /// Creates the stopped machine on one of `nodes`. Also returns the time of the backup.
    ///
    /// # Errors
    ///
    /// Fails if the name is in use, if the backup lacks the machine, or if no node can run it.
    pub async fn run(self, admin: &Admin, nodes: &[u64]) -> Result<(Placed, String), Failure> {
        let saved = self.find().await?;
        let mut vm = saved.machine.vm.clone();
        self.files.apply(&mut vm, nodes)?;
        vm.name = self.new_name.unwrap_or(self.name);
        let hardware = saved.machine.hardware.clone();
        let wanted = Placed {
            node: saved.node,
            vm,
            hardware,
            fate: Fate::Kept,
            store: String::new(),
        };
        let nodes = match nodes {
            // The node says why it cannot.
            [only] if admin.answers(*only).await => vec![*only],
            _ => by_free_memory(admin, nodes).await,
        };
        let mut problems = String::new();
        for node in nodes {
            let parts = saved.clone().disks(Some(wanted.clone()));
            let status = match admin
                .control(node)?
                .restore_machine(&Context::background(), parts)
                .await
            {
                Ok(restored) => return Ok((restored, saved.created)),
                Err(status) => status,
            };
            let why = match status.code() {
                Code::AlreadyExists => return Err(format!(
                    "the name {0} is in use: restore beside that machine with `--as NAME`, or first run \
                     `blixard vm delete {0}`; no machine was overwritten{problems}", wanted.vm.name
                ).into()),
                Code::Unimplemented => "it needs an upgrade for this command",
                _ => status.message(),
            };
            problems += &format!("\n  node {node}: {}.", OneLine(why));
        }
        if problems.is_empty() {
            problems += " no selected node answers and runs machines";
        }
        Err(format!("{} was not restored:{problems}", wanted.vm.name).into())
    }

    async fn find(&self) -> Result<Saved, Failure> {
        let (path, name) = (self.backup.display(), &self.name);
        let is_wanted =
            |it: &Saved| it.machine.vm.name == *name && self.from.is_none_or(|id| id == it.node);
        let (mut found, others): (Vec<_>, Vec<_>) = Saved::read_all(&self.backup)
            .await?
            .into_iter()
            .partition(is_wanted);
        if found.len() > 1 {
            let nodes = Vec::from_iter(found.iter().map(|it| it.node));
            return Err(format!(
                "{path} has {name} of the nodes {nodes:?}: choose one with --from"
            )
            .into());
        }
        let others = others
            .iter()
            .map(|it| format!("{} of node {}", it.machine.vm.name, it.node));
        found
            .pop()
            .ok_or_else(|| {
                format!(
                    "{path} has no machine {name:?} of the chosen nodes, but {:?}",
                    Vec::from_iter(others)
                )
            })?
            .complete()
    }
}
