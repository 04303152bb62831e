//! Starts the servers and clients of a scenario, and watches their connections.

use std::sync::{Arc, Mutex, OnceLock};

use blixard_rpc::middleware::{CallPolicy, MethodPolicy};
use blixard_rpc::{
    Channel, Group, Layer as _, Router, SizeLimits, Status,
    call::Request,
    connect,
    middleware::{Allow, Authorize, FromTower, Measure, Next, Retry, Trace, from_fn, from_tower},
    observe::Metrics,
    peers::{ConnectedPeers, PeerEvent, Session},
    runner::{Carry, Migration, MigrationStrategy},
    serve,
    setup::{Connecting, Serving},
};

use tokio::time::{sleep, timeout};
use tower::timeout::TimeoutLayer;

use crate::{
    crowd,
    guard::{DoorServer, Guard, log_in},
    ledger::{Ledger, Node},
    script::ScriptedServer,
    service::{HealthServer, WorkServer, Worker, pause},
    settings::{MS, SECOND, Settings},
    versions,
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
        let guard = Guard(ledger.clone(), node);
        ledger.facts().moved.remove(&node);
        let mut own = Settings::clone(&ledger.settings);
        if own.is_mixed {
            own.max_calls = ledger.pick(&crowd::LIMITS);
        }
        ledger.facts().limits.insert(node, own.max_calls);
        let [iroh, grpc] = [own.clone(), own];
        ledger
            .facts()
            .revoked
            .iter_mut()
            .filter(|it| it.0.1 == node)
            .for_each(|it| *it.1 = None);
        let mut router = router(ledger, node, &metrics)
            .add(DoorServer::new(guard.clone()))
            .layer(Authorize::new(guard.clone()));
        if ledger.settings.is_inspected {
            router = router.inspect(Allow::peers([ledger.host("operator").key().public()]));
        }
        let settings = serve(router.peers(&peers))
            .admit(|it| guard.admit(it))
            .network(ledger.settings.network())
            .key(host.key())
            .bind("0.0.0.0:7")
            .grpc_with("0.0.0.0:80", move |it| grpc.grpc(it))
            .iroh_with(move |it| iroh.iroh(it))
            .grace(ledger.settings.grace)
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

    /// Moves the services between the transports. The login stays on both.
    pub fn carry(&self, ledger: &Ledger, node: Node, carry: Carry) {
        ledger.note(format!("moves server{node} to {carry:?}"));
        self.serving
            .as_ref()
            .unwrap()
            .apply(MigrationStrategy::new(carry).service("Door", Carry::default()))
            .unwrap();
        let facts = &mut *ledger.facts();
        match carry {
            Carry::Both(_) => facts.moved.remove(&node),
            _ => facts
                .moved
                .insert(node, (facts.calls.len() as u64, carry == Carry::Grpc)),
        };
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

/// Returns a new handle with a random layer, or the channel itself, and whether its calls wait for their server.
pub fn layered(ledger: &Ledger, channel: Channel, metrics: &Metrics) -> (Channel, bool) {
    let channel = match ledger.below(8) {
        0 => return (Channel::new(Retry::new().layer(channel)), true),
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
        3 => Channel::new(Trace::client().layer(channel)),
        4 => patient_tower().layer(channel),
        _ => channel,
    };
    (channel, false)
}

/// Returns a layer of tower that no call reaches the limit of.
fn patient_tower() -> FromTower<TimeoutLayer> {
    from_tower(TimeoutLayer::new(3600 * SECOND))
}

pub async fn open<T: 'static>(
    mut settings: Connecting<T>,
    ledger: &Ledger,
    node: Node,
    style: Style,
    metrics: &Metrics,
) -> T {
    if style.offers() {
        settings = settings.offer_with(ledger.settings.iroh(router(ledger, node, metrics)));
    }
    if ledger.settings.has_logins {
        let ledger = ledger.clone();
        let token = from_fn(async |mut request: Request, next: Next| {
            request.metadata.insert("token", "t")?;
            next.run(request).await
        });
        settings = settings.layer(token).on_connect(|to| log_in(ledger, to));
    }
    settings = ledger
        .settings
        .encoding
        .into_iter()
        .fold(settings, Connecting::compress)
        .pool(ledger.settings.pool);
    let host = &ledger.hosts[node];
    host.run(
        settings
            .network(ledger.settings.network())
            .key(host.key())
            .limits(sizes(ledger, node))
            .lazy(),
    )
    .await
    .unwrap()
}

pub fn router(ledger: &Ledger, node: Node, metrics: &Metrics) -> Router {
    let worker = Worker(ledger.clone(), node);
    let (settings, dice) = (&ledger.settings, ledger.clone());
    let mut router = Router::new()
        .add(HealthServer::new(worker.clone()))
        .add(ScriptedServer::new(worker.clone()))
        .add(WorkServer::new(worker));
    router = versions::serve(router, ledger, node);
    if settings.is_mixed {
        router = router.layer(flaky(ledger.clone(), node));
    }
    router = settings
        .limit
        .clone()
        .into_iter()
        .fold(router, Router::layer);
    router = settings.deadline.into_iter().fold(router, Router::layer);
    if ledger.one_in(5) {
        router = router.layer(patient_tower());
    }
    if settings.has_slow_layer {
        router =
            router
                .layer(Trace::server())
                .layer(from_fn(move |request: Request, next: Next| {
                    let wait = pause(MS * dice.pick(&[0, 1, 3]));
                    async {
                        wait.await;
                        next.run(request).await
                    }
                }));
    }
    settings
        .encoding
        .into_iter()
        .fold(router, Router::compress)
        .layer(Measure::server(metrics))
        .limits(sizes(ledger, node))
}

/// Returns the layer of [`Kind::Flaky`](crate::causes::Kind::Flaky).
fn flaky(ledger: Ledger, node: Node) -> impl blixard_rpc::Layer {
    from_fn(move |request: Request, next: Next| {
        let refuses = request.method.path().starts_with("/Work/")
            && ledger.is_flaky(node)
            && ledger.one_in(4);
        async move {
            if refuses {
                return Err(Status::unavailable("not now").with_not_accepted());
            }
            next.run(request).await
        }
    })
}

fn sizes(ledger: &Ledger, node: Node) -> SizeLimits {
    SizeLimits::new().max_message_bytes(if node < ledger.servers {
        ledger.settings.max_bytes
    } else {
        2 << 20
    })
}

/// Drops the clients, whose connections must end within `patience`. Then stops the servers, and checks that nothing is left.
pub async fn finish(
    ledger: &Ledger,
    clients: Vec<Client>,
    servers: Vec<Server>,
    patience: std::time::Duration,
) {
    let mut metrics = Vec::from_iter(clients.into_iter().map(|it| it.metrics));
    let end = ledger.elapsed() + patience;
    while ledger.elapsed() < end
        && (ledger.hosts.iter().any(|it| it.connections() > 0)
            || ledger.hosts[ledger.servers..]
                .iter()
                .any(|it| !it.tasks().is_empty()))
    {
        sleep(SECOND).await;
    }
    sleep(SECOND).await;
    for mut server in servers {
        let left = (server.peers.len(), server.listed.lock().unwrap().len());
        ledger.check(left == (0, 0), || {
            format!("7: {left:?} sessions are left in the list and the events")
        });
        let stopped = timeout(SECOND, server.serving.take().unwrap().shutdown()).await;
        ledger.check(stopped.is_ok(), || {
            "8: an idle server does not stop".to_owned()
        });
        metrics.push(server.metrics);
    }
    sleep(200 * SECOND).await;
    ledger.check_calls();
    ledger.check(
        ledger
            .settings
            .limit
            .iter()
            .all(|it| it.running() + it.waiting() == 0),
        || "8: a place of a limit has leaked".to_owned(),
    );
    ledger.check(metrics.iter().all(|it| it.calls_in_flight() == 0), || {
        "8: calls are still in flight".to_owned()
    });
    for host in ledger.hosts.iter() {
        let (tasks, connections) = (host.tasks(), host.connections());
        ledger.check(tasks.is_empty() && connections == 0, || {
            format!("8: {host} keeps {connections} connections and the tasks {tasks:?}")
        });
    }
}
