//! [`StatusReports`]: serves the information of a [`ClusterSource`] and a [`PeerSource`].

use std::{
    fmt,
    future::pending,
    sync::Arc,
    time::{Instant, SystemTime},
};

use blixard_rpc::{Result, Status, Streaming};
use futures_util::stream;

use super::{
    api::{NodeStatus, NodeStatusServer},
    messages::{
        ClusterResponse, PeerConnection, PeersResponse, RaftResponse, VersionResponse,
        WatchResponse,
    },
    port::{ClusterSource, PeerSource},
};

/// Implementation of the status service.
#[derive(Clone)]
pub struct StatusReports {
    version: String,
    started_at: SystemTime,
    started: Instant,
    cluster: Option<Arc<dyn ClusterSource>>,
    peers: Option<Arc<dyn PeerSource>>,
}

impl StatusReports {
    /// Creates the status of a node that was started just now and runs this version.
    pub fn new(version: impl Into<String>) -> Self {
        Self {
            version: version.into(),
            started_at: SystemTime::now(),
            started: Instant::now(),
            cluster: None,
            peers: None,
        }
    }

    /// Sets the source of information about the cluster.
    #[must_use]
    pub fn cluster(mut self, source: impl ClusterSource) -> Self {
        self.cluster = Some(Arc::new(source));
        self
    }

    /// Sets the source of information about the connections to peers.
    #[must_use]
    pub fn peers(mut self, source: impl PeerSource) -> Self {
        self.peers = Some(Arc::new(source));
        self
    }

    /// Returns the service, to be added to a router: `Router::new().add(reports.server())`.
    #[must_use]
    pub fn server(&self) -> NodeStatusServer<Self> {
        NodeStatusServer::new(self.clone())
    }

    fn source(&self) -> Result<&Arc<dyn ClusterSource>> {
        self.cluster.as_ref().ok_or_else(|| {
            Status::failed_precondition(
                "this node does not belong to a cluster: ask a node that does",
            )
        })
    }
}

impl NodeStatus for StatusReports {
    async fn cluster(&self) -> Result<ClusterResponse> {
        self.source()?.cluster()
    }

    async fn raft(&self) -> Result<RaftResponse> {
        self.source()?.raft()
    }

    async fn peers(&self) -> Result<PeersResponse> {
        let source = self.peers.as_ref().ok_or_else(|| {
            Status::failed_precondition(
                "this node does not report its peers: no source of peers was set",
            )
        })?;
        Ok(PeersResponse {
            peers: sorted(&**source),
        })
    }

    async fn version(&self) -> Result<VersionResponse> {
        Ok(VersionResponse {
            version: self.version.clone(),
            started_at: Some(self.started_at),
            uptime: Some(self.started.elapsed()),
        })
    }

    async fn watch(&self) -> Result<Streaming<WatchResponse>> {
        if self.cluster.is_none() && self.peers.is_none() {
            return self.source().map(|_| Streaming::empty());
        }
        let watching = Watching {
            // Subscribe before reading the state for the first time, so that no change is missed in between.
            cluster: self.cluster.clone().map(|it| (it.changes(), it)),
            peers: self.peers.clone().map(|it| (it.changes(), it)),
            last: None,
            over: false,
        };
        Ok(
            Streaming::new(stream::unfold(watching, |mut watching| async {
                let item = watching.next().await?;
                Some((item, watching))
            }))
            .until_shutdown(),
        )
    }
}

/// A source and the stream of its changes.
type Watched<S> = Option<(Streaming<()>, Arc<S>)>;

/// State of a `Watch` stream. It stores only the last delivered state, so a slow reader skips the changes in between.
struct Watching {
    cluster: Watched<dyn ClusterSource>,
    peers: Watched<dyn PeerSource>,
    last: Option<WatchResponse>,
    over: bool,
}

impl Watching {
    async fn next(&mut self) -> Option<Result<WatchResponse>> {
        loop {
            if self.over {
                return None;
            }
            if self.last.is_some() {
                let changed = tokio::select! {
                    changed = changed(&mut self.cluster, "the engine has stopped") => changed,
                    changed = changed(&mut self.peers, "the endpoint was closed") => changed,
                };
                if let Err(status) = changed {
                    return self.end(status);
                }
            }
            match self.look() {
                Ok(now) if self.last.as_ref().is_some_and(|last| is_like(last, &now)) => {}
                Ok(now) => {
                    self.last = Some(now.clone());
                    return Some(Ok(now));
                }
                Err(status) => return self.end(status),
            }
        }
    }

    fn look(&self) -> Result<WatchResponse> {
        let cluster = self.cluster.as_ref().map(|(_, source)| source.cluster());
        let peers = self.peers.as_ref().map(|(_, source)| sorted(&**source));
        Ok(WatchResponse {
            cluster: cluster.transpose()?,
            peers: peers.unwrap_or_default(),
        })
    }

    fn end(&mut self, status: Status) -> Option<Result<WatchResponse>> {
        self.over = true;
        Some(Err(status))
    }
}

/// Waits until the source may have changed. Never returns if there is no source.
async fn changed<S: ?Sized>(watched: &mut Watched<S>, over: &str) -> Result<()> {
    let Some((changes, _)) = watched else {
        return pending().await;
    };
    let changed = changes.next().await;
    changed.unwrap_or_else(|| Err(Status::unavailable(over)))
}

fn is_like(a: &WatchResponse, b: &WatchResponse) -> bool {
    let mut pairs = a.peers.iter().zip(&b.peers);
    a.cluster == b.cluster && a.peers.len() == b.peers.len() && pairs.all(|(a, b)| a.is_like(b))
}

/// Returns the connections, sorted by the key of the peer.
fn sorted(source: &dyn PeerSource) -> Vec<PeerConnection> {
    let mut peers = source.peers();
    peers.sort_by(|a, b| a.key.cmp(&b.key));
    peers
}

impl fmt::Debug for StatusReports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StatusReports")
            .field("version", &self.version)
            .field("cluster", &self.cluster.is_some())
            .field("peers", &self.peers.is_some())
            .finish_non_exhaustive()
    }
}
