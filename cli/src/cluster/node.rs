//! `blixard node`.

use std::path::PathBuf;

use blixard_node::{
    admin::status::NO_LEADER,
    command::{MemberCommand, NodeCommand},
};
use blixard_services::{
    node::{NodeHealth as _, NodeHealthClient},
    status::{NodeStatus as _, NodeStatusClient},
};
use clap::Subcommand;
use serde_json::json;

use super::{
    format::{age, to_json, word},
    member,
    nodes::{NodeArgs, Nodes, failure},
};
use crate::{
    error::{Error, Result},
    output::{Output, table},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    #[command(flatten)]
    Shared(NodeCommand),
    /// Prints the health, the role and the version of the nodes
    #[command(after_help = "Examples:\n  blixard node status demo")]
    Status {
        /// The same as --cluster
        folder: Option<PathBuf>,
        #[command(flatten)]
        scope: NodeArgs,
    },
    /// Lists and changes the members of a cluster; the same as `blixard member`
    #[command(after_help = "Examples:\n  blixard node member ls", mut_subcommands = below_node)]
    Member(MemberCommand),
}

impl Node {
    pub(super) async fn run(self, output: Output) -> Result<()> {
        match self {
            Self::Shared(_) if output.is_json() => Err(Error::usage(
                "this command prints only text; leave out --json",
            )),
            Self::Shared(command) => command.run().await.map_err(failure),
            Self::Member(command) => member::run(command, output).await,
            Self::Status { folder, mut scope } => {
                scope.cluster.cluster = folder.or(scope.cluster.cluster);
                scope.with(output, status).await
            }
        }
    }
}

async fn status(nodes: &Nodes) -> Result<()> {
    let answers = nodes.ask(async |channel| {
        let (health, status) = (
            NodeHealthClient::new(channel.clone()),
            NodeStatusClient::new(channel),
        );
        tokio::try_join!(health.check(), status.raft(), status.version())
    });
    let answers = answers.await?;
    let (mut list, mut rows) = (
        Vec::new(),
        vec![["NODE", "STATE", "ROLE", "TERM", "VERSION", "UP", "REASON"].map(str::to_owned)],
    );
    for (id, (health, raft, version)) in &answers.found {
        let mut json = to_json("node.v1.CheckResponse", *id, health)?;
        json["raft"] = json!({ "role": word(raft.role), "term": raft.term, "leader": raft.leader });
        json["version"] = version.version.as_str().into();
        list.push(json);
        rows.push([
            id.to_string(),
            word(health.state),
            word(raft.role),
            raft.term.to_string(),
            version.version.clone(),
            age(version.started_at),
            health.reason.clone(),
        ]);
    }
    nodes.output.result(&list.into(), table(rows))?;
    answers.complete()?;
    if answers.found.iter().any(|it| it.1.1.leader.is_none()) {
        return Err(Error::failed(NO_LEADER));
    }
    Ok(())
}

/// Spells the examples of a `member` command as `node member`.
fn below_node(command: clap::Command) -> clap::Command {
    let examples = command.get_after_help().map(ToString::to_string);
    let examples = examples.unwrap_or_default();
    command.after_help(examples.replace(" member ", " node member "))
}
