//! A client of the cluster that follows the leader.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use blixard_rpc::{
    CallOptions, Channel, Pool, Status,
    transport::iroh::{IrohConnector, LivenessConfig, bind, presets},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use blixard_node::{
    layout::Layout,
    replica::api::{KvError, Node, NodeClient, NodeStatus},
};

/// Outcome of a write.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The write was applied.
    Done,
    /// The write was not applied and will not be.
    NotDone(String),
    /// The outcome is not known. The write may have been applied, or may still be applied.
    Unclear(String),
}

/// A client of the cluster. It polls all nodes for the current leader. Without polling, a call to a killed leader
/// would block until its connection times out, which takes seconds.
#[derive(Debug)]
pub struct Client {
    nodes: BTreeMap<u64, NodeClient>,
    /// Highest known term and its leader.
    leader: Arc<watch::Sender<(u64, u64)>>,
    within: Duration,
    _asking: JoinSet<()>,
}

impl Client {
    /// Creates a client with its own endpoint, which has the key of the cluster's client.
    ///
    /// # Errors
    ///
    /// Returns an error if the key cannot be read or the endpoint cannot be bound.
    pub async fn new(layout: &Layout) -> Result<Self, Box<dyn std::error::Error>> {
        Self::with_liveness(layout, LivenessConfig::default()).await
    }

    /// Creates a client with these settings for detecting and reconnecting lost nodes.
    ///
    /// # Errors
    ///
    /// Returns an error if the key cannot be read or the endpoint cannot be bound.
    pub async fn with_liveness(
        layout: &Layout,
        liveness: LivenessConfig,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let endpoint = bind(presets::Minimal, layout.client_secret()?).await?;
        let connector = IrohConnector::new(endpoint)
            .connect_timeout(Duration::from_millis(500))
            .liveness(liveness);
        let pool = Pool::new(connector);
        let nodes: BTreeMap<_, _> = layout
            .members
            .iter()
            .map(|member| {
                (
                    member.id,
                    NodeClient::new(Channel::new(pool.channel(member.peer()))),
                )
            })
            .collect();
        Ok(Self::of(nodes))
    }

    /// Creates a client with existing clients of the nodes.
    ///
    /// # Panics
    ///
    /// Panics if called outside of a Tokio runtime.
    #[must_use]
    pub fn of(nodes: BTreeMap<u64, NodeClient>) -> Self {
        let first = nodes.keys().next().copied().unwrap_or_default();
        let leader = Arc::new(watch::Sender::new((0, first)));
        let mut asking = JoinSet::new();
        for (id, node) in &nodes {
            asking.spawn(follow(*id, node.clone(), Arc::clone(&leader)));
        }
        Self {
            nodes,
            leader,
            within: Duration::from_secs(2),
            _asking: asking,
        }
    }

    /// Returns the client of a node, with a deadline for each call.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no node with this id.
    pub fn node(&self, id: u64) -> Result<NodeClient, KvError> {
        let node = self
            .nodes
            .get(&id)
            .ok_or_else(|| KvError::Other(Status::not_found(format!("there is no node {id}"))))?;
        Ok(node.with(CallOptions::new().deadline(self.within)))
    }

    /// Returns the status of each node, or `None` for nodes that do not respond.
    pub async fn statuses(&self) -> Vec<Option<NodeStatus>> {
        let asked = self.nodes.keys().map(|id| async move {
            let status = async { self.node(*id)?.status().await };
            timeout(ASK, status).await.ok()?.ok()
        });
        futures_util::future::join_all(asked).await
    }

    /// Returns the current leader. If several nodes claim to be the leader, the highest term decides.
    pub async fn leader(&self) -> Option<u64> {
        self.statuses()
            .await
            .into_iter()
            .flatten()
            .filter(|status| status.leader == Some(status.id))
            .max_by_key(|status| status.term)
            .map(|status| status.id)
    }

    /// Sets a key with a single attempt.
    pub async fn try_put(&self, key: &str, value: &str) -> Outcome {
        let asked =
            self.ask(|node| async move { node.put(key.to_owned(), value.to_owned()).await });
        match asked.await {
            Ok(_) => Outcome::Done,
            Err(KvError::NotLeader { .. }) => Outcome::NotDone("not the leader".to_owned()),
            Err(KvError::Other(status)) if !status.was_accepted() => {
                Outcome::NotDone(status.to_string())
            }
            Err(error) => Outcome::Unclear(error.to_string()),
        }
    }

    /// Reads a key with a single attempt.
    ///
    /// # Errors
    ///
    /// Returns an error if the leader does not respond with a value.
    pub async fn try_get(&self, key: &str) -> Result<Option<String>, KvError> {
        let asked = self.ask(|node| async move { node.get(key.to_owned()).await });
        Ok(asked.await?.value)
    }

    /// Calls the leader. The call ends early if another node becomes the leader.
    async fn ask<T, F>(&self, call: impl FnOnce(NodeClient) -> F) -> Result<T, KvError>
    where
        F: Future<Output = Result<T, KvError>>,
    {
        let mut leader = self.leader.subscribe();
        let (term, id) = *leader.borrow_and_update();
        let node = self.node(id)?;
        let result = tokio::select! {
            result = call(node) => result,
            // `self` holds the sender, so `wait_for` cannot fail.
            _ = leader.wait_for(|(now, _)| *now > term) => Err(KvError::Unclear {
                reason: "another node has become the leader".to_owned(),
            }),
        };
        if let Err(KvError::NotLeader { leader: Some(next) }) = &result
            && self.nodes.contains_key(next)
        {
            // Information about a later term takes precedence.
            self.leader.send_if_modified(|now| {
                let changes = *now == (term, id);
                if changes {
                    now.1 = *next;
                }
                changes
            });
        }
        result
    }

    /// Sets a key and retries until it is done. Retrying is safe only if no other client sets this key, and if the
    /// value is always the same.
    pub async fn put(&self, key: &str, value: &str) {
        while !matches!(self.try_put(key, value).await, Outcome::Done) {
            // An election is in progress, or a node is down.
            sleep(PAUSE).await;
        }
    }

    /// Reads a key and retries until there is a response.
    pub async fn get(&self, key: &str) -> Option<String> {
        loop {
            if let Ok(value) = self.try_get(key).await {
                return value;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Polls a node for its status, and records when it becomes the leader.
async fn follow(id: u64, node: NodeClient, leader: Arc<watch::Sender<(u64, u64)>>) {
    loop {
        if let Ok(Ok(status)) = timeout(ASK, node.status()).await
            && status.leader == Some(id)
        {
            leader.send_if_modified(|now| {
                let newer = status.term > now.0;
                if newer {
                    *now = (status.term, id);
                }
                newer
            });
        }
        sleep(PAUSE).await;
    }
}

/// Maximum time for a node to return its status.
const ASK: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(20);
