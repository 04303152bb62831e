//! [`Certificate`]: the X.509 certificate of a peer.

use std::{fmt, sync::Arc};

use bytes::Bytes;

use crate::platform::text::OneLine;

/// X.509 certificate of a peer, verified by the TLS handshake: it was signed by a trusted authority, and the peer holds its private key.
///
/// Cloning is cheap: clones share the same data. Two certificates are equal if their DER encodings are equal.
#[derive(Clone)]
pub struct Certificate(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    der: Bytes,
    names: Vec<String>,
    key: Option<[u8; 32]>,
    public_key_sha256: Option<[u8; 32]>,
}

impl Certificate {
    /// Creates a certificate from its DER encoding, and from the names and the Ed25519 key that the caller has parsed from it.
    #[must_use]
    pub fn new(der: impl Into<Bytes>, names: Vec<String>, key: Option<[u8; 32]>) -> Self {
        Self(Arc::new(Inner {
            der: der.into(),
            names,
            key,
            public_key_sha256: None,
        }))
    }

    /// Sets the SHA-256 of the public key that the caller has parsed from the certificate.
    #[must_use]
    pub fn with_public_key_sha256(mut self, hash: [u8; 32]) -> Self {
        Arc::make_mut(&mut self.0).public_key_sha256 = Some(hash);
        self
    }

    /// Returns the certificate in DER encoding.
    #[must_use]
    pub fn der(&self) -> &Bytes {
        &self.0.der
    }

    /// Returns the subject alternative names: host names first (`node-1.example.org`), then URIs (`spiffe://example.org/node-1`).
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.0.names
    }

    /// Returns the Ed25519 key of the peer: the public key of the certificate, or the key that a `key_link` of the gRPC transport in the
    /// certificate proves. A node that uses the key for iroh too is recognized on both transports.
    #[must_use]
    pub fn key(&self) -> Option<&[u8; 32]> {
        self.0.key.as_ref()
    }

    /// Returns the SHA-256 of the public key of the certificate, a `SubjectPublicKeyInfo` of any kind. A renewed certificate for the same
    /// key has the same hash.
    ///
    /// The certificate of a peer always has the hash. [`KeyId`](super::KeyId) writes it as `sha256:` with hexadecimal digits.
    #[must_use]
    pub fn public_key_sha256(&self) -> Option<&[u8; 32]> {
        self.0.public_key_sha256.as_ref()
    }
}

impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.0.der == other.0.der
    }
}

impl Eq for Certificate {}

impl std::hash::Hash for Certificate {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.der.hash(state);
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate")
            .field("names", &self.names())
            .field("der_bytes", &self.der().len())
            .finish_non_exhaustive()
    }
}

/// Writes the first name, or the length of a certificate without names. Control characters in the name are escaped, because an authority
/// may sign any name that a client requests.
impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.names().first() {
            Some(name) => OneLine(name).fmt(f),
            None => write!(
                f,
                "a certificate of {} bytes without a name",
                self.der().len()
            ),
        }
    }
}
