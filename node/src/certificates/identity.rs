//! Creates the keys and certificates of nodes and clients, and renews the certificate of a running node.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use blixard_rpc::{
    internal::small_file,
    runner::TlsSettings,
    status::OneLine,
    transport::{
        grpc::key_link,
        iroh::{EndpointId, SecretKey},
    },
};
use rcgen::{KeyPair, PublicKeyData as _};
use tokio::task::JoinHandle;

use super::{authority::Authority, x509::Fields};
use crate::{
    Failure,
    durable::{self, create_folder, write_private},
};

/// Creates the keys of a node or a client in a folder: `secret` for iroh, and `key.pem` with `certificate.pem` for gRPC. Returns the public
/// key of `secret`, to which the roles belong on both transports.
///
/// The certificate has an ECDSA key on P-256, which clients in all languages support, and a [`key_link`] to the key of iroh.
///
/// # Errors
///
/// Returns an error if a name is invalid, or if the folder cannot be written.
pub fn create(
    folder: &Path,
    names: &[String],
    authority: &Authority,
    valid: Duration,
) -> Result<EndpointId, Failure> {
    let (secret, key) = (
        SecretKey::generate(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
    );
    let public_key = key.subject_public_key_info();
    let link = key_link(secret.public().as_bytes(), &public_key, |message| {
        secret.sign(message).to_bytes()
    });
    let names = [names, &[link]].concat();
    let certificate = authority.issue(&names, &public_key, valid)?;
    create_folder(folder)?;
    write_private(&folder.join("secret"), &hex::encode(secret.to_bytes()))?;
    write_private(&folder.join("key.pem"), &key.serialize_pem())?;
    write_private(&folder.join("certificate.pem"), &certificate)?;
    Ok(secret.public())
}

/// Result of [`renew`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewed {
    /// More than a third of the validity remains. The certificate was not changed.
    NotDue {
        /// End of the validity.
        until: SystemTime,
    },
    /// The file contains a new certificate for the same key and the same names.
    Done {
        /// End of the new validity.
        until: SystemTime,
    },
}

/// Renews a certificate if less than a third of its validity remains or it is not valid yet, with the authority in the folder `authority`.
///
/// The file is replaced at once, so that servers and clients with `certificate_files` use the new certificate from the next connection on.
///
/// # Errors
///
/// Returns an error with the remaining time if the certificate must be renewed and cannot be. The file is not changed.
pub fn renew(
    certificate_file: &Path,
    authority: &Path,
    valid: Duration,
) -> Result<Renewed, Failure> {
    let file = certificate_file.display();
    let read = || {
        let pem = small_file::read_to_string(certificate_file)
            .map_err(|error| format!("{file}: {error}"))?;
        let certificates = Fields::of_pem(&pem).and_then(|all| all.into_iter().next());
        certificates.ok_or_else(|| format!("{file}: the certificate is damaged"))
    };
    let certificate = read()?;
    let (begin, end) = (certificate.valid.start, certificate.valid.end);
    let left = end.duration_since(SystemTime::now()).unwrap_or_default();
    // A certificate from the future was issued while the clock was wrong.
    let is_early = begin > SystemTime::now();
    if !is_early && left > end.duration_since(begin).unwrap_or_default() / 3 {
        return Ok(Renewed::NotDue { until: end });
    }
    let renewed = || {
        let authority = Authority::open(authority)?;
        if !authority.has_issued(&certificate) {
            return Err(
                "another authority has issued it; renew it there, and replace the file".into(),
            );
        }
        let pem = authority.issue(&certificate.names, &certificate.public_key, valid)?;
        Ok(durable::replace(certificate_file, &pem)?)
    };
    renewed().map_err(|error: Failure| {
        let state = if is_early {
            "is not valid yet".to_owned()
        } else if left.is_zero() {
            "has expired".to_owned()
        } else {
            format!("expires in {} hours", left.as_secs() / 3600)
        };
        format!("{file}: the certificate {state} and cannot be renewed: {error}")
    })?;
    Ok(Renewed::Done {
        until: read()?.valid.end,
    })
}

/// Renews the certificate of a running node before it expires. Dropping this value stops the renewal.
#[derive(Debug)]
pub struct Renewal(JoinHandle<()>);

impl Renewal {
    /// Renews the certificate now if necessary, and then as often as necessary. The authority must be in the folder of
    /// `client_authorities_file`. Both outcomes of an attempt are logged.
    ///
    /// Call this function before the certificate is read, so that a node starts after its certificate has expired.
    ///
    /// # Panics
    ///
    /// Panics if called outside of a Tokio runtime.
    #[must_use]
    pub fn start(tls: &TlsSettings, valid: Duration) -> Self {
        let certificate = tls.certificate_file.clone();
        let authorities = tls.client_authorities_file.as_ref().unwrap_or(&certificate);
        let authority = authorities
            .parent()
            .unwrap_or_else(|| Path::new(""))
            .to_owned();
        let mut pause = attempt(&certificate, &authority, valid);
        Self(tokio::spawn(async move {
            loop {
                tokio::time::sleep(pause).await;
                pause = attempt(&certificate, &authority, valid);
            }
        }))
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Renews the certificate if necessary, and returns the time until the next attempt.
fn attempt(certificate: &Path, authority: &Path, valid: Duration) -> Duration {
    let until = match renew(certificate, authority, valid) {
        Ok(Renewed::NotDue { until }) => until,
        Ok(Renewed::Done { until }) => {
            let days = until
                .duration_since(SystemTime::now())
                .unwrap_or_default()
                .as_secs()
                / DAY;
            // A warning, so that nodes that log only warnings report it too.
            tracing::warn!(file = ?certificate, days, "the TLS certificate was renewed");
            until
        }
        Err(error) => {
            tracing::warn!("{}", OneLine(&error));
            return RETRY_INTERVAL;
        }
    };
    // Short enough to notice the last third of every validity, also after the clock was set.
    let left = until.duration_since(SystemTime::now()).unwrap_or_default();
    (left / 8).clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL)
}

const DAY: u64 = 24 * 60 * 60;

/// Interval after a failed attempt. Each attempt logs a warning.
const RETRY_INTERVAL: Duration = Duration::from_secs(10 * 60);

const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);
const LONGEST_INTERVAL: Duration = Duration::from_secs(5);
