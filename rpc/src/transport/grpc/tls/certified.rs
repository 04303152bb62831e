//! Reads a certificate with its private key, and checks both before a peer does.

use std::sync::Arc;

use tokio_rustls::rustls::{
    CertificateError, Error, InconsistentKeys, OtherError,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, UnixTime},
    sign::CertifiedKey,
};
use webpki::{EndEntityCert, KeyUsage};

use super::error::refused;
use crate::{
    call::observe::Side,
    message::{Result, Status},
    platform::text::OneLine,
    transport::credentials::{self, invalid},
};

/// Names of the arguments in error messages.
pub(super) const CERTIFICATE: &str = "certificate";
const KEY: &str = "private key";

/// Reads a certificate chain and the private key of its first certificate.
pub(super) fn certified(side: Side, certificates: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>> {
    let chain = credentials::certificates(CERTIFICATE, certificates)?;
    let key = credentials::private_key(KEY, key)?;
    let key = provider().key_provider.load_private_key(key).map_err(|error| {
        let problem = "it is damaged, or of a kind that is not supported; supported are ECDSA on P-256 and P-384, Ed25519, and RSA from 2048 bits";
        invalid(KEY, problem).with_source(error)
    })?;
    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => {}
        Err(Error::InconsistentKeys(_)) => return Err(invalid(KEY, &mismatch(&certified))),
        Err(Error::InvalidCertificate(error)) => {
            let status = invalid(CERTIFICATE, &refused(side, &error));
            return Err(status.with_source(Error::from(error)));
        }
        Err(error) => return Err(unusable(error)),
    }
    if let Some(problem) = problem(side, &certified.cert[0]) {
        tracing::warn!("peers will refuse a TLS certificate: {}", OneLine(&problem));
    }
    Ok(Arc::new(certified))
}

/// Explains why a key does not match the certificate. The file may contain the certificates in the wrong order.
fn mismatch(certified: &CertifiedKey) -> String {
    let key = certified.key.public_key();
    let fitting = certified.cert.iter().position(|certificate| {
        EndEntityCert::try_from(certificate)
            .is_ok_and(|certificate| Some(certificate.subject_public_key_info()) == key)
    });
    match fitting {
        Some(at) => format!(
            "it belongs to certificate {} of {}; that one must be the first in its file",
            at + 1,
            certified.cert.len()
        ),
        None => "it does not belong to the certificate: each was made with another key".into(),
    }
}

/// Explains why peers will reject a certificate, if this can be determined in advance. The result is only a warning, because the clock of a
/// machine may be set after the program has started.
pub(super) fn problem(side: Side, certificate: &CertificateDer<'_>) -> Option<String> {
    let usage = match side {
        Side::Server => KeyUsage::server_auth(),
        Side::Client => KeyUsage::client_auth(),
    };
    let parsed = EndEntityCert::try_from(certificate).ok()?;
    let verified = parsed.verify_for_usage(&[], &[], &[], UnixTime::now(), usage, None, None);
    let error = match verified.err()? {
        // Expected, since no authorities are configured for this check.
        webpki::Error::UnknownIssuer => return None,
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        error => CertificateError::Other(OtherError(Arc::new(error))),
    };
    Some(refused(side, &error))
}

#[allow(deprecated, reason = "iroh uses ring as well")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

pub(super) fn unusable(error: impl std::error::Error + Send + Sync + 'static) -> Status {
    Status::invalid_argument(format!("TLS cannot be configured: {error}")).with_source(error)
}
