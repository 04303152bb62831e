//! Certificate of a run, and its rustls configurations: TLS 1.3 with ring, as for all stacks.

use std::sync::{Arc, OnceLock};

use blixard_rpc::transport::grpc::{ClientTls, ServerTls};
use iroh::SecretKey;
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    version::TLS13,
};

use crate::Outcome;

/// Host name in the certificate.
pub(crate) const NAME: &str = "localhost";

/// Environment variable that passes the secrets to another process, as JSON.
pub(crate) const VARIABLE: &str = "PEERS_SECRETS";

/// Returns the key of clients, over iroh and in their certificate.
pub(crate) fn client_key() -> SecretKey {
    SecretKey::from_bytes(&[2; 32])
}

/// Bytes before an Ed25519 key in PKCS #8 (RFC 8410).
const PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Self-signed certificates of both ends and their keys, in PEM format.
#[derive(Deserialize, Serialize)]
pub(crate) struct Secrets {
    pub certificate: String,
    pub key: String,
    pub client_certificate: String,
    pub client_key: String,
}

impl Secrets {
    /// Returns the secrets of this process. All stacks share them, so that a client can call the server of another stack.
    pub(crate) fn shared() -> Outcome<&'static Self> {
        static SHARED: OnceLock<Secrets> = OnceLock::new();
        if let Some(secrets) = SHARED.get() {
            return Ok(secrets);
        }
        if let Ok(passed) = std::env::var(VARIABLE) {
            let secrets = serde_json::from_str(&passed)?;
            return Ok(SHARED.get_or_init(|| secrets));
        }
        let signed = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
        let client = rcgen::KeyPair::try_from([PKCS8, &client_key().to_bytes()].concat())?;
        let of_client =
            rcgen::CertificateParams::new(["client".to_owned()])?.self_signed(&client)?;
        Ok(SHARED.get_or_init(|| Self {
            certificate: signed.cert.pem(),
            key: signed.signing_key.serialize_pem(),
            client_certificate: of_client.pem(),
            client_key: client.serialize_pem(),
        }))
    }

    /// Returns the settings of blixard-rpc for a server that requires the client's certificate.
    pub(crate) fn mutual_server(&self) -> Outcome<ServerTls> {
        Ok(ServerTls::mutual(
            self.certificate.as_ref(),
            self.key.as_ref(),
            self.client_certificate.as_ref(),
        )?)
    }

    /// Returns the settings of blixard-rpc for a client.
    pub(crate) fn client(&self) -> Outcome<ClientTls> {
        let tls = ClientTls::new(self.certificate.as_ref())?.server_name(NAME)?;
        Ok(tls.identity(self.client_certificate.as_ref(), self.client_key.as_ref())?)
    }

    /// Returns the server and client configurations for raw TLS.
    pub(crate) fn configs(&self) -> Outcome<(Arc<ServerConfig>, Arc<ClientConfig>)> {
        let certificate = CertificateDer::from_pem_slice(self.certificate.as_bytes())?;
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes())?;
        #[allow(deprecated, reason = "iroh uses ring as well")]
        let provider = Arc::new(ring::default_provider());
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.clone()], key)?;
        let mut roots = RootCertStore::empty();
        roots.add(certificate)?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok((Arc::new(server), Arc::new(client)))
    }
}
