//! The client side: dials a peer by its key, address or ticket.

use std::{fmt, str::FromStr, time::Duration};

use futures_util::future::join_all;
use iroh::{
    Endpoint, EndpointAddr, EndpointId, RelayUrl,
    endpoint::{ConnectError, ConnectOptions, VarInt},
};
use iroh_tickets::endpoint::EndpointTicket;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    config::{ALPN, FAR_ALPN},
    congestion::Distance,
    error::explain_dial,
    handle::EndpointHandle,
    link::IrohLink,
    network::NetworkConfig,
    port::{is_local, is_own},
};
use crate::{
    dispatch::Connect,
    explain::no_answer,
    link::{CloseCode, Connection, LivenessConfig},
    status::{Result, Status},
};

/// Default time for dialling a peer. It is extended if the connection to a relay takes long.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Round trip from which a connection is far. The window of a near stream allows 400 Mbit/s here.
const FAR_ROUND_TRIP: Duration = Duration::from_millis(10);

/// Connection to a peer over iroh.
pub type IrohConnection = Connection<IrohLink>;

/// Dials peers from an iroh endpoint.
#[derive(Clone, Debug)]
pub struct IrohConnector {
    endpoint: EndpointHandle,
    timeout: Option<Duration>,
    liveness: LivenessConfig,
    /// `None` if the endpoint may have QUIC settings of its own, which must stay in effect.
    network: Option<NetworkConfig>,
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
            liveness: LivenessConfig::default(),
        }
    }

    /// Sets the maximum time for dialling a peer. The default is [`CONNECT_TIMEOUT`].
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how quickly a peer that does not answer is regarded as dead.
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

    /// Dials a peer and returns the connection. The connection is not re-established when it ends.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` with the reason if the peer cannot be reached.
    pub async fn dial(&self, peer: impl Into<IrohPeer>) -> Result<IrohConnection> {
        let IrohPeer(address) = peer.into();
        let unreachable = |why| {
            Status::unavailable(format!("cannot reach {}: {why}", address.id)).with_not_accepted()
        };
        let mut relays: Vec<_> = address.relay_urls().cloned().collect();
        if relays.is_empty() {
            relays.extend(self.network.iter().flat_map(|it| it.relays().to_vec()));
        }
        // Boxed, because the task of a pooled connection would keep their memory.
        let opened = Box::pin(self.open(&address, relays.is_empty() && !address.is_empty()));
        tokio::select! {
            biased;
            link = opened => match link {
                Ok(link) => Ok(Connection::new(link, self.liveness)),
                Err(error) => Err(unreachable(explain_dial(&error)).with_explained_source(error)),
            },
            why = Box::pin(self.expired(&relays)) => Err(unreachable(why)),
        }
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
        let link = |connection| IrohLink::dialled(connection, self.endpoint.clone(), is_direct);
        let Some(network) = &self.network else {
            return Ok(link(self.endpoint.connect(address.clone(), ALPN).await?));
        };
        if is_direct
            && address
                .ip_addrs()
                .any(|it| is_local(it.ip()) || is_own(*it))
        {
            let near = self.endpoint.connect(address.clone(), ALPN).await?;
            // On the same machine, a slow handshake only shows that the machine is busy.
            let is_far = IrohLink::direct_path(&near)
                .is_some_and(|(to, round_trip)| round_trip >= FAR_ROUND_TRIP && !is_own(to));
            if !is_far {
                return Ok(link(near));
            }
            near.close(VarInt::from_u32(CloseCode::Done as u32), b"far");
        }
        let options = ConnectOptions::new()
            .with_transport_config(network.transport(Distance::Far))
            .with_additional_alpns(vec![FAR_ALPN.to_vec()]);
        let far = self
            .endpoint
            .connect_with_opts(address.clone(), ALPN, options);
        Ok(link(far.await?.await?).far())
    }

    /// Resolves to the reason when the time for dialling has passed.
    ///
    /// A connection to a relay takes several round trips, and iroh does not report its failure. If
    /// the peer does not answer soon, this function therefore connects to the relays itself. That
    /// shows their faults, and how much more time the peer needs.
    async fn expired(&self, relays: &[RelayUrl]) -> String {
        let (began, limit) = (Instant::now(), self.timeout.unwrap_or(CONNECT_TIMEOUT));
        let mut until = began.checked_add(limit);
        let mut problems = Vec::new();
        if let Some(network) = self.network.as_ref().filter(|_| !relays.is_empty()) {
            sleep(limit / 4).await;
            let checks = relays.iter().take(MAX_CHECKED_RELAYS).map(async |relay| {
                let began = Instant::now();
                let checked = network.check_relay(&self.endpoint, relay).await;
                checked.map(|()| Instant::now() + began.elapsed())
            });
            let left = self.timeout.map_or(Duration::MAX, |_| limit - limit / 4);
            for checked in timeout(left, join_all(checks)).await.unwrap_or_default() {
                match checked {
                    Ok(needed) if self.timeout.is_none() => until = until.max(Some(needed)),
                    Ok(_) => {}
                    Err(status) => problems.push(status.message().to_owned()),
                }
            }
        }
        match until {
            Some(until) => sleep_until(until).await,
            None => std::future::pending().await,
        }
        if problems.is_empty() {
            return no_answer(limit);
        }
        problems.join("; ")
    }
}

/// Maximum number of relays of one ticket that a slow attempt checks.
const MAX_CHECKED_RELAYS: usize = 8;

impl Connect for IrohConnector {
    type Peer = IrohPeer;
    type Connection = IrohConnection;

    async fn connect(&self, peer: &IrohPeer) -> Result<IrohConnection> {
        self.dial(peer.clone()).await
    }

    async fn closed(connection: &IrohConnection) -> Status {
        connection.unfit().await
    }
}

/// Address of a peer: its key, optionally with network addresses. The key alone is sufficient if an address lookup knows the peer.
///
/// Can be parsed from the text of a key (`EndpointId`) or of a ticket.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct IrohPeer(EndpointAddr);

impl IrohPeer {
    /// Returns the key of the peer.
    #[must_use]
    pub fn id(&self) -> EndpointId {
        self.0.id
    }

    /// Returns the key and the known addresses of the peer.
    #[must_use]
    pub fn address(&self) -> &EndpointAddr {
        &self.0
    }

    /// Returns a ticket, which contains the key and the addresses. Other processes can dial the peer with it.
    #[must_use]
    pub fn ticket(&self) -> String {
        EndpointTicket::new(self.0.clone()).to_string()
    }
}

impl From<EndpointId> for IrohPeer {
    fn from(id: EndpointId) -> Self {
        Self(id.into())
    }
}

impl From<EndpointAddr> for IrohPeer {
    fn from(address: EndpointAddr) -> Self {
        Self(address)
    }
}

impl From<EndpointTicket> for IrohPeer {
    fn from(ticket: EndpointTicket) -> Self {
        Self(ticket.endpoint_addr().clone())
    }
}

impl FromStr for IrohPeer {
    type Err = Status;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        if let Ok(id) = text.parse::<EndpointId>() {
            return Ok(id.into());
        }
        text.parse::<EndpointTicket>()
            .map(Self::from)
            .map_err(|error| {
                Status::invalid_argument(format!(
                    "{text:?} is neither a key nor a ticket of an endpoint"
                ))
                .with_source(error)
            })
    }
}

impl fmt::Debug for IrohPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for IrohPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.id.fmt(f)
    }
}
