//! [`MemberCommand`]: the subcommands of `blixard member`.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
    str::FromStr,
};

use blixard_services::cluster::NewMember;
use clap::{
    Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Subcommand, error::ErrorKind,
    value_parser,
};

use crate::{
    Failure,
    admin::{address, hosts, member},
};

/// Lists and changes the members of a cluster
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  blixard member ls demo\n  blixard member ls --cluster demo")]
pub struct MemberCommand {
    /// Folder that `init` or `join` has created, unless FOLDER is given [default: $BLIXARD_CLUSTER,
    /// the current folder, or /etc/blixard/admin]
    #[arg(
        short = 'C',
        long,
        global = true,
        value_name = "FOLDER",
        help_heading = "Cluster"
    )]
    cluster: Option<PathBuf>,
    #[command(subcommand)]
    action: Action,
}

impl MemberCommand {
    /// Returns the folder of the cluster, if the arguments name one.
    #[must_use]
    pub fn folder(&self) -> Option<PathBuf> {
        let folder = match &self.action {
            Action::Ls { folder, .. } => folder,
            Action::Add { node, .. }
            | Action::Replace { node, .. }
            | Action::Lead(node)
            | Action::Drain(node)
            | Action::Resume(node)
            | Action::Lost { node, .. }
            | Action::Address { node, .. } => &node.folder,
            Action::Rm { peer, .. } => &peer.folder,
        };
        folder.as_ref().or(self.cluster.as_ref()).cloned()
    }

    /// Returns whether the command lists the members, and changes nothing.
    #[must_use]
    pub const fn is_list(&self) -> bool {
        matches!(self.action, Action::Ls { .. })
    }

    /// Runs the command. Returns the list, as JSON if `json` is set, or a description of the change.
    /// Also returns the error with which the program must end after it has printed a partial list.
    ///
    /// # Errors
    ///
    /// Returns the reason why the command has failed.
    pub async fn run(
        self,
        folder: &Path,
        json: bool,
    ) -> Result<(String, Option<Failure>), Failure> {
        if let Action::Lost { node, yes } | Action::Replace { node, yes } = &self.action {
            let is_replaced = matches!(self.action, Action::Replace { .. });
            hosts::confirm_loss(folder, node.value, is_replaced, *yes).await?;
        }
        let text = match self.action {
            Action::Ls { allow_partial, .. } => {
                return member::list(folder, json, allow_partial).await;
            }
            Action::Add {
                node,
                key,
                iroh,
                grpc,
            } => {
                let new = NewMember {
                    id: node.value,
                    key: key.unwrap_or_default(),
                    iroh: iroh.unwrap_or_default(),
                    grpc: grpc.unwrap_or_default(),
                    ..NewMember::default()
                };
                member::add(folder, new).await
            }
            Action::Rm { peer, force } => match peer.value.parse() {
                Ok(id) => hosts::remove(folder, id, force).await,
                Err(_) => member::remove(folder, &peer.value).await,
            },
            Action::Drain(node) => hosts::drain(folder, node.value).await,
            Action::Resume(node) => hosts::resume(folder, node.value).await,
            Action::Lost { node, .. } => hosts::lose(folder, node.value).await,
            Action::Address {
                node,
                host,
                iroh,
                grpc,
            } => address::set(folder, node.value, host, [iroh, grpc]).await,
            Action::Replace { node, .. } => member::replace(folder, node.value).await,
            Action::Lead(node) => member::lead(folder, node.value).await,
        };
        Ok((text?, None))
    }
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Lists the members and all other keys that have a role, and updates the list of nodes in the folder
    #[command(after_help = "Examples:\n  blixard member ls")]
    Ls {
        /// The same as --cluster
        folder: Option<PathBuf>,
        /// Succeeds even if the list may be outdated, or lacks the file of roles of a node
        #[arg(long)]
        allow_partial: bool,
    },
    /// Adds a running node; nodes that have joined with a token add themselves
    #[command(after_help = "Examples:\n  blixard member add 2")]
    Add {
        #[command(flatten)]
        node: Operand<u64>,
        /// Public key of a node that has no token
        #[arg(long)]
        key: Option<String>,
        /// Address of that node for iroh
        #[arg(long, value_name = "IP:PORT")]
        iroh: Option<String>,
        /// Address of that node for gRPC
        #[arg(long, value_name = "URL")]
        grpc: Option<String>,
    },
    /// Removes a node, or the roles of a client; the ID of a client is its name or key
    #[command(after_help = "Examples:\n  blixard member rm 3")]
    Rm {
        #[command(flatten)]
        peer: Operand<String>,
        /// Also removes a node that does not answer, or that has machines or the only copy of an image; they stay there
        #[arg(long)]
        force: bool,
    },
    /// Moves all machines of a node to other nodes; it receives none until `member resume`
    #[command(after_help = "Examples:\n  blixard member drain 3")]
    Drain(Operand<u64>),
    /// Returns a drained node to service
    #[command(after_help = "Examples:\n  blixard member resume 3")]
    #[command(aliases = ["undrain", "uncordon"])]
    Resume(Operand<u64>),
    /// Removes a node that is gone, so that its machines can be created elsewhere
    ///
    /// Switch the host off first. If it is only cut off, its machines run until it reaches the cluster again.
    #[command(after_help = "Examples:\n  blixard member lost 3")]
    Lost {
        #[command(flatten)]
        node: Operand<u64>,
        /// Gives up the machines and images of the node without asking
        #[arg(long)]
        yes: bool,
    },
    /// Changes the address of a node that already listens there
    #[command(after_help = "Examples:\n  blixard member address 3 --host 192.0.2.7")]
    Address {
        #[command(flatten)]
        node: Operand<u64>,
        /// New host name or IP address, with the same ports
        #[arg(long, required_unless_present_any = ["iroh", "grpc"])]
        host: Option<String>,
        /// New address for iroh
        #[arg(long, value_name = "IP:PORT")]
        iroh: Option<String>,
        /// New address for gRPC
        #[arg(long, value_name = "URL")]
        grpc: Option<String>,
    },
    /// Replaces a node that has lost its data
    #[command(after_help = "Examples:\n  blixard member replace 2")]
    Replace {
        #[command(flatten)]
        node: Operand<u64>,
        /// Gives up what the node has lost without asking
        #[arg(long)]
        yes: bool,
    },
    /// Transfers the leadership to a node
    #[command(after_help = "Examples:\n  blixard member lead 2")]
    Lead(Operand<u64>),
}

/// The arguments `[FOLDER] ID`. With clap's `allow_missing_positional`, a folder that is followed by
/// an option would be taken for the id.
#[derive(Debug)]
struct Operand<T> {
    folder: Option<PathBuf>,
    value: T,
}

impl<T: FromStr<Err: Display>> FromArgMatches for Operand<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let words: Vec<&PathBuf> = matches.get_many(OPERAND).into_iter().flatten().collect();
        let (folder, value) = match words[..] {
            [value] => (None, value),
            [folder, value] => (Some(folder.clone()), value),
            _ => {
                return Err(clap::Error::raw(
                    ErrorKind::TooManyValues,
                    "expected [FOLDER] ID",
                ));
            }
        };
        let value = value.to_string_lossy();
        let value = value.parse().map_err(|error| {
            let message = format!("{value:?} is not the id of a node: {error}");
            clap::Error::raw(ErrorKind::ValueValidation, message)
        })?;
        Ok(Self { folder, value })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl<T: FromStr<Err: Display>> Args for Operand<T> {
    fn augment_args(command: Command) -> Command {
        let words = Arg::new(OPERAND)
            .value_name("[FOLDER] ID")
            .help("Id of the node; a FOLDER before it is the same as --cluster")
            .value_parser(value_parser!(PathBuf))
            .action(ArgAction::Append)
            .required(true);
        command.arg(words)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

const OPERAND: &str = "operand";
