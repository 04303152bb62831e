//! [`Peer`]: the identity of the other side of a call.

use std::{fmt, net::SocketAddr};

use super::Certificate;

/// The other side of a call, as far as the transport has verified its identity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Peer {
    /// The caller is in the same process.
    Memory,
    /// The peer has proved during the handshake that it holds this Ed25519 key. On iroh, the key is the `EndpointId`.
    Key([u8; 32]),
    /// The peer has proved during the handshake that it holds this certificate, by mutual TLS over gRPC.
    Certificate(Certificate),
    /// The peer has this network address. Its identity is not verified.
    Address(SocketAddr),
    /// The transport knows nothing about the peer, for example behind a Unix socket.
    Unknown,
}

impl Peer {
    /// Returns the key of the peer, if the peer has proved that it holds one: on iroh, or with a certificate for an Ed25519 key.
    #[must_use]
    pub fn key(&self) -> Option<&[u8; 32]> {
        match self {
            Self::Key(key) => Some(key),
            Self::Certificate(certificate) => certificate.key(),
            Self::Memory | Self::Address(_) | Self::Unknown => None,
        }
    }

    /// Returns whether `other` is this peer, or has a certificate for this key.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        self == other || matches!(self, Self::Key(key) if other.key() == Some(key))
    }

    /// Returns the certificate of the peer, if the peer has proved that it holds one.
    #[must_use]
    pub const fn certificate(&self) -> Option<&Certificate> {
        match self {
            Self::Certificate(certificate) => Some(certificate),
            Self::Memory | Self::Key(_) | Self::Address(_) | Self::Unknown => None,
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory => f.write_str("memory"),
            Self::Key(key) => key
                .as_chunks()
                .0
                .iter()
                .try_for_each(|half| write!(f, "{:032x}", u128::from_be_bytes(*half))),
            Self::Certificate(certificate) => certificate.fmt(f),
            Self::Address(address) => address.fmt(f),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl From<&Self> for Peer {
    fn from(peer: &Self) -> Self {
        peer.clone()
    }
}

#[cfg(feature = "iroh")]
impl From<iroh::EndpointId> for Peer {
    fn from(key: iroh::EndpointId) -> Self {
        Self::Key(*key.as_bytes())
    }
}
