//! [`Settings`]: all that a program has said about a client. The files `iroh` and `grpc` have the part of each transport.

use std::{fmt, sync::Arc, time::Duration};

#[cfg(feature = "grpc")]
use super::grpc::{GrpcSettings, offer_needs_iroh};
#[cfg(feature = "iroh")]
use super::iroh::{IrohSettings, LocalServer};
use super::{
    address::{Address, Kind},
    layers::Layers,
};
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcConnector, GrpcPeer};
#[cfg(feature = "iroh")]
use crate::transport::{Dial, iroh::IrohPeer};
use crate::{
    call::{Channel, Hook},
    client::pool::{Hooks, PoolConfig},
    message::{Result, SizeLimits},
    platform::Process,
    setup::migration::Prefer,
};

/// The part of `Connecting` that does not depend on the client.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) targets: Vec<String>,
    pub(super) other: Option<Fallback>,
    pub(super) is_lazy: bool,
    pub(super) sizes: SizeLimits,
    pub(super) max_silence: Option<Duration>,
    pub(super) layers: Layers,
    pub(super) pool: Option<PoolConfig>,
    pub(super) login: Option<Hook<Channel>>,
    /// The host that connects, in a simulation.
    pub(super) process: Option<Arc<Process>>,
    #[cfg(feature = "iroh")]
    pub(super) iroh: IrohSettings,
    #[cfg(feature = "grpc")]
    pub(super) grpc: GrpcSettings,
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

impl Settings {
    pub(super) fn parse(&self, target: &str) -> Result<Address> {
        #[cfg(feature = "iroh")]
        self.iroh.check_offers()?;
        match Kind::of(target)? {
            #[cfg(feature = "iroh")]
            Kind::Key => Ok(Address::Iroh(
                self.iroh.parse(target, self.process.is_some())?,
            )),
            #[cfg(feature = "grpc")]
            Kind::Url { .. } if self.has_offer() && self.other.is_none() => Err(offer_needs_iroh()),
            #[cfg(feature = "grpc")]
            Kind::Url { is_dns } => Ok(Address::Grpc(self.grpc.parse(target, is_dns)?)),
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
        cfg_select! {
            feature = "iroh" => !self.iroh.offers.is_empty(),
            _ => false,
        }
    }

    /// Puts the limits and the layers around a channel.
    pub(super) fn around(&self, channel: Channel) -> Channel {
        self.layers.around(channel.limits(self.sizes))
    }
}

#[cfg(feature = "iroh")]
impl Settings {
    /// Returns the targets that name the server that makes the calls.
    pub(super) fn own_targets(&self) -> impl Iterator<Item = &String> {
        let all = self
            .targets
            .iter()
            .chain(self.other.iter().map(|it| &it.target));
        all.filter(|it| {
            it.parse().is_ok_and(|peer: IrohPeer| {
                self.iroh
                    .server
                    .as_ref()
                    .is_some_and(|it| it.key == peer.id())
            })
        })
    }

    /// Returns the server whose pool this channel shares. That requires the default settings.
    pub(super) fn server_with_pool(&self) -> Option<&LocalServer> {
        let is_default = self.other.is_none()
            && self.pool.is_none()
            && self.login.is_none()
            && self.iroh.liveness(self.max_silence).is_none()
            && !self.has_offer();
        self.iroh.server.as_ref().filter(|_| is_default)
    }

    /// Returns a connector that can reach `peers`, with the offer of this client.
    pub(super) async fn iroh_connector(&self, peers: &[&IrohPeer]) -> Result<Arc<dyn Dial>> {
        let (iroh, liveness) = (&self.iroh, self.iroh.liveness(self.max_silence));
        let dialler = iroh.dialler(peers, liveness, self.process.as_ref()).await?;
        let mut offer = iroh.offers.first().cloned();
        if let Some(offer) = &mut offer {
            (offer.terms.sizes, offer.terms.has_login) = (self.sizes, self.login.is_some());
            offer.terms.peers = iroh
                .server
                .as_ref()
                .and_then(|server| server.services.peers.clone());
        }
        Ok(dialler.with(liveness, offer))
    }
}

#[cfg(feature = "grpc")]
impl Settings {
    /// Returns the name of a child process or a byte stream.
    pub(super) fn name(&self) -> String {
        let name = self.targets.join(", ");
        if name.contains("endpoint") {
            crate::platform::text::without_secrets(&name)
        } else {
            name
        }
    }

    pub(super) fn grpc_connector(&self, peer: &GrpcPeer) -> Result<GrpcConnector> {
        let limit = cfg_select! {
            feature = "iroh" => self.iroh.liveness(self.max_silence).map(|liveness| liveness.timeout),
            _ => self.max_silence,
        };
        let connector = self.grpc.connector(peer, limit)?;
        Ok(connector.on_host(self.process.clone()))
    }
}
