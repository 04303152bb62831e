//! [`Repair`]: the arguments of the commands.

use std::path::PathBuf;

use clap::Subcommand;

use super::{addresses, administrator};
use crate::Failure;

/// Commands that repair the files of a node.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum Repair {
    /// Writes new addresses of members into the file of a stopped node, or into the folder of a client
    ///
    /// Use it on every host if a majority has moved. The ports stay. A copy of the old file remains beside it.
    #[command(
        after_help = "Examples:\n  blixard node repair addresses demo/node-1.toml 1=192.0.2.1 2=192.0.2.2\n  blixard node repair addresses demo 1=192.0.2.1 2=192.0.2.2"
    )]
    #[non_exhaustive]
    Addresses {
        /// Configuration file of the node, or folder of the client
        path: PathBuf,
        /// Id of a member, and its new host name or IP address
        #[arg(required = true, value_name = "ID=HOST")]
        members: Vec<String>,
    },
    /// Creates the folder of a new administrator, if the keys of all others are lost
    ///
    /// The command adds the key to the node's file of roles. A copy of the old file remains beside it.
    #[command(after_help = "Examples:\n  blixard node repair admin demo/node-1.toml new-admin")]
    #[non_exhaustive]
    Admin {
        /// Configuration file of the node
        file: PathBuf,
        /// New folder for the keys
        folder: PathBuf,
    },
}

impl Repair {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Self::Addresses { path, members } => addresses::run(&path, &members),
            Self::Admin { file, folder } => administrator::run(&file, &folder),
        }
    }
}
