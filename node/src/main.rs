//! Command line of the program `node`. See `lib.rs` for an overview.

use std::{path::PathBuf, process::ExitCode};

use blixard_node::{
    Failure,
    admin::{member, status},
    command::NodeCommand,
    config::log,
    show,
};
use blixard_services::cluster::NewMember;
use clap::{Parser, Subcommand};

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
    #[command(flatten)]
    Node(NodeCommand),
    /// Prints the status of the nodes
    Status {
        /// Folder that `init` or `join` has created
        folder: PathBuf,
    },
    /// Lists and changes the members of the cluster
    #[command(subcommand)]
    Member(Member),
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
        Some(Command::Node(command)) => command.served_file(),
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
        Some(Command::Node(command)) => command.run().await,
        Some(Command::Status { folder }) => status::print(&folder).await,
        Some(Command::Member(command)) => run_member(command).await,
    }
}

async fn run_member(command: Member) -> Result<(), Failure> {
    let done = match command {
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
    };
    println!("{}", done?.trim_end());
    Ok(())
}
