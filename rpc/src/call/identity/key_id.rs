//! [`KeyId`]: identifies a public key of any kind.

use std::{fmt, str::FromStr};

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

use super::peer::Peer;
use crate::message::Status;

/// Identifies the public key of a peer, in the form that configuration files and error messages contain.
///
/// - An Ed25519 key is identified by itself: 64 hexadecimal digits, as iroh shows the id of an endpoint.
/// - A key of any kind is identified by its hash: `sha256:` and 64 hexadecimal digits. The hash is the SHA-256 of the
///   `SubjectPublicKeyInfo` in a certificate. `openssl x509 -in certificate.pem -noout -pubkey | openssl pkey -pubin -outform der | sha256sum`
///   prints it.
///
/// Prefer the first form for Ed25519 keys, because iroh proves no hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum KeyId {
    /// Ed25519 key.
    Ed25519([u8; 32]),
    /// SHA-256 of the `SubjectPublicKeyInfo` of a key.
    Sha256([u8; 32]),
}

impl KeyId {
    /// Returns the ids of the keys that a peer has proved. If several of them have an entry somewhere, the first one takes precedence.
    #[inline]
    pub fn of(peer: &Peer) -> impl Iterator<Item = Self> {
        let hash = peer.certificate().and_then(|it| it.public_key_sha256());
        let ids = [
            peer.key().map(|key| Self::Ed25519(*key)),
            hash.map(|hash| Self::Sha256(*hash)),
        ];
        ids.into_iter().flatten()
    }
}

#[cfg(feature = "iroh")]
impl From<iroh::EndpointId> for KeyId {
    fn from(key: iroh::EndpointId) -> Self {
        Self::Ed25519(*key.as_bytes())
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Ed25519(bytes) | Self::Sha256(bytes)) = self;
        if matches!(self, Self::Sha256(_)) {
            f.write_str(SHA256)?;
        }
        HEXLOWER.encode_write(bytes, f)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for KeyId {
    type Err = Status;

    fn from_str(text: &str) -> Result<Self, Status> {
        let id = match text.strip_prefix(SHA256) {
            Some(digits) => from_hex(digits).map(Self::Sha256),
            None => from_hex(text).map(Self::Ed25519),
        };
        id.ok_or_else(|| {
            Status::invalid_argument(format!(
                "{text:?} identifies no public key: allowed are an Ed25519 key in 64 hexadecimal digits, and \"sha256:\" with 64 hexadecimal digits for any other key"
            ))
        })
    }
}

const SHA256: &str = "sha256:";

/// Reads `N` bytes from twice as many hexadecimal digits.
pub(crate) fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digits = (text.len() == 2 * N).then_some(text.as_bytes())?;
    HEXLOWER_PERMISSIVE.decode(digits).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::identity::certificate::Certificate;

    #[test]
    fn ids_are_written_as_they_are_read() {
        let digits = "0a".repeat(32);
        for (text, id) in [
            (digits.clone(), KeyId::Ed25519([10; 32])),
            (format!("sha256:{digits}"), KeyId::Sha256([10; 32])),
        ] {
            assert_eq!(text.parse::<KeyId>().unwrap(), id);
            assert_eq!(id.to_string(), text);
        }
        assert_eq!(from_hex("0A0b"), Some([10, 11]));
        assert_eq!(from_hex::<1>("+a"), None);
        for wrong in ["", "sha256:", "sha512:0a", &digits[1..], &"ü".repeat(32)] {
            let status = wrong.parse::<KeyId>().unwrap_err();
            assert!(status.message().contains("sha256"), "{status}");
        }
    }

    #[test]
    fn a_peer_has_the_ids_of_the_keys_that_it_has_proved() {
        let ids = |peer| KeyId::of(&peer).collect::<Vec<_>>();
        let certificate = |key| Certificate::new("", Vec::new(), key);
        let (ed25519, hash) = (KeyId::Ed25519([1; 32]), KeyId::Sha256([2; 32]));
        let hashed = |key| Peer::Certificate(certificate(key).with_public_key_sha256([2; 32]));
        assert_eq!(ids(Peer::Key([1; 32])), [ed25519]);
        assert_eq!(ids(hashed(None)), [hash]);
        assert_eq!(ids(hashed(Some([1; 32]))), [ed25519, hash]);
        assert_eq!(ids(Peer::Certificate(certificate(None))), []);
        assert_eq!(ids(Peer::Unknown), []);
    }
}
