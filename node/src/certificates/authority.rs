//! [`Authority`]: signs the certificates of a cluster.

use std::{
    fmt, fs, io,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use blixard_rpc::internal::small_file;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519,
    PublicKeyData, SanType, SerialNumber, SignatureAlgorithm, date_time_ymd,
};

use super::x509::{Fields, key_bytes};
use crate::{
    Failure,
    durable::{create_folder, write_private},
};

/// Validity of the certificates of nodes. A node renews its certificate when a third of this time remains, so that an operator has a month to
/// react if the renewal fails.
pub const NODE_VALIDITY: Duration = Duration::from_secs(90 * DAY);

/// Validity of the certificates of administrators and other clients, which are not renewed automatically. The file of roles, not the
/// certificate, decides what a client may do, so that a long validity gives no rights to a client that has lost its roles.
pub const CLIENT_VALIDITY: Duration = Duration::from_secs(5 * 365 * DAY);

/// Validity of the authority itself. All nodes and clients trust its certificate by a file, so that a change needs access to all of them.
const AUTHORITY_VALIDITY: Duration = Duration::from_secs(50 * 365 * DAY);

/// Time for which a certificate is valid before it was issued, because clocks differ.
const CLOCK_DIFFERENCE: Duration = Duration::from_secs(60 * 60);

const DAY: u64 = 24 * 60 * 60;

/// File with the certificates of the authority, which all nodes and clients trust.
pub(crate) const CERTIFICATE_FILE: &str = "authority.pem";

/// File with the private key of the authority. Whoever can read it can issue certificates.
pub const KEY_FILE: &str = "authority.key";

/// Certificate authority of a cluster. Every node has a copy, to renew its own certificate and to admit further nodes and clients.
///
/// A certificate admits its holder to the TLS handshake only. The roles belong to keys, which the authority cannot forge.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: Fields,
    pem: String,
}

impl Authority {
    /// Creates an authority with an ECDSA key on P-256, and writes its files into the folder.
    ///
    /// If the folder contains only the certificate of an authority, as in clusters of commit `aaa05ce`, this certificate remains trusted:
    /// it follows the new one in the same file.
    ///
    /// # Errors
    ///
    /// Returns an error if the folder has an authority with its key already, or if it cannot be written.
    pub fn create(folder: &Path, cluster: &str) -> Result<Self, Failure> {
        create_folder(folder)?;
        let (certificate_file, key_file) = (folder.join(CERTIFICATE_FILE), folder.join(KEY_FILE));
        if key_file.exists() {
            let path = key_file.display();
            return Err(format!(
                "{path}: the folder has an authority already; use it, or choose another folder"
            )
            .into());
        }
        let earlier = match small_file::read_to_string(&certificate_file) {
            Ok(pem) => pem,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(format!("{}: {error}", certificate_file.display()).into()),
        };
        let (certificate, key) = generate(cluster)?;
        let pem = certificate + &earlier;
        // The key is written last. If the process stops in between, the folder has no authority yet.
        write_private(&certificate_file, &pem)?;
        write_private(&key_file, &key)?;
        Self::open(folder)
    }

    /// Opens the authority in a folder.
    ///
    /// # Errors
    ///
    /// Returns an error if a file is missing or damaged, or if other users can read the key.
    pub fn open(folder: &Path) -> Result<Self, Failure> {
        let (certificate_file, key_file) = (folder.join(CERTIFICATE_FILE), folder.join(KEY_FILE));
        let read = |path: &Path| {
            small_file::read_to_string(path).map_err(|error| {
                format!("{}: {error}; copy the authority from another node or from the folder of the administrator", path.display())
            })
        };
        let (pem, key) = (read(&certificate_file)?, read(&key_file)?);
        let key_file = key_file.display();
        if fs::metadata(folder.join(KEY_FILE))?.permissions().mode() & 0o077 != 0 {
            return Err(format!("{key_file}: other users can access this secret key: run `chmod 600 {key_file}`, and create a new authority if they are not trusted").into());
        }
        let key = KeyPair::from_pem(&key).map_err(|error| format!("{key_file}: {error}"))?;
        let certificate_file = certificate_file.display();
        let certificates = Fields::of_pem(&pem);
        let certificates = certificates
            .ok_or_else(|| format!("{certificate_file}: a certificate in it is damaged"))?;
        let own = key.subject_public_key_info();
        let certificate = certificates.into_iter().find(|it| it.public_key == own);
        let certificate = certificate.ok_or_else(|| {
            format!("{certificate_file}: it has no certificate for the key in {key_file}; copy both files from the same folder")
        })?;
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(certificate.common_name.clone());
        Ok(Self {
            issuer: Issuer::new(params, key),
            certificate,
            pem,
        })
    }

    /// Returns the certificates that nodes and clients must trust, in PEM format.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Issues a certificate for servers and clients, in PEM format.
    ///
    /// `names` contains host names, IP addresses and URIs. `public_key_der` is the `SubjectPublicKeyInfo` of the holder's key. Use a key for
    /// ECDSA on P-256, because other kinds do not work with every client. [`NODE_VALIDITY`] and [`CLIENT_VALIDITY`] are the usual periods.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no name, if a name is invalid, or if the kind of key is not supported.
    pub fn issue(
        &self,
        names: &[impl AsRef<str>],
        public_key_der: &[u8],
        valid: Duration,
    ) -> Result<String, Failure> {
        let key = PublicKey::new(public_key_der)?;
        let Some(first) = names.first() else {
            return Err("a certificate needs a name".into());
        };
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(first.as_ref());
        let names = names.iter().map(|name| san(name.as_ref()));
        params.subject_alt_names = names.collect::<Result<_, _>>()?;
        let now = SystemTime::now();
        let end = (now + valid).min(self.certificate.valid.end);
        set_validity(&mut params, now, end);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&key, &self.issuer)?.pem())
    }

    /// Returns whether this authority has issued the certificate, according to the certificate.
    pub(crate) fn has_issued(&self, certificate: &Fields) -> bool {
        certificate.issuer == self.certificate.subject
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("name", &self.certificate.common_name)
            .finish_non_exhaustive()
    }
}

/// Returns the certificate and the key of a new authority, in PEM format.
pub(crate) fn generate(cluster: &str) -> Result<(String, String), Failure> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    // Digits of the key distinguish the authorities of clusters with the same name.
    let digits = hex::encode(&key.public_key_raw()[1..5]);
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(format!("{cluster} authority {digits}"));
    let now = SystemTime::now();
    set_validity(&mut params, now, now + AUTHORITY_VALIDITY);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

/// Public key of a kind that this authority supports.
struct PublicKey {
    bytes: Vec<u8>,
    algorithm: &'static SignatureAlgorithm,
}

impl PublicKey {
    fn new(der: &[u8]) -> Result<Self, Failure> {
        let kinds = [
            &PKCS_ECDSA_P256_SHA256,
            &PKCS_ECDSA_P384_SHA384,
            &PKCS_ED25519,
        ];
        let known = key_bytes(der).and_then(|bytes| {
            let mut keys = kinds.into_iter().map(|algorithm| Self {
                bytes: bytes.clone(),
                algorithm,
            });
            // The encoding contains the kind of key.
            keys.find(|key| key.subject_public_key_info() == der)
        });
        let known = known.ok_or("the public key is damaged, or its kind is not supported; use a key for ECDSA on P-256, as `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256` creates it")?;
        Ok(known)
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

fn common_name(name: impl Into<String>) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name.into());
    subject
}

fn san(name: &str) -> Result<SanType, Failure> {
    if let Ok(address) = name.parse() {
        return Ok(SanType::IpAddress(address));
    }
    let invalid = |error| format!("{name:?} cannot be in a certificate: {error}");
    let text = name.try_into().map_err(invalid)?;
    Ok(if name.contains(':') {
        SanType::URI(text)
    } else {
        SanType::DnsName(text)
    })
}

/// Sets the validity and a serial number, which must differ from those of earlier certificates.
fn set_validity(params: &mut CertificateParams, now: SystemTime, end: SystemTime) {
    let since_epoch = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let date = |time| date_time_ymd(1970, 1, 1) + Duration::from_secs(since_epoch(time).as_secs());
    params.not_before = date(now - CLOCK_DIFFERENCE);
    params.not_after = date(end);
    let number = since_epoch(now).as_nanos().to_be_bytes();
    params.serial_number = Some(SerialNumber::from_slice(&number[8..]));
}
