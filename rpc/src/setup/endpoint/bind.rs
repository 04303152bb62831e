//! Binds iroh endpoints: their key, their sockets and their address lookups.

use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    sync::{Mutex, OnceLock},
    time::Duration,
};

use iroh::{Endpoint, EndpointId, SecretKey, address_lookup::AddressLookupBuilder};

use super::key::load_or_create_key;
use crate::{
    message::{Result, Status},
    platform::{IS_BROWSER, lock, sleep, with_sockets},
    transport::iroh::{Builder, NetworkConfig, Reach, explain_bind},
};

/// Source of the secret key.
#[derive(Debug, Default)]
pub(crate) enum Identity {
    #[default]
    New,
    File(PathBuf),
    Key(Box<SecretKey>),
}

impl Identity {
    pub(crate) fn key(&self) -> Result<SecretKey> {
        match self {
            Self::New => Ok(crate::platform::key_file::generate()),
            Self::File(path) => load_or_create_key(path),
            Self::Key(key) => Ok(SecretKey::clone(key)),
        }
    }
}

/// Address lookups for an endpoint that does not exist yet.
#[derive(Default)]
pub(crate) struct Lookups {
    builders: Vec<Mutex<Option<AddLookup>>>,
    /// Builders can be used once. A group that tries again gets the first error again.
    added: OnceLock<Result<()>>,
}

type AddLookup = Box<dyn FnOnce(&Endpoint) -> Result<()> + Send>;

impl Lookups {
    pub(crate) fn push<L: AddressLookupBuilder>(
        &mut self,
        create: impl FnOnce(EndpointId) -> Result<L> + Send + 'static,
    ) {
        let add = |endpoint: &Endpoint| {
            let failed = |error: &dyn fmt::Display| {
                Status::unavailable(format!("cannot start the address lookup: {error:#}"))
            };
            let lookup = create(endpoint.id())?.into_address_lookup(endpoint);
            let all = endpoint.address_lookup().map_err(|it| failed(&it))?;
            all.add(lookup.map_err(|it| failed(&it))?);
            Ok(())
        };
        self.builders.push(Mutex::new(Some(Box::new(add))));
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.builders.is_empty()
    }

    pub(crate) fn add_to(&self, endpoint: &Endpoint) -> Result<()> {
        let builders = self.builders.iter();
        let mut builders = builders.filter_map(|it| lock(it).take());
        self.added
            .get_or_init(|| builders.try_for_each(|add| add(endpoint)))
            .clone()
    }
}

/// Local sockets of an endpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sockets {
    /// This port on all addresses. Port 0 selects a free port.
    Port(u16),
    Address(SocketAddr),
}

impl Sockets {
    /// Returns the port that belongs to a key: 16384 to 24575, below the ports that operating systems and Kubernetes assign.
    ///
    /// Tickets contain the port, so this function must never change.
    pub(crate) fn of(key: EndpointId) -> Self {
        let [high, low, ..] = *key.as_bytes();
        Self::Port(16384 + u16::from_be_bytes([high, low]) % 8192)
    }

    /// Returns the address that must be bound, and an address that is bound if the host has IPv6.
    pub(crate) fn addresses(self) -> (SocketAddr, Option<SocketAddr>) {
        match self {
            Self::Address(address) => (address, None),
            Self::Port(port) => (
                (Ipv4Addr::UNSPECIFIED, port).into(),
                Some((Ipv6Addr::UNSPECIFIED, port).into()),
            ),
        }
    }
}

/// Returns the builder of an endpoint.
pub(crate) fn builder(
    key: SecretKey,
    network: &NetworkConfig,
    sockets: Sockets,
) -> Result<Builder> {
    if IS_BROWSER && network.relays().is_empty() && network.reach != Some(Reach::Internet) {
        return Err(Status::invalid_argument(
            "a browser needs a relay; start the server with a `reach` that has relays, and use its new ticket",
        ));
    }
    network.check()?;
    let builder = network.endpoint().secret_key(key);
    if network.is_relay_only {
        return Ok(builder);
    }
    let (address, optional) = sockets.addresses();
    with_sockets(builder, address, optional)
        .map_err(|error| Status::invalid_argument(format!("cannot open {address}: {error}")))
}

pub(crate) async fn bind(
    key: SecretKey,
    network: &NetworkConfig,
    sockets: Sockets,
) -> Result<Endpoint> {
    builder(key, network, sockets)?
        .bind()
        .await
        .map_err(|error| {
            let why = explain_bind(&error, Some(sockets.addresses().0));
            Status::unavailable(format!("cannot open a UDP socket for iroh: {why}"))
                .with_explained_source(error)
        })
}

/// Binds like [`bind`], and retries for half a second. iroh releases the port of a closed endpoint in the background.
pub(crate) async fn bind_when_free(
    key: &SecretKey,
    network: &NetworkConfig,
    sockets: Sockets,
) -> Result<Endpoint> {
    for pause_ms in [20, 100, 400] {
        if let Ok(endpoint) = bind(key.clone(), network, sockets).await {
            return Ok(endpoint);
        }
        sleep(Duration::from_millis(pause_ms)).await;
    }
    bind(key.clone(), network, sockets).await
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
}
