//! [`RestoreMachine`]: creates one machine from a backup, beside all existing ones.

use std::path::PathBuf;

use blixard_rpc::{Code, Context, Status, Streaming, status::OneLine};
use blixard_services::vm::VmsClient;
use clap::Args;

use super::{disk_files::DiskFiles, saved::Saved};
use crate::{
    Failure,
    admin::{hosts::by_free_memory, status::Admin},
    control::{Control as _, DiskPart, Fate, Placed},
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
    #[arg(skip)]
    continues: bool,
}

impl RestoreMachine {
    /// Accepts the machine of the same, interrupted restore if it has not run since. A caller that has
    /// further steps, such as a start, can then complete them.
    #[must_use]
    pub const fn continuing(mut self, continues: bool) -> Self {
        self.continues = continues;
        self
    }

    /// Creates the stopped machine on one of `nodes`. Also returns the time of the backup.
    ///
    /// # Errors
    ///
    /// Fails if the name is in use, if the backup lacks the machine, or if no node can run it.
    pub async fn run(self, admin: &Admin, nodes: &[u64]) -> Result<(Placed, String), Failure> {
        let mut saved = self.find().await?;
        let mut vm = saved.machine.vm.clone();
        self.files.apply(&mut vm, nodes, &mut saved.carried)?;
        vm.name = self.new_name.unwrap_or(self.name);
        vm.reason = Some(saved.reason());
        let mut hardware = saved.machine.hardware.clone();
        // The original may exist, or may be restored later.
        if vm.name != saved.machine.vm.name {
            hardware.mac_address.clear();
        }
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
        let name = &wanted.vm.name;
        let refusal = format!("{name} was not restored");
        let status = match create_on_any(admin, &nodes, &wanted, Some(&saved), &refusal).await {
            Ok(restored) => return Ok((restored, saved.created)),
            Err(error) => error.downcast::<Status>()?,
        };
        if self.continues {
            let is_result = |it: &Placed| {
                it.fate == Fate::Kept
                    && nodes.contains(&it.node)
                    && it.vm.reason == wanted.vm.reason
                    && (it.vm.spec == wanted.vm.spec || !saved.carried.is_empty())
            };
            if let Some(earlier) = admin.records(Some(name)).await?.into_iter().find(is_result) {
                return Ok((earlier, saved.created));
            }
        }
        match status.code() {
            Code::AlreadyExists => Err(format!(
                "the name {name} is in use: restore beside that machine with `--as NAME`, or first run \
                 `blixard vm delete {name}`; no machine was overwritten"
            ).into()),
            _ => Err(status),
        }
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

/// Creates a machine on the first of `nodes` that takes it. Fails with a [`Status`] if the name is in use, and with `refusal` and
/// the reasons of the nodes if none takes the machine.
///
/// Nodes without the bridge or the addresses of the machine come last. It starts there after an edit.
pub(super) async fn create_on_any(
    admin: &Admin,
    nodes: &[u64],
    wanted: &Placed,
    saved: Option<&Saved>,
    refusal: &str,
) -> Result<Placed, Failure> {
    let (mut ranked, mut problems) = (Vec::new(), String::new());
    for node in nodes {
        let control = admin.control(*node)?;
        let vms = VmsClient::new(admin.channels[node].clone());
        ranked.push((vms.ensure_supported(&wanted.hardware).await, node, control));
    }
    ranked.sort_by_key(|it| it.0.is_err());
    for (support, node, control) in ranked {
        let parts = || match saved {
            Some(saved) => saved.clone().disks(Some(wanted.clone())),
            None => Streaming::from_iter([DiskPart {
                saved: Some(wanted.clone()),
                ..DiskPart::default()
            }]),
        };
        let created = match support {
            Err(status) if status.code() != Code::FailedPrecondition => Err(status),
            _ => {
                control
                    .restore_machine(&Context::background(), parts())
                    .await
            }
        };
        let status = match created {
            Ok(new) => return Ok(new),
            Err(status) => status,
        };
        let why = match status.code() {
            Code::AlreadyExists => return Err(status.into()),
            _ => status.message(),
        };
        if !problems.contains(why) {
            problems += &format!("\n  node {node}: {}.", OneLine(why));
        }
    }
    if problems.is_empty() {
        problems += " no selected node answers and runs machines";
    }
    Err(format!("{refusal}:{problems}").into())
}
