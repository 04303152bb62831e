//! The server side: accepts connections within limits, and serves a [`Router`] on them. The server can use an endpoint of its own, or be
//! one of several protocols behind [`iroh::protocol::Router`].

use std::{
    fmt,
    pin::pin,
    sync::{
        Arc, Once, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::OptionFuture};
use iroh::{
    Endpoint, SecretKey,
    endpoint::{Connection, Incoming, ServerConfig},
    protocol::{AcceptError, DynProtocolHandler, ProtocolHandler},
};
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

use super::{
    config::{ALPN, FAR_ALPN, KEEP_ALIVE, PATIENT_ALPN, ROAMING_TIMEOUT},
    congestion::Distance,
    duplex::Served,
    link::IrohLink,
    network::NetworkConfig,
    peer::IrohPeer,
    quic::Quic,
    quotas::{MAX_CALLS, MAX_UNREAD_BYTES, MIN_RESERVES},
    ticket::{Holder, KeySource, Permission, Tickets, refuse, restricted},
    turns::Turns,
};
use crate::{
    call::{GRACE, Peer, Shutdown, Standing, connection::Phase},
    message::Status,
    platform::{Instant, JoinSet, after, sleep_until, spawn, text::OneLine, timeout},
    server::{
        Router,
        admission::{
            Admission, Caller, ClientGroup, Full, PendingConnections, Permit, Refusal,
            ServerLimits, Setting,
        },
        peers::Presence,
    },
    transport::link::{self, CloseCode, FirstStream, Limits, Peaks, ServedPeer, Services},
};

/// Limits of a server on iroh. See [`Limits`] for the limits of each connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptConfig {
    /// Maximum number of open connections. A further connection waits for up to 2 seconds until another connection ends.
    /// It is then closed with a reason that names the limit. The default is 4096.
    pub max_connections: usize,
    /// Maximum number of open connections of one peer. Further connections wait as described for `max_connections`. Meanwhile, the server
    /// closes those connections of the peer that no longer answer. The default is 16.
    pub max_connections_per_peer: usize,
    /// Maximum number of calls in flight of one peer, over all its connections. Further calls are answered with `RESOURCE_EXHAUSTED`. The
    /// default is 16,384.
    pub max_calls_per_peer: usize,
    /// Maximum number of concurrent handshakes. Further handshakes wait. The default is 1024.
    pub max_handshakes: usize,
    /// Maximum duration of a handshake. The default is 10 seconds.
    pub handshake_timeout: Duration,
    /// Limits of each connection. The default is 1024 calls, and 10 seconds for the first frame of a stream.
    pub connection: Limits,
}

impl Default for AcceptConfig {
    fn default() -> Self {
        Self {
            max_connections: 4096,
            max_connections_per_peer: 16,
            max_calls_per_peer: 16_384,
            max_handshakes: 1024,
            handshake_timeout: Duration::from_secs(10),
            connection: Limits::default(),
        }
    }
}

impl AcceptConfig {
    const fn limits(&self) -> ServerLimits {
        ServerLimits {
            transport: "iroh",
            connections: Setting::new("AcceptConfig::max_connections", self.max_connections),
            connections_per_identity: Setting::new(
                "AcceptConfig::max_connections_per_peer",
                self.max_connections_per_peer,
            ),
            connections_per_address: None,
            unknown_connections: "iroh::MAX_UNKNOWN_CONNECTIONS",
            connection_wait: PLACE_TIMEOUT,
            calls: Setting::new("IrohServer::max_calls", MAX_CALLS),
            calls_per_identity: Some(Setting::new(
                "AcceptConfig::max_calls_per_peer",
                self.max_calls_per_peer,
            )),
            calls_per_connection: Setting::new(
                "Limits::max_calls",
                self.connection.max_calls as usize,
            ),
            unread_bytes: Setting::new("IrohServer::max_unread_bytes", MAX_UNREAD_BYTES),
            min_reserves: MIN_RESERVES,
        }
    }
}

/// Serves a [`Router`] on an iroh endpoint. Prefer [`serve`](crate::serve) to start the server, with
/// [`iroh_with`](crate::setup::Serve::iroh_with) for these settings.
///
/// [`IrohServer::spawn`] serves on an endpoint of its own. To share an endpoint with other protocols, register the server as a handler of
/// iroh's router: `iroh::protocol::Router::builder(endpoint).accept(ALPN, server).spawn()`. The server sets the streams and windows of its
/// connections as calls need them. To let calls survive outages, create the endpoint with
/// [`transport_config`](super::transport_config).
///
/// Unless the router has a rule, clients need the ticket of [`peer`](Self::peer).
///
/// Clones share their connections and their ticket, and so serve one key. A setter returns a server with connections and limits of its
/// own, except for the memory that the router shares.
#[derive(Clone)]
pub struct IrohServer(Arc<Inner>);

struct Inner {
    settings: Settings,
    /// The router of the settings, with the shutdown signal of `admission`.
    router: Arc<Router>,
    services: Services,
    tickets: Arc<Tickets>,
    /// Connections that have not presented their tickets yet.
    without_ticket: Arc<PendingConnections>,
    admission: Admission,
    /// Connections that wait for a place.
    waiting: Arc<PendingConnections>,
    peaks: Arc<Peaks>,
    handshakes: AtomicUsize,
    has_gauges: Once,
    /// The result of [`IrohServer::check_rule`].
    rule: OnceLock<Result<(), Status>>,
}

/// Everything that the user has set.
#[derive(Clone)]
struct Settings {
    router: Router,
    config: AcceptConfig,
    limits: ServerLimits,
    max_silence: Option<Duration>,
    network: Option<NetworkConfig>,
    /// ALPN and handler of each other protocol on the same endpoint.
    others: Vec<(Vec<u8>, Arc<dyn DynProtocolHandler>)>,
}

impl IrohServer {
    /// Creates a server with the default limits.
    #[must_use]
    pub fn new(router: Router) -> Self {
        Self::with_config(router, AcceptConfig::default())
    }

    /// Creates a server with the given limits.
    #[must_use]
    pub fn with_config(router: Router, config: AcceptConfig) -> Self {
        let settings = Settings {
            max_silence: router.max_silence,
            router,
            config,
            limits: config.limits(),
            network: None,
            others: Vec::new(),
        };
        Self::of(settings, Arc::default())
    }

    fn of(settings: Settings, tickets: Arc<Tickets>) -> Self {
        let (admission, router) = settings.router.clone().with_admission(settings.limits);
        let config = settings.config;
        Self(Arc::new(Inner {
            services: Services::new(router.local_services()),
            settings,
            router,
            admission,
            waiting: PendingConnections::new(config.max_handshakes),
            without_ticket: PendingConnections::new(
                config.max_connections.max(config.max_handshakes),
            ),
            tickets,
            peaks: Arc::default(),
            handshakes: AtomicUsize::new(0),
            has_gauges: Once::new(),
            rule: OnceLock::new(),
        }))
    }

    /// Returns a server with changed settings. Clones of this server may be serving, so they stay as they are.
    fn with(self, change: impl FnOnce(&mut Settings)) -> Self {
        let mut settings = self.0.settings.clone();
        change(&mut settings);
        Self::of(settings, self.0.tickets.of_copy())
    }

    /// Sets the maximum time for which a client may be silent. After this time its connection is closed, and its calls are cancelled. The
    /// default is 75 seconds, unless [`Router::max_silence`] sets another time.
    ///
    /// A client that was killed is detected within five seconds where this is possible. All other silent clients are given up
    /// only after this time, because they may be paused, or their network may return.
    ///
    /// A shorter time releases the resources of calls sooner, but cancels the calls of devices that need longer to change their network. A
    /// longer time must also be set on the clients. An endpoint without a `NetworkConfig` must allow it in its `max_idle_timeout`.
    #[must_use]
    pub fn max_silence(self, max_silence: Duration) -> Self {
        self.with(|settings| settings.max_silence = Some(max_silence))
    }

    /// Sets the settings with which the endpoint was [created](NetworkConfig::endpoint). With
    /// [`spawn`](Self::spawn), far clients then get the windows and the congestion control that they need.
    #[must_use]
    pub fn network(self, network: NetworkConfig) -> Self {
        self.with(|settings| {
            let timeout = network.liveness.map(|liveness| liveness.timeout);
            settings.max_silence = settings.max_silence.or(timeout);
            settings.network = Some(network);
        })
    }

    /// Sets the maximum number of calls in flight over all connections. Further calls are answered with `RESOURCE_EXHAUSTED`. The default
    /// is 262,144.
    #[must_use]
    pub fn max_calls(self, max: usize) -> Self {
        self.with(|settings| settings.limits.calls.max = max)
    }

    /// Sets the [total memory for requests](Router::max_inbound_bytes), which all transports of the router share. A setting of the router
    /// takes precedence. Of two transports, the higher value applies. The default is 1000 MiB.
    #[must_use]
    pub fn max_inbound_bytes(self, max: usize) -> Self {
        let total = &self.0.router.shared.memory.total;
        total.set(max, "IrohServer::max_inbound_bytes");
        self
    }

    /// Sets the bytes of responses that may wait to be sent, over all connections. The default is 1000 MiB, and two thirds of
    /// [`Router::max_inbound_bytes`] apply if that is less.
    ///
    /// At the limit, the handlers of methods with large responses wait until earlier responses have been sent. A response fails with
    /// `RESOURCE_EXHAUSTED` only if its client reads nothing for five seconds while the server has no room.
    #[must_use]
    pub fn max_unread_bytes(self, max: usize) -> Self {
        self.with(|settings| settings.limits.unread_bytes.max = max)
    }

    /// Adds another protocol that [`spawn`](Self::spawn) serves on the same endpoint, such as the protocol for blobs. The limits of this
    /// server on handshakes and connections also apply to the other protocol. All other limits are the responsibility of its handler. The
    /// handler is notified when the server is shut down.
    #[must_use]
    pub fn beside(
        self,
        alpn: impl Into<Vec<u8>>,
        handler: impl Into<Box<dyn DynProtocolHandler>>,
    ) -> Self {
        self.with(|settings| settings.others.push((alpn.into(), handler.into().into())))
    }

    /// Serves on `endpoint` until [`ServerHandle::shutdown`] is called. Prefer [`Serve::endpoint`](crate::setup::Serve::endpoint).
    ///
    /// The endpoint must have no other protocols than those added by [`beside`](Self::beside).
    ///
    /// # Panics
    /// Panics if called outside of a tokio runtime, and as [`peer`](Self::peer) does.
    #[must_use]
    pub fn spawn(self, endpoint: Endpoint) -> ServerHandle {
        self.open_given(&endpoint);
        self.add_gauges();
        let others = self.0.settings.others.iter().map(|(alpn, _)| alpn.clone());
        let alpns: Vec<_> = std::iter::once(ALPN.to_vec()).chain(others).collect();
        endpoint.set_alpns(alpns.clone());
        let settings = self.0.settings.network.clone().map(|mut network| {
            if let Some(limit) = self
                .0
                .settings
                .max_silence
                .filter(|it| Some(*it) > network.max_silence().max(Some(ROAMING_TIMEOUT)))
            {
                network.liveness.get_or_insert_default().timeout = limit;
            }
            let of = |distance| {
                let config = endpoint.create_server_config_builder(alpns.clone());
                Arc::new(
                    config
                        .set_transport_config(network.transport(distance, network.keep_alive()))
                        .build(),
                )
            };
            // Near clients keep the settings of the endpoint, unless these would end a silence too early.
            [
                (self.0.settings.max_silence > Some(ROAMING_TIMEOUT)).then(|| of(Distance::Near)),
                Some(of(Distance::Far)),
            ]
        });
        let drained = Arc::new(Notify::new());
        let accepting = accept_loop(
            self.clone(),
            endpoint.clone(),
            settings.unwrap_or_default(),
            Arc::clone(&drained),
        );
        ServerHandle {
            server: self,
            endpoint,
            accepting: spawn(accepting),
            drained,
        }
    }

    pub(crate) fn or_network(self, network: Option<NetworkConfig>) -> Self {
        // A clone that the program keeps must remain the running server.
        let is_unset = Arc::strong_count(&self.0) == 1 && self.0.settings.network.is_none();
        match network {
            Some(network) if is_unset => self.network(network),
            _ => self,
        }
    }

    /// Returns the address and the ticket with which clients dial this server on `endpoint`.
    ///
    /// Behind the router of iroh, this call also tells the server its key, and so its ticket and its stored revocations. Make it once before
    /// that router starts.
    ///
    /// # Panics
    /// Panics if the files in which an earlier server with this key has stored its ticket or its revocations are damaged, if this
    /// server has the ticket of another key, or if its rule permits all methods to a stranger.
    /// [`serve`](crate::serve) returns an error instead.
    #[must_use]
    pub fn peer(&self, endpoint: &Endpoint) -> IrohPeer {
        self.open_given(endpoint);
        self.issue(endpoint.addr().into())
    }

    fn open_given(&self, endpoint: &Endpoint) {
        if let Err(status) = self.open(endpoint.secret_key(), KeySource::Given) {
            panic!("{}", status.message());
        }
    }

    /// Tells the server its key, from which its ticket and the files of its revocations follow.
    pub(crate) fn open(&self, key: &SecretKey, source: KeySource<'_>) -> Result<(), Status> {
        self.check_rule()?;
        self.0.tickets.open(&self.0.router, key, source)
    }

    /// Checks once that the rule does not admit everyone by mistake.
    fn check_rule(&self) -> Result<(), Status> {
        let check = || {
            self.0
                .router
                .check_rule(crate::server::peers::unknown_key())
        };
        self.0.rule.get_or_init(check).clone()
    }

    /// Completes the address of this server to its ticket.
    pub(crate) fn issue(&self, address: IrohPeer) -> IrohPeer {
        self.0.tickets.issue(&self.0.router, address)
    }

    pub(crate) fn replace_ticket(&self) -> Result<(), Status> {
        self.0.tickets.replace(&self.0.router)
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.0.admission.connections()
    }

    /// Returns the maximum number of bytes that were queued at the same time in one connection. These are bytes that wait to be written,
    /// and partially received payloads.
    #[must_use]
    pub fn peak_queued_bytes(&self) -> usize {
        self.0.peaks.most_bytes()
    }

    /// Rejects new calls, and waits up to `grace` for the calls in flight. Then closes all connections.
    ///
    /// # Cancel safety
    /// The shutdown continues if the future is dropped.
    pub async fn drain(&self, grace: Duration) {
        self.0.admission.drain(after(Instant::now(), grace));
        self.0.admission.all_closed().await;
    }

    pub(crate) fn shutdown_signal(&self) -> Shutdown {
        self.0.admission.shutdown()
    }

    fn is_draining(&self) -> bool {
        self.0.admission.is_draining()
    }

    /// Serves a connection until it ends.
    pub(super) async fn serve(&self, connection: impl Quic) {
        let key = connection.peer();
        let (first, permission) = match Box::pin(self.check_ticket(&connection)).await {
            Ok(presented) => presented.unzip(),
            Err(None) => return,
            Err(Some(refusal)) => return self.0.router.refused(&key, "iroh", refusal.message()),
        };
        let Some((_place, caller)) = Box::pin(self.place(ClientGroup::of(&key), &connection)).await
        else {
            return;
        };
        tracing::debug!(peer = %key, "a connection was opened");
        let (_open, mut served) = (self.0.admission.open(), self.served(&caller));
        let mut holder = match permission {
            Some(Permission::Ticket(holder)) => Some(holder),
            Some(Permission::Known(services)) => {
                served.router = Arc::new(restricted(&self.0.router, services));
                served.services = Services::default();
                None
            }
            None => None,
        };
        let link = connection
            .clone()
            .serving(served.limits.max_calls, self.0.settings.max_silence)
            .kept_alive(
                self.0
                    .settings
                    .network
                    .as_ref()
                    .map_or(KEEP_ALIVE, NetworkConfig::keep_alive),
            );
        let Some(admitted) = Box::pin(served.admit(&link, self.shutdown_signal())).await else {
            return;
        };
        let session = admitted.0.session.clone();
        let stop = caller.standing().map(|_| watch::Sender::default());
        let drain = stop
            .as_ref()
            .map_or_else(|| self.shutdown_signal().0, watch::Sender::subscribe);
        let unwelcome = async {
            match &stop {
                Some(stop) => Box::pin(self.follow_roles(&connection, &caller, stop)).await,
                None => std::future::pending().await,
            }
        };
        // The calls are dropped after the connection is closed, so that their streams are not reset before.
        let mut served = pin!(served.accepted((link.clone(), first), admitted, drain));
        select! {
            () = &mut served => {}
            () = unwelcome => session.close(&link.end_reason()),
            Some(()) = OptionFuture::from(holder.as_mut().map(Holder::expired)) => {
                session.close(REPLACED);
                link.close(CloseCode::Done, REPLACED);
            }
        }
        tracing::debug!(peer = %key, "a connection ended");
    }

    /// Waits for the ticket of a client, if the server has no rule. That precedes the wait for a place, so that strangers hold none.
    async fn check_ticket<L: Quic>(
        &self,
        connection: &L,
    ) -> Result<Option<(FirstStream<L>, Permission)>, Option<Status>> {
        // Behind the router of iroh, a server may never have been opened.
        if let Err(refusal) = self.check_rule() {
            let refusal = Status::permission_denied(refusal.message());
            return Err(Some(refuse(connection, refusal)));
        }
        if self.0.router.names_its_callers() {
            return Ok(None);
        }
        let (_waiting, evicted) = self
            .0
            .without_ticket
            .add(ClientGroup::of(&connection.peer()));
        let (code, reason) = tokio::select! {
            biased;
            checked = self.0.tickets.check(connection, self.0.settings.config.connection.first_frame, &self.0.router) => return checked.map(Some),
            () = self.shutdown_signal().begun() => (CloseCode::Drained, "the server is shutting down"),
            _ = evicted => (CloseCode::TooManyConnections, "too many clients have not presented their tickets yet (`AcceptConfig::max_connections`)"),
        };
        connection.close(code, reason);
        Err(Some(Status::unavailable(reason)))
    }

    /// Returns the services and limits for a server that this side has dialled.
    pub(super) fn offered_to(&self, key: &Peer) -> Served {
        self.served(&self.0.router.caller(&self.0.admission, key.clone()))
    }

    fn served(&self, caller: &Arc<Caller>) -> Served {
        self.add_gauges();
        let (standing, mut limits) = (caller.standing(), self.0.settings.config.connection);
        if standing == Some(Standing::Unknown) {
            limits.max_calls = UNKNOWN_PEER_CALLS;
        }
        Served {
            router: Arc::clone(&self.0.router),
            standing,
            // Guests may call only methods that are open to everyone. The hello does not tell them which others exist.
            services: match standing {
                Some(Standing::Unknown | Standing::Guest) => Services::default(),
                _ => self.0.services.clone(),
            },
            limits,
            calls: ServedPeer::new(Arc::clone(caller)),
            peaks: Arc::clone(&self.0.peaks),
        }
    }

    pub(crate) fn router(&self) -> &Router {
        &self.0.router
    }

    /// Ends the connection of a peer whose limits no longer suit its roles. `stop` drains the connection, also at the shutdown.
    ///
    /// An unknown peer has time to learn why its calls are denied. If it has gained a role meanwhile, or a known peer loses one, the calls in
    /// flight continue. New calls move to another connection, which has the right limits.
    async fn follow_roles(
        &self,
        connection: &impl Quic,
        caller: &Caller,
        stop: &watch::Sender<Option<Instant>>,
    ) {
        let is_stranger = caller.standing() == Some(Standing::Unknown);
        let changed = async {
            if is_stranger {
                sleep_until(Instant::now() + UNKNOWN_PEER_TIME).await;
            } else {
                caller.demoted().await;
            }
        };
        let mut shutdown = self.shutdown_signal().0;
        select! {
            until = link::drain_begins(&mut shutdown) => {
                stop.send_replace(Some(until));
                return std::future::pending().await;
            }
            () = changed => {}
        }
        if caller.current_standing() == Some(Standing::Unknown) && (is_stranger || caller.is_idle())
        {
            return dismiss(connection);
        }
        stop.send_replace(Some(after(Instant::now(), Duration::MAX)));
        sleep_until(link::drain_begins(&mut shutdown).await).await;
        connection.close(CloseCode::Shutdown, "the server shuts down");
    }

    /// Shows the limits to inspection. The settings cannot be changed afterwards.
    pub(super) fn add_gauges(&self) {
        self.0.has_gauges.call_once(|| {
            self.0.router.add_gauges(&self.0, |this| {
                let handshakes = (
                    this.handshakes.load(Relaxed),
                    this.settings.config.max_handshakes,
                );
                let handshakes = vec![("AcceptConfig::max_handshakes", handshakes)];
                (&this.router, &this.admission, handshakes)
            });
        });
    }

    /// Serves a connection of another protocol until it ends.
    async fn serve_other(&self, at: usize, other: Connection) {
        let (key, connection) = (
            Peer::from(other.remote_id()),
            IrohLink::accepted(other.clone()),
        );
        // The other protocol decides who may use it. Peers that are unknown to this server have places of their own.
        let Some(_place) = self
            .place(ClientGroup::OtherProtocol(Some(key.clone())), &connection)
            .await
        else {
            return;
        };
        // The session is never listed. It lets a revocation find the connection.
        let presence = Presence::new(
            key.clone(),
            "iroh",
            Default::default(),
            self.0.router.peers.as_ref(),
        );
        presence.session.lifecycle().enter(Phase::Ready);
        if let Some(activity) = presence.session.activity() {
            let link = connection.clone();
            activity.set_meter(move || link.traffic());
        }
        let served = tokio::select! {
            biased;
            why = presence.session.closed() => return connection.close_with(0, why.message()),
            served = self.0.settings.others[at].1.accept(other) => served,
        };
        if let Err(error) = served {
            tracing::debug!(peer = %key, error = %OneLine(&error), "a connection of another protocol ended");
        }
    }

    /// Takes a place for a connection, or closes the connection with the reason.
    async fn place(
        &self,
        group: ClientGroup,
        connection: &impl Quic,
    ) -> Option<(Permit, Arc<Caller>)> {
        let (peer, admission) = (connection.peer(), &self.0.admission);
        let caller = admission.caller(group.clone(), peer.clone(), Some(self.0.router.clone()));
        let evicted = async {
            let (waiting, evicted) = self.0.waiting.add(group.clone());
            waiting.mark_active();
            evicted.await
        };
        let refusal = tokio::select! {
            biased;
            () = self.shutdown_signal().begun() => None,
            place = admission.admit_connection(&group, &caller) => match place {
                Ok(place) => return Some((place, caller)),
                Err(refusal) => Some(refusal),
            },
            _ = connection.closed() => return None,
            _ = evicted => Some(admission.crowded(&group)),
        };
        let reason = match &refusal {
            None => "the server is shutting down".to_owned(),
            Some(Refusal {
                full: Full::Unknown,
                ..
            }) => {
                dismiss(connection);
                self.0
                    .router
                    .refused(&peer, "iroh", &connection.end_reason());
                return None;
            }
            Some(Refusal {
                full: Full::Peer,
                reason,
            }) => format!("the peer has as many connections as one peer may have: {reason}"),
            Some(Refusal { reason, .. }) => {
                format!("the server has as many connections as it takes: {reason}")
            }
        };
        tracing::warn!(%peer, reason, "refused a connection");
        self.0.router.refused(&peer, "iroh", &reason);
        connection.close(
            refusal.map_or(CloseCode::Drained, |_| CloseCode::TooManyConnections),
            &reason,
        );
        None
    }
}

/// Closes the connection of a peer that may not call any method.
fn dismiss(connection: &impl Quic) {
    let peer = connection.peer();
    tracing::debug!(%peer, "closed the connection of an unknown peer");
    let reason = "the server does not know the key of this client";
    connection.close_with(link::UNKNOWN_PEER_CODE, reason);
}

impl fmt::Debug for IrohServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IrohServer")
            .field("services", &self.0.services)
            .field("connections", &self.connections())
            .finish_non_exhaustive()
    }
}

impl ProtocolHandler for IrohServer {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        // The connection is served by a task of its own, because iroh's router closes the whole endpoint if a handler panics.
        let server = self.clone();
        let served = spawn(async move { server.serve(IrohLink::accepted(connection)).await });
        let _ = AbortOnDropHandle::new(served).await;
        Ok(())
    }

    async fn shutdown(&self) {
        self.drain(SHUTDOWN_GRACE).await;
    }
}

/// Time for which a server that distinguishes callers keeps the connection of an unknown peer. Its calls are denied in this time, so that
/// the peer learns the reason.
pub(super) const UNKNOWN_PEER_TIME: Duration = Duration::from_secs(2);

const REPLACED: &str = "the server has replaced its ticket";

/// Maximum number of calls in flight of an unknown peer.
const UNKNOWN_PEER_CALLS: u32 = 16;

/// Maximum time for which a connection waits while the server or its peer is at the limit of connections.
pub(super) const PLACE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum time for handshakes that are still running at the end of a shutdown.
const HANDSHAKE_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Grace period for calls in flight when iroh's router is shut down.
pub const SHUTDOWN_GRACE: Duration = GRACE;

/// Handle of a server that runs on an endpoint. Dropping the handle does not stop the server.
#[derive(Debug)]
pub struct ServerHandle {
    server: IrohServer,
    endpoint: Endpoint,
    accepting: tokio::task::JoinHandle<()>,
    /// Stops accepting connections after the last handshake.
    drained: Arc<Notify>,
}

impl ServerHandle {
    /// Returns the endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns the address and the ticket with which clients dial this server.
    #[must_use]
    pub fn peer(&self) -> IrohPeer {
        self.server.peer(&self.endpoint)
    }

    /// Returns the server.
    #[must_use]
    pub fn server(&self) -> &IrohServer {
        &self.server
    }

    /// Shuts down the server. Rejects new connections and calls, waits up to `grace` for the calls in flight, and then closes the endpoint.
    pub async fn shutdown(self, grace: Duration) {
        // New connections are refused until the endpoint is closed, so that clients do not have to wait for a timeout.
        self.server.drain(grace).await;
        // A client whose handshake is still running may already have sent a call. The server must tell it that the call was not processed.
        // A closed endpoint could not do so.
        self.drained.notify_one();
        let mut accepting = self.accepting;
        if timeout(HANDSHAKE_DRAIN_TIMEOUT, &mut accepting)
            .await
            .is_err()
        {
            accepting.abort();
        }
        for (_, handler) in &self.server.0.settings.others {
            handler.shutdown().await;
        }
        self.endpoint.close().await;
    }
}

/// Accepts connections. `settings` replace those of the endpoint for near and for far clients.
async fn accept_loop(
    server: IrohServer,
    endpoint: Endpoint,
    settings: [Option<Arc<ServerConfig>>; 2],
    drained: Arc<Notify>,
) {
    let (mut handshakes, mut turns) = (JoinSet::new(), Turns::<Incoming>::default());
    let (mut ends, drained) = (false, drained.notified());
    tokio::pin!(drained);
    while !ends || !handshakes.is_empty() {
        server.0.handshakes.store(handshakes.len(), Relaxed);
        select! {
            () = &mut drained, if !ends => ends = true,
            incoming = endpoint.accept() => match incoming {
                Some(incoming) => turns.push(incoming, Instant::now()),
                None => return,
            },
            Some(ended) = handshakes.join_next() => ended.into_iter().for_each(|turn| turns.end(turn)),
            Some(()) = OptionFuture::from(turns.due().map(sleep_until)) => {}
        }
        let now = Instant::now();
        if server.is_draining() {
            // An agent would take a refusal for overload. It repeats its packet until the successor answers.
            turns.take_all().for_each(|it| {
                if offers(&it, PATIENT_ALPN) {
                    it.ignore()
                } else {
                    it.refuse()
                }
            });
        }
        // The repeated packets of thousands of agents would overflow the socket. Other clients would fail.
        turns.expire(now).for_each(|it| {
            if offers(&it, PATIENT_ALPN) {
                it.refuse()
            } else {
                it.ignore()
            }
        });
        while handshakes.len() < server.0.settings.config.max_handshakes.max(1)
            && let Some((turn, incoming)) = turns.next(now)
        {
            handshakes
                .spawn(handshake(server.clone(), incoming, settings.clone()).map(move |()| turn));
        }
    }
}

fn offers(incoming: &Incoming, wanted: &[u8]) -> bool {
    let alpns = incoming.decrypt().and_then(|packet| packet.alpns());
    let mut alpns = alpns.into_iter().flatten().map_while(Result::ok);
    alpns.any(|alpn| alpn == wanted)
}

async fn handshake(
    server: IrohServer,
    incoming: Incoming,
    [near, far]: [Option<Arc<ServerConfig>>; 2],
) {
    let from = incoming.remote_addr();
    let connected = async {
        let mut accepting = match far.filter(|_| offers(&incoming, FAR_ALPN)).or(near) {
            Some(settings) => incoming.accept_with(settings)?,
            None => incoming.accept()?,
        };
        if server.0.settings.others.is_empty() {
            return Ok((None, accepting.await?));
        }
        let alpn = accepting.alpn().await.map_err(AcceptError::from_err)?;
        let mut others = server.0.settings.others.iter();
        match others.position(|(other, _)| *other == alpn) {
            Some(at) => {
                let connection = server.0.settings.others[at]
                    .1
                    .on_accepting(accepting)
                    .await?;
                Ok((Some(at), connection))
            }
            None => Ok((None, accepting.await?)),
        }
    };
    let connected: Result<(_, Connection), AcceptError> =
        match timeout(server.0.settings.config.handshake_timeout, connected).await {
            Ok(connected) => connected,
            Err(_) => return tracing::debug!(?from, "a handshake took too long"),
        };
    match connected {
        // The connection is closed at once. The accept loop waits for this.
        Ok((None, connection)) if server.is_draining() => {
            server.serve(IrohLink::accepted(connection)).await
        }
        // A task of its own outlives the accept loop, so that a shutdown can drain the connection. It also isolates panics.
        Ok((None, connection)) => {
            spawn(async move { server.serve(IrohLink::accepted(connection)).await });
        }
        Ok((Some(at), connection)) => {
            spawn(async move { server.serve_other(at, connection).await });
        }
        Err(error) => tracing::debug!(?from, error = %OneLine(&error), "a handshake failed"),
    }
}
