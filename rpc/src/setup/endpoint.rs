//! Creates the iroh endpoints of servers and clients.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use iroh::{
    Endpoint, EndpointAddr, EndpointId, RelayMode, RelayUrl, SecretKey,
    endpoint::{BindOpts, Builder, presets},
};

use super::key::load_or_create_key;
use crate::{
    status::{Result, Status},
    transport::iroh::{EndpointHandle, explain_bind, transport_config},
};

/// Maximum time for which a starting server waits for a relay.
pub const RELAY_TIMEOUT: Duration = Duration::from_secs(30);

/// Determines how peers find and reach each other.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reach {
    /// Peers use only the IP addresses in a ticket, and contact no other host.
    Direct,
    /// Peers also use the public relays and the address lookup of n0, the makers of iroh. A server can be behind NAT, and its key is enough
    /// to reach it.
    Internet,
    /// Peers also use these relays. iroh replaces the path of each URL with `/relay`.
    Relays(Vec<RelayUrl>),
}

impl Reach {
    /// Returns what a client needs to reach `peer`.
    #[must_use]
    pub fn of(peer: &EndpointAddr) -> Self {
        let relays: Vec<RelayUrl> = peer.relay_urls().cloned().collect();
        let public = RelayMode::Default.relay_map();
        // A server may choose another public relay after a restart. The lookup then finds it.
        if peer.is_empty() || relays.iter().any(|relay| public.contains(relay)) {
            Self::Internet
        } else if relays.is_empty() {
            Self::Direct
        } else {
            Self::Relays(relays)
        }
    }

    /// Returns the builder of an endpoint with this reach and with the QUIC settings for calls.
    #[must_use]
    pub fn endpoint(&self) -> Builder {
        let builder = match self {
            Self::Direct => Endpoint::builder(presets::Minimal),
            Self::Internet => Endpoint::builder(presets::N0),
            Self::Relays(relays) => {
                Endpoint::builder(presets::Minimal).relay_mode(RelayMode::custom(relays.clone()))
            }
        };
        builder.transport_config(transport_config())
    }
}

/// Source of the secret key.
#[derive(Debug)]
pub(super) enum Identity {
    New,
    File(PathBuf),
    Key(Box<SecretKey>),
}

impl Identity {
    pub(super) fn key(&self) -> Result<SecretKey> {
        match self {
            Self::New => Ok(SecretKey::generate()),
            Self::File(path) => load_or_create_key(path),
            Self::Key(key) => Ok(SecretKey::clone(key)),
        }
    }
}

/// Local sockets of an endpoint.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sockets {
    /// This port on all addresses. Port 0 selects a free port.
    Port(u16),
    Address(SocketAddr),
}

impl Sockets {
    /// Returns the port that belongs to a key: 16384 to 24575, below the ports that operating systems and Kubernetes assign.
    ///
    /// Tickets contain the port, so this function must never change.
    pub(super) fn of(key: EndpointId) -> Self {
        let [high, low, ..] = *key.as_bytes();
        Self::Port(16384 + u16::from_be_bytes([high, low]) % 8192)
    }
}

/// Binds an endpoint, which is closed when it is no longer used.
pub(super) async fn bind(
    key: SecretKey,
    reach: &Reach,
    sockets: Sockets,
) -> Result<EndpointHandle> {
    let builder = reach.endpoint().secret_key(key).clear_ip_transports();
    let (builder, address) = match sockets {
        Sockets::Address(address) => (Ok(builder), address),
        Sockets::Port(port) => {
            let optional = BindOpts::default().set_is_required(false);
            let builder = builder.bind_addr_with_opts((Ipv6Addr::UNSPECIFIED, port), optional);
            (builder, (Ipv4Addr::UNSPECIFIED, port).into())
        }
    };
    let builder = builder.and_then(|builder| builder.bind_addr(address));
    let builder = builder
        .map_err(|error| Status::invalid_argument(format!("cannot open {address}: {error}")))?;
    let endpoint = builder.bind().await.map_err(|error| {
        let why = explain_bind(&error, Some(address));
        Status::unavailable(format!("cannot open a UDP socket for iroh: {why}"))
            .with_explained_source(error)
    })?;
    Ok(EndpointHandle::owned(endpoint))
}

/// Binds like [`bind`], and retries for half a second. iroh releases the port of a closed endpoint in the background.
pub(super) async fn bind_when_free(
    key: &SecretKey,
    reach: &Reach,
    sockets: Sockets,
) -> Result<EndpointHandle> {
    for pause_ms in [20, 100, 400] {
        if let Ok(endpoint) = bind(key.clone(), reach, sockets).await {
            return Ok(endpoint);
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
    bind(key.clone(), reach, sockets).await
}

/// Waits until the endpoint is connected to a relay, and its ticket contains the relay.
pub(super) async fn wait_for_relay(endpoint: &Endpoint) -> Result<()> {
    tokio::time::timeout(RELAY_TIMEOUT, endpoint.online())
        .await
        .map_err(|_| {
            Status::unavailable(format!(
                "no relay answered within {} seconds; check the network, or serve without relays",
                RELAY_TIMEOUT.as_secs()
            ))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_a_key_does_not_change() {
        // The public key begins with 0x3b6a.
        let key = SecretKey::from_bytes(&[0; 32]).public();
        assert!(matches!(Sockets::of(key), Sockets::Port(23402)));
    }

    #[test]
    fn clients_contact_other_hosts_only_if_the_target_needs_them() {
        let key = EndpointAddr::new(SecretKey::generate().public());
        let direct = key.clone().with_ip_addr((Ipv4Addr::LOCALHOST, 1).into());
        let own: RelayUrl = "https://relay.example".parse().unwrap();
        let public = RelayMode::Default.relay_map().urls::<Vec<_>>().remove(0);
        for (peer, reach) in [
            (key, Reach::Internet),
            (direct.clone(), Reach::Direct),
            (direct.clone().with_relay_url(public), Reach::Internet),
            (direct.with_relay_url(own.clone()), Reach::Relays(vec![own])),
        ] {
            assert_eq!(Reach::of(&peer), reach);
        }
    }
}
