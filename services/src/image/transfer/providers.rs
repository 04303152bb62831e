//! [`Providers`]: the configured nodes from which images may be fetched, with their addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use blixard_rpc::{Result, Status};
use iroh::{EndpointAddr, RelayUrl, TransportAddr};

use crate::image::{
    config::Members,
    messages::Provider,
    validate::{self, Word, hex},
};

/// Nodes from which images may be fetched. Callers and other nodes only select among them, so that they cannot make this node connect to an
/// address of their choice.
pub(crate) struct Providers {
    members: Option<Members>,
    known: BTreeMap<Word, EndpointAddr>,
    /// Relays that callers may name for every known provider.
    relays: BTreeSet<RelayUrl>,
}

impl Providers {
    /// # Errors
    ///
    /// Returns an error that names the setting if a key, an address or a URL is invalid.
    pub(crate) fn new(providers: &[Provider], relays: &[String]) -> Result<Self> {
        let invalid = |setting: &str, status: &Status| {
            Status::invalid_argument(format!("images.{setting}: {}", status.message()))
        };
        let mut known = BTreeMap::new();
        for provider in providers {
            let provider = validate::address(provider);
            let provider = provider.map_err(|status| invalid("providers", &status))?;
            known
                .entry(*provider.id.as_bytes())
                .or_insert_with(|| EndpointAddr::new(provider.id))
                .addrs
                .extend(provider.addrs);
        }
        let relays = relays.iter().map(|url| validate::relay(url));
        let relays = relays.collect::<Result<_>>();
        Ok(Self {
            members: None,
            known,
            relays: relays.map_err(|status| invalid("relays", &status))?,
        })
    }

    pub(crate) fn with_members(mut self, members: Members) -> Self {
        self.members = Some(members);
        self
    }

    /// Returns the other members of the cluster.
    pub(crate) fn members(&self) -> impl Iterator<Item = EndpointAddr> {
        let members = self.members.iter().flat_map(|members| members());
        members.filter_map(|it| validate::address(&it).ok())
    }

    /// Returns the members and the configured providers.
    pub(crate) fn all(&self) -> impl Iterator<Item = EndpointAddr> {
        self.members().chain(self.known.values().cloned())
    }

    /// Returns the configured addresses of a provider that a caller has named.
    ///
    /// # Errors
    ///
    /// Returns an error if the provider, or an address that the caller has named, is not configured.
    pub(crate) fn select(&self, named: EndpointAddr) -> Result<EndpointAddr> {
        let key = named.id.as_bytes();
        let Some(mut provider) = self.reported(&named) else {
            return Err(Status::failed_precondition(format!(
                "this node fetches no images from the node {}: add the node to ImageConfig::providers (in the file of a node, images.providers)",
                hex(key)
            )));
        };
        for address in named.addrs {
            match address {
                TransportAddr::Relay(relay) if self.relays.contains(&relay) => {
                    provider.addrs.insert(TransportAddr::Relay(relay));
                }
                address if provider.addrs.contains(&address) => {}
                address => {
                    let (kind, setting) = match address {
                        TransportAddr::Relay(_) => (
                            "a relay",
                            "ImageConfig::relays (in the file of a node, images.relays)",
                        ),
                        _ => (
                            "an address",
                            "ImageConfig::providers (in the file of a node, images.providers)",
                        ),
                    };
                    return Err(Status::failed_precondition(format!(
                        "{kind} of the provider {} is not configured on this node: name the provider only by its key, or add {kind} to {setting}",
                        hex(key)
                    )));
                }
            }
        }
        Ok(provider)
    }

    /// Returns the configured addresses of a provider that another node has reported. The reported addresses are ignored.
    pub(crate) fn reported(&self, reported: &EndpointAddr) -> Option<EndpointAddr> {
        self.all()
            .filter(|it| it.id == reported.id)
            .reduce(|all, it| all.with_addrs(it.addrs))
    }
}

impl fmt::Debug for Providers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Providers")
            .field("known", &self.known)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELAY: &str = "https://relay.example.org";
    const OTHER_RELAY: &str = "https://other.example.org";

    fn provider(key: u8, addresses: &[&str], relay: &str) -> Provider {
        let key = iroh::SecretKey::from_bytes(&[key; 32]).public();
        Provider {
            key: hex(key.as_bytes()),
            addresses: addresses.iter().map(ToString::to_string).collect(),
            relay: relay.into(),
        }
    }

    #[test]
    fn callers_select_providers_and_do_not_choose_addresses() {
        let one = provider(1, &["192.0.2.1:7"], RELAY);
        let more = provider(1, &["[2001:db8::1]:7"], "");
        let two = provider(2, &[], "");
        let providers = Providers::new(&[one, more, two], &[OTHER_RELAY.into()]).unwrap();
        let select = |key, addresses: &[&str], relay| {
            let named = validate::address(&provider(key, addresses, relay)).unwrap();
            let selected = providers.select(named).map(|it| validate::provider(&it));
            selected.map_err(|status| status.message().to_owned())
        };
        let all = ["192.0.2.1:7", "[2001:db8::1]:7"];
        let expected = Ok(provider(1, &all, &format!("{RELAY}/")));
        for addresses in [&all[..0], &all[..1], &all[1..], &all] {
            assert_eq!(select(1, addresses, ""), expected);
            assert_eq!(select(1, addresses, RELAY), expected);
        }
        let by_relay = provider(2, &[], &format!("{OTHER_RELAY}/"));
        assert_eq!(select(2, &[], OTHER_RELAY), Ok(by_relay));
        for (key, addresses, relay, setting) in [
            (3, &[][..], "", "images.providers"),
            (1, &["192.0.2.1:8"], "", "images.providers"),
            (1, &["192.0.2.1:7", "192.0.2.2:7"], "", "images.providers"),
            (2, &["192.0.2.1:7"], "", "images.providers"),
            (2, &[], RELAY, "images.relays"),
        ] {
            let why = select(key, addresses, relay).unwrap_err();
            assert!(why.contains(setting), "{why}");
        }
    }

    #[test]
    fn invalid_settings_are_named() {
        for (provider, relay, says) in [
            (provider(1, &["host:7"], ""), RELAY, "images.providers: "),
            (provider(1, &[], ""), "no url", "images.relays: "),
        ] {
            let status = Providers::new(&[provider], &[relay.into()]).unwrap_err();
            assert!(status.message().starts_with(says), "{status}");
        }
    }
}
