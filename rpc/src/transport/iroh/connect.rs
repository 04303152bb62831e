//! The client side: dials a peer by its key, address or ticket.

use std::{fmt, str::FromStr, time::Duration};

use iroh::{Endpoint, EndpointAddr, EndpointId};
use iroh_tickets::endpoint::EndpointTicket;

use super::{ALPN, error::explain_dial, handle::EndpointHandle, link::IrohLink};
use crate::{
    dispatch::Connect,
    explain::no_answer,
    link::{Connection, LivenessConfig},
    status::{Result, Status},
};

/// Maximum time for dialling a peer. iroh itself gives up after 30 seconds.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Connection to a peer over iroh.
pub type IrohConnection = Connection<IrohLink>;

/// Dials peers from an iroh endpoint.
#[derive(Clone, Debug)]
pub struct IrohConnector {
    endpoint: EndpointHandle,
    timeout: Duration,
    liveness: LivenessConfig,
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
            timeout: CONNECT_TIMEOUT,
            liveness: LivenessConfig::default(),
        }
    }

    /// Sets the maximum time for dialling a peer. The default is [`CONNECT_TIMEOUT`].
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets how quickly a peer that does not answer is regarded as dead.
    #[must_use]
    pub fn liveness(mut self, liveness: LivenessConfig) -> Self {
        self.liveness = liveness;
        self
    }

    /// Dials a peer and returns the connection. The connection is not re-established when it ends.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` with the reason if the peer cannot be reached.
    pub async fn dial(&self, peer: impl Into<IrohPeer>) -> Result<IrohConnection> {
        let IrohPeer(address) = peer.into();
        let id = address.id;
        let dialled =
            tokio::time::timeout(self.timeout, self.endpoint.connect(address, ALPN)).await;
        match dialled {
            Ok(Ok(connection)) => Ok(Connection::new(
                IrohLink::dialled(connection, self.endpoint.clone()),
                self.liveness,
            )),
            Ok(Err(error)) => Err(Status::unavailable(format!(
                "cannot reach {id}: {}",
                explain_dial(&error)
            ))
            .with_explained_source(error)
            .with_not_accepted()),
            Err(_) => Err(Status::unavailable(format!(
                "cannot reach {id}: {}",
                no_answer(self.timeout)
            ))
            .with_not_accepted()),
        }
    }
}

impl Connect for IrohConnector {
    type Peer = IrohPeer;
    type Connection = IrohConnection;

    async fn connect(&self, peer: &IrohPeer) -> Result<IrohConnection> {
        self.dial(peer.clone()).await
    }

    async fn closed(connection: &IrohConnection) -> Status {
        connection.retired().await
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
