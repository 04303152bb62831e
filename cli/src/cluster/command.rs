//! [`ClusterCommand`]: the groups of commands.

use std::path::Path;

use blixard_node::command::MemberCommand;
use clap::Subcommand;

use super::{
    image::Image,
    kv::Kv,
    member,
    node::Node,
    nodes::{ClusterArgs, NodeArgs},
    transport::Transport,
    trash::Trash,
    vm::Vm,
};
use crate::{error::Result, output::Output};

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Create, run, check and restore nodes
    #[command(
        after_help = "Examples:\n  blixard node init demo 1\n  blixard node run demo/node-1.toml &\n  blixard node begin demo"
    )]
    Node {
        #[command(subcommand)]
        command: Node,
    },
    /// Manage virtual machines
    #[command(after_help = "Examples:\n  blixard vm ls --cluster demo")]
    Vm {
        #[command(flatten)]
        scope: NodeArgs,
        #[command(subcommand)]
        command: Vm,
    },
    /// Manage disk images
    #[command(after_help = "Examples:\n  blixard image ls --cluster demo")]
    Image {
        #[command(flatten)]
        scope: NodeArgs,
        #[command(subcommand)]
        command: Image,
    },
    /// List, bring back and purge what the nodes have set aside
    #[command(after_help = "Examples:\n  blixard trash ls --cluster demo")]
    Trash {
        #[command(flatten)]
        scope: NodeArgs,
        #[command(subcommand)]
        command: Trash,
    },
    /// List and change the members of a cluster
    Member(MemberCommand),
    /// Show and change the transports of a cluster
    #[command(after_help = "Examples:\n  blixard transport status --cluster demo")]
    Transport {
        #[command(flatten)]
        cluster: ClusterArgs,
        #[command(subcommand)]
        command: Transport,
    },
    /// Read and write the replicated store
    #[command(after_help = "Examples:\n  blixard kv ls --cluster demo")]
    Kv {
        #[command(flatten)]
        scope: NodeArgs,
        #[command(subcommand)]
        command: Kv,
    },
}

impl ClusterCommand {
    /// Returns the configuration file if the command runs a node.
    pub(crate) fn served_file(&self) -> Option<&Path> {
        match self {
            Self::Node {
                command: Node::Shared(command),
            } => command.served_file(),
            _ => None,
        }
    }

    pub(crate) async fn run(self, output: Output) -> Result<()> {
        match self {
            Self::Node { command } => command.run(output).await,
            Self::Transport { cluster, command } => command.run(cluster, output).await,
            Self::Member(command) => member::run(command, output).await,
            Self::Vm { scope, command } => {
                scope
                    .with(output, async |nodes| command.run(nodes).await)
                    .await
            }
            Self::Image { scope, command } => {
                scope
                    .with(output, async |nodes| command.run(nodes).await)
                    .await
            }
            Self::Trash { scope, command } => {
                scope
                    .with(output, async |nodes| command.run(nodes).await)
                    .await
            }
            Self::Kv { scope, command } => {
                scope
                    .with(output, async |nodes| command.run(nodes).await)
                    .await
            }
        }
    }
}
