//! `blixard member`.

use std::path::Path;

use blixard_node::member;
use blixard_services::cluster::NewMember;
use clap::Subcommand;
use serde_json::json;

use super::nodes::failure;
use crate::{error::Result, output::Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Member {
    /// List the members and the clients that have joined, and update the list of nodes in the folder
    #[command(after_help = "Examples:\n  blixard member ls")]
    Ls,
    /// Add a running node that the cluster knows; new nodes use `blixard node token` and `join`
    #[command(after_help = "Examples:\n  blixard member add 2")]
    Add {
        /// Id of the node
        id: u64,
    },
    /// Remove a node, or the roles of a client
    #[command(after_help = "Examples:\n  blixard member rm 3")]
    Rm {
        /// Id of the node, or name or key of the client
        who: String,
    },
    /// Replace a node that has lost its data
    #[command(after_help = "Examples:\n  blixard member replace 2")]
    Replace {
        /// Id of the node
        id: u64,
    },
    /// Transfer the leadership to a node
    #[command(after_help = "Examples:\n  blixard member lead 2")]
    Lead {
        /// Id of the node
        id: u64,
    },
}

impl Member {
    pub(super) async fn run(self, folder: &Path, output: Output) -> Result<()> {
        let done = match self {
            Self::Ls => {
                return output.raw(
                    member::list(folder, output.is_json())
                        .await
                        .map_err(failure)?
                        .as_bytes(),
                );
            }
            Self::Add { id } => {
                member::add(
                    folder,
                    NewMember {
                        id,
                        ..NewMember::default()
                    },
                )
                .await
            }
            Self::Rm { who } => member::remove(folder, &who).await,
            Self::Replace { id } => member::replace(folder, id).await,
            Self::Lead { id } => member::lead(folder, id).await,
        };
        let done = done.map_err(failure)?;
        output.result(&json!({ "result": done }), done.lines())
    }
}
