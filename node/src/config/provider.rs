//! [`ProviderSettings`]: a node outside of the cluster from which images may be fetched.

use std::net::SocketAddr;

use blixard_rpc::transport::iroh::EndpointId;
use blixard_services::image::Provider;
use serde::Deserialize;

/// Node from which images may be fetched.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProviderSettings {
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
