//! Command line of the example node. See `lib.rs` for an overview.

use std::{collections::BTreeSet, path::PathBuf, process::ExitCode, time::Duration};

use blixard_node::{
    Failure,
    backup::{self, Nodes},
    check, init, join, log, member, node, recover, restore, show, status,
};
use blixard_services::cluster::{NewMember, NewToken, PeerRole};
use clap::{Args, Parser, Subcommand, ValueEnum};

/// A node of a cluster: all Blixard services in one process.
#[derive(Parser)]
#[command(name = "node", version)]
struct Arguments {
    /// Without a command, a cluster of three nodes starts in this process and prints its status.
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Creates the keys and configuration files of a cluster, on this machine or for other hosts
    Init(init::Options),
    /// Runs a node
    Run {
        /// Configuration file of the node
        file: PathBuf,
    },
    /// Checks a configuration file without starting the node
    Check {
        /// Configuration file of the node
        file: PathBuf,
    },
    /// Forms the cluster from its nodes; needed once
    Begin {
        /// Folder that `init` has created
        folder: PathBuf,
    },
    /// Prints the status of the nodes
    Status {
        /// Folder that `init` or `join` has created
        folder: PathBuf,
    },
    /// Creates a token with which one node or client can join the cluster
    Token(Token),
    /// Joins a cluster with a token, and writes the files of this node or client
    Join {
        /// The line that `node token` has printed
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
    /// Lists and changes the members of the cluster
    #[command(subcommand)]
    Member(Member),
    /// Creates a backup of a running cluster
    Backup {
        /// Folder that `init` or `join` has created
        folder: PathBuf,
        /// New file for the backup
        archive: PathBuf,
        /// Nodes whose machines the backup contains: `all`, `none`, or ids such as `1,3`
        #[arg(long, value_name = "IDS", default_value = "all", value_parser = nodes)]
        nodes: Nodes,
        /// Maximum speed in MiB per second; a slower backup delays the clients of the cluster less
        #[arg(long, value_name = "MIB", default_value_t = backup::DEFAULT_RATE)]
        max_rate: std::num::NonZeroU32,
    },
    /// Checks that a backup is complete and was not changed
    Verify {
        /// File with the backup
        archive: PathBuf,
    },
    /// Creates the data folder of a node from a backup
    ///
    /// The node then is a cluster of its own, to which other nodes can be added with empty data folders.
    Restore {
        /// File with the backup
        archive: PathBuf,
        /// Configuration file of the node
        file: PathBuf,
        /// Restores only the machines of the node, which then joins a running cluster
        #[arg(long)]
        machines_only: bool,
    },
    /// Continues with a single node after a majority of the nodes was lost for ever
    ///
    /// The node must be stopped. Without --force, the command only prints what may be lost. Choose the node that has the most entries.
    Recover {
        /// Configuration file of the node
        file: PathBuf,
        /// Turns the data of this node into a cluster of its own
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args)]
struct Token {
    /// Folder that `init` or `join` has created
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// Role of the new peer
    #[arg(long)]
    role: Role,
    /// Time after which the token is rejected, such as 30m or 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = member::duration)]
    expires: Duration,
    /// Id of the new node; by default, the cluster chooses one
    #[arg(long)]
    id: Option<u64>,
    /// The new node replaces the lost node with this id
    #[arg(long, requires = "id")]
    replace: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Role {
    Node,
    Admin,
    Operator,
    Viewer,
}

#[derive(Subcommand)]
enum Member {
    /// Lists the members, and the clients that have joined
    Ls {
        /// Folder that `init` or `join` has created
        folder: PathBuf,
        /// Prints JSON
        #[arg(long)]
        json: bool,
    },
    /// Adds a running node; nodes that have joined with a token add themselves
    Add {
        /// Folder that `init` or `join` has created
        folder: PathBuf,
        /// Id of the node
        id: u64,
        /// Public key of a node that has no token
        #[arg(long, default_value = "")]
        key: String,
        /// Its address for iroh
        #[arg(long, default_value = "", value_name = "IP:PORT")]
        iroh: String,
        /// Its address for gRPC
        #[arg(long, default_value = "", value_name = "URL")]
        grpc: String,
    },
    /// Removes a node, or the roles of a client
    Rm {
        /// Folder that `init` or `join` has created
        folder: PathBuf,
        /// Id of the node, or name or key of the client
        who: String,
    },
    /// Replaces a node that has lost its data
    Replace {
        /// Folder that `init` or `join` has created
        folder: PathBuf,
        /// Id of the node
        id: u64,
    },
    /// Transfers the leadership to a node
    Lead {
        /// Folder that `init` or `join` has created
        folder: PathBuf,
        /// Id of the node
        id: u64,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    log::start(match &arguments.command {
        Some(Command::Run { file }) => Some(file),
        _ => None,
    });
    match run(arguments.command).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Option<Command>) -> Result<(), Failure> {
    match command {
        None => show::run().await,
        Some(Command::Init(options)) => init::create(&options),
        Some(Command::Run { file }) => node::run(&file).await,
        Some(Command::Check { file }) => check::run(&file),
        Some(Command::Begin { folder }) => status::begin(&folder).await,
        Some(Command::Status { folder }) => status::print(&folder).await,
        Some(Command::Token(token)) => member::token(&token.folder, new_token(&token)).await,
        Some(Command::Join {
            token,
            folder,
            listen,
            port,
        }) => join::join(&token, &folder, listen.as_deref(), port).await,
        Some(Command::Member(command)) => run_member(command).await,
        Some(Command::Backup {
            folder,
            archive,
            nodes,
            max_rate,
        }) => backup::create(&folder, &archive, &nodes, max_rate).await,
        Some(Command::Verify { archive }) => backup::verify(&archive),
        Some(Command::Restore {
            archive,
            file,
            machines_only,
        }) => restore::run(&archive, &file, machines_only).await,
        Some(Command::Recover { file, force }) => recover::run(&file, force).await,
    }
}

async fn run_member(command: Member) -> Result<(), Failure> {
    match command {
        Member::Ls { folder, json } => member::list(&folder, json).await,
        Member::Add {
            folder,
            id,
            key,
            iroh,
            grpc,
        } => {
            let member = NewMember {
                id,
                key,
                iroh,
                grpc,
                ..NewMember::default()
            };
            member::add(&folder, member).await
        }
        Member::Rm { folder, who } => member::remove(&folder, &who).await,
        Member::Replace { folder, id } => member::replace(&folder, id).await,
        Member::Lead { folder, id } => member::lead(&folder, id).await,
    }
}

fn new_token(token: &Token) -> NewToken {
    NewToken {
        role: match token.role {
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
