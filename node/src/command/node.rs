//! [`NodeCommand`]: the subcommands of `blixard node` that create, run and restore nodes.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_services::cluster::{NewToken, PeerRole};
use clap::{Args, Subcommand, ValueEnum};

use crate::{
    Failure,
    admin::{
        check, default_folder, guests, init, install, join, member, recover, repair::Repair, status,
    },
    backup::{self, Nodes, restore},
    node,
};

/// Commands that create, run and restore nodes.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Creates the keys and configuration files of a cluster, on this machine or for other hosts
    #[command(after_help = "Examples:\n  blixard node init demo")]
    Init(init::Options),
    /// Sets up the service of the Debian package on this host, and starts it; needs root
    ///
    /// The node forms a new cluster, or joins one with a token. Its configuration is /etc/blixard/node.toml.
    #[command(
        after_help = "Examples:\n  blixard node install\n  blixard node install --listen 192.0.2.1\n  blixard node install --join TOKEN"
    )]
    Install(install::Options),
    /// Runs a node
    #[command(after_help = "Examples:\n  blixard node run demo/node-1.toml")]
    Run {
        /// Configuration file of the node
        file: PathBuf,
    },
    /// Checks a configuration file without starting the node
    #[command(after_help = "Examples:\n  blixard node check demo/node-1.toml")]
    Check {
        /// Configuration file of the node
        file: PathBuf,
    },
    /// Forms the cluster from its nodes; needed once
    #[command(after_help = "Examples:\n  blixard node begin demo")]
    Begin(ClusterFolder),

    /// Creates a token with which one node or client can join the cluster; lists or revokes tokens
    #[command(
        after_help = "Examples:\n  blixard node token demo --role operator\n  blixard node token demo --list\n  blixard node token demo --revoke ID"
    )]
    Token(Token),
    /// Joins a cluster with a token, and writes the files of this node or client
    #[command(
        after_help = "Examples:\n  blixard node join TOKEN demo\n  blixard node join @token.txt demo"
    )]
    Join {
        /// The line that `node token` has printed; @FILE reads it from a file, and - from standard
        /// input, so that other users do not see it in the list of processes
        token: String,
        /// New folder for the files
        folder: PathBuf,
        /// Host name or IP address at which the other nodes reach this one
        #[arg(long, value_name = "HOST")]
        listen: Option<String>,
        /// UDP port for iroh and TCP port for gRPC of a new node; metrics use the next port
        #[arg(long)]
        port: Option<u16>,
    },
    /// Creates a backup of a running cluster
    #[command(after_help = "Examples:\n  blixard node backup demo backup.tar")]
    Backup(Backup),

    /// Checks that a backup is undamaged and complete
    #[command(after_help = "Examples:\n  blixard node verify backup.tar")]
    Verify {
        /// File with the backup
        archive: PathBuf,
        /// Succeeds even if the backup lacks files or machines
        #[arg(long)]
        allow_partial: bool,
    },
    /// Creates the data folder of a node from a backup
    ///
    /// The node then is a cluster of its own, to which other nodes can be added. Restore those with `--machines-only`.
    #[command(after_help = "Examples:\n  blixard node restore backup.tar demo/node-1.toml")]
    Restore {
        /// File with the backup
        archive: PathBuf,
        /// Configuration file of the node
        file: PathBuf,
        /// Options of the restore
        #[command(flatten)]
        options: restore::Options,
    },
    /// Shuts down the guests of a stopped node, before its host powers off; they start again after the reboot
    #[command(after_help = "Examples:\n  blixard node stop-guests demo/node-1.toml")]
    StopGuests {
        /// Configuration file of the node
        file: PathBuf,
        /// Time that the guests have to power themselves off
        #[arg(long, value_name = "TIME", default_value = "5m", value_parser = member::duration)]
        grace: Duration,
    },
    /// Continues with a single node after a majority of the nodes was lost for ever
    ///
    /// The node must be stopped. Without --force, the command only prints what may be lost. Choose the node that has the most entries.
    /// The command also confirms the copied or damaged data folder of a cluster that has one node.
    #[command(after_help = "Examples:\n  blixard node recover demo/node-1.toml")]
    Recover {
        /// Configuration file of the node
        file: PathBuf,
        /// Turns the data of this node into a cluster of its own
        #[arg(long)]
        force: bool,
    },
    /// Replaces the certificate authority of a running cluster
    ///
    /// Folders of other clients get new certificates with their next command. Programs that use copies of these files need new copies.
    #[command(after_help = "Examples:\n  blixard node replace-authority demo")]
    ReplaceAuthority(ClusterFolder),

    /// Changes addresses or creates an administrator in the files of this host, without a leader
    #[command(
        subcommand,
        after_help = "Examples:\n  blixard node repair admin demo/node-1.toml new-admin"
    )]
    Repair(Repair),
}

impl NodeCommand {
    /// Returns the configuration file if the command runs a node.
    #[must_use]
    pub fn served_file(&self) -> Option<&Path> {
        match self {
            Self::Run { file } => Some(file),
            _ => None,
        }
    }

    /// Returns whether the command needs standard output for something other than its result.
    #[must_use]
    pub fn owns_output(&self) -> bool {
        self.served_file().is_some()
            || matches!(self, Self::Backup(it) if it.paths().is_ok_and(|it| it.1 == Path::new("-")))
    }

    /// Runs the command, and returns its result as JSON.
    ///
    /// # Errors
    ///
    /// Returns the reason why the command has failed.
    pub async fn run_as_json(self) -> Result<serde_json::Value, Failure> {
        crate::output::as_json(Box::pin(self.run())).await
    }

    /// Runs the command, and prints its result as text.
    ///
    /// # Errors
    ///
    /// Returns the reason why the command has failed.
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            Self::Init(options) => init::create(&options),
            Self::Install(options) => install::run(&options).await,
            Self::Run { file } => node::run(&file).await,
            Self::Check { file } => check::run(&file),
            Self::Begin(cluster) => status::begin(&cluster.path()).await,
            Self::ReplaceAuthority(cluster) => {
                crate::admin::authority::replace(&cluster.path()).await
            }
            Self::Backup(it) => {
                let (folder, archive) = it.paths()?;
                backup::create(&folder, archive, &it.nodes, it.max_rate, it.allow_partial).await
            }

            Self::Token(token) => match (token.role, &token.revoke) {
                (Some(role), _) => {
                    member::token(&token.cluster.path(), new_token(&token, role)).await
                }
                (None, Some(id)) => member::revoke_token(&token.cluster.path(), id).await,
                (None, None) => member::list_tokens(&token.cluster.path()).await,
            },
            Self::Join {
                token,
                folder,
                listen,
                port,
            } => join::join(&token, &folder, listen.as_deref(), port).await,

            Self::Verify {
                archive,
                allow_partial,
            } => backup::verify(&archive, allow_partial),
            Self::Restore {
                archive,
                file,
                options,
            } => restore::run(&archive, &file, options).await,
            Self::StopGuests { file, grace } => guests::stop(&file, grace).await,

            Self::Repair(repair) => repair.run(),
            Self::Recover { file, force } => recover::run(&file, force).await,
        }
    }
}

/// The folder of a cluster, as an argument or as an option.
#[derive(Args, Debug)]
#[command(about = None, long_about = None)]
pub struct ClusterFolder {
    /// The same as --cluster
    folder: Option<PathBuf>,
    #[command(flatten)]
    option: ClusterOption,
}

impl ClusterFolder {
    fn path(&self) -> PathBuf {
        self.folder.clone().unwrap_or_else(|| self.option.path())
    }
}

#[derive(Args, Debug)]
struct ClusterOption {
    /// Folder that `init` or `join` has created [default: $BLIXARD_CLUSTER, the current folder, or /etc/blixard/admin]
    #[arg(short = 'C', long, value_name = "FOLDER", help_heading = "Cluster")]
    cluster: Option<PathBuf>,
}

impl ClusterOption {
    fn path(&self) -> PathBuf {
        self.cluster.clone().unwrap_or_else(default_folder)
    }
}

/// Arguments of `backup`.
#[derive(Args, Debug)]
pub struct Backup {
    /// New file for the backup, or - for standard output; a FOLDER before it is the same as --cluster
    #[arg(value_name = "[FOLDER] ARCHIVE", required = true)]
    paths: Vec<PathBuf>,
    /// Nodes whose machines the backup contains: `all`, `none`, or ids such as `1,3`
    #[arg(long, value_name = "IDS", default_value = "all", value_parser = nodes)]
    nodes: Nodes,
    /// Maximum speed in MiB per second; a slower backup delays the clients of the cluster less
    #[arg(long, value_name = "MIB", default_value_t = backup::DEFAULT_RATE)]
    max_rate: std::num::NonZeroU32,
    /// Writes the archive even if it lacks a node that does not answer, a missing file, or the snapshots of a running machine
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    cluster: ClusterOption,
}

impl Backup {
    fn paths(&self) -> Result<(PathBuf, &Path), &'static str> {
        match &self.paths[..] {
            [archive] => Ok((self.cluster.path(), archive)),
            [folder, archive] => Ok((folder.clone(), archive)),
            _ => Err("expected [FOLDER] ARCHIVE"),
        }
    }
}

/// Arguments of `token`.
#[derive(Args, Debug)]
pub struct Token {
    #[command(flatten)]
    cluster: ClusterFolder,
    /// Role of the new peer
    #[arg(long, required_unless_present = "manage")]
    role: Option<Role>,
    /// Time after which the token is rejected, such as 30m or 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = member::duration)]
    expires: Duration,
    /// Id of the new node; by default, the cluster chooses one
    #[arg(long)]
    id: Option<u64>,
    /// The new node replaces the lost node with this id
    #[arg(long, requires = "id")]
    replace: bool,
    /// Lists the tokens, without their secrets
    #[arg(long, group = "manage", conflicts_with_all = ["role", "expires", "id", "replace"])]
    list: bool,
    /// Revokes a token; accepts its id, the token itself, @FILE, or - for standard input
    #[arg(long, value_name = "ID", group = "manage", conflicts_with_all = ["role", "expires", "id", "replace"])]
    revoke: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    Node,
    Admin,
    Operator,
    Viewer,
}

fn new_token(token: &Token, role: Role) -> NewToken {
    NewToken {
        role: match role {
            Role::Node => PeerRole::Node,
            Role::Admin => PeerRole::Admin,
            Role::Operator => PeerRole::Operator,
            Role::Viewer => PeerRole::Viewer,
        },
        valid_for: Some(token.expires),
        id: token.id,
        replace: token.replace,
    }
}

/// Parses the value of `--nodes`.
fn nodes(text: &str) -> Result<Nodes, String> {
    match text {
        "all" => Ok(Nodes::All),
        "none" => Ok(Nodes::Some(BTreeSet::new())),
        ids => {
            let ids: Result<_, _> = ids.split(',').map(|id| id.trim().parse()).collect();
            let ids = ids.map_err(|_| "allowed are all, none, or ids such as 1,3".to_owned());
            ids.map(Nodes::Some)
        }
    }
}
