//! `blixard trash`.

use std::time::SystemTime;

use blixard_node::{
    admin::consent::confirm,
    control::{Control as _, ControlClient},
};
use blixard_rpc::{Channel, Code, Context, Status};
use blixard_services::trash::TrashItem;
use clap::Subcommand;
use serde_json::json;

use super::{
    format::{print_list, size, span, word},
    nodes::{Nodes, failure, of_node},
};
use crate::error::{Error, Result};

#[derive(Debug, Subcommand)]
pub(crate) enum Trash {
    /// List what the nodes have set aside, and for how long they keep it
    #[command(after_help = "Examples:\n  blixard trash ls")]
    Ls,
    /// Bring a machine, an image or a file back on its node; a machine is stopped
    #[command(
        after_help = "Examples:\n  blixard trash restore 5e9c4e1b2a7f\n  blixard trash restore 5e9c4e1b2a7f --as web-old"
    )]
    Restore {
        /// Id of the item
        id: String,
        /// Name of the machine or the image [default: its former name]
        #[arg(long = "as", value_name = "NAME")]
        name: Option<String>,
    },
    /// Delete items for ever
    #[command(
        after_help = "Examples:\n  blixard trash purge 5e9c4e1b2a7f\n  blixard trash purge --all --node 2 --yes"
    )]
    Purge {
        /// Ids of the items
        #[arg(value_name = "ID", required_unless_present = "all")]
        ids: Vec<String>,
        /// Delete all items that no guest uses
        #[arg(long, conflicts_with = "ids")]
        all: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

impl Trash {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        let (lists, cx) = (nodes.ask(list).await?, Context::background());
        let items = Vec::from_iter(
            lists
                .found
                .iter()
                .flat_map(|(node, all)| all.iter().map(|it| (*node, it))),
        );
        let find = |id: &String| match &Vec::from_iter(items.iter().filter(|it| it.1.id == *id))[..]
        {
            [only] => Ok(**only),
            [] => Err(Error::failed(format!(
                "the nodes that answer have no item {id:?}; `blixard trash ls` lists the ids"
            ))),
            _ => Err(Error::usage(format!(
                "several nodes have the item {id:?}; choose one with --node"
            ))),
        };
        match self {
            Self::Ls => {
                let left = |end: SystemTime| {
                    span(end.duration_since(SystemTime::now()).unwrap_or_default())
                };
                let columns = ["NAME", "NODE", "KIND", "ID", "SIZE", "KEPT FOR", "REASON"];
                print_list(
                    nodes.output,
                    "control.v1.TrashItem",
                    &lists.found,
                    columns,
                    |node, it| {
                        let kept = it.expires_at.map_or_else(|| "in use".to_owned(), left);
                        [
                            it.name.clone(),
                            node.to_string(),
                            word(it.kind),
                            it.id.clone(),
                            size(it.size_bytes),
                            kept,
                            it.reason.clone(),
                        ]
                    },
                )?;
                lists.complete()
            }
            Self::Restore { id, name } => {
                let node = find(&id)?.0;
                let name = match ControlClient::new(nodes.channel(node))
                    .bring_back(&cx, id, name)
                    .await
                {
                    Err(status) if status.code() == Code::AlreadyExists => {
                        return Err(Error::failed(format!(
                            "{}; add `--as NAME`",
                            status.message()
                        )));
                    }
                    name => name.map_err(|it| of_node(node, it))?,
                };
                nodes.output.result(
                    &json!({ "node": node, "name": name }),
                    [format!("{name} is back on node {node}")],
                )
            }
            Self::Purge { ids, all, yes } => {
                let mut chosen = ids.iter().map(find).collect::<Result<Vec<_>>>()?;
                chosen.extend(items.iter().filter(|it| all && it.1.expires_at.is_some()));
                let lost = chosen
                    .iter()
                    .map(|(node, it)| format!("the {} {} on node {node}", word(it.kind), it.name));
                confirm(&Vec::from_iter(lost), yes, "--yes").map_err(failure)?;
                for (node, item) in chosen {
                    ControlClient::new(nodes.channel(node))
                        .purge(&cx, item.id.clone())
                        .await
                        .map_err(|it| of_node(node, it))?;
                    nodes.output.result(
                        &json!({ "node": node, "id": item.id }),
                        [format!("{} was purged from node {node}", item.id)],
                    )?;
                }
                if all { lists.complete() } else { Ok(()) }
            }
        }
    }
}

async fn list(node: Channel) -> Result<Vec<TrashItem>, Status> {
    ControlClient::new(node).trash().await?.collect().await
}
