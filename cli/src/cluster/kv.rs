//! `blixard kv`.

use std::{io, time::Duration};

use blixard_node::store::kv::{Kv as _, KvClient};
use blixard_rpc::{Context, Status};
use blixard_services::status::{NodeStatus as _, NodeStatusClient};
use clap::Subcommand;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde_json::json;

use super::nodes::{Nodes, of_node};
use crate::{
    error::{Error, Result},
    text,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Kv {
    /// Print the value of a key; into a pipe or a file, exactly as it is stored
    #[command(after_help = "Examples:\n  blixard kv get colour")]
    Get {
        /// Name of the key
        key: String,
    },
    /// Set a key
    #[command(
        after_help = "Examples:\n  blixard kv put colour blue\n  blixard kv put notes < notes.txt"
    )]
    Put {
        /// Name of the key
        key: String,
        /// Text of the value [default: standard input, without a byte order mark]
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
    },
    /// List keys
    #[command(after_help = "Examples:\n  blixard kv ls app/")]
    Ls {
        /// Beginning of the keys
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
    },
    /// Remove a key
    #[command(after_help = "Examples:\n  blixard kv rm colour")]
    Rm {
        /// Name of the key
        key: String,
    },
}

impl Kv {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        let (kv, output) = (
            KvClient::new(nodes.channel(any_member(nodes).await?)),
            nodes.output,
        );
        let cx = || Context::with_deadline(DEADLINE);
        match self {
            Self::Get { key } => {
                let value = kv.get(&cx(), key.clone()).await?;
                let value = value.ok_or_else(|| {
                    Status::not_found(format!(
                        "there is no key {key:?}; `blixard kv ls` lists the keys"
                    ))
                })?;
                if output.is_json() || output.is_pretty() {
                    output.result(&json!({ "key": key, "value": value }), value.lines())
                } else {
                    output.raw(value.as_bytes())
                }
            }
            Self::Put { key, value } => {
                let value = value.map_or_else(|| text::read(io::stdin()), Ok);
                let value = value
                    .map_err(|error| Error::usage(format!("cannot read the value: {error}")))?;
                kv.put(&cx(), key.clone(), value).await?;
                output.result(&json!({ "key": key }), [format!("{key} is set")])
            }
            Self::Ls { prefix } => {
                let mut keys: Vec<String> = Vec::new();
                loop {
                    let page = kv.list(&cx(), prefix.clone(), keys.last().cloned()).await?;
                    if page.is_empty() {
                        return output.result(&json!(keys), &keys);
                    }
                    keys.extend(page);
                }
            }
            Self::Rm { key } => {
                let existed = kv.remove(&cx(), key.clone()).await?;
                let text = if existed {
                    "was removed"
                } else {
                    "did not exist"
                };
                output.result(
                    &json!({ "key": key, "changed": existed }),
                    [format!("{key} {text}")],
                )
            }
        }
    }
}

/// Returns the first node that knows a leader, or else any node that answers.
async fn any_member(nodes: &Nodes) -> Result<u64> {
    let ask = async |id| {
        (
            id,
            nodes
                .promptly(NodeStatusClient::new(nodes.channel(id)).cluster())
                .await,
        )
    };
    let mut answers: FuturesUnordered<_> = nodes.selected().map(ask).collect();
    let mut best = Err(Error::usage("the folder lists no nodes"));
    while let Some((id, answer)) = answers.next().await {
        best = match answer {
            Ok(cluster) if cluster.leader.is_some() => return Ok(id),
            Ok(_) => Ok(id),
            Err(status) => best.map_err(|_| of_node(id, status)),
        };
    }
    best
}

const DEADLINE: Duration = Duration::from_secs(30);
