//! The commands for machines.

use std::time::Duration;

use blixard_node::admin::consent::confirm;
use blixard_services::{
    loss::Action,
    vm::{Change, MigrationMode, VmState, Vms as _},
};
use clap::{Args, Subcommand};

use super::{
    console,
    create::Create,
    edit::Edit,
    lost::{self, Adopt, Recreate, Restore},
    machine::{Goal, Name},
    snapshot::Snapshot,
    view,
};
use crate::{
    cluster::nodes::{Nodes, failure},
    duration,
    error::Result,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Vm {
    Create(Box<Create>),
    Edit(Box<Edit>),
    Recreate(Recreate),
    Restore(Restore),
    Adopt(Adopt),
    /// Start a machine, and wait until it runs
    #[command(after_help = "Examples:\n  blixard vm start web")]
    Start(Name),
    /// Press the power button of a machine, and wait until it has stopped; fail if its guest still runs after 30 seconds
    #[command(after_help = "Examples:\n  blixard vm stop web --grace 2m")]
    Stop(Stop),
    /// Stop a machine, and start it again
    #[command(after_help = "Examples:\n  blixard vm restart web")]
    Restart(Stop),
    /// Pause a running machine
    #[command(after_help = "Examples:\n  blixard vm pause web")]
    Pause(Name),
    /// Resume a paused machine
    #[command(after_help = "Examples:\n  blixard vm resume web")]
    Resume(Name),
    /// Delete a machine; its changes to base images stay in the trash for some days
    #[command(after_help = "Examples:\n  blixard vm delete web")]
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        name: Name,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        /// Also delete a machine that runs, and do not ask
        #[arg(long)]
        force: bool,
    },
    /// List machines
    #[command(after_help = "Examples:\n  blixard vm ls")]
    Ls,
    /// Print the settings and the state of a machine
    #[command(after_help = "Examples:\n  blixard vm show web")]
    Show(Name),
    /// Print all machines, and then each change
    #[command(after_help = "Examples:\n  blixard vm watch")]
    Watch,
    /// Connect the terminal to the serial console of a machine; Ctrl-] leaves it
    #[command(after_help = "Examples:\n  blixard vm console web")]
    Console(Name),
    /// Print the latest output of the console, up to 64 KiB
    #[command(after_help = "Examples:\n  blixard vm logs web --follow")]
    Logs {
        #[command(flatten)]
        name: Name,
        /// Continue until the machine stops
        #[arg(short, long)]
        follow: bool,
    },
    /// Move a machine with its disks to another node; a running machine keeps running
    #[command(after_help = "Examples:\n  blixard vm move web 2")]
    Move {
        #[command(flatten)]
        name: Name,
        /// Id of the other node
        to: u64,
    },
    #[command(subcommand)]
    Snapshot(Snapshot),
}

#[derive(Args, Debug)]
pub(crate) struct Stop {
    #[command(flatten)]
    name: Name,
    /// Switch the machine off if its guest still runs after this time
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    grace: Option<Duration>,
    /// Switch the machine off at once
    #[arg(long, conflicts_with = "grace")]
    force: bool,
}

impl Stop {
    fn grace(&self) -> Option<Duration> {
        self.force.then_some(Duration::ZERO).or(self.grace)
    }
}

impl Vm {
    pub(crate) async fn run(self, nodes: &Nodes) -> Result<()> {
        let (change, running) = (Change::default(), Goal::State(VmState::Running));
        match self {
            Self::Create(command) => command.run(nodes).await,
            Self::Edit(command) => command.run(nodes).await,
            Self::Recreate(command) => command.run(nodes).await,
            Self::Restore(command) => command.run(nodes).await,
            Self::Adopt(command) => command.run(nodes).await,
            Self::Start(name) => name.find(nodes).await?.start().await,
            Self::Stop(stop) => {
                let it = stop.name.find(nodes).await?;
                it.wait(
                    it.vms.stop(it.name(), stop.grace(), change).await?.vm,
                    Goal::Off,
                )
                .await
            }
            Self::Restart(stop) => {
                let it = stop.name.find(nodes).await?;
                it.wait(
                    it.vms.restart(it.name(), stop.grace(), change).await?.vm,
                    Goal::NewProcess,
                )
                .await
            }
            Self::Pause(name) => {
                let it = name.find(nodes).await?;
                it.wait(
                    it.vms.pause(it.name(), change).await?.vm,
                    Goal::State(VmState::Paused),
                )
                .await
            }
            Self::Resume(name) => {
                let it = name.find(nodes).await?;
                it.wait(it.vms.resume(it.name(), change).await?.vm, running)
                    .await
            }
            Self::Delete { name, yes, force } => {
                if lost::forget(&name, nodes, yes || force).await? {
                    return Ok(());
                }
                let it = name.find(nodes).await?;
                // The node itself refuses a machine that runs.
                if !yes && !force && it.vm.process.is_none() {
                    confirm(
                        &nodes
                            .admin
                            .losses(it.node, Action::DeleteMachine(it.name()))
                            .await,
                        false,
                        "--yes",
                    )
                    .map_err(failure)?;
                }
                it.wait(
                    it.vms.delete(it.name(), force, change).await?.vm,
                    Goal::Deleted,
                )
                .await
            }
            Self::Move { name, to } => {
                let it = name.find(nodes).await?;
                if it.node == to {
                    return it.print(&it.vm);
                }
                it.wait(
                    it.vms
                        .migrate(
                            it.name(),
                            to.to_string(),
                            MigrationMode::Unspecified,
                            change,
                        )
                        .await?
                        .vm,
                    Goal::Moved,
                )
                .await
            }
            Self::Ls => view::list(nodes).await,
            Self::Show(name) => view::show(&name.find(nodes).await?).await,
            Self::Watch => view::watch(nodes).await,
            Self::Console(name) => console::attach(&name.find(nodes).await?).await,
            Self::Logs { name, follow } => console::logs(&name.find(nodes).await?, follow).await,
            Self::Snapshot(command) => command.run(nodes).await,
        }
    }
}
