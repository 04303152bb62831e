//! Command line of the program `node`. See `lib.rs` for an overview.

use std::{path::PathBuf, process::ExitCode};

use blixard_node::{
    Failure,
    admin::{default_folder, status},
    command::{MemberCommand, NodeCommand},
    config::log,
    show,
};
use clap::{Parser, Subcommand};
use serde_json::json;

/// A node of a cluster: all Blixard services in one process.
#[derive(Parser)]
#[command(name = "node", version = blixard_node::VERSION)]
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
        #[arg(default_value_os_t = default_folder())]
        folder: PathBuf,
    },
    /// Lists and changes the members of a cluster
    Member {
        #[command(flatten)]
        command: MemberCommand,
        /// Prints JSON
        #[arg(long, global = true)]
        json: bool,
    },
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) if !error.use_stderr() => error.exit(),
        Err(error) => {
            // The error repeats the wrong argument, which may be the URL of a relay with its token.
            let mut text = error.to_string();
            for argument in std::env::args_os() {
                if let Some((_, url)) = argument.to_string_lossy().split_once("://") {
                    text = text.replace(url, &blixard_rpc::status::without_secrets(url));
                }
            }
            eprint!("{text}");
            return ExitCode::from(2);
        }
    };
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
        Some(Command::Member { command, json }) => {
            let folder = command.folder().unwrap_or_else(default_folder);
            let is_list = command.is_list();
            let text = command.run(&folder, json).await?;
            if json && !is_list {
                println!("{}", json!({ "result": text }));
            } else {
                println!("{}", text.trim_end());
            }
            Ok(())
        }
    }
}
