//! Starts the servers and clients of a scenario, and watches their connections.

use std::sync::{Arc, Mutex, OnceLock};

use blixard_rpc::middleware::{CallPolicy, MethodPolicy};
use blixard_rpc::{
    Channel, Group, Layer as _, NetworkConfig, Router, SizeLimits, connect,
    link::LivenessConfig,
    middleware::{Allow, Authorize, Measure, Retry},
    observe::Metrics,
    peers::{ConnectedPeers, PeerEvent, Session},
    runner::Migration,
    serve,
    setup::{Connecting, Serving},
    transport::iroh::{AcceptConfig, IrohServer},
};

use crate::{
    guard::{DoorServer, Guard, log_in},
    ledger::{Ledger, Node, SECOND},
    service::{HealthServer, WorkServer, Worker},
};

/// The ids of the one-way calls to a destination that no flush has covered.
pub type Posted = Arc<Mutex<Vec<u64>>>;

/// One run of a server's program.
pub struct Server {
    pub serving: Option<Serving>,
    pub ticket: String,
    pub peers: ConnectedPeers,
    pub metrics: Metrics,
    /// For each node.
    pub posted: Vec<Posted>,
    /// The open sessions according to the events.
    pub listed: Arc<Mutex<Vec<Session>>>,
}

impl Server {
    pub async fn start(ledger: &Ledger, node: Node) -> Self {
        let (host, metrics, peers) = (&ledger.hosts[node], Metrics::new(), ConnectedPeers::new());
        let (mut events, listed) = (peers.events(), Arc::<Mutex<Vec<_>>>::default());
        let open = Arc::clone(&listed);
        host.spawn(async move {
            while let Some(event) = events.next().await {
                match event {
                    PeerEvent::Connected(session) => open.lock().unwrap().push(session),
                    PeerEvent::Disconnected(session, _) => {
                        open.lock().unwrap().retain(|it| *it != session)
                    }
                    other => panic!("{other:?}"),
                }
            }
        });
        let guard = Guard(ledger.clone());
        ledger
            .facts()
            .revoked
            .iter_mut()
            .filter(|it| it.0.1 == node)
            .for_each(|it| *it.1 = None);
        let mut router = router(ledger, node, &metrics)
            .add(DoorServer::new(guard.clone()))
            .layer(Authorize::new(guard.clone()));
        if ledger.is_inspected {
            router = router.inspect(Allow::peers([ledger.host("operator").key().public()]));
        }
        let settings = serve(router.peers(&peers))
            .admit(|it| guard.admit(it))
            .network(network(ledger))
            .key(host.key())
            .bind("0.0.0.0:7")
            .grpc("0.0.0.0:80")
            .iroh_with(few_places)
            .migration(Migration::default())
            .without_reflection();
        let serving = host.run(settings.spawn()).await.unwrap();
        Self {
            ticket: serving.ticket(),
            serving: Some(serving),
            peers,
            metrics,
            posted: ledger.hosts.iter().map(|_| Posted::default()).collect(),
            listed,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    Iroh,
    Grpc,
    IrohOrGrpc,
    GrpcOrIroh,
    Group,
    Agent,
    AgentOfGroup,
}

impl Style {
    pub const ALL: [Self; 8] = [
        Self::Iroh,
        Self::Grpc,
        Self::IrohOrGrpc,
        Self::GrpcOrIroh,
        Self::Group,
        Self::Agent,
        Self::Agent,
        Self::AgentOfGroup,
    ];

    pub const fn offers(self) -> bool {
        matches!(self, Self::Agent | Self::AgentOfGroup)
    }

    pub const fn is_dual(self) -> bool {
        matches!(self, Self::IrohOrGrpc | Self::GrpcOrIroh)
    }
}

/// One run of a client's program.
#[derive(Clone)]
pub struct Client {
    pub style: Style,
    /// The server of each target. A group can name a server twice.
    pub servers: Vec<Node>,
    pub channel: Channel,
    pub group: Option<Group>,
    pub metrics: Metrics,
    pub posted: Posted,
    pub close: Option<Close>,
    /// Number of `Connected` states.
    pub connections: Arc<Mutex<usize>>,
}

impl Client {
    pub async fn start(ledger: &Ledger, node: Node, style: Style, all: &[Server]) -> Self {
        let (host, metrics, server) = (&ledger.hosts[node], Metrics::new(), node % all.len());
        let (ticket, url) = (&all[server].ticket, &format!("http://server{server}:80"));
        let single = match style {
            Style::Iroh | Style::Agent => Some(connect(ticket)),
            Style::Grpc => Some(connect(url)),
            Style::IrohOrGrpc => Some(connect(ticket).or(url)),
            Style::GrpcOrIroh => Some(connect(url).or(ticket)),
            Style::Group | Style::AgentOfGroup => None,
        };
        let (channel, group, servers) = match single {
            Some(single) => (
                open(single, ledger, node, style, &metrics).await,
                None,
                vec![server],
            ),
            None => {
                let (servers, targets) = members(ledger, style, all);
                let group = open(Group::connect(targets), ledger, node, style, &metrics).await;
                (group.channel(), Some(group), servers)
            }
        };
        ledger.facts().dismissed.retain(|it, _| it.0 != node);
        ledger.note(format!("starts {host} as {style:?} of {servers:?}"));
        let (mut states, connections) = (channel.states(), Arc::<Mutex<usize>>::default());
        let count = Arc::clone(&connections);
        host.spawn(async move {
            while let Some(state) = states.next().await {
                *count.lock().unwrap() += usize::from(state.is_connected());
            }
        });
        Self {
            style,
            servers,
            channel,
            group,
            metrics,
            posted: Posted::default(),
            close: None,
            connections,
        }
    }
}

/// The order to close a channel. It is set when the client begins, which a freeze can delay.
pub type Close = Arc<OnceLock<()>>;

/// Chooses the members of a group.
pub fn members(ledger: &Ledger, style: Style, all: &[Server]) -> (Vec<Node>, Vec<String>) {
    let (mut members, certain) = (Vec::new(), ledger.below(all.len()));
    for (node, server) in all
        .iter()
        .enumerate()
        .filter(|it| it.0 == certain || ledger.below(4) > 0)
    {
        let targets = [server.ticket.clone(), format!("http://server{node}:80")];
        let chosen = if style.offers() {
            0..1
        } else {
            ledger.pick(&[0..1, 0..1, 1..2, 1..2, 0..2])
        };
        members.extend(targets[chosen].iter().map(|it| (node, it.clone())));
    }
    members.into_iter().unzip()
}

/// Returns a new handle with a random layer, or the channel itself.
pub fn layered(ledger: &Ledger, channel: Channel, metrics: &Metrics) -> Channel {
    match ledger.below(6) {
        0 => Channel::new(Retry::new().layer(channel)),
        1 => Channel::new(Measure::client(metrics).layer(channel)),
        2 => {
            let (new, codes) = (MethodPolicy::new, [blixard_rpc::Code::Unavailable]);
            let again = if ledger.below(2) == 0 {
                new().retry(5, codes)
            } else {
                new().hedge(3, SECOND / 20, codes)
            };
            CallPolicy::new()
                .method(
                    crate::service::WorkService::descriptor().name,
                    "Again",
                    again,
                )
                .retry_budget(100, 0.5)
                .layer(channel)
        }
        _ => channel,
    }
}

async fn open<T: 'static>(
    mut settings: Connecting<T>,
    ledger: &Ledger,
    node: Node,
    style: Style,
    metrics: &Metrics,
) -> T {
    if style.offers() {
        settings = settings.offer_with(few_places(router(ledger, node, metrics)));
    }
    if ledger.has_logins {
        let ledger = ledger.clone();
        settings = settings.on_connect(|to| log_in(ledger, to));
    }
    let host = &ledger.hosts[node];
    host.run(
        settings
            .network(network(ledger))
            .key(host.key())
            .limits(sizes(ledger, node))
            .lazy(),
    )
    .await
    .unwrap()
}

fn router(ledger: &Ledger, node: Node, metrics: &Metrics) -> Router {
    let worker = Worker(ledger.clone(), node);
    Router::new()
        .add(HealthServer::new(worker.clone()))
        .add(WorkServer::new(worker))
        .layer(Measure::server(metrics))
        .limits(sizes(ledger, node))
}

fn network(ledger: &Ledger) -> NetworkConfig {
    let quiet = ledger.is_quiet.then(|| LivenessConfig {
        interval: 60 * SECOND,
        ..LivenessConfig::default()
    });
    quiet
        .into_iter()
        .fold(NetworkConfig::new(), NetworkConfig::liveness)
}

fn sizes(ledger: &Ledger, node: Node) -> SizeLimits {
    SizeLimits::new().max_message_bytes(if node < ledger.servers {
        ledger.max_bytes
    } else {
        1 << 20
    })
}

/// With a low limit, a few calls fill a connection.
fn few_places(router: Router) -> IrohServer {
    let mut config = AcceptConfig::default();
    config.connection.max_calls = 16;
    IrohServer::with_config(router, config)
}
