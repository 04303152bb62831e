//! `blixard node`.

use std::path::PathBuf;

use blixard_node::{
    admin::status::{NO_LEADER, needs_repair, settled_health},
    command::NodeCommand,
    control::{Control as _, ControlClient},
};
use blixard_rpc::Context;
use blixard_services::{
    node::NodeHealthClient,
    status::{NodeStatus as _, NodeStatusClient, RaftRole},
};
use clap::Subcommand;
use serde_json::json;

use super::{
    format::{age, to_json, word},
    nodes::{NodeArgs, Nodes, failure},
};
use crate::{
    commands::View,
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
        /// Succeeds even if a node is degraded, for example by low disk space
        #[arg(long)]
        allow_degraded: bool,
        #[command(flatten)]
        scope: NodeArgs,
    },
    /// Prints the address of each node's status page, with a secret that works while you have a role
    #[command(after_help = "Examples:\n  blixard node page --node 1")]
    Page(NodeArgs),
    /// Shows the connections, calls in flight, refusals and limits of a node
    #[command(after_help = "Examples:\n  blixard node inspect --node 2 --older-than 10s")]
    Inspect {
        #[command(flatten)]
        scope: NodeArgs,
        #[command(flatten)]
        view: View,
    },
}

impl Node {
    pub(super) async fn run(self, output: Output) -> Result<()> {
        match self {
            Self::Shared(command) if output.is_json() && command.owns_output() => Err(
                Error::usage("this command prints no JSON; leave out --json"),
            ),
            Self::Shared(command) if output.is_json() => {
                output.json(&command.run_as_json().await.map_err(failure)?.to_string())
            }
            Self::Shared(command) => command.run().await.map_err(failure),
            Self::Inspect { scope, view } => {
                scope
                    .with(output, async |nodes| {
                        match Vec::from_iter(nodes.selected())[..] {
                            [id] => {
                                let shown = view.show(async || Ok(nodes.channel(id)), output).await;
                                shown.map_err(Error::at_node)
                            }
                            ref all => Err(Error::usage(format!(
                                "choose one of the nodes {all:?} with --node"
                            ))),
                        }
                    })
                    .await
            }
            Self::Status {
                folder,
                allow_degraded,
                mut scope,
            } => {
                scope.cluster.cluster = folder.or(scope.cluster.cluster);
                scope
                    .with(output, async |nodes| status(nodes, allow_degraded).await)
                    .await
            }
            Self::Page(scope) => scope.with(output, page).await,
        }
    }
}

async fn page(nodes: &Nodes) -> Result<()> {
    let links = nodes
        .ask(async |it| ControlClient::new(it).page(&Context::background()).await)
        .await?;
    let json = links
        .found
        .iter()
        .map(|(node, url)| json!({ "node": node, "url": url }));
    nodes.output.result(
        &json.collect(),
        links
            .found
            .iter()
            .map(|(node, url)| format!("node {node}: {url}")),
    )?;
    links.complete()
}

async fn status(nodes: &Nodes, allows_degraded: bool) -> Result<()> {
    let answers = nodes.ask(async |channel| {
        let (health, status) = (
            NodeHealthClient::new(channel.clone()),
            NodeStatusClient::new(channel),
        );
        let health = settled_health(&health, allows_degraded).await?;
        let (raft, version) = tokio::try_join!(status.raft(), status.version())?;
        Ok((health, raft, version))
    });
    let (answers, drained, single) = tokio::join!(
        answers,
        nodes.admin.drained(),
        nodes.admin.check_one_leader()
    );
    let answers = answers?;
    let (mut list, mut rows) = (
        Vec::new(),
        vec![["NODE", "STATE", "ROLE", "TERM", "VERSION", "UP", "REASON"].map(str::to_owned)],
    );
    for (id, (health, raft, version)) in &answers.found {
        // A leader that is cut off, or waits for its disk, cannot learn of its successor.
        let is_deposed = raft.role == RaftRole::Leader && raft.leader != Some(*id);
        let role = word(if is_deposed {
            RaftRole::Unspecified
        } else {
            raft.role
        });
        let maintenance = drained
            .contains(id)
            .then(|| format!("in maintenance until `blixard member resume {id}`"));
        let reasons = Some(health.reason.clone())
            .filter(|it| !it.is_empty())
            .into_iter()
            .chain(maintenance);
        let mut json = to_json("node.v1.CheckResponse", *id, health)?;
        json["raft"] = json!({ "role": role, "term": raft.term, "leader": raft.leader });
        json["version"] = version.version.as_str().into();
        json["maintenance"] = drained.contains(id).into();
        list.push(json);
        rows.push([
            id.to_string(),
            word(health.state),
            role,
            raft.term.to_string(),
            version.version.clone(),
            age(version.started_at),
            Vec::from_iter(reasons).join("; "),
        ]);
    }
    nodes.output.result(&list.into(), table(rows))?;
    single.map_err(failure)?;
    if answers
        .found
        .iter()
        .filter(|(id, it)| it.1.leader == Some(*id))
        .count()
        > 1
    {
        return Err(Error::failed(
            "several nodes say that they lead; after an election, that ends within seconds",
        ));
    }
    answers.complete()?;
    let sick = answers.found.iter().filter(|(_, (health, raft, _))| {
        raft.leader.is_none() || needs_repair(health, allows_degraded)
    });
    let sick = Vec::from_iter(sick.map(|it| it.0));
    if sick.is_empty() {
        return Ok(());
    }
    // `--node` may leave out all members that know the leader.
    let named = answers.found.iter().find_map(|it| it.1.1.leader);
    Err(Error::failed(match nodes.admin.leader().await.or(named) {
        Some(leader) => {
            format!(
                "node {leader} leads, but the nodes {sick:?} are degraded or do not serve: see their reasons"
            )
        }
        None if answers.found.iter().all(|it| it.1.1.term == 0) => {
            "no leader is known: if the cluster is new, run `blixard node begin`".to_owned()
        }
        None => NO_LEADER.to_owned(),
    }))
}
