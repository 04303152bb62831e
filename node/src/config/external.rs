//! [`ExternalHosts`]: hosts outside of the cluster that the services of a node may contact.

use std::net::{Ipv4Addr, SocketAddr};

use blixard_rpc::transport::iroh::EndpointId;
use blixard_services::image::Provider;
use serde::Deserialize;

/// Hosts outside of the cluster that the services of a node may contact, according to its configuration file.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExternalHosts {
    /// Addresses that the health checks of all machines may reach, in addition to the forwarded ports of their machine:
    /// `vm.health_check_addresses`.
    pub health_check_addresses: Vec<SocketAddr>,
    /// Nodes from which images may be fetched, in addition to the members: `images.providers`.
    pub providers: Vec<ProviderSettings>,
    /// URLs of relays that callers may name for every provider: `images.relays`.
    pub relays: Vec<String>,
    /// Bridges that machines may join: `vm.bridges`.
    pub bridges: Vec<String>,
    /// Addresses on which forwarded ports may listen, in addition to `127.0.0.1`: `vm.port_addresses`.
    pub port_addresses: Vec<Ipv4Addr>,
}

/// Node from which images may be fetched.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ProviderSettings {
    /// Public key of the node.
    pub key: EndpointId,
    /// Addresses of the node for iroh. Without addresses and relay, they are looked up by the key.
    #[serde(default)]
    pub addresses: Vec<SocketAddr>,
    /// URL of the node's relay, if it has one.
    #[serde(default)]
    pub relay: String,
}

impl From<&ProviderSettings> for Provider {
    fn from(settings: &ProviderSettings) -> Self {
        Self {
            key: settings.key.to_string(),
            addresses: settings.addresses.iter().map(ToString::to_string).collect(),
            relay: settings.relay.clone(),
        }
    }
}
