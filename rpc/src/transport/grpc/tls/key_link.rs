//! [`key_link`]: a name in a certificate by which the holder of an Ed25519 key declares the certificate's key to be its own.
//!
//! Clients based on gRPC's C core support no Ed25519 certificates, while iroh identifies a peer by its Ed25519 key. The link lets a peer with
//! an ECDSA certificate keep one identity on both transports.
//!
//! # Why a link proves the Ed25519 key
//!
//! The link contains a signature by the Ed25519 key over the certificate's public key, and the handshake proves that the peer holds the
//! private key of the certificate. Whoever copies the link into a certificate for another key invalidates the signature, and whoever copies
//! the whole certificate lacks its private key. The authority is not trusted with the identity: it cannot create a link. Signatures for
//! other purposes, such as those of TLS 1.3 with 64 leading spaces, never begin with [`CONTEXT`].

use data_encoding::HEXLOWER;
use webpki::EndEntityCert;

use crate::call::{KeyId, from_hex};

/// Returns a URI for the `subjectAltName` of a certificate. It proves that the holder of the certificate also holds an Ed25519 key, so that
/// [`Certificate::key`](crate::call::Certificate::key) returns this key.
///
/// `public_key_der` is the `SubjectPublicKeyInfo` of the certificate. `sign` signs a message with the secret key that belongs to `key`:
///
/// ```
/// use blixard_rpc::transport::{grpc::key_link, iroh::SecretKey};
///
/// # let public_key_der = [0];
/// let secret = SecretKey::generate();
/// let name = key_link(secret.public().as_bytes(), &public_key_der, |message| secret.sign(message).to_bytes());
/// assert!(name.starts_with("blixard-key:"));
/// ```
#[must_use]
pub fn key_link(
    key: &[u8; 32],
    public_key_der: &[u8],
    sign: impl FnOnce(&[u8]) -> [u8; 64],
) -> String {
    let digits = HEXLOWER.encode(&sign(&message(public_key_der)));
    format!("{SCHEME}{}:{digits}", KeyId::Ed25519(*key))
}

/// Returns the Ed25519 key that the link in a certificate proves. Only the first link counts, so that a certificate with many of them costs
/// one verification.
pub(super) fn linked_key(
    certificate: &EndEntityCert<'_>,
    public_key_der: &[u8],
) -> Option<[u8; 32]> {
    let mut links = certificate
        .valid_uri_names()
        .filter_map(|name| name.strip_prefix(SCHEME));
    let (key, signature) = links.next()?.split_once(':')?;
    let (key, signature) = (from_hex(key)?, from_hex::<64>(signature)?);
    let verified =
        webpki::ring::ED25519.verify_signature(&key, &message(public_key_der), &signature);
    verified.is_ok().then_some(key)
}

fn message(public_key_der: &[u8]) -> Vec<u8> {
    [CONTEXT, public_key_der].concat()
}

/// Start of the signed message. It separates links from all other uses of the key.
const CONTEXT: &[u8] = b"blixard-rpc: this TLS key is mine\0";

const SCHEME: &str = "blixard-key:";
