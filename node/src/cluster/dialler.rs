//! [`Dialler`]: connects to the other members of the cluster.

use std::{fmt, time::Duration};

use blixard_raft_transport::{Network, Transport, TransportConfig};
use blixard_rpc::{
    Channel, NetworkConfig, Pool, Result, Status,
    runner::{self, DualChannel, DualConfig, Migration, MigrationStrategy},
    transport::{
        grpc::{ClientTls, GrpcConnector},
        iroh::{ALPN, Endpoint, EndpointAddr, IrohConnector},
    },
};
use tokio::time::timeout;

use crate::{
    Failure,
    config::{MemberSettings, NodeConfig},
};

/// Connectors for calls to other members, over iroh, gRPC or both.
#[derive(Clone)]
pub struct Dialler {
    iroh: Option<(IrohConnector, Pool<IrohConnector>)>,
    grpc: Option<(GrpcConnector, Pool<GrpcConnector>)>,
    preference: Migration,
    endpoint: Option<Endpoint>,
    network: NetworkConfig,
    dual: DualConfig,
}

impl Dialler {
    /// Creates the connectors with the keys and certificates of a node. `endpoint` has the settings of `config`.
    ///
    /// # Errors
    ///
    /// Returns an error if a certificate or its key is invalid.
    pub fn new(config: &NodeConfig, endpoint: Option<&Endpoint>) -> Result<Self, Failure> {
        let network = &config.server.network;
        let iroh =
            endpoint.map(|endpoint| IrohConnector::new(endpoint.clone()).network(network.clone()));
        let mut grpc = None;
        if let Some(tls) = config.server.tls()
            && let Some(authorities) = &tls.client_authorities_file
        {
            let client = ClientTls::authorities_file(authorities)?;
            // A renewed certificate or authority is used without a restart.
            let client = client.certificate_files(&tls.certificate_file, &tls.key_file)?;
            // Members call each other directly, also on a host that has a proxy for the internet.
            let connector = GrpcConnector::new().tls(client).without_proxy();
            grpc = Some(match network.max_silence() {
                Some(limit) => connector.max_silence(limit),
                None => connector,
            });
        }
        Ok(Self {
            iroh: iroh.map(|it| (it.clone(), Pool::new(it))),
            grpc: grpc.map(|it| (it.clone(), Pool::new(it))),
            preference: Migration::default(),
            endpoint: endpoint.cloned(),
            network: network.clone(),
            dual: config.server.dual,
        })
    }

    /// Creates the transport for Raft messages.
    ///
    /// # Errors
    ///
    /// Returns an error if a setting or the address of a member is invalid.
    pub fn transport(&self, config: &NodeConfig) -> Result<Transport, Failure> {
        let mut network = Network::new().dual(self.dual);
        if let Some((iroh, _)) = &self.iroh {
            network = network.iroh(iroh.clone());
        }
        if let Some((grpc, _)) = &self.grpc {
            network = network.grpc(grpc.clone());
        }
        let mut to = TransportConfig::new(config.raft.cluster.clone(), config.node.id);
        to.mode = config.carry();
        to.election_timeout = Duration::from_millis(config.raft.election_timeout_ms);
        to.snapshot.directory = config.node.data.join("incoming");
        let transport = Transport::new(to, network)?;
        for member in &config.members {
            transport.set_member(member.member()?)?;
        }
        Ok(transport)
    }

    /// Sets the transport that all channels try first for each service.
    pub(crate) fn prefer(&self, strategy: MigrationStrategy) {
        self.preference.set(strategy);
    }

    pub(crate) const fn has(&self, transport: runner::Transport) -> bool {
        match transport {
            runner::Transport::Iroh => self.iroh.is_some(),
            runner::Transport::Grpc => self.grpc.is_some(),
        }
    }

    /// Opens a connection over iroh and drops it, so that a member learns the address of this node.
    ///
    /// iroh sends handshakes only on the path that it has selected for a peer, and selects again only
    /// when a connection or a path is added. Otherwise it can keep the address of an earlier process.
    pub(crate) async fn announce(&self, member: &MemberSettings) {
        if let Some(((connector, _), peer)) = self.iroh.as_ref().zip(member.iroh_peer()) {
            let _ = connector.dial(peer).await;
        }
    }

    /// Checks that a member, which may be this node, proves its key at its address for iroh. With
    /// relays, that address is only a hint.
    ///
    /// The endpoint of the node cannot dial itself, and would also use other paths that it knows.
    pub(crate) async fn check_iroh_address(
        &self,
        member: &MemberSettings,
        within: Duration,
    ) -> Result<()> {
        let has_relay = self
            .endpoint
            .as_ref()
            .is_some_and(|it| self.network.address(it).relay_urls().next().is_some());
        let Some(address) = member.iroh.filter(|_| !has_relay) else {
            return Ok(());
        };
        let endpoint = NetworkConfig::new().endpoint().bind().await;
        let endpoint = endpoint.map_err(|error| Status::internal(error.to_string()))?;
        let peer = EndpointAddr::new(member.key).with_ip_addr(address);
        let is_proved = matches!(
            timeout(within, endpoint.connect(peer, ALPN)).await,
            Ok(Ok(_))
        );
        endpoint.close().await;
        is_proved
            .then_some(())
            .ok_or_else(|| Status::unavailable(format!("no node with its key at {address}")))
    }

    /// Returns a channel that uses only one transport.
    pub(crate) fn connect_over(
        &self,
        member: &MemberSettings,
        transport: runner::Transport,
    ) -> Result<Channel> {
        let mut member = member.clone();
        match transport {
            runner::Transport::Iroh => member.grpc = None,
            runner::Transport::Grpc => member.iroh = None,
        }
        self.connect(&member)
    }

    /// Returns a channel to a member. If both transports are available, the channel follows the migration of a service.
    ///
    /// # Errors
    ///
    /// Returns an error if this node and the member have no transport in common.
    pub fn connect(&self, member: &MemberSettings) -> Result<Channel> {
        let iroh = self.iroh.as_ref().zip(member.iroh_peer());
        let iroh = iroh.map(|((_, pool), peer)| pool.channel(peer));
        let grpc = self.grpc.as_ref().zip(member.grpc_peer()?);
        let grpc = grpc.map(|((_, pool), peer)| pool.channel(peer));
        match (iroh, grpc) {
            (Some(iroh), Some(grpc)) => Ok(Channel::new(DualChannel::with_config(
                iroh,
                grpc,
                self.dual,
                self.preference.clone(),
            ))),
            (Some(iroh), None) => Ok(Channel::new(iroh)),
            (None, Some(grpc)) => Ok(Channel::new(grpc)),
            (None, None) => Err(Status::failed_precondition(format!(
                "node {} has no address for a transport that this node uses",
                member.id
            ))),
        }
    }
}

impl fmt::Debug for Dialler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialler")
            .field("iroh", &self.iroh.is_some())
            .field("grpc", &self.grpc.is_some())
            .finish_non_exhaustive()
    }
}
