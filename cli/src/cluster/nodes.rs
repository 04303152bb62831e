//! [`Nodes`]: the nodes to which a command applies.

use std::{io::ErrorKind, path::PathBuf, sync::Arc, time::Duration};

use blixard_node::{
    Failure,
    admin::{default_folder, status::Admin},
    replica::api::KvError,
};
use blixard_rpc::{Channel, Code, Status, runner::Prefer};
use clap::Args;
use futures_util::future::join_all;
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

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
        let (admin, down) = Admin::updated(Prefer::Grpc, &self.cluster.folder()?)
            .await
            .map_err(failure)?;
        let admin = Arc::new(admin);
        let nodes = Nodes {
            admin: Arc::clone(&admin),
            down,
            skips_down: false,
            is_quiet: false,
            only: self.node,
            patience: PATIENCE + 2 * admin.distance().await,
            output,
        };
        if let Some(id) = self.node.filter(|id| !admin.channels.contains_key(id)) {
            let known = admin.channels.keys();
            return Err(Error::usage(format!(
                "there is no node {id}, but {known:?}; `blixard member ls` lists the nodes"
            )));
        }
        let result = command(&nodes).await;
        drop(nodes);
        if let Some(admin) = Arc::into_inner(admin) {
            close(admin).await;
        }
        result
    }
}

pub(super) async fn close(admin: Admin) {
    let _ = timeout(CLOSE_PATIENCE, admin.close()).await;
}

#[derive(Clone)]
pub(crate) struct Nodes {
    pub(super) admin: Arc<Admin>,
    /// Nodes that the leader cannot reach.
    down: Vec<u64>,
    skips_down: bool,
    is_quiet: bool,
    only: Option<u64>,
    patience: Duration,
    pub(super) output: Output,
}

impl Nodes {
    /// Returns the channel of a node whose id this type has returned.
    pub(super) fn channel(&self, id: u64) -> Channel {
        self.admin.channels[&id].clone()
    }

    pub(super) fn selected(&self) -> impl Iterator<Item = u64> {
        self.admin
            .channels
            .keys()
            .copied()
            .filter(|id| self.is_selected(*id))
    }

    /// Returns all nodes, regardless of `--node`.
    pub(super) fn all(&self) -> Self {
        Self {
            only: None,
            ..self.clone()
        }
    }

    pub(super) fn is_selected(&self, id: u64) -> bool {
        self.only.is_none_or(|only| only == id)
    }

    /// Returns the same nodes, of which all others must answer about as soon as this one. No warning
    /// names those that do not.
    pub(super) fn waiting_for(&self, id: u64) -> Self {
        Self {
            down: self.selected().filter(|it| *it != id).collect(),
            skips_down: true,
            is_quiet: true,
            ..self.clone()
        }
    }

    /// Returns the same nodes, of which those that the leader cannot reach must answer as soon as the others.
    pub(super) fn without_waiting(&self) -> Self {
        Self {
            skips_down: self.only.is_none(),
            ..self.clone()
        }
    }

    /// Same as [`without_waiting`](Self::without_waiting), and without warnings.
    pub(super) fn quietly(&self) -> Self {
        Self {
            is_quiet: true,
            ..self.without_waiting()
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
        let (down, up): (Vec<_>, Vec<_>) = self
            .selected()
            .partition(|id| self.skips_down && self.down.contains(id));
        let (began, (end, ended)) = (Instant::now(), watch::channel(false));
        let one = async |id| (id, self.promptly(ask(self.channel(id))).await);
        let up = async {
            let answers = join_all(up.into_iter().map(one)).await;
            if !down.is_empty() {
                sleep(began.elapsed() / 2).await;
            }
            end.send_replace(true);
            answers
        };
        let down = down.iter().map(async |id| {
            let mut ended = ended.clone();
            tokio::select! {
                answer = one(*id) => answer,
                _ = ended.changed() => (*id, Err(Status::unavailable(DOWN))),
            }
        });
        let (up, down) = tokio::join!(up, join_all(down));
        let (mut found, mut errors, mut silent) = (Vec::new(), Vec::new(), Vec::new());
        let mut without_service = Vec::new();
        for (id, answer) in up.into_iter().chain(down) {
            match answer {
                Ok(answer) => found.push((id, answer)),
                Err(status) if status.code() == Code::NotFound => {}
                Err(status) if status.code() == Code::Unimplemented => without_service.push(id),
                Err(status) => {
                    silent.push(id);
                    errors.push(of_node(id, status));
                }
            }
        }
        if errors.len() == self.selected().count()
            && let Some(error) = errors.drain(..).next()
        {
            return Err(error);
        }
        for Error { message, .. } in errors.iter().filter(|_| !self.is_quiet) {
            self.output.aside(
                &json!({ "warning": message }),
                [format!("warning: {message}")],
            );
        }
        Ok(Answers {
            found,
            silent,
            without_service,
            missing: errors.first().map(|it| it.exit),
        })
    }
}

pub(super) struct Answers<T> {
    /// With the ids of the nodes.
    pub(super) found: Vec<(u64, T)>,
    /// Nodes whose answer is missing.
    pub(super) silent: Vec<u64>,
    /// Nodes that do not run the service, for example because one of its files is damaged.
    pub(super) without_service: Vec<u64>,
    missing: Option<Exit>,
}

impl<T> Answers<T> {
    pub(super) const fn none(exit: Exit) -> Self {
        Self {
            found: Vec::new(),
            silent: Vec::new(),
            without_service: Vec::new(),
            missing: Some(exit),
        }
    }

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

impl Error {
    /// Sets the exit code of a call to a node. Such channels connect with their first call.
    pub(super) fn at_node(self) -> Self {
        match self.code {
            Some(Code::Unavailable) => self.not_connected(),
            _ => self,
        }
    }
}

pub(super) fn of_node(id: u64, status: Status) -> Error {
    Error {
        message: format!("node {id}: {}", status.message()),
        ..status.into()
    }
    .at_node()
}

pub(super) fn failure(error: Failure) -> Error {
    let status = error
        .downcast::<KvError>()
        .map(|it| Box::new(Status::from(*it)));
    match status.or_else(|error| error.downcast()) {
        Ok(status) if !status.was_accepted() => Error::from(*status).at_node(),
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

const DOWN: &str = "the leader cannot reach it; check that the node runs";
const PATIENCE: Duration = Duration::from_secs(5);

const CLOSE_PATIENCE: Duration = Duration::from_millis(50);
