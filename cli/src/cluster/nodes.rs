//! [`Nodes`]: the nodes to which a command applies.

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_node::{Failure, command::default_folder, files::write_members, status::Admin};
use blixard_rpc::{Channel, Code, Status, runner::Prefer};
use blixard_services::cluster::{ClusterAdmin as _, MemberStatus};
use clap::Args;
use futures_util::future::join_all;
use serde_json::json;
use tokio::time::timeout;

use crate::{
    error::{Error, Exit, Result},
    output::Output,
};

#[derive(Args, Debug)]
pub(crate) struct ClusterArgs {
    /// Folder that `blixard node init` or `join` has created [default: $BLIXARD_CLUSTER, the current folder, or /etc/blixard/admin]
    #[arg(
        short = 'C',
        long,
        global = true,
        value_name = "FOLDER",
        help_heading = "Cluster"
    )]
    pub(super) cluster: Option<PathBuf>,
}

impl ClusterArgs {
    pub(super) fn folder(self) -> Result<PathBuf> {
        let folder = self.cluster.unwrap_or_else(default_folder);
        match folder.join("members").metadata() {
            Ok(_) => Ok(folder),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let cause = format!("{error}; run the command with sudo");
                Err(Error::file("read", &folder.join("members"), cause))
            }
            Err(error) => {
                let cause = format!(
                    "{error}; name the folder of `blixard node init` or `join` with --cluster or BLIXARD_CLUSTER"
                );
                Err(Error::file("read", &folder.join("members"), cause))
            }
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    pub(super) cluster: ClusterArgs,
    /// Use only this node [default: all nodes]
    #[arg(
        short,
        long,
        global = true,
        value_name = "ID",
        help_heading = "Cluster"
    )]
    node: Option<u64>,
}

impl NodeArgs {
    /// Runs a command, and closes its connections.
    pub(super) async fn with(
        self,
        output: Output,
        command: impl AsyncFnOnce(&Nodes) -> Result<()>,
    ) -> Result<()> {
        let admin = with_current_members(&self.cluster.folder()?)
            .await
            .map_err(failure)?;
        let nodes = Nodes {
            channels: admin.channels.clone(),
            only: self.node,
            patience: PATIENCE + 2 * admin.distance().await,
            output,
        };
        if let Some(id) = self.node.filter(|id| !nodes.channels.contains_key(id)) {
            let known = nodes.channels.keys();
            return Err(Error::usage(format!(
                "there is no node {id}, but {known:?}; `blixard member ls` lists the nodes"
            )));
        }
        let result = command(&nodes).await;
        let _ = timeout(CLOSE_PATIENCE, admin.close()).await;
        result
    }
}

/// Opens the client of a folder, and updates the folder if nodes have joined or left. That needs a leader and the role `operator`.
async fn with_current_members(folder: &Path) -> Result<Admin, Failure> {
    let admin = Admin::preferring(Prefer::Grpc, folder).await?;
    let list = async { admin.cluster().await.ok()?.list().await.ok() };
    let patience = MEMBERS_PATIENCE + 3 * admin.distance().await;
    let list = timeout(patience, list).await.ok().flatten();
    let Some(list) = list else {
        return Ok(admin);
    };
    let members = list
        .members
        .iter()
        .filter(|it| it.status != MemberStatus::Joined);
    let ids = members.map(|it| &it.id);
    // If most known members are missing, they may be down while a node with old data answers. Only
    // `member ls` accepts such a list.
    let kept = ids
        .clone()
        .filter(|id| admin.channels.contains_key(id))
        .count();
    if ids.eq(admin.channels.keys())
        || kept * 2 < admin.channels.len()
        || !admin.trusts(&list).await
        || write_members(folder, &list.members).is_err()
    {
        return Ok(admin);
    }
    let _ = timeout(CLOSE_PATIENCE, admin.close()).await;
    Admin::preferring(Prefer::Grpc, folder).await
}

pub(crate) struct Nodes {
    channels: BTreeMap<u64, Channel>,
    only: Option<u64>,
    patience: Duration,
    pub(super) output: Output,
}

impl Nodes {
    /// Returns the channel of a node whose id this type has returned.
    pub(super) fn channel(&self, id: u64) -> Channel {
        self.channels[&id].clone()
    }

    pub(super) fn selected(&self) -> impl Iterator<Item = u64> {
        self.channels
            .keys()
            .copied()
            .filter(|id| self.only.is_none_or(|only| only == *id))
    }

    /// Returns all nodes, regardless of `--node`.
    pub(super) fn all(&self) -> Self {
        Self {
            channels: self.channels.clone(),
            only: None,
            patience: self.patience,
            output: self.output,
        }
    }

    /// Limits the time of a call that a node answers at once.
    pub(super) async fn promptly<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let silent = |_| {
            let seconds = self.patience.as_secs();
            Status::unavailable(format!(
                "no answer within {seconds}s; check that the node runs"
            ))
        };
        timeout(self.patience, call).await.map_err(silent)?
    }

    /// Asks the selected nodes at the same time. Nodes without the service or the requested item are left out. Other failures are warnings,
    /// unless all nodes fail.
    pub(super) async fn ask<T>(
        &self,
        ask: impl AsyncFn(Channel) -> Result<T, Status>,
    ) -> Result<Answers<T>> {
        let asked = self
            .selected()
            .map(async |id| (id, self.promptly(ask(self.channel(id))).await));
        let (mut found, mut errors) = (Vec::new(), Vec::new());
        for (id, answer) in join_all(asked).await {
            match answer {
                Ok(answer) => found.push((id, answer)),
                Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => {}
                Err(status) => errors.push(of_node(id, status)),
            }
        }
        if errors.len() == self.selected().count()
            && let Some(error) = errors.drain(..).next()
        {
            return Err(error);
        }
        for Error { message, .. } in &errors {
            self.output.aside(
                &json!({ "warning": message }),
                [format!("warning: {message}")],
            );
        }
        Ok(Answers {
            found,
            missing: errors.first().map(|it| it.exit),
        })
    }
}

pub(super) struct Answers<T> {
    /// With the ids of the nodes.
    pub(super) found: Vec<(u64, T)>,
    missing: Option<Exit>,
}

impl<T> Answers<T> {
    /// Fails if a node has not answered, so that scripts notice an incomplete list.
    pub(super) fn complete(&self) -> Result<()> {
        self.missing.map_or(Ok(()), |exit| Err(Error::silent(exit)))
    }

    /// Returns the only node that has an item. `kind` is the group of commands for such items.
    pub(super) fn only(mut self, kind: &str, name: &str) -> Result<(u64, T)> {
        if self.found.len() > 1 {
            let ids: Vec<_> = self.found.iter().map(|it| it.0).collect();
            return Err(Error::usage(format!(
                "the nodes {ids:?} have the {kind} {name:?}; choose one with --node"
            )));
        }
        self.found.pop().ok_or_else(|| match self.missing {
            Some(exit) => Error::new(
                exit,
                format!("the nodes that answer have no {kind} {name:?}"),
            ),
            None => Status::not_found(format!(
                "there is no {kind} {name:?}; `blixard {kind} ls` lists the names"
            ))
            .into(),
        })
    }
}

pub(super) fn of_node(id: u64, status: Status) -> Error {
    let exit = if status.code() == Code::Unavailable {
        Exit::Unreachable
    } else {
        Exit::Failed
    };
    Error {
        exit,
        message: format!("node {id}: {}", status.message()),
        ..status.into()
    }
}

pub(super) fn failure(error: Failure) -> Error {
    match error.downcast::<Status>() {
        Ok(status) => (*status).into(),
        Err(error) => Error::failed(
            error
                .to_string()
                .lines()
                .map(str::trim)
                .collect::<Vec<_>>()
                .join(" "),
        ),
    }
}

const PATIENCE: Duration = Duration::from_secs(5);
const MEMBERS_PATIENCE: Duration = Duration::from_secs(1);
const CLOSE_PATIENCE: Duration = Duration::from_millis(50);
