//! Certificates for tests: a new certificate authority, and certificates that it signs.

use std::fmt;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};

/// Certificate authority with certificates for a server and a client.
#[derive(Debug)]
pub struct Secrets {
    authority: Authority,
    /// Certificate for `localhost`.
    pub server: Signed,
    /// Certificate for `node-1`.
    pub client: Signed,
}

impl Default for Secrets {
    fn default() -> Self {
        Self::new()
    }
}

impl Secrets {
    /// Generates new keys and certificates.
    #[must_use]
    pub fn new() -> Self {
        let authority = Authority::new();
        Self {
            server: authority.sign("localhost"),
            client: authority.sign("node-1"),
            authority,
        }
    }

    /// Returns the certificate of the authority in PEM format.
    #[must_use]
    pub fn authority(&self) -> &[u8] {
        self.authority.pem.as_bytes()
    }
}

/// Certificate authority.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    pem: String,
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl Authority {
    /// Generates a new authority.
    ///
    /// # Panics
    /// Panics if the system cannot generate random numbers.
    #[must_use]
    pub fn new() -> Self {
        let mut params =
            CertificateParams::new(Vec::new()).expect("a certificate without names is valid");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key can be generated");
        let issuer =
            CertifiedIssuer::self_signed(params, key).expect("the authority can sign certificates");
        let pem = issuer.pem();
        Self { issuer, pem }
    }

    /// Returns the certificate in PEM format.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Signs a certificate for this name and for a SPIFFE id with the name. The key is an Ed25519 key.
    ///
    /// # Panics
    /// Panics if `name` is not a valid DNS name.
    #[must_use]
    pub fn sign(&self, name: &str) -> Signed {
        let mut params =
            CertificateParams::new(vec![name.to_owned()]).expect("the name is a valid DNS name");
        let uri = format!("spiffe://example.org/{name}");
        let uri = uri.try_into().expect("the URI is ASCII");
        params.subject_alt_names.push(SanType::URI(uri));
        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key can be generated");
        let certificate = params
            .signed_by(&key, &self.issuer)
            .expect("the authority can sign certificates");
        Signed {
            pem: certificate.pem(),
            der: certificate.der().to_vec(),
            key: key.serialize_pem(),
            public_key: key
                .public_key_raw()
                .try_into()
                .expect("an Ed25519 public key has 32 bytes"),
        }
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

/// Certificate with its private key.
pub struct Signed {
    pem: String,
    der: Vec<u8>,
    key: String,
    public_key: [u8; 32],
}

impl Signed {
    /// Returns the certificate in PEM format.
    #[must_use]
    pub fn certificate(&self) -> &[u8] {
        self.pem.as_bytes()
    }

    /// Returns the certificate in DER format.
    #[must_use]
    pub fn der(&self) -> Vec<u8> {
        self.der.clone()
    }

    /// Returns the private key in PEM format.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        self.key.as_bytes()
    }

    /// Returns the public key.
    #[must_use]
    pub const fn public_key(&self) -> [u8; 32] {
        self.public_key
    }
}

impl fmt::Debug for Signed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signed")
            .field("public_key", &self.public_key)
            .finish_non_exhaustive()
    }
}
