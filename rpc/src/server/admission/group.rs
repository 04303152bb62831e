//! [`ClientGroup`]: clients that share a limit, because the server cannot distinguish them.

use std::net::{IpAddr, Ipv6Addr};

use crate::call::Peer;

/// Clients that share a limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ClientGroup {
    /// All clients at one address. This can be a single host, or a proxy or NAT with many clients behind it.
    Address(IpAddr),
    /// All clients with the same key, or with the same certificate if the key has another type than Ed25519. On a local socket,
    /// all processes of one user.
    Identity(Peer),
    /// The connections of one key, or of all unknown keys, to other protocols on the same endpoint.
    OtherProtocol(Option<Peer>),
    /// All clients without an address and a certificate, such as the client on standard input and output.
    Unknown,
}

impl ClientGroup {
    pub(crate) fn of(peer: &Peer) -> Self {
        if let Some(key) = peer.key() {
            return Self::Identity(Peer::Key(*key));
        }
        match peer {
            Peer::Address(address) => Self::Address(network(address.ip())),
            Peer::Key(_) | Peer::Certificate(_) => Self::Identity(peer.clone()),
            Peer::Local { user: Some(id), .. } => Self::Identity(Peer::user(*id)),
            Peer::Memory | Peer::Unknown | Peer::Local { .. } => Self::Unknown,
        }
    }
}

/// Returns the part of an address that identifies a host. An IPv6 host usually has a /64 network to itself and can use any address in it.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(
            address.to_bits() & !u128::from(u64::MAX),
        )),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: &str) -> ClientGroup {
        ClientGroup::of(&Peer::Address(
            (address.parse::<IpAddr>().unwrap(), 7).into(),
        ))
    }

    #[test]
    fn a_host_is_one_group_whatever_its_address() {
        for (one, other, same) in [
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "::ffff:10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("2001:db8::1", "2001:db8::ffff:0:0:1", true),
            ("2001:db8::1", "2001:db8:0:1::1", false),
        ] {
            assert_eq!(at(one) == at(other), same, "{one} {other}");
        }
    }
}
