//! Nodes of a cluster on loopback, with an engine that records what reaches it.

use std::{
    collections::HashMap,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use blixard_harness::{net::endpoint, secrets::Authority};
use blixard_raft_transport::{
    Ask, Class, Engine, Event, Member, MemberId, Network, RaftMessage, ReceivedSnapshot, Transport,
    TransportConfig,
};
use blixard_rpc::{
    Result, Router, Status, Streaming,
    runner::Mode,
    transport::{
        grpc::{ClientTls, GrpcConnector, GrpcHandle, GrpcPeer, GrpcServer, ServerTls},
        iroh::{Endpoint, IrohConnector, IrohPeer, IrohServer, LivenessConfig, ServerHandle},
    },
};
use bytes::Bytes;
use futures_util::StreamExt as _;
use tokio::sync::watch;

/// An engine that records everything that reaches it.
#[derive(Default)]
pub(crate) struct Recorder {
    pub(crate) asked: Mutex<Vec<(MemberId, Ask, RaftMessage)>>,
    /// Delivered messages, in order.
    delivered: watch::Sender<Vec<(MemberId, Class, RaftMessage)>>,
    pub(crate) snapshots: Mutex<Vec<(MemberId, String, Bytes, blake3::Hash)>>,
    pub(crate) events: watch::Sender<Vec<Event>>,
    /// While `true`, the engine takes no log messages and installs no snapshots.
    pub(crate) log_paused: watch::Sender<bool>,
    pub(crate) appended: AtomicU64,
}

impl Recorder {
    pub(crate) fn delivered(&self) -> Vec<(MemberId, Class, RaftMessage)> {
        self.delivered.borrow().clone()
    }

    /// Returns the numbers of the delivered messages of this class, in order.
    pub(crate) fn numbers(&self, class: Class) -> Vec<u64> {
        let delivered = self.delivered.borrow();
        delivered
            .iter()
            .filter(|(_, of, _)| *of == class)
            .map(|(_, _, message)| number(&message.payload))
            .collect()
    }

    /// Waits until the delivered messages meet the condition.
    pub(crate) async fn until(
        &self,
        is_so: impl FnMut(&Vec<(MemberId, Class, RaftMessage)>) -> bool,
    ) {
        let mut changes = self.delivered.subscribe();
        changes
            .wait_for(is_so)
            .await
            .expect("the sender is part of this engine");
    }

    async fn wait_while_paused(&self) {
        let mut paused = self.log_paused.subscribe();
        let _ = paused.wait_for(|paused| !paused).await;
    }

    /// Waits until the events from the transport meet the condition.
    pub(crate) async fn wait_for_events(&self, is_so: impl FnMut(&Vec<Event>) -> bool) {
        let mut changes = self.events.subscribe();
        changes
            .wait_for(is_so)
            .await
            .expect("the sender is part of this engine");
    }
}

impl Engine for Recorder {
    async fn ask(&self, from: MemberId, ask: Ask, request: RaftMessage) -> Result<RaftMessage> {
        lock(&self.asked).push((from, ask, request.clone()));
        Ok(RaftMessage::new(request.term + 1, request.payload))
    }

    async fn append(
        &self,
        from: MemberId,
        requests: Streaming<RaftMessage>,
    ) -> Result<Streaming<RaftMessage>> {
        let mut appended = 0;
        let answers = requests.map(move |request| {
            let request = request?;
            assert_eq!(number(&request.payload), appended, "from {from}");
            appended += 1;
            Ok(RaftMessage::new(request.term, request.payload))
        });
        self.appended.fetch_add(1, Ordering::Relaxed);
        Ok(Streaming::new(answers))
    }

    async fn snapshot(&self, from: MemberId, snapshot: ReceivedSnapshot) -> Result<RaftMessage> {
        self.wait_while_paused().await;
        let bytes =
            std::fs::read(snapshot.path()).map_err(|error| Status::internal(error.to_string()))?;
        assert_eq!(bytes.len() as u64, snapshot.total_bytes());
        lock(&self.snapshots).push((
            from,
            snapshot.id().to_owned(),
            snapshot.payload().clone(),
            blake3::hash(&bytes),
        ));
        Ok(RaftMessage::new(snapshot.term(), "installed"))
    }

    async fn deliver(
        &self,
        from: MemberId,
        class: Class,
        messages: Vec<RaftMessage>,
    ) -> Result<()> {
        if class == Class::LogAppend {
            self.wait_while_paused().await;
        }
        self.delivered.send_modify(|delivered| {
            delivered.extend(messages.into_iter().map(|message| (from, class, message)));
        });
        Ok(())
    }

    fn event(&self, event: Event) {
        self.events.send_modify(|events| events.push(event));
    }
}

/// A node of a cluster.
pub(crate) struct Node {
    pub(crate) transport: Transport,
    pub(crate) engine: Arc<Recorder>,
    pub(crate) member: Member,
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) iroh: Option<ServerHandle>,
    pub(crate) grpc: Option<GrpcHandle>,
    pub(crate) directory: PathBuf,
}

/// Transports over which nodes serve and dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Over {
    Iroh,
    Grpc,
    Both,
}

/// The settings of a cluster, and the authority that signs the certificates of its nodes.
#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) authority: Authority,
    /// Settings for the detection of dead connections over iroh.
    pub(crate) liveness: LivenessConfig,
}

pub(crate) const NAME: &str = "orders";

impl Cluster {
    /// Starts the nodes 1 to `count`, which know each other.
    pub(crate) async fn start(&self, over: Over, count: u64) -> Vec<Node> {
        self.start_with(over, count, |_| {}).await
    }

    /// Like [`start`](Self::start), with changed settings.
    pub(crate) async fn start_with(
        &self,
        over: Over,
        count: u64,
        set: impl Fn(&mut TransportConfig),
    ) -> Vec<Node> {
        let mut nodes = Vec::new();
        for id in 1..=count {
            nodes.push(self.node(over, NAME, id, &set).await);
        }
        introduce(&nodes);
        nodes
    }

    /// Starts a node that knows no other members yet.
    pub(crate) async fn node(
        &self,
        over: Over,
        cluster: &str,
        id: MemberId,
        set: impl Fn(&mut TransportConfig),
    ) -> Node {
        let endpoint = match over {
            Over::Iroh | Over::Both => Some(endpoint().await),
            Over::Grpc => None,
        };
        self.node_on(endpoint, over, cluster, id, set).await
    }

    /// Like [`node`](Self::node), on an existing endpoint.
    pub(crate) async fn node_on(
        &self,
        endpoint: Option<Endpoint>,
        over: Over,
        cluster: &str,
        id: MemberId,
        set: impl Fn(&mut TransportConfig),
    ) -> Node {
        let mut config = TransportConfig::new(cluster, id);
        let directory = std::env::temp_dir().join(format!(
            "raft-transport-{}-{}",
            std::process::id(),
            NUMBER.fetch_add(1, Ordering::Relaxed)
        ));
        config.snapshot.directory = directory.clone();
        config.mode = match over {
            Over::Iroh => Mode::Iroh,
            Over::Grpc => Mode::Grpc,
            Over::Both => Mode::Dual,
        };
        set(&mut config);
        let mut network = Network::new();
        let mut member = Member::new(id);
        let name = format!("node-{id}");
        if let Some(endpoint) = &endpoint {
            let connector = IrohConnector::new(endpoint.clone());
            network = network.iroh(connector.liveness(self.liveness));
        }
        if over != Over::Iroh {
            network = network.grpc(self.connector(&name));
            member = member.certificate_name(&name);
        }
        let transport = Transport::new(config, network).expect("the settings are valid");
        let engine = Arc::new(Recorder::default());
        // The tests of strangers check that the service refuses them without the help of a rule.
        let router = Router::new()
            .add(transport.server(Arc::clone(&engine)))
            .allow_everyone();
        let iroh = endpoint
            .clone()
            .map(|endpoint| IrohServer::new(router.clone()).spawn(endpoint));
        if let Some(iroh) = &iroh {
            member = member.iroh(iroh.peer());
        }
        let grpc = if over == Over::Iroh {
            None
        } else {
            let server = GrpcServer::new(router).tls(self.server_tls());
            Some(
                server
                    .bind("127.0.0.1:0")
                    .await
                    .expect("loopback can be bound"),
            )
        };
        if let Some(grpc) = &grpc {
            member = member.grpc(https(grpc.local_addr().expect("the server listens on TCP")));
        }
        Node {
            transport,
            engine,
            member,
            endpoint,
            iroh,
            grpc,
            directory,
        }
    }

    /// Returns a connector whose certificate contains this name.
    pub(crate) fn connector(&self, name: &str) -> GrpcConnector {
        let signed = self.authority.sign(name);
        let authority = self.authority.pem().as_bytes();
        let tls = ClientTls::mutual(authority, signed.certificate(), signed.key());
        GrpcConnector::new().tls(tls.expect("the certificates are valid"))
    }

    fn server_tls(&self) -> ServerTls {
        let server = self.authority.sign("localhost");
        let authority = self.authority.pem().as_bytes();
        ServerTls::mutual(server.certificate(), server.key(), authority)
            .expect("the certificates are valid")
    }
}

impl Node {
    /// Returns the address under which other nodes dial this node over iroh.
    pub(crate) fn iroh_peer(&self) -> IrohPeer {
        self.iroh.as_ref().expect("the node serves iroh").peer()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

pub(crate) fn https(address: SocketAddr) -> GrpcPeer {
    let text = format!("https://localhost:{}", address.port());
    text.parse().expect("the address is valid")
}

/// Makes all nodes members of each other's cluster.
pub(crate) fn introduce(nodes: &[Node]) {
    for node in nodes {
        let members = nodes.iter().map(|other| other.member.clone());
        node.transport
            .set_members(members)
            .expect("the members differ");
    }
}

/// Returns a message that carries a number, with a payload of `bytes` bytes.
pub(crate) fn numbered(number: u64, bytes: usize) -> RaftMessage {
    let mut payload = vec![0; bytes.max(8)];
    payload[..8].copy_from_slice(&number.to_be_bytes());
    RaftMessage::new(7, payload)
}

/// Returns the number in a payload.
pub(crate) fn number(payload: &Bytes) -> u64 {
    u64::from_be_bytes(payload[..8].try_into().expect("the slice has eight bytes"))
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Timeout of requests.
pub(crate) const WITHIN: Duration = Duration::from_secs(5);

static NUMBER: AtomicU64 = AtomicU64::new(0);

/// Counts how often each number occurs.
pub(crate) fn tally(numbers: &[u64]) -> HashMap<u64, usize> {
    let mut tally = HashMap::new();
    for number in numbers {
        *tally.entry(*number).or_default() += 1;
    }
    tally
}
