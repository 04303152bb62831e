//! The part of [`serve`](super::serve()) that uses gRPC: a TCP address, local sockets and byte streams, which share one server.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;

use super::address::resolve;
use crate::{
    call::GRACE,
    runner::{ServiceRunner, listen},
    server::Router,
    status::{Result, Status},
    transport::grpc::{
        ByteStream, GrpcServer, LocalListener, SingleConnection, socket_path, take_stdio,
    },
};

/// Settings of gRPC.
pub(super) struct OverGrpc {
    pub(super) address: Option<String>,
    /// The name of each socket, and whether all users may connect.
    pub(super) sockets: Vec<(PathBuf, bool)>,
    pub(super) streams: Vec<std::io::Result<ByteStream>>,
    pub(super) has_stdio: bool,
    pub(super) server: Box<dyn FnOnce(Router) -> GrpcServer + Send>,
}

impl OverGrpc {
    pub(super) fn new() -> Self {
        Self {
            address: None,
            sockets: Vec::new(),
            streams: Vec::new(),
            has_stdio: false,
            server: Box::new(GrpcServer::new),
        }
    }

    pub(super) const fn has_local(&self) -> bool {
        self.has_stdio || !self.sockets.is_empty() || !self.streams.is_empty()
    }

    /// Opens the sockets, and passes them to the runner. Also returns the target of the first local socket.
    ///
    /// `stop` is cancelled when the parent has gone, or when no client can arrive any more. The caller cancels `failed` if the server
    /// does not start.
    pub(super) async fn add_to(
        self,
        runner: ServiceRunner,
        has_iroh: bool,
        grace: Duration,
        stop: &CancellationToken,
        failed: CancellationToken,
    ) -> Result<(ServiceRunner, Option<String>)> {
        #[cfg(feature = "testing")]
        if self.has_local() && crate::platform::simulated::Process::current().is_some() {
            return Err(Status::invalid_argument(
                "a simulation has no local sockets or byte streams; use `.grpc(..)`",
            ));
        }
        let tcp = match &self.address {
            Some(address) => Some(listen(resolve(address)?).await.map_err(|error| {
                Status::unavailable(format!("cannot open a TCP socket for gRPC: {error}"))
            })?),
            None => None,
        };
        let mut sockets = Vec::new();
        for (name, is_for_all_users) in self.sockets {
            let name = name.to_str().ok_or_else(|| {
                Status::invalid_argument("the path of the local socket is not UTF-8")
            })?;
            let path = socket_path(name.trim())?;
            let socket = LocalListener::bind(&path, is_for_all_users).await;
            sockets.push(socket.map_err(|error| {
                Status::unavailable(format!("cannot open the local socket {path}: {error}"))
            })?);
            tracing::info!(path, "serving gRPC");
        }
        let target = sockets
            .first()
            .map(|it| format!("local:{}", it.path().display()));

        let has_only_streams = !has_iroh && tcp.is_none() && sockets.is_empty() && !self.has_stdio;
        let guard = has_only_streams.then(|| Arc::new(stop.clone().drop_guard()));
        let mut streams = Vec::new();
        for stream in self.streams {
            let stream = stream.map_err(|error| Status::invalid_argument(error.to_string()))?;
            streams.push(SingleConnection::new(stream, guard.clone()));
        }
        if self.has_stdio {
            let stdio = take_stdio(grace.saturating_add(GRACE), failed).map_err(|error| {
                Status::failed_precondition(format!(
                    "cannot serve on standard input and output: {error}"
                ))
            })?;
            streams.push(SingleConnection::new(stdio, stop.clone().drop_guard()));
        }

        let start = move |server: GrpcServer| {
            let mut handle = match tcp {
                Some(port) => port(server),
                None => server.without_listener(),
            };
            sockets
                .into_iter()
                .for_each(|it| handle.add_without_tls(it));
            streams
                .into_iter()
                .for_each(|it| handle.add_without_tls(it));
            handle
        };
        Ok((runner.grpc_on(Box::new(start), self.server), target))
    }
}
