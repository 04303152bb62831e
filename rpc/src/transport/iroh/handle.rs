//! [`EndpointHandle`]: keeps an endpoint open for its connectors and connections.

use std::{
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use iroh::{Endpoint, EndpointId, endpoint::Connection};
use tokio::sync::mpsc;

use super::congestion::Distance;
use crate::platform::{lock, sleep, spawn};

/// Handle of an endpoint that belongs either to the user or to this crate.
#[derive(Clone, Debug)]
pub(crate) struct EndpointHandle {
    shared: Arc<Shared>,
    /// The endpoint is closed when all senders are dropped.
    in_use: Option<mpsc::Sender<()>>,
}

#[derive(Debug)]
struct Shared {
    endpoint: Mutex<Endpoint>,
    successors: Mutex<Vec<(Connection, Distance)>>,
}

impl EndpointHandle {
    /// Wraps an endpoint that the user closes.
    pub(crate) fn borrowed(endpoint: Endpoint) -> Self {
        Self {
            shared: Arc::new(Shared {
                endpoint: endpoint.into(),
                successors: Mutex::default(),
            }),
            in_use: None,
        }
    }

    /// Wraps an endpoint that is closed after its last handle was dropped, or when `replacement`
    /// returns another one.
    pub(crate) fn owned<F>(
        endpoint: Endpoint,
        replacement: impl Fn(Endpoint) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Endpoint> + Send,
    {
        let (in_use, mut unused) = mpsc::channel(1);
        let last = LastHandle(Self::borrowed(endpoint));
        let shared = Arc::clone(&last.0.shared);
        spawn(async move {
            loop {
                let new = select! {
                    _ = unused.recv() => break,
                    new = replacement(last.0.current()) => new,
                };
                let old = mem::replace(&mut *lock(&last.0.shared.endpoint), new);
                spawn(async move { old.close().await });
            }
            last.0.current().close().await;
            drop(last);
        });
        Self {
            shared,
            in_use: Some(in_use),
        }
    }

    pub(crate) fn current(&self) -> Endpoint {
        lock(&self.shared.endpoint).clone()
    }

    /// Returns whether the runtime of an own endpoint has ended. The endpoint is useless then.
    pub(super) fn is_orphaned(&self) -> bool {
        self.in_use.as_ref().is_some_and(mpsc::Sender::is_closed)
    }

    /// Keeps the connection that has proved the restart of a server for the next attempt to connect.
    /// A hub would otherwise have two handshakes with each of its agents.
    pub(super) fn keep_successor(&self, connection: Connection, distance: Distance) {
        let (this, peer) = (self.clone(), connection.remote_id());
        lock(&self.shared.successors).push((connection, distance));
        spawn(async move {
            sleep(SUCCESSOR_TIME).await;
            this.take_successor(peer);
        });
    }

    pub(super) fn take_successor(&self, peer: EndpointId) -> Option<(Connection, Distance)> {
        let mut all = lock(&self.shared.successors);
        let at = all.iter().position(|it| it.0.remote_id() == peer)?;
        Some(all.remove(at)).filter(|it| it.0.close_reason().is_none())
    }
}

struct LastHandle(EndpointHandle);

impl Drop for LastHandle {
    fn drop(&mut self) {
        // iroh logs an error if an open endpoint is dropped, and closing needs the runtime. If the runtime ends first, as at the end of
        // `main`, the endpoint is leaked, and the operating system closes its sockets with the process.
        let endpoint = self.0.current();
        if !endpoint.is_closed() {
            mem::forget(endpoint);
        }
    }
}

const SUCCESSOR_TIME: Duration = Duration::from_secs(2);
