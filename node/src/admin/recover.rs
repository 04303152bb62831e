//! Recovers a cluster that has lost a majority of its members for ever, and confirms the copied
//! data folder of a single member.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
    path::Path,
};

use blixard_raft_transport::openraft::{MemberInfo, Recovery, recover};
use blixard_rpc::{CallOptions, status::OneLine};
use blixard_services::status::{NodeStatus as _, NodeStatusClient};
use tokio::task::JoinSet;

use super::{client_folder::default_folder, status::MAX_DISTANCE};
use crate::{
    Failure,
    cluster::dialler::Dialler,
    config::{MemberSettings, NodeConfig},
    control::OwnFolder,
    generation::{Generation, is_earlier},
    layout::Layout,
    output::say,
    replica::Kv,
};

/// Prints what the recovery of a cluster may lose. With `force`, turns the data of this stopped node into a cluster of one member.
///
/// # Errors
///
/// Returns an error if the node runs, if a majority of the members responds, or if the data cannot be read or written.
pub async fn run(file: &Path, force: bool) -> Result<(), Failure> {
    let config = NodeConfig::load(file)?;
    let id = config.node.id;
    let me = config.own_member();
    let me = me.ok_or("the configuration file does not list the node itself")?;
    let recovery = recover(config.node.data.join("raft"), Kv, id, me.info())?;

    let voters = recovery.members.iter().filter(|(_, _, votes)| *votes);
    let voters: Vec<u64> = voters.map(|(id, _, _)| *id).collect();
    let members = recovery.members.iter();
    let members: Vec<_> = members.map(|(id, info, _)| (*id, info.clone())).collect();
    let terms = alive(&config, &members).await?;
    let alive = Vec::from_iter(terms.keys().copied());
    if let Some((later, _)) = terms.iter().find(|it| is_earlier(recovery.term(), *it.1)) {
        return Err(format!(
        "node {later} runs, and belongs to a later recovery or restore. To take node {id} back with its machines, move only `raft` and \
         `revoked` out of its data folder, start it, and run `blixard member add {id}`; nothing was changed"
    ).into());
    }
    say!("{}", report(id, &recovery, &voters, &alive));
    let running_voters = alive.iter().filter(|it| voters.contains(it)).count();
    if recovery.is_in_doubt() {
        // The voters in the folder may be outdated, so any running node can belong to a majority.
        if !alive.is_empty() {
            return Err(format!(
                "the data of node {id} may be outdated, and the nodes {alive:?} run and have data: \
                 start all nodes, or use `blixard member replace {id}`; if their majority is lost for \
                 ever, stop them, and recover the node with the most entries; nothing was changed"
            )
            .into());
        }
        say!(
            "The data is a copy, or has lost writes through damage. If nodes have joined that it \
             does not know, use `blixard member replace {id}`: a recovery would split the cluster."
        );
    } else if (running_voters + 1) * 2 > voters.len() {
        return Err(format!(
            "node {id} and the running nodes {alive:?} are a majority of {voters:?}: start node {id}, and nothing is lost"
        )
        .into());
    }
    if !force {
        say!(
            "\nNothing was changed. To continue with node {id} alone: node recover --force {}",
            file.display()
        );
        return Ok(());
    }
    OwnFolder::renew(&config, recovery.after_term(latest_term(&config)).finish()?);
    config.own_data()?;
    say!(
        "\nNode {id} is a cluster of its own now:\n  blixard node run {}\nThe other nodes stop serving when they reach it with their old data. Add new ones with `node token --role node`.\nTo take a node back with its machines, move only `raft` and `revoked` out of its data folder, start it, and run `member add`.\nRemove again any peer that was removed after the last entry of node {id}: `blixard member ls` lists them.",
        file.display()
    );
    Ok(())
}

fn report(id: u64, recovery: &Recovery, voters: &[u64], alive: &[u64]) -> String {
    let count = |index: Option<u64>| index.map_or(0, |index| index + 1);
    let (entries, committed) = (count(recovery.last_entry), count(recovery.last_committed));
    let running = match alive {
        [] => "none".to_owned(),
        ids => format!("{ids:?}"),
    };
    let unsure = entries.saturating_sub(committed);
    [
        format!("The cluster has the voters {voters:?}. Of the other nodes, {running} run."),
        format!("Node {id} has {entries} log entries, of which {committed} are known to be committed."),
        format!("Lost: all writes that the other nodes have acknowledged after entry {entries}. Their number is not known."),
        format!("Kept: the {unsure} entries after entry {committed}, even if their clients were told that they failed."),
    ]
    .join("\n")
}

/// Returns the other members that run and have data, with their terms. Old data and the configuration of
/// the first node lack the members that have joined later, so the lists of clients are used too.
pub(crate) async fn alive(
    config: &NodeConfig,
    members: &[(u64, MemberInfo)],
) -> Result<BTreeMap<u64, u64>, Failure> {
    let mut members = members.to_vec();
    for member in listed(config) {
        if members.iter().all(|(id, _)| *id != member.id) {
            members.push((member.id, member.info()));
        }
    }
    let endpoint = if config.needs_iroh() {
        // Any port, because the port of the node may still be in use.
        let mut builder = config.server.endpoint()?.clear_ip_transports();
        builder = builder.bind_addr((Ipv4Addr::UNSPECIFIED, 0))?;
        if config
            .members
            .iter()
            .any(|it| it.iroh.is_some_and(|it| it.is_ipv6()))
        {
            builder = builder.bind_addr((Ipv6Addr::UNSPECIFIED, 0))?;
        }
        Some(builder.bind().await?)
    } else {
        None
    };
    let dialler = Dialler::new(config, endpoint.as_ref())?;
    let mut asked = JoinSet::new();
    for (id, info) in members.iter().filter(|it| it.0 != config.node.id) {
        let configured = config.members.iter().find(|it| it.id == *id).cloned();
        let Some(member) = MemberSettings::of(*id, info).or(configured) else {
            say!(
                "node {id} at {}: its key is not known, so it cannot be asked",
                OneLine(info.address())
            );
            continue;
        };
        let status = NodeStatusClient::new(dialler.connect(&member)?)
            .with(CallOptions::new().deadline(MAX_DISTANCE));
        asked.spawn(async move {
            status
                .raft()
                .await
                .ok()
                .filter(|it| it.last_index.is_some())
                .map(|it| (member.id, it.term))
        });
    }
    let alive = asked.join_all().await.into_iter().flatten().collect();
    if let Some(endpoint) = endpoint {
        endpoint.close().await;
    }
    Ok(alive)
}

/// Returns a term of the latest generation that this host knows. Clients refuse a cluster with an earlier one.
pub(crate) fn latest_term(config: &NodeConfig) -> u64 {
    let folders = client_folders(config)
        .into_iter()
        .map(|it| it.folder().to_owned())
        .chain([config.node.data.clone()]);
    let known = folders
        .flat_map(|it| Generation::open(&it))
        .chain(Generation::of_host(config.key_file()).ok().flatten());
    known.filter_map(|it| it.term()).max().unwrap_or_default()
}

/// Returns the members in the configuration, and in the folders of clients on this machine.
fn listed(config: &NodeConfig) -> Vec<MemberSettings> {
    let mut members = Vec::new();
    for layout in client_folders(config) {
        members.extend(layout.members.iter().map(|it| MemberSettings {
            id: it.id,
            key: it.key,
            iroh: Some(it.iroh).filter(|address| address.port() != 0),
            grpc: Some(layout.url(it)),
        }));
    }
    members.extend(config.members.iter().cloned());
    members
}

/// Returns the folders of this cluster's clients that are on this machine.
fn client_folders(config: &NodeConfig) -> Vec<Layout> {
    let (own, folders) = (
        config.own_member(),
        [default_folder(), config.authority_folder()],
    );
    // A folder that does not list this node can belong to another cluster.
    let lists_node = |layout: &Layout| {
        layout
            .members
            .iter()
            .any(|it| own.is_some_and(|own| own.key == it.key))
    };
    folders
        .iter()
        .flat_map(|folder| Layout::open(folder))
        .filter(lists_node)
        .collect()
}
