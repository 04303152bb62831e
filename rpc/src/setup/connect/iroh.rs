//! [`IrohSettings`]: the key, the sockets and the offer of a client on iroh.

use std::{fmt, sync::Arc, time::Duration};

use super::address::{Ready, malformed};
use crate::{
    call::Channel,
    message::{Result, Status},
    platform::Process,
    server::Router,
    setup::endpoint::{Identity, Lookups, bind_client},
    transport::{
        Dial,
        iroh::{Endpoint, EndpointId, IrohConnector, IrohPeer, NetworkConfig, Offer, Reach},
        link::LivenessConfig,
    },
};

#[derive(Default)]
pub(super) struct IrohSettings {
    pub(super) identity: Identity,
    pub(super) reach: Option<Reach>,
    pub(super) network: Option<NetworkConfig>,
    pub(super) endpoint: Option<Endpoint>,
    pub(super) liveness: Option<LivenessConfig>,
    pub(super) server: Option<LocalServer>,
    pub(super) offers: Vec<Offer>,
    pub(super) lookups: Lookups,
}

impl IrohSettings {
    pub(super) fn check_offers(&self) -> Result<()> {
        if self.offers.len() > 1 {
            return Err(Status::invalid_argument(
                "a client has one offer: combine the services with `Router::new().add(..).add(..)`",
            ));
        }
        Ok(())
    }

    /// Parses a ticket or a key. A simulation finds every key.
    pub(super) fn parse(&self, target: &str, is_simulated: bool) -> Result<IrohPeer> {
        let peer: IrohPeer = target.parse().map_err(|_| malformed(target))?;
        if peer.address().is_empty() && !is_simulated && !self.finds_keys() {
            return Err(Status::invalid_argument(format!(
                "the key {peer} has no address; use the server's ticket, or name a way to find it: \
                 `.reach(Reach::Internet)` for the public lookup and relays of n0, \
                 `.reach(Reach::Relays(..))`, `.address_lookup(..)` or `.local_network()`"
            )));
        }
        Ok(peer)
    }

    /// Returns the liveness that the program has set. `max_silence` replaces its timeout.
    pub(super) fn liveness(&self, max_silence: Option<Duration>) -> Option<LivenessConfig> {
        let set = self.liveness.or_else(|| self.network.as_ref()?.liveness);
        max_silence
            .map(|timeout| LivenessConfig {
                timeout,
                ..set.unwrap_or_default()
            })
            .or(set)
    }

    /// Returns the channel of a server that calls itself.
    pub(super) fn in_memory(&self, peer: &IrohPeer) -> Option<Channel> {
        let (Some(server), None, Identity::New) = (&self.server, &self.endpoint, &self.identity)
        else {
            return None;
        };
        let offer = self.offers.first().map(|it| it.server.router());
        (server.key == peer.id()).then(|| (server.connect_to_self)(server, offer))
    }

    /// Returns sockets that can reach `peers`. `process` is the host that connects, in a simulation.
    pub(super) async fn dialler(
        &self,
        peers: &[&IrohPeer],
        liveness: Option<LivenessConfig>,
        process: Option<&Arc<Process>>,
    ) -> Result<Arc<dyn Dial>> {
        Ok(
            match (&self.server, &self.endpoint, &self.identity, &self.reach) {
                (Some(server), None, Identity::New, None)
                    if self.network.is_none() && self.lookups.is_empty() =>
                {
                    server.dialler.clone()
                }
                (Some(_), ..) => {
                    return Err(Status::invalid_argument(
                        "a server calls with its own key and relays; use `blixard_rpc::connect` to set others",
                    ));
                }
                (None, None, ..) if let Some(process) = process => {
                    simulated!(
                        process,
                        crate::transport::simulated::dialler(
                            Arc::clone(process),
                            self.identity.key()?.public(),
                            self.network.as_ref()
                        )
                    )
                }
                (None, Some(endpoint), Identity::New, None) => {
                    self.lookups.add_to(endpoint)?;
                    let connector = IrohConnector::new(endpoint.clone());
                    Arc::new(match self.network.clone() {
                        Some(network) => connector.network(network),
                        None => connector,
                    })
                }
                (None, Some(_), ..) => {
                    return Err(Status::invalid_argument(
                        "an existing endpoint has its own key and relays; remove `key`, `key_file` and `reach`",
                    ));
                }
                (None, None, identity, reach) => {
                    let mut network = self.network.clone().unwrap_or_default();
                    if let Some(reach) = reach {
                        network = network.reach(reach.clone());
                    } else if network.reach.is_none() {
                        network =
                            network.reach(Reach::of_all(peers.iter().map(|peer| peer.address())));
                    }
                    network.liveness = liveness;
                    let endpoint = bind_client(identity.key()?, &network, &self.lookups).await?;
                    Arc::new(IrohConnector::with_handle(endpoint).network(network))
                }
            },
        )
    }

    /// Returns whether the user has said how to find a key without an address.
    fn finds_keys(&self) -> bool {
        // An existing endpoint has its own lookups, and remembers its peers.
        self.server.is_some()
            || self.endpoint.is_some()
            || !self.lookups.is_empty()
            || self.reach.is_some()
            || self.network.iter().any(|network| network.reach.is_some())
    }
}

/// Server in this process whose endpoint makes the calls.
#[derive(Clone)]
pub(crate) struct LocalServer {
    pub(crate) key: EndpointId,
    pub(crate) services: Router,
    /// Opens a channel to `services`, with an optional offer. A pointer, so that the linker removes
    /// the transport in memory from programs without a server.
    pub(crate) connect_to_self: fn(&Self, Option<&Router>) -> Channel,
    /// Opens a channel of the server's pool.
    pub(crate) connect_to_peer: Arc<dyn Fn(IrohPeer) -> (Channel, Ready) + Send + Sync>,
    pub(crate) dialler: Arc<dyn Dial>,
}

impl fmt::Debug for LocalServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LocalServer").field(&self.key).finish()
    }
}
