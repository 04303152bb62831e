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
    transport::iroh::{Endpoint, EndpointId, IrohConnector, IrohPeer, NetworkConfig, Offer, Reach},
};

/// The part of `Connecting` that does not depend on the client.
#[derive(Debug, Default)]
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

/// The same server on the other transport.
#[derive(Debug)]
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
    pub(crate) dialler: Dialler,
}

#[cfg(feature = "iroh")]
impl fmt::Debug for LocalServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LocalServer").field(&self.key).finish()
    }
}

/// Dials keys.
#[cfg(feature = "iroh")]
#[derive(Clone)]
#[allow(
    clippy::large_enum_variant,
    reason = "only tests have the second variant"
)]
pub(crate) enum Dialler {
    Iroh(IrohConnector),
    #[cfg(feature = "testing")]
    Simulated(SimulatedConnector),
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
            ["unix", "local", "dns"].into_iter().find(|it| {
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
            Some("unix" | "local") => Err(needs_feature("a local socket", "grpc")),
            // Released programs get only a warning for an offer to other addresses of gRPC.
            #[cfg(feature = "grpc")]
            Some("local") if self.has_offer() && self.other.is_none() => Err(offer_needs_iroh()),
            #[cfg(feature = "grpc-tls")]
            Some("dns")
                if self.tls.is_some() || self.grpc.as_ref().is_some_and(GrpcConnector::has_tls) =>
            {
                Ok(Address::Grpc(target.parse::<GrpcPeer>()?.with_tls(true)))
            }
            #[cfg(feature = "grpc")]
            Some(_) => target.parse().map(Address::Grpc),
            #[cfg(feature = "iroh")]
            None if !target.contains(':') => {
                let peer = target.parse().map_err(|_| malformed(target))?;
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
            layers: Box::new(move |it| layers.around(it.limits(sizes))),
        }
    }

    pub(super) const fn has_offer(&self) -> bool {
        #[cfg(feature = "iroh")]
        return !self.offers.is_empty();
        #[cfg(not(feature = "iroh"))]
        false
    }

    #[cfg(feature = "grpc")]
    #[cfg_attr(
        not(feature = "grpc-tls"),
        allow(unused_variables, reason = "only TLS depends on the peer")
    )]
    pub(super) fn grpc_connector(&self, peer: &GrpcPeer) -> Result<GrpcConnector> {
        #[cfg(feature = "iroh")]
        if self.has_offer() && self.other.is_none() {
            crate::text::warn(&format!(
                "{peer} cannot call the offered services over gRPC; connect with its ticket"
            ));
        }
        #[cfg(feature = "iroh")]
        let limit = self.liveness().map(|it| it.timeout);
        #[cfg(not(feature = "iroh"))]
        let limit = self.max_silence;
        let connector = self.grpc.clone().unwrap_or_default().or_max_silence(limit);
        #[cfg(feature = "testing")]
        let connector = connector.on_host(self.process.clone());
        #[cfg(feature = "grpc-tls")]
        let connector = match &self.tls {
            Some(tls) => connector.tls(tls.clone()),
            None if peer.is_tls() && !connector.has_tls() => {
                connector.tls(ClientTls::system_roots()?)
            }
            None => connector,
        };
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
    pub(super) async fn iroh_connector(&self, peers: &[&IrohPeer]) -> Result<Dialler> {
        let dialler = match (&self.server, &self.endpoint, &self.identity, &self.reach) {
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
                Dialler::Simulated(SimulatedConnector {
                    process: self.process.clone().expect("the guard has checked it"),
                    key: identity.key()?.public(),
                    liveness: self
                        .network
                        .as_ref()
                        .and_then(|it| it.liveness)
                        .unwrap_or_default(),
                    offer: None,
                })
            }
            (None, Some(endpoint), Identity::New, None) => {
                self.lookups.add_to(endpoint)?;
                let connector = IrohConnector::new(endpoint.clone());
                let network = self.network.clone();
                Dialler::Iroh(network.into_iter().fold(connector, IrohConnector::network))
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
                    network = network.reach_of_tickets(self.reach_of(peers));
                }
                network.liveness = self.liveness();
                let endpoint = bind_client(identity.key()?, &network, &self.lookups).await?;
                Dialler::Iroh(IrohConnector::with_handle(endpoint).network(network))
            }
        };
        let mut offer = self.offers.first().cloned();
        offer
            .iter_mut()
            .for_each(|it| (it.sizes, it.has_login) = (self.sizes, self.login.is_some()));
        Ok(match dialler {
            Dialler::Iroh(connector) => {
                let connector = self
                    .liveness()
                    .into_iter()
                    .fold(connector, IrohConnector::liveness);
                Dialler::Iroh(offer.into_iter().fold(connector, IrohConnector::with_offer))
            }
            #[cfg(feature = "testing")]
            Dialler::Simulated(it) => Dialler::Simulated(SimulatedConnector {
                liveness: self.liveness().unwrap_or(it.liveness),
                offer,
                ..it
            }),
        })
    }

    /// Returns what all `peers` need. A client with a lookup of its own asks no public service for a key.
    fn reach_of(&self, peers: &[&IrohPeer]) -> Reach {
        let mut relays = Vec::new();
        let addresses = peers.iter().map(|peer| peer.address());
        for address in addresses.filter(|it| !it.is_empty() || self.lookups.is_empty()) {
            match Reach::of(address) {
                Reach::Direct => {}
                Reach::Relays(own) => {
                    for relay in own {
                        if let Err(place) = relays.binary_search(&relay) {
                            relays.insert(place, relay);
                        }
                    }
                }
                Reach::Internet => return Reach::Internet,
            }
        }
        if relays.is_empty() {
            Reach::Direct
        } else {
            Reach::Relays(relays)
        }
    }
}

/// Splits a list of targets at commas and line ends.
pub(super) fn split(target: &dyn fmt::Display) -> Vec<String> {
    let target = trimmed(target);
    // The path of a socket may contain a comma.
    let starts = ["unix:", "local:", "http:", "https:", "dns:", "endpoint"];
    let is_target = |part: &str| starts.iter().any(|it| part.trim().starts_with(it));
    let is_list = !matches!(target.split_once(':'), Some(("unix" | "local", _)))
        || target.split(',').skip(1).any(is_target);
    // A password may contain one too, and its parts must not be taken for targets.
    let is_list = is_list
        && (!target.contains('@')
            || target
                .split(',')
                .all(|it| !it.contains('@') || is_target(it)));
    let targets = target.split(|c| matches!(c, '\n' | '\r') || c == ',' && is_list);
    targets.map(|it| trimmed(&it)).collect()
}

/// Returns the text of a target. The flag makes an `IrohPeer` write its addresses, and not only its key.
pub(super) fn text_of(target: &dyn fmt::Display) -> String {
    format!("{target:-}")
}

pub(super) fn trimmed(target: &dyn fmt::Display) -> String {
    let is_padding = |c: char| c.is_whitespace() || c == '\u{feff}';
    text_of(target).trim_matches(is_padding).to_owned()
}

#[cfg(feature = "grpc")]
pub(super) fn offer_needs_iroh() -> Status {
    Status::invalid_argument(
        "`offer` needs iroh: a server cannot call its client over a local socket or a byte stream; use a method that returns a stream instead",
    )
}

fn malformed(target: &str) -> Status {
    let target = crate::text::without_secrets(target);
    Status::invalid_argument(if target.starts_with("endpoint") {
        "the ticket is incomplete or was changed; copy the whole line that the server prints"
            .to_owned()
    } else {
        format!("{target:?} is not a ticket, a key, or a URL such as http://localhost:50051")
    })
}

#[cfg(not(all(feature = "iroh", feature = "grpc-tls")))]
fn needs_feature(what: &str, feature: &str) -> Status {
    Status::invalid_argument(format!(
        "{what} needs the feature `{feature}`: run `cargo add blixard-rpc --features {feature}`"
    ))
}
