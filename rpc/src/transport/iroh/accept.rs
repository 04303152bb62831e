//! The server side: accepts connections within limits, and serves a [`Router`] on them. The server can use an endpoint of its own, or be
//! one of several protocols behind [`iroh::protocol::Router`].

use std::{
    fmt,
    pin::pin,
    sync::{
        Arc, Once,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::OptionFuture};
use iroh::{
    Endpoint,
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
    quotas::{MAX_CALLS, MAX_INBOUND_BYTES, MAX_UNREAD_BYTES, MIN_RESERVE, MIN_RESERVE_BYTES},
    turns::Turns,
};
use crate::{
    admission::{
        Accounts, Admission, ClientGroup, Full, MAX_UNKNOWN_CONNECTIONS, PendingConnections,
        Permit, Quota, Quotas,
    },
    call::{GRACE, Peer, Shutdown, Standing},
    connection::Phase,
    link::{self, CallCount, CloseCode, Limits, Peaks, Services},
    peers::Presence,
    platform::{Instant, JoinSet, after, sleep, sleep_until, spawn, timeout},
    server::Router,
    status::OneLine,
};

/// Limits of a server on iroh. See [`Limits`] for the limits of each connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptConfig {
    /// Maximum number of open connections. A further connection waits for up to [2 seconds](PLACE_TIMEOUT) until another connection ends.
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

/// Serves a [`Router`] on an iroh endpoint. Prefer [`serve`](crate::serve) to start the server, with
/// [`iroh_with`](crate::setup::Serve::iroh_with) for these settings.
///
/// [`IrohServer::spawn`] serves on an endpoint of its own. To share an endpoint with other protocols, register the server as a handler of
/// iroh's router: `iroh::protocol::Router::builder(endpoint).accept(ALPN, server).spawn()`. The server sets the streams and windows of its
/// connections as calls need them. To let calls survive outages, create the endpoint with
/// [`transport_config`](super::transport_config).
#[derive(Clone)]
pub struct IrohServer(Arc<Inner>);

struct Inner {
    router: Arc<Router>,
    services: Services,
    others: Vec<Other>,
    config: AcceptConfig,
    max_silence: Option<Duration>,
    network: Option<NetworkConfig>,
    admission: Admission,
    /// Connections that wait for a place.
    waiting: Arc<PendingConnections>,
    peaks: Arc<Peaks>,
    handshakes: AtomicUsize,
    has_gauges: Once,
}

/// ALPN and handler of another protocol on the same endpoint.
type Other = (Vec<u8>, Box<dyn DynProtocolHandler>);

impl IrohServer {
    /// Creates a server with the default limits.
    #[must_use]
    pub fn new(router: Router) -> Self {
        Self::with_config(router, AcceptConfig::default())
    }

    /// Creates a server with the given limits.
    #[must_use]
    pub fn with_config(router: Router, config: AcceptConfig) -> Self {
        let admission = Admission::new(Quotas {
            connections: Quota::new(config.max_connections, MIN_RESERVE),
            calls: Quota::new(MAX_CALLS, MIN_RESERVE),
            inbound_bytes: Quota::new(MAX_INBOUND_BYTES, MIN_RESERVE_BYTES),
            unread_bytes: Quota::new(MAX_UNREAD_BYTES, MIN_RESERVE_BYTES),
        });
        let services = Services::new(router.services());
        let max_silence = router.max_silence;
        Self(Arc::new(Inner {
            router: Arc::new(router.with_shutdown(admission.shutdown())),
            services,
            admission,
            waiting: PendingConnections::new(config.max_handshakes),
            config,
            max_silence,
            network: None,
            others: Vec::new(),
            peaks: Arc::default(),
            handshakes: AtomicUsize::new(0),
            has_gauges: Once::new(),
        }))
    }

    /// Sets the maximum time for which a client may be silent. After this time its connection is closed, and its calls are cancelled. The
    /// default is 75 seconds, unless [`Router::max_silence`] sets another time.
    ///
    /// A client that was killed is detected within five seconds where this is possible. All other silent clients are given up
    /// only after this time, because they may be paused, or their network may return.
    ///
    /// A shorter time releases the resources of calls sooner, but cancels the calls of devices that need longer to change their network. A
    /// longer time must also be set on the clients. An endpoint without a `NetworkConfig` must allow it in its `max_idle_timeout`.
    ///
    /// # Panics
    /// Panics if the server was cloned.
    #[must_use]
    pub fn max_silence(mut self, max_silence: Duration) -> Self {
        let inner = Arc::get_mut(&mut self.0).expect("the server was not cloned");
        inner.max_silence = Some(max_silence);
        self
    }

    /// Sets the settings with which the endpoint was [created](NetworkConfig::endpoint). With
    /// [`spawn`](Self::spawn), far clients then get the windows and the congestion control that they need.
    ///
    /// # Panics
    /// Panics if the server was cloned.
    #[must_use]
    pub fn network(mut self, network: NetworkConfig) -> Self {
        let inner = Arc::get_mut(&mut self.0).expect("the server was not cloned");
        let timeout = network.liveness.map(|it| it.timeout);
        inner.max_silence = inner.max_silence.or(timeout);
        inner.network = Some(network);
        self
    }

    /// Sets the maximum number of calls in flight over all connections. Further calls are answered with `RESOURCE_EXHAUSTED`. The default
    /// is 262,144 ([`MAX_CALLS`]).
    ///
    /// # Panics
    /// Panics if the server was cloned.
    #[must_use]
    pub fn max_calls(mut self, max: usize) -> Self {
        self.quotas().calls = Quota::new(max, MIN_RESERVE);
        self
    }

    /// Sets the maximum number of bytes of large messages that have not arrived completely, over all connections. Calls that exceed it end
    /// with `RESOURCE_EXHAUSTED`. The default is 1000 MiB ([`MAX_INBOUND_BYTES`]).
    ///
    /// # Panics
    /// Panics if the server was cloned.
    #[must_use]
    pub fn max_inbound_bytes(mut self, max: usize) -> Self {
        self.quotas().inbound_bytes = Quota::new(max, MIN_RESERVE_BYTES);
        self
    }

    /// Sets the maximum number of bytes of responses that their clients do not read, over all connections. A response counts if its client
    /// has read nothing for one second. Requests that handlers do not read count from 48 MiB on each connection.
    /// Calls that exceed the limit are cancelled. The default is 1000 MiB ([`MAX_UNREAD_BYTES`]).
    ///
    /// # Panics
    /// Panics if the server was cloned.
    #[must_use]
    pub fn max_unread_bytes(mut self, max: usize) -> Self {
        self.quotas().unread_bytes = Quota::new(max, MIN_RESERVE_BYTES);
        self
    }

    fn quotas(&mut self) -> &mut Quotas {
        let inner = Arc::get_mut(&mut self.0).expect("the server was not cloned");
        &mut inner.admission.quotas
    }

    /// Adds another protocol that [`spawn`](Self::spawn) serves on the same endpoint, such as the protocol for blobs. The limits of this
    /// server on handshakes and connections also apply to the other protocol. All other limits are the responsibility of its handler. The
    /// handler is notified when the server is shut down.
    ///
    /// # Panics
    /// Panics if the server was cloned.
    #[must_use]
    pub fn beside(
        mut self,
        alpn: impl Into<Vec<u8>>,
        handler: impl Into<Box<dyn DynProtocolHandler>>,
    ) -> Self {
        let inner = Arc::get_mut(&mut self.0).expect("the server was not cloned");
        inner.others.push((alpn.into(), handler.into()));
        self
    }

    /// Serves on `endpoint` until [`ServerHandle::shutdown`] is called. Prefer [`Serve::endpoint`](crate::setup::Serve::endpoint).
    ///
    /// The endpoint must have no other protocols than those added by [`beside`](Self::beside).
    ///
    /// # Panics
    /// Panics if called outside of a tokio runtime.
    #[must_use]
    pub fn spawn(self, endpoint: Endpoint) -> ServerHandle {
        self.spawn_with(endpoint, None)
    }

    /// Same as [`spawn`](Self::spawn). `network` applies unless the server has settings of its own.
    pub(crate) fn spawn_with(
        mut self,
        endpoint: Endpoint,
        network: Option<NetworkConfig>,
    ) -> ServerHandle {
        self = self.or_network(network);
        self.add_gauges();
        let others = self.0.others.iter().map(|(alpn, _)| alpn.clone());
        let alpns: Vec<_> = std::iter::once(ALPN.to_vec()).chain(others).collect();
        endpoint.set_alpns(alpns.clone());
        let settings = self.0.network.clone().map(|mut network| {
            if let Some(limit) = self
                .0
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
                (self.0.max_silence > Some(ROAMING_TIMEOUT)).then(|| of(Distance::Near)),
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

    pub(crate) fn or_network(mut self, network: Option<NetworkConfig>) -> Self {
        let is_unset = Arc::get_mut(&mut self.0).is_some_and(|it| it.network.is_none());
        network
            .filter(|_| is_unset)
            .into_iter()
            .fold(self, Self::network)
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
        let Some((_place, accounts)) =
            Box::pin(self.place(ClientGroup::of(&key), &connection)).await
        else {
            return;
        };
        tracing::debug!(peer = %key, "a connection was opened");
        let (_open, served) = (self.0.admission.open(), self.served(&accounts));
        let link = connection
            .clone()
            .serving(served.limits.max_calls, self.0.max_silence)
            .kept_alive(
                self.0
                    .network
                    .as_ref()
                    .map_or(KEEP_ALIVE, NetworkConfig::keep_alive),
            );
        let Some(admitted) = Box::pin(served.admit(&link, self.shutdown_signal())).await else {
            return;
        };
        let session = admitted.0.session.clone();
        let stop = (accounts.standing == Some(Standing::Unknown)).then(watch::Sender::default);
        let drain = stop
            .as_ref()
            .map_or_else(|| self.shutdown_signal().0, watch::Sender::subscribe);
        let unwelcome = async {
            match &stop {
                Some(stop) => Box::pin(self.unknown(&connection, stop)).await,
                None => self.forgotten(&connection, &accounts).await,
            }
        };
        // The calls are dropped after the connection is closed, so that their streams are not reset before.
        let mut served = pin!(served.accepted(link.clone(), admitted, drain));
        select! {
            () = &mut served => {}
            () = unwelcome => session.close(&link.end_reason()),
        }
        tracing::debug!(peer = %key, "a connection ended");
    }

    /// Returns the services and limits for a server that this side has dialled.
    pub(super) fn offered_to(&self, key: &Peer) -> Served {
        self.served(&self.accounts(ClientGroup::of(key), key))
    }

    fn accounts(&self, group: ClientGroup, key: &Peer) -> Arc<Accounts> {
        self.0.admission.accounts(
            group,
            self.0.router.standing(key),
            self.0.config.max_calls_per_peer,
        )
    }

    fn served(&self, accounts: &Arc<Accounts>) -> Served {
        self.add_gauges();
        let (standing, mut limits) = (accounts.standing, self.0.config.connection);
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
            calls: Arc::new(CallCount::of(accounts)),
            peaks: Arc::clone(&self.0.peaks),
        }
    }

    pub(crate) fn router(&self) -> &Router {
        &self.0.router
    }

    /// Closes the connection of an unknown peer when it has had time to learn why its calls are denied.
    ///
    /// If the peer has gained a role meanwhile, its calls in flight continue. New calls move to another
    /// connection, because this one has the limits of a stranger.
    async fn unknown(&self, connection: &impl Quic, stop: &watch::Sender<Option<Instant>>) {
        let mut shutdown = self.shutdown_signal().0;
        if timeout(UNKNOWN_PEER_TIME, link::drain_begins(&mut shutdown))
            .await
            .is_err()
            && self.is_unknown(connection)
        {
            return dismiss(connection);
        }
        stop.send_replace(Some(after(Instant::now(), Duration::MAX)));
        sleep_until(link::drain_begins(&mut shutdown).await).await;
        connection.close(CloseCode::Shutdown, "the server shuts down");
    }

    /// Closes the connection of a peer that is not known any more, and has no calls in flight.
    async fn forgotten(&self, connection: &impl Quic, accounts: &Accounts) {
        if accounts.standing.is_none() {
            return std::future::pending().await;
        }
        loop {
            sleep(STANDING_INTERVAL).await;
            if self.is_unknown(connection) && accounts.in_flight() == 0 {
                return dismiss(connection);
            }
        }
    }

    fn is_unknown(&self, connection: &impl Quic) -> bool {
        self.0.router.standing(&connection.peer()) == Some(Standing::Unknown)
    }

    /// Shows the limits to inspection. The settings cannot be changed afterwards.
    pub(super) fn add_gauges(&self) {
        let Some(journal) = self.0.router.peers.as_ref().and_then(|it| it.journal()) else {
            return;
        };
        let this = Arc::downgrade(&self.0);
        let read = move || {
            let this = this.upgrade()?;
            let Inner {
                admission, config, ..
            } = &*this;
            let of_peer = admission
                .places
                .most(|it| matches!(it, ClientGroup::Identity(_)));
            let of_connection = this.router.peers.as_ref()?.most_calls("iroh");
            Some(vec![
                ("AcceptConfig::max_connections", admission.places.gauge()),
                (
                    "AcceptConfig::max_connections_per_peer",
                    (of_peer, config.max_connections_per_peer),
                ),
                (
                    "iroh::MAX_UNKNOWN_CONNECTIONS",
                    (admission.unknown_places.gauge().0, MAX_UNKNOWN_CONNECTIONS),
                ),
                (
                    "AcceptConfig::max_handshakes",
                    (this.handshakes.load(Relaxed), config.max_handshakes),
                ),
                ("IrohServer::max_calls", admission.quotas.calls.gauge()),
                (
                    "AcceptConfig::max_calls_per_peer",
                    (admission.most_calls(), config.max_calls_per_peer),
                ),
                (
                    "Limits::max_calls",
                    (of_connection, config.connection.max_calls as usize),
                ),
                (
                    "IrohServer::max_inbound_bytes",
                    admission.quotas.inbound_bytes.gauge(),
                ),
                (
                    "IrohServer::max_unread_bytes",
                    admission.quotas.unread_bytes.gauge(),
                ),
            ])
        };
        self.0.has_gauges.call_once(|| journal.add_gauges(read));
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
        let presence = Presence::new(key.clone(), "iroh", None, self.0.router.peers.as_ref());
        presence.session.lifecycle().enter(Phase::Ready);
        if let Some(activity) = presence.session.activity() {
            let link = connection.clone();
            activity.set_meter(move || link.traffic());
        }
        let served = tokio::select! {
            biased;
            why = presence.session.closed() => return connection.close_with(0, why.message()),
            served = self.0.others[at].1.accept(other) => served,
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
    ) -> Option<(Permit, Arc<Accounts>)> {
        let (peer, all) = (connection.peer(), self.0.config.max_connections);
        let max = match group {
            ClientGroup::OtherProtocol(_) => usize::MAX,
            _ => self.0.config.max_connections_per_peer,
        };
        let accounts = self.accounts(group.clone(), &peer);
        let evicted = async {
            let (waiting, evicted) = self.0.waiting.add(group.clone());
            waiting.mark_active();
            evicted.await
        };
        let full = tokio::select! {
            biased;
            () = self.shutdown_signal().begun() => None,
            place = self.0.admission.place(group.clone(), &accounts, max, PLACE_TIMEOUT) => match place {
                Ok(place) => return Some((place, accounts)),
                Err(full) => Some(full),
            },
            _ = connection.closed() => return None,
            _ = evicted => Some(Full::Server),
        };
        let reason = match full {
            None => "the server is shutting down".to_owned(),
            Some(Full::Unknown) => {
                dismiss(connection);
                self.0
                    .router
                    .refused(&peer, "iroh", &connection.end_reason());
                return None;
            }
            Some(_) if self.0.admission.places.taken(&group) >= max => format!(
                "the peer has as many connections as one peer may have: {max} (`AcceptConfig::max_connections_per_peer`)"
            ),
            Some(_) => format!(
                "the server has as many connections as it takes: {all} (`AcceptConfig::max_connections`)"
            ),
        };
        tracing::warn!(%peer, reason, "refused a connection");
        self.0.router.refused(&peer, "iroh", &reason);
        connection.close(
            full.map_or(CloseCode::Drained, |_| CloseCode::TooManyConnections),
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
pub const UNKNOWN_PEER_TIME: Duration = Duration::from_secs(2);

/// Interval in which the server checks whether the peer of an open connection is still known.
const STANDING_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of calls in flight of an unknown peer.
const UNKNOWN_PEER_CALLS: u32 = 16;

/// Maximum time for which a connection waits while the server or its peer is at the limit of connections.
pub const PLACE_TIMEOUT: Duration = Duration::from_secs(2);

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

    /// Returns the address with which clients dial this server.
    #[must_use]
    pub fn peer(&self) -> IrohPeer {
        self.endpoint.addr().into()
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
        for (_, handler) in &self.server.0.others {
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
        while handshakes.len() < server.0.config.max_handshakes.max(1)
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
        if server.0.others.is_empty() {
            return Ok((None, accepting.await?));
        }
        let alpn = accepting.alpn().await.map_err(AcceptError::from_err)?;
        let mut others = server.0.others.iter();
        match others.position(|(other, _)| *other == alpn) {
            Some(at) => {
                let connection = server.0.others[at].1.on_accepting(accepting).await?;
                Ok((Some(at), connection))
            }
            None => Ok((None, accepting.await?)),
        }
    };
    let connected: Result<(_, Connection), AcceptError> =
        match timeout(server.0.config.handshake_timeout, connected).await {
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
