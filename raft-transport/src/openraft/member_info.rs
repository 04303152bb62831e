//! [`MemberInfo`]: information about a member that is part of the replicated membership, so that all members know it.

use std::{collections::BTreeMap, fmt};

#[cfg(feature = "iroh")]
use blixard_rpc::transport::iroh::{EndpointAddr, EndpointId, IrohPeer};
use blixard_rpc::{Result, Status, call::KeyId};
use openraft::BasicNode;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Member, MemberId};

use super::store_id::StoreId;

/// Information about a member, stored in the [`BasicNode`] of the engine's membership.
///
/// A [`BasicNode`] contains a single text. It starts with an address for people, and continues with named fields in the form of a URL:
/// `10.0.0.2:7000?grpc=https://node-2:50051&store=..`. Programs that store only an address ignore the fields.
///
/// The transport uses these fields. All others belong to the application.
///
/// | field | content |
/// |---|---|
/// | `key` | the Ed25519 key of the member, in hexadecimal digits; not needed if `iroh` contains it |
/// | `iroh` | tickets, the key, IP addresses with a port, or URLs of relays, separated by commas |
/// | `grpc` | a gRPC address, as `blixard_rpc::connect` takes it |
/// | `tls` | the SHA-256 hash of the key in the member's certificate, if that is not `key` |
/// | `store` | the id of the member's data folder |
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberInfo {
    address: String,
    /// Fields by name, including those of later releases.
    fields: BTreeMap<String, String>,
}

impl MemberInfo {
    /// Creates the information with an address for people.
    #[must_use]
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            fields: BTreeMap::new(),
        }
    }

    /// Returns the address for people.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns a field of the application.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    /// Sets a field of the application. The name may contain letters, digits, `-` and `_`.
    #[must_use]
    pub fn with_field(mut self, name: &str, value: impl Into<String>) -> Self {
        self.fields.insert(name.to_owned(), value.into());
        self
    }

    /// Returns the id of the member's data folder, if it is known.
    #[must_use]
    pub fn store(&self) -> Option<StoreId> {
        self.field(STORE)?.parse().ok()
    }

    /// Sets the id of the member's data folder. Requests to the member are then refused if it has lost this folder.
    #[must_use]
    pub fn with_store(self, store: StoreId) -> Self {
        self.with_field(STORE, store.to_string())
    }

    /// Adds the fields of `known` that this information lacks, except for those in `except`.
    pub(super) fn inheriting(mut self, known: &Self, except: &[&str]) -> Self {
        for (name, value) in known
            .fields
            .iter()
            .filter(|(name, _)| !except.contains(&name.as_str()))
        {
            self.fields
                .entry(name.clone())
                .or_insert_with(|| value.clone());
        }
        self
    }

    /// Returns the fields that the transport needs to reach the member.
    pub(super) fn for_transport(mut self) -> Self {
        self.address.clear();
        self.fields
            .retain(|name, _| name != STORE && NAMES.contains(&name.as_str()));
        self
    }

    /// Returns the key of the member, from the field `key` or from a ticket.
    pub(super) fn key(&self) -> Option<String> {
        let key = self.field(KEY).map(str::to_lowercase);
        #[cfg(feature = "iroh")]
        let key = key.or_else(|| {
            parts(self.field(IROH)?)
                .find_map(|it| Some(it.parse::<IrohPeer>().ok()?.id().to_string()))
        });
        key
    }

    pub(super) fn parse(text: &str) -> Self {
        let fields = text.split_once('?').and_then(|(address, fields)| {
            let fields = fields.split('&').map(|field| field.split_once('='));
            let fields = fields.map(|field| {
                field.map(|(name, value)| (unescaped(&name.replace("%3D", "=")), unescaped(value)))
            });
            Some((address, fields.collect::<Option<BTreeMap<_, _>>>()?))
        });
        match fields {
            // The address of an application can contain a query of its own.
            Some((address, mut fields)) if NAMES.iter().any(|name| fields.contains_key(*name)) => {
                fields.retain(|name, value| name != STORE || !value.is_empty());
                let address = fields
                    .remove(QUERY)
                    .map_or_else(|| address.to_owned(), |query| format!("{address}?{query}"));
                Self { address, fields }
            }
            _ => Self::new(text),
        }
    }

    /// Returns the identity and the addresses of the member for the transport, if the information contains a key.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if the key or an address cannot be parsed.
    pub(super) fn member(&self, id: MemberId) -> Result<Option<Member>> {
        let invalid = |name: &str| {
            Status::invalid_argument(format!(
                "the field `{name}` of member {id} is not valid: {:?}",
                self.field(name).unwrap_or_default()
            ))
        };
        let Some(key) = self.key() else {
            let has_ticket = cfg!(feature = "iroh")
                && self
                    .field("iroh")
                    .is_some_and(|it| it.trim().starts_with("endpoint"));
            return if has_ticket {
                Err(invalid("iroh"))
            } else {
                Ok(None)
            };
        };
        let key = parse_key(&key).ok_or_else(|| invalid(KEY))?;
        let member = Member::new(id).key(key);
        #[cfg(feature = "iroh")]
        let member = match self.field(IROH) {
            Some(address) => {
                let key = EndpointId::from_bytes(&key).map_err(|_| invalid(KEY))?;
                let address = parts(address).try_fold(EndpointAddr::new(key), with_part).ok_or_else(|| {
                    Status::invalid_argument(format!(
                        "{}; allowed are a ticket with the member's key, the key, an IP address with a port, and the URL of a relay",
                        invalid(IROH).message()
                    ))
                })?;
                member.iroh(address)
            }
            None => member,
        };
        #[cfg(feature = "grpc")]
        let member = match self.field(GRPC) {
            Some(url) => {
                let peer: blixard_rpc::transport::grpc::GrpcPeer =
                    url.parse().map_err(|_| invalid(GRPC))?;
                member.grpc(peer)
            }
            None => member,
        };
        let member = match self.field(TLS) {
            Some(hash) => {
                let hash = parse_key(hash).ok_or_else(|| invalid(TLS))?;
                member.key_id(KeyId::Sha256(hash))
            }
            None => member,
        };
        Ok(Some(member))
    }
}

impl From<&BasicNode> for MemberInfo {
    fn from(node: &BasicNode) -> Self {
        Self::parse(&node.addr)
    }
}

impl Serialize for MemberInfo {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MemberInfo {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        String::deserialize(input).map(|text| Self::parse(&text))
    }
}

impl From<MemberInfo> for BasicNode {
    fn from(info: MemberInfo) -> Self {
        Self::new(info)
    }
}

impl fmt::Display for MemberInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.fields.is_empty() {
            return f.write_str(&self.address);
        }
        let split = self.address.split_once('?');
        f.write_str(split.map_or(&self.address, |it| it.0))?;
        // Without a field of the transport, the text would be read as an address with a query.
        let mark = NAMES
            .iter()
            .all(|name| self.field(name).is_none())
            .then_some((STORE, ""));
        let fields = self
            .fields
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let mut separator = '?';
        for (name, value) in fields.chain(mark).chain(split.map(|it| (QUERY, it.1))) {
            write!(
                f,
                "{separator}{}={}",
                escaped(name).replace('=', "%3D"),
                escaped(value)
            )?;
            separator = '&';
        }
        Ok(())
    }
}

#[cfg(feature = "iroh")]
fn parts(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', '\n'])
        .map(str::trim)
        .filter(|it| !it.is_empty())
}

/// Adds a part of the field `iroh` to an address.
#[cfg(feature = "iroh")]
fn with_part(address: EndpointAddr, part: &str) -> Option<EndpointAddr> {
    if let Ok(socket) = part.parse() {
        return Some(address.with_ip_addr(socket));
    }
    if part.starts_with("https://") || part.starts_with("http://") {
        return Some(address.with_relay_url(part.parse().ok()?));
    }
    let peer = part
        .parse::<IrohPeer>()
        .ok()
        .filter(|it| it.id() == address.id)?;
    Some(address.with_addrs(peer.address().addrs.iter().cloned()))
}

/// Escapes the characters that separate fields.
fn escaped(value: &str) -> String {
    value.replace('%', "%25").replace('&', "%26")
}

fn unescaped(value: &str) -> String {
    value.replace("%26", "&").replace("%25", "%")
}

/// Parses a key of 32 bytes, written as hexadecimal digits.
fn parse_key(text: &str) -> Option<[u8; 32]> {
    match text.parse() {
        Ok(KeyId::Ed25519(key)) => Some(key),
        _ => None,
    }
}

const STORE: &str = "store";
/// Name under which the query of the address is written.
const QUERY: &str = "?";
/// Names of the fields that the transport uses. A text with one of them contains fields.
pub(super) const NAMES: [&str; 5] = [STORE, KEY, "iroh", "grpc", TLS];
/// Ed25519 key of the member, in hexadecimal digits.
const KEY: &str = "key";
/// Addresses for iroh.
#[cfg(feature = "iroh")]
const IROH: &str = "iroh";
/// URL for gRPC.
#[cfg(feature = "grpc")]
const GRPC: &str = "grpc";
/// SHA-256 of the public key in the member's certificate, if that key is not `KEY`.
const TLS: &str = "tls";

#[cfg(test)]
mod tests {
    use blixard_rpc::Peer;

    use super::*;

    #[test]
    fn information_passes_through_the_node_of_the_engine() {
        let info = MemberInfo::new("10.0.0.2:7000")
            .with_store(StoreId::from([7; 16]))
            .with_field("grpc", "https://node-2:1/?a=%26&b=1");
        let node = BasicNode::from(info.clone());
        assert_eq!(MemberInfo::from(&node), info);
        assert_eq!(
            node.addr,
            "10.0.0.2:7000?grpc=https://node-2:1/?a=%2526%26b=1&store=07070707070707070707070707070707"
        );
    }

    #[test]
    fn a_key_and_addresses_are_enough_to_reach_a_member() {
        let key = "ae58ff8833241ac82d6ff7611046ed67b5072d142c588d0063e942d9a75502b6";
        let info = MemberInfo::new("node-2").with_field("key", key);
        let info = info
            .with_field("iroh", "127.0.0.1:7")
            .with_field("grpc", "https://node-2:8");
        let member = info.member(2).unwrap().unwrap();
        assert!(member.is(&Peer::Key(parse_key(key).unwrap())));
        #[cfg(feature = "iroh")]
        assert!(member.iroh.is_some());
        #[cfg(feature = "grpc")]
        assert!(member.grpc.is_some());
        assert_eq!(MemberInfo::new("node-2").member(2).unwrap(), None);
        let error = info.with_field("key", "1").member(2).unwrap_err();
        assert!(error.message().contains("`key` of member 2"), "{error}");
    }

    #[test]
    fn an_address_of_an_earlier_release_is_kept() {
        for address in [
            "https://node-2:50051",
            "https://node-2/?a",
            "https://node-2/?a=1",
        ] {
            let node = BasicNode::new(address);
            let info = MemberInfo::from(&node);
            assert_eq!((info.address(), info.store()), (address, None));
            assert_eq!(BasicNode::from(info), node);
        }
    }
}
