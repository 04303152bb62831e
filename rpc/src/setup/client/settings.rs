//! [`Settings`] of a client, and the connectors that follow from them.

use std::fmt;
#[cfg(any(feature = "iroh", feature = "testing"))]
use std::sync::Arc;

#[cfg(feature = "testing")]
use crate::platform::simulated::Process;
use crate::size_limits::SizeLimits;
#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::ClientTls;
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcConnector, GrpcPeer, LocalTarget};
#[cfg(all(feature = "iroh", feature = "testing"))]
use crate::transport::iroh::SimulatedConnector;
use crate::{
    call::Hook,
    dispatch::{BoxFuture, Channel},
    pool::{Hooks, PoolConfig},
    runner::Prefer,
    status::{Result, Status},
};
#[cfg(feature = "iroh")]
use crate::{
    link::LivenessConfig,
    server::Router,
    setup::endpoint::{Identity, Lookups, bind_client},
    transport::Dial,
    transport::iroh::{Endpoint, EndpointId, IrohConnector, IrohPeer, NetworkConfig, Offer, Reach},
};

/// The part of `Connecting` that does not depend on the client.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) targets: Vec<String>,
    pub(super) other: Option<Fallback>,
    pub(super) is_lazy: bool,
    pub(super) sizes: SizeLimits,
    pub(super) max_silence: Option<std::time::Duration>,
    pub(super) layers: super::layers::Layers,
    pub(super) pool: Option<PoolConfig>,
    pub(super) login: Option<Hook<Channel>>,
    /// The host that connects, in a simulation.
    #[cfg(feature = "testing")]
    pub(super) process: Option<Arc<Process>>,
    #[cfg(feature = "iroh")]
    pub(super) identity: Identity,
    #[cfg(feature = "iroh")]
    pub(super) reach: Option<Reach>,
    #[cfg(feature = "iroh")]
    pub(super) network: Option<NetworkConfig>,
    #[cfg(feature = "iroh")]
    pub(super) endpoint: Option<Endpoint>,
    #[cfg(feature = "iroh")]
    pub(super) liveness: Option<LivenessConfig>,
    #[cfg(feature = "iroh")]
    pub(super) server: Option<LocalServer>,
    #[cfg(feature = "iroh")]
    pub(super) offers: Vec<Offer>,
    #[cfg(feature = "iroh")]
    pub(super) lookups: Lookups,
    #[cfg(feature = "grpc")]
    pub(super) grpc: Option<GrpcConnector>,
    /// A child process or a byte stream. The target is then only its name.
    #[cfg(feature = "grpc")]
    pub(super) stream: Option<LocalTarget>,
    #[cfg(feature = "grpc-tls")]
    pub(super) tls: Option<ClientTls>,
}

/// Shows no ticket, and no password of a URL.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let other = self.other.iter().map(|other| &other.target);
        // Any other text can be a part of a damaged ticket.
        let targets = self.targets.iter().chain(other).map(|target| {
            self.parse(target)
                .map_or_else(|_| "..".to_owned(), |address| format!("{address:?}"))
        });
        f.debug_struct("Settings")
            .field("targets", &Vec::from_iter(targets))
            .field("is_lazy", &self.is_lazy)
            .finish_non_exhaustive()
    }
}

/// The same server on the other transport.
pub(super) struct Fallback {
    pub(super) target: String,
    /// Joins the channels of iroh and gRPC. A pointer, so that the linker removes the dual channel
    /// from clients with one transport.
    pub(super) join: fn(Prefer, Channel, Channel) -> Channel,
}

/// Server in this process whose endpoint makes the calls.
#[cfg(feature = "iroh")]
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

#[cfg(feature = "iroh")]
impl fmt::Debug for LocalServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LocalServer").field(&self.key).finish()
    }
}

/// Connects a channel when it is awaited.
pub(super) type Ready = BoxFuture<'static, Result<()>>;

/// A parsed target.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Address {
    #[cfg(feature = "iroh")]
    Iroh(IrohPeer),
    #[cfg(feature = "grpc")]
    Grpc(GrpcPeer),
    Group,
}

#[cfg(feature = "iroh")]
impl Address {
    pub(super) const fn iroh(&self) -> Option<&IrohPeer> {
        match self {
            Self::Iroh(peer) => Some(peer),
            _ => None,
        }
    }
}

/// Shows the key or the URL, for messages.
impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            #[cfg(feature = "iroh")]
            Self::Iroh(peer) => peer.fmt(f),
            #[cfg(feature = "grpc")]
            Self::Grpc(peer) => peer.fmt(f),
            Self::Group => f.write_str("any member of the group"),
        }
    }
}

impl Settings {
    pub(super) fn parse(&self, target: &str) -> Result<Address> {
        #[cfg(feature = "iroh")]
        if self.offers.len() > 1 {
            return Err(Status::invalid_argument(
                "a client has one offer: combine the services with `Router::new().add(..).add(..)`",
            ));
        }
        let scheme = target
            .split_once("://")
            .map(|(scheme, _)| scheme.to_ascii_lowercase());
        match scheme.as_deref().or_else(|| {
            ["unix", "unix-abstract", "local", "dns"]
                .into_iter()
                .find(|it| {
                    target
                        .split_once(':')
                        .is_some_and(|(start, _)| start == *it)
                })
        }) {
            #[cfg(not(feature = "grpc-tls"))]
            Some("https") => Err(needs_feature("an https address", "grpc-tls")),
            #[cfg(not(feature = "grpc"))]
            Some("http" | "dns") => Err(needs_feature("an http address", "grpc")),
            #[cfg(not(feature = "grpc"))]
            Some("unix" | "unix-abstract" | "local") => {
                Err(needs_feature("a local socket", "grpc"))
            }
            #[cfg(feature = "grpc")]
            Some(_) if self.has_offer() && self.other.is_none() => Err(offer_needs_iroh()),
            #[cfg(feature = "grpc")]
            Some(scheme) => {
                let (mut peer, connector) = (target.parse::<GrpcPeer>()?, self.given_connector());
                if scheme == "dns" && connector.has_tls() {
                    peer = peer.with_tls(true);
                }
                connector.check(&peer)?;
                Ok(Address::Grpc(peer))
            }
            #[cfg(feature = "iroh")]
            None if !target.contains(':') => {
                let peer: IrohPeer = target.parse().map_err(|_| malformed(target))?;
                if peer.address().is_empty() && !self.finds_keys() {
                    return Err(Status::invalid_argument(format!(
                        "the key {peer} has no address; use the server's ticket, or name a way to find it: \
                         `.reach(Reach::Internet)` for the public lookup and relays of n0, \
                         `.reach(Reach::Relays(..))`, `.address_lookup(..)` or `.local_network()`"
                    )));
                }
                Ok(Address::Iroh(peer))
            }
            #[cfg(not(feature = "iroh"))]
            None if !target.contains(':') => Err(needs_feature("a ticket or a key", "iroh")),
            _ => Err(malformed(target)),
        }
    }

    pub(super) fn hooks(&self) -> Hooks {
        let (layers, sizes) = (self.layers.for_hooks(), self.sizes);
        Hooks {
            login: self.login.clone(),
            on_close: None,
            layers: Box::new(move |it| layers.around(it.limits(sizes))),
        }
    }

    pub(super) const fn has_offer(&self) -> bool {
        #[cfg(feature = "iroh")]
        return !self.offers.is_empty();
        #[cfg(not(feature = "iroh"))]
        false
    }

    /// Puts the limits and the layers around a channel.
    pub(super) fn around(&self, channel: Channel) -> Channel {
        self.layers.around(channel.limits(self.sizes))
    }

    /// Returns the name of a child process or a byte stream.
    #[cfg(feature = "grpc")]
    pub(super) fn name(&self) -> String {
        let name = self.targets.join(", ");
        if name.contains("endpoint") {
            crate::text::without_secrets(&name)
        } else {
            name
        }
    }

    /// Returns the connector with the TLS that the user has given.
    #[cfg(feature = "grpc")]
    fn given_connector(&self) -> GrpcConnector {
        let connector = self.grpc.clone().unwrap_or_default();
        #[cfg(feature = "grpc-tls")]
        if let Some(tls) = &self.tls {
            return connector.tls(tls.clone());
        }
        connector
    }

    #[cfg(feature = "grpc")]
    pub(super) fn grpc_connector(&self, peer: &GrpcPeer) -> Result<GrpcConnector> {
        #[cfg(feature = "iroh")]
        let limit = self.liveness().map(|it| it.timeout);
        #[cfg(not(feature = "iroh"))]
        let limit = self.max_silence;
        let connector = self.given_connector().or_max_silence(limit);
        connector.check(peer)?;
        #[cfg(feature = "testing")]
        let connector = connector.on_host(self.process.clone());
        #[cfg(feature = "grpc-tls")]
        if peer.is_tls() && !connector.has_tls() {
            return Ok(connector.tls(ClientTls::system_roots()?));
        }
        Ok(connector)
    }
}

#[cfg(feature = "iroh")]
impl Settings {
    fn liveness(&self) -> Option<LivenessConfig> {
        let set = self.liveness.or_else(|| self.network.as_ref()?.liveness);
        self.max_silence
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

    /// Returns the targets that name the server that makes the calls.
    pub(super) fn own_targets(&self) -> impl Iterator<Item = &String> {
        let all = self
            .targets
            .iter()
            .chain(self.other.iter().map(|it| &it.target));
        all.filter(|it| {
            it.parse().is_ok_and(|peer: IrohPeer| {
                self.server.as_ref().is_some_and(|it| it.key == peer.id())
            })
        })
    }

    /// Returns the server whose pool this channel shares. That requires the default settings.
    pub(super) fn server_with_pool(&self) -> Option<&LocalServer> {
        let is_default = self.other.is_none()
            && self.pool.is_none()
            && self.login.is_none()
            && self.liveness().is_none()
            && !self.has_offer();
        self.server.as_ref().filter(|_| is_default)
    }

    /// Returns a connector that can reach `peers`.
    pub(super) async fn iroh_connector(&self, peers: &[&IrohPeer]) -> Result<Arc<dyn Dial>> {
        let dialler: Arc<dyn Dial> = match (
            &self.server,
            &self.endpoint,
            &self.identity,
            &self.reach,
        ) {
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
            #[cfg(feature = "testing")]
            (None, None, identity, _) if self.process.is_some() => {
                let process = self.process.clone().expect("the guard has checked it");
                Arc::new(SimulatedConnector::new(
                    process,
                    identity.key()?.public(),
                    self.network.as_ref(),
                ))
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
                    network = network.reach(Reach::of_all(peers.iter().map(|peer| peer.address())));
                }
                network.liveness = self.liveness();
                let endpoint = bind_client(identity.key()?, &network, &self.lookups).await?;
                Arc::new(IrohConnector::with_handle(endpoint).network(network))
            }
        };
        let mut offer = self.offers.first().cloned();
        if let Some(offer) = &mut offer {
            (offer.terms.sizes, offer.terms.has_login) = (self.sizes, self.login.is_some());
            offer.terms.peers = self
                .server
                .as_ref()
                .and_then(|server| server.services.peers.clone());
        }
        Ok(dialler.with(self.liveness(), offer))
    }

    /// Returns whether the user has said how to find a key without an address.
    fn finds_keys(&self) -> bool {
        #[cfg(feature = "testing")]
        if self.process.is_some() {
            return true;
        }
        // An existing endpoint has its own lookups, and remembers its peers.
        self.server.is_some()
            || self.endpoint.is_some()
            || !self.lookups.is_empty()
            || self.reach.is_some()
            || self.network.iter().any(|network| network.reach.is_some())
    }
}

#[cfg(feature = "grpc")]
pub(super) fn offer_needs_iroh() -> Status {
    Status::invalid_argument(
        "`offer` needs iroh: a server cannot call its client over gRPC, a local socket or a byte stream; connect with the ticket of the server, or use a method that returns a stream",
    )
}

fn malformed(target: &str) -> Status {
    Status::invalid_argument(if target.starts_with("endpoint") {
        "the ticket is incomplete or was changed; copy the whole line that the server prints"
            .to_owned()
    } else {
        let target = crate::text::without_secrets(target);
        format!("{target:?} is not a ticket, a key, or a URL such as http://localhost:50051")
    })
}

#[cfg(not(all(feature = "iroh", feature = "grpc-tls")))]
fn needs_feature(what: &str, feature: &str) -> Status {
    Status::invalid_argument(format!(
        "{what} needs the feature `{feature}`: run `cargo add blixard-rpc --features {feature}`"
    ))
}
