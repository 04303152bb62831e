//! The client side: dials a peer by its key, address or ticket.

use std::{net::SocketAddr, time::Duration};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use iroh::{
    Endpoint, EndpointAddr, RelayUrl,
    endpoint::{ConnectError, ConnectOptions, VarInt},
};

use super::{
    accept::IrohServer,
    config::{FAR_ALPN, KEEP_ALIVE, PATIENT_ALPN, ROAMING_TIMEOUT},
    congestion::Distance,
    duplex::Terms,
    error::{explain_dial, is_refusal, is_violation},
    handle::{Dial, EndpointHandle},
    link::IrohLink,
    network::{NO_RELAY, NetworkConfig},
    peer::IrohPeer,
    port::{PROBES, is_closed, is_local, is_own, is_refused},
    quic::Quic as _,
    relays::is_rejection,
};
use crate::{
    call::Connect,
    message::{Result, Status},
    platform::{Instant, sleep, text::no_answer, timeout},
    transport::link::{CloseCode, Connection, Credential, LivenessConfig},
};

/// Default time for dialling a peer. It is extended if the connection to a relay takes long.
///
/// A pool dials for up to 20 seconds, so that its first call survives an outage. It gives up after this
/// time if the relays reject it, or if the peer's port is closed and no relay works. A client that
/// offers services dials for twice this time.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which a pool dials a silent peer: `MIN_CONNECT_TIMEOUT` of gRPC's connection back-off.
pub(super) const OUTAGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Round trip from which a connection is far. The window of a near stream allows 400 Mbit/s here.
const FAR_ROUND_TRIP: Duration = Duration::from_millis(10);

/// Time by which the keep-alive of a quiet client precedes that of its server. Each packet restarts the
/// timers of both sides, so equal intervals would let both send one.
const KEEP_ALIVE_LEAD: Duration = Duration::from_millis(100);

/// Connection to a peer over iroh.
pub type IrohConnection = Connection<IrohLink>;

/// Dials peers from an iroh endpoint. Prefer [`connect`](crate::connect), unless you need a single connection or your own pool.
#[derive(Clone, Debug)]
pub struct IrohConnector {
    endpoint: EndpointHandle,
    timeout: Option<Duration>,
    liveness: LivenessConfig,
    /// `None` if the endpoint may have QUIC settings of its own, which must stay in effect.
    network: Option<NetworkConfig>,
    offer: Option<Offer>,
}

impl IrohConnector {
    /// Creates a connector for `endpoint`. The endpoint may also serve, and may use other protocols.
    #[must_use]
    pub fn new(endpoint: Endpoint) -> Self {
        Self::with_handle(EndpointHandle::borrowed(endpoint))
    }

    pub(crate) fn with_handle(endpoint: EndpointHandle) -> Self {
        Self {
            endpoint,
            timeout: None,
            network: None,
            offer: None,
            liveness: LivenessConfig::default(),
        }
    }

    /// Sets the maximum time for dialling a peer. The default is 5 seconds, but a pool dials a silent peer for up to 20 seconds unless
    /// this limit is set. [`CONNECT_TIMEOUT`] has the details.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how quickly a peer that does not answer is regarded as dead. The default is an interval of 1 second and a timeout of 75
    /// seconds.
    #[must_use]
    pub fn liveness(mut self, liveness: LivenessConfig) -> Self {
        self.liveness = liveness;
        self
    }

    /// Sets the settings with which the endpoint was [created](NetworkConfig::endpoint). The connector
    /// then adapts each connection to the distance of its peer, and names the fault of a relay.
    #[must_use]
    pub fn network(mut self, network: NetworkConfig) -> Self {
        self.liveness = network.liveness.unwrap_or(self.liveness);
        self.network = Some(network);
        self
    }

    /// Lets the peers that this connector dials call the services of `server`, within its limits on
    /// calls and memory. When a connection is dropped, their calls have five seconds to complete.
    #[must_use]
    pub fn offer(self, server: IrohServer) -> Self {
        self.with_offer(Offer::new(server))
    }

    pub(crate) fn with_offer(mut self, offer: Offer) -> Self {
        self.offer = Some(offer);
        self
    }

    /// Dials a peer and returns the connection. The connection is not re-established when it ends.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` with the reason if the peer cannot be reached.
    pub async fn dial(&self, peer: impl Into<IrohPeer>) -> Result<IrohConnection> {
        self.attempt(&peer.into(), Duration::ZERO).await
    }

    /// Dials a peer, and waits for the end of an outage of up to this length.
    async fn attempt(&self, peer: &IrohPeer, outage: Duration) -> Result<IrohConnection> {
        let address = peer.address();
        if self.endpoint.is_orphaned() {
            return Err(Status::failed_precondition(
                "the runtime on which the channel was connected has ended: keep that runtime, or \
                 use `connect(..).blocking()` in a synchronous program",
            ));
        }
        let unreachable = |why| {
            Status::unavailable(format!("cannot reach {}: {why}", address.id)).with_not_accepted()
        };
        let address = &self.network.iter().fold(address.clone(), |it, network| {
            network.without_known_tokens(it)
        });
        let mut relays: Vec<_> = address.relay_urls().cloned().collect();
        if relays.is_empty() {
            relays.extend(self.network.iter().flat_map(|it| it.relays().to_vec()));
        }
        let is_direct = relays.is_empty() && !address.is_empty();
        if self.network.as_ref().is_some_and(|it| it.is_relay_only) && is_direct {
            return Err(unreachable(NO_RELAY.to_owned()));
        }
        // QUIC repeats a handshake at ever longer intervals. Further handshakes keep the gaps at two
        // seconds. They are on the heap, because the task of a pooled connection would keep their memory.
        let delays = (0..).map(|number| CONNECT_TIMEOUT * number);
        let mut opened: FuturesUnordered<_> = delays
            .take_while(|delay| delay.is_zero() || *delay < outage)
            .map(async |delay| {
                if !delay.is_zero() {
                    sleep(delay).await;
                }
                Box::pin(self.open(address, is_direct)).await
            })
            .collect();
        let link = tokio::select! {
            biased;
            Some(link) = opened.next() => {
                link.map_err(|error| unreachable(explain_dial(&error)).with_explained_source(error))?
            }
            why = Box::pin(self.expired(address, &relays, outage)) => return Err(unreachable(why)),
        };
        drop(opened);
        // The handshake has proved that the other side has the key of the ticket.
        let credential = Credential::new(&link, peer.secret).await;
        let Some(offer) = &self.offer else {
            return Ok(Connection::presenting(link, self.liveness, credential));
        };
        let connection = (offer.serve)(offer, (link, credential), self.liveness);
        // The offer must be the first frame that the server reads.
        connection.hello().await?;
        Ok(connection)
    }

    /// Opens a connection with the settings for the distance of the peer.
    ///
    /// The window of a stream is fixed in the handshake, before the round trip is known. A peer with
    /// a private address is usually near. If it is not, as over a VPN, it is dialled again.
    async fn open(
        &self,
        address: &EndpointAddr,
        is_direct: bool,
    ) -> Result<IrohLink, ConnectError> {
        let link = |connection, distance| {
            IrohLink::dialled(
                connection,
                self.endpoint.clone(),
                is_direct,
                self.settings(distance),
            )
            .kept_alive(self.liveness.keep_alive())
        };
        if let Some((connection, distance)) = self.endpoint.take_successor(address.id) {
            return Ok(link(connection, distance));
        }
        let dial = async |distance| loop {
            match self
                .endpoint
                .dial(address.clone(), &self.settings(distance))
                .await
            {
                Err(error) if self.offer.is_some() && is_refusal(&error) => {}
                result => break result,
            }
        };
        let is_private = |it: &SocketAddr| is_local(it.ip()) || is_own(*it);
        let adapts = self.network.is_some();
        if !adapts || is_direct && address.ip_addrs().any(is_private) {
            // On the same machine, a slow handshake only shows that the machine is busy.
            let is_far = |(to, round_trip)| round_trip >= FAR_ROUND_TRIP && !is_own(to);
            match dial(Distance::Near).await {
                Ok(near) if adapts && IrohLink::direct_path(&near).is_some_and(is_far) => {
                    near.close(VarInt::from_u32(CloseCode::Done as u32), b"far");
                }
                // iroh resumes the TLS session of an earlier connection. If that connection was far,
                // the smaller windows violate RFC 9000, section 7.4.1.
                Err(error) if is_violation(&error) => {}
                near => return near.map(|it| link(it, Distance::Near)),
            }
        }
        Ok(link(dial(Distance::Far).await?, Distance::Far))
    }

    fn settings(&self, distance: Distance) -> Dial {
        let (is_far, keep_alive) = (
            matches!(distance, Distance::Far),
            self.liveness.keep_alive(),
        );
        let is_patient = self.offer.is_some();
        let alpns = [
            is_far.then_some(FAR_ALPN),
            is_patient.then_some(PATIENT_ALPN),
        ];
        let options = ConnectOptions::new()
            .with_additional_alpns(alpns.into_iter().flatten().map(Vec::from).collect());
        let options = match self.network.as_ref().filter(|_| {
            is_far || keep_alive > KEEP_ALIVE || self.liveness.timeout > ROAMING_TIMEOUT
        }) {
            Some(network) => options.with_transport_config(
                network
                    .clone()
                    .liveness(self.liveness)
                    .transport(distance, KEEP_ALIVE.max(keep_alive - KEEP_ALIVE_LEAD)),
            ),
            None => options,
        };
        Dial {
            distance,
            options,
            is_patient,
        }
    }

    /// Resolves to the reason when the time for dialling has passed.
    ///
    /// iroh reports neither a closed port nor a relay that fails. If the peer does not answer soon,
    /// this function therefore checks both itself. Silence without a known cause may be an outage.
    async fn expired(&self, peer: &EndpointAddr, relays: &[RelayUrl], outage: Duration) -> String {
        let default = CONNECT_TIMEOUT * if self.offer.is_some() { 2 } else { 1 };
        let (began, mut limit) = (Instant::now(), self.timeout.unwrap_or(default));
        let may_wait = self.timeout.is_none() && outage > limit;
        sleep(limit / 4).await;
        let ports = peer.ip_addrs().filter(|_| may_wait).take(MAX_CHECKS);
        // An established TCP connection would outlast the reports of a firewall.
        let known = self.endpoint.current().remote_info(peer.id).await;
        let is_connected = known.is_some_and(|it| {
            it.addrs()
                .any(|it| matches!(it.usage(), iroh::endpoint::TransportAddrUsage::Active))
        });
        let is_gone = |port| async move {
            if is_connected {
                is_closed(port, PROBES).await
            } else {
                is_refused(port).await
            }
        };
        let left = self.timeout.map_or(Duration::MAX, |_| limit - limit / 4);
        let (relays, ports) = tokio::join!(
            timeout(left, self.check(relays)),
            join_all(ports.copied().map(is_gone))
        );
        let relays = relays.unwrap_or_default();
        let faults = || relays.iter().map(|(_, checked)| checked.as_ref().err());
        let is_rejected = !relays.is_empty() && faults().all(|it| it.is_some_and(is_rejection));
        let is_down =
            !ports.is_empty() && !ports.contains(&false) && faults().all(|it| it.is_some());
        let mut time = limit;
        if may_wait && !is_rejected && !is_down {
            // Ends before the default limit of a pool, whose message would not name the relays.
            (limit, time) = (outage, outage - outage / 100);
        }
        let mut problems = Vec::new();
        for (took, checked) in relays {
            match checked {
                // The handshake through a relay takes about as long as the connection to it.
                Ok(()) if self.timeout.is_none() => time = time.max(CONNECT_TIMEOUT / 4 + took * 2),
                Ok(()) => {}
                Err(status) => problems.push(status.message().to_owned()),
            }
        }
        sleep(time.saturating_sub(began.elapsed())).await;
        if self.endpoint.is_deferred_by(peer.id) {
            return "it is busy with other new connections, and has deferred this one".to_owned();
        }
        if problems.is_empty() {
            return no_answer(limit);
        }
        problems.join("; ")
    }

    /// Connects to the relays, and returns the duration and the result of each attempt.
    async fn check(&self, relays: &[RelayUrl]) -> Vec<(Duration, Result<()>)> {
        let Some(network) = &self.network else {
            return Vec::new();
        };
        let began = Instant::now();
        let checks = relays.iter().take(MAX_CHECKS).map(async |relay| {
            let checked = network.check_relay(&self.endpoint.current(), relay).await;
            (began.elapsed(), checked)
        });
        join_all(checks).await
    }
}

/// Maximum number of the relays, and of the addresses, in one ticket that a slow attempt checks.
const MAX_CHECKS: usize = 8;

impl Connect for IrohConnector {
    type Peer = IrohPeer;
    type Connection = IrohConnection;

    async fn connect(&self, peer: &IrohPeer) -> Result<IrohConnection> {
        // Clients with an offer all dial when their server restarts, and try again on their own. Further
        // handshakes and checks of the port would overwhelm that server.
        let outage = match self.offer {
            Some(_) => Duration::ZERO,
            None => OUTAGE_TIMEOUT.min(self.liveness.timeout),
        };
        self.attempt(peer, outage).await
    }

    async fn closed(connection: &IrohConnection) -> Status {
        connection.unfit().await
    }

    fn stays_connected(&self) -> bool {
        self.offer.is_some()
    }

    fn max_calls(connection: &IrohConnection) -> usize {
        connection.max_calls()
    }

    fn is_silent(connection: &IrohConnection) -> bool {
        connection.is_silent()
    }
}

/// Services that a client offers to the peers that it dials.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    pub(crate) server: IrohServer,
    pub(crate) terms: Terms,
    /// A pointer, so that the linker removes the server from clients that offer nothing.
    serve: fn(&Self, Dialled, LivenessConfig) -> IrohConnection,
}

type Dialled = (IrohLink, Option<Box<Credential<IrohLink>>>);

impl Offer {
    pub(crate) fn new(server: IrohServer) -> Self {
        Self {
            server,
            terms: Terms::default(),
            serve: |offer, link, liveness| {
                let peer = link.0.connection().remote_id();
                offer
                    .server
                    .offered_to(&peer.into())
                    .dialled(link, liveness, &offer.terms)
            },
        }
    }
}
