//! TLS configuration of servers and clients with rustls, and identification of peers by their certificates.

use std::{fmt, io, path::PathBuf, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncWrite, copy, sink},
    time::timeout,
};
use tokio_rustls::{
    TlsAcceptor, TlsConnector, client,
    rustls::{
        ClientConfig, Error, RootCertStore, ServerConfig,
        pki_types::{CertificateDer, ServerName},
        server::{ResolvesServerCert, WebPkiClientVerifier},
        sign::SingleCertAndKey,
    },
    server,
};
use webpki::EndEntityCert;

use super::{
    authorities_file::AuthoritiesFile,
    certificate_files::CertificateFiles,
    certified::{certified, provider, unusable},
    error::{Explained, TlsError},
    public_key::PublicKey,
    verifier::{Trust, Verifier},
};
use crate::{
    call::{Certificate, Peer, observe::Side},
    message::{Result, Status},
    platform::StateFile,
    transport::credentials::{self, invalid},
};

/// Name of HTTP/2 in the TLS handshake (ALPN).
const ALPN: &[u8] = b"h2";

/// Name of an argument in error messages.
const AUTHORITIES: &str = "authorities";

/// Time for which a refused client can read the reason.
const ALERT_LINGER: Duration = Duration::from_secs(1);

/// Certificate of a server, and optionally the authorities of its clients' certificates.
///
/// Certificates and keys are accepted in PEM or DER. Keys may be in PKCS#8, PKCS#1 or SEC1 format, and must not be encrypted.
///
/// # Choosing a key type
///
/// ECDSA on P-256 works with clients and servers in every language:
///
/// ```sh
/// openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out server.key
/// ```
///
/// Programs based on gRPC's C core reject peers with Ed25519 keys, both as clients and as servers (observed with grpcio 1.85 for Python).
/// The authority that issues the certificates may have an Ed25519 key.
#[derive(Clone)]
pub struct ServerTls {
    config: Arc<ServerConfig>,
    authorities: Option<Arc<AuthoritiesFile<ServerConfig>>>,
    /// Whether each client is known to need a certificate. A configuration of rustls does not tell.
    is_mutual: bool,
    /// Names under which the server finds its revocations again: hashes of its public key, and of the path of its key file.
    key_names: Vec<String>,
}

impl ServerTls {
    /// Creates the configuration from a certificate chain, which starts with the server's own certificate. Clients need no certificate.
    ///
    /// If clients will reject the certificate, for example because it has expired, a warning is logged.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the name of the argument, the cause and a solution.
    pub fn new(certificates: &[u8], key: &[u8]) -> Result<Self> {
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_no_client_auth()
            .with_cert_resolver(single(Side::Server, certificates, key)?);
        Ok(Self {
            key_names: Vec::from_iter(key_name(certificates)),
            ..Self::from_config(config)
        })
    }

    /// Creates the configuration for mutual TLS. Clients must have a certificate from one of the given authorities. The certificate is
    /// available to handlers as the [peer](Peer::Certificate) of the call.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the name of the argument, the cause and a solution.
    pub fn mutual(certificates: &[u8], key: &[u8], client_authorities: &[u8]) -> Result<Self> {
        Self::verifying(client_authorities, || {
            Ok(single(Side::Server, certificates, key)?)
        })
        .map(|config| Self {
            is_mutual: true,
            key_names: Vec::from_iter(key_name(certificates)),
            ..Self::from_config(config)
        })
    }

    pub(crate) fn key_names(&self) -> &[String] {
        &self.key_names
    }

    pub(crate) const fn is_mutual(&self) -> bool {
        self.is_mutual
    }

    /// Follows the changes of the file whose `content` was passed to [`mutual`](Self::mutual).
    #[cfg(feature = "config")]
    pub(crate) fn following(self, path: PathBuf, content: Vec<u8>) -> Self {
        Self {
            authorities: AuthoritiesFile::watch(path, content),
            ..self
        }
    }

    fn verifying(
        client_authorities: &[u8],
        own: impl FnOnce() -> Result<Arc<dyn ResolvesServerCert>>,
    ) -> Result<ServerConfig> {
        let provider = provider();
        let roots = Arc::new(roots("client authorities", client_authorities)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider))
            .build()
            .map_err(unusable)?;
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(own()?);
        Ok(config)
    }

    /// Uses the certificate and the key in these files from now on. If a file changes, the next connection uses its new content, and open
    /// connections continue. A certificate can therefore be renewed without a restart:
    ///
    /// ```no_run
    /// # use blixard_rpc::transport::grpc::ServerTls;
    /// # let (certificate, key) = (&[], &[]);
    /// let tls = ServerTls::new(certificate, key)?.certificate_files("server.pem", "server.key")?;
    /// # Ok::<(), blixard_rpc::Status>(())
    /// ```
    ///
    /// Replace the certificate by renaming a complete file, and keep the key, or replace the key first. As long as the files are invalid or
    /// do not belong together, new connections use the previous certificate, and a warning is logged.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the path, the cause and a solution if a file cannot be used now.
    pub fn certificate_files(
        mut self,
        certificates: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Result<Self> {
        let key = key.into();
        // A renewal can bring a new key, which clients do not notice. Revoked clients must not return then.
        let path = std::path::absolute(&key).unwrap_or_else(|_| key.clone());
        self.key_names.push(StateFile::name_of(path).to_string());
        let files = CertificateFiles::open(Side::Server, certificates.into(), key)?;
        Arc::make_mut(&mut self.config).cert_resolver = Arc::new(files);
        Ok(self)
    }

    /// Uses a rustls configuration, for example to check revocation. Its ALPN protocols are replaced.
    ///
    /// The server cannot see whether the configuration requires certificates. Beyond loopback, it therefore needs a rule or
    /// [`Router::allow_everyone`](crate::Router::allow_everyone).
    #[must_use]
    pub fn from_config(mut config: ServerConfig) -> Self {
        config.alpn_protocols = vec![ALPN.to_vec()];
        Self {
            config: Arc::new(config),
            authorities: None,
            is_mutual: false,
            key_names: Vec::new(),
        }
    }

    /// Accepts HTTP/1.1 in addition to HTTP/2, for browsers.
    #[cfg(feature = "grpc-web")]
    pub(crate) fn with_http1(mut self) -> Self {
        let config = Arc::make_mut(&mut self.config);
        config.alpn_protocols = vec![ALPN.to_vec(), b"http/1.1".to_vec()];
        self
    }

    /// Performs the handshake with a client. Returns the peer if the client has sent a certificate.
    pub(crate) async fn accept<I>(&self, io: I) -> io::Result<(server::TlsStream<I>, Option<Peer>)>
    where
        I: AsyncRead + AsyncWrite + Unpin,
    {
        let changed = self.authorities.as_ref().and_then(|file| {
            file.changed(|authorities| {
                let mut config =
                    Self::verifying(authorities, || Ok(Arc::clone(&self.config.cert_resolver)))?;
                config
                    .alpn_protocols
                    .clone_from(&self.config.alpn_protocols);
                Ok(config)
            })
        });
        let acceptor = TlsAcceptor::from(changed.unwrap_or_else(|| Arc::clone(&self.config)));
        let stream = match acceptor.accept(io).into_fallible().await {
            Ok(stream) => stream,
            Err((error, mut io)) => {
                // With TLS 1.3, the client sends before it learns that its certificate is refused. A
                // socket that is closed with unread data sends a reset, which can overtake the alert.
                if let Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented) =
                    error.get_ref().and_then(|it| it.downcast_ref())
                {
                    let _ = timeout(ALERT_LINGER, copy(&mut io, &mut sink())).await;
                }
                return Err(TlsError::of_handshake(Side::Server, error));
            }
        };
        let peer = peer(stream.get_ref().1.peer_certificates());
        Ok((stream, peer))
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerTls").finish_non_exhaustive()
    }
}

/// Stream to a server, and the key that the server has proved.
type ClientHandshake<I> = (Explained<client::TlsStream<I>>, Option<PublicKey>);

/// Root certificates that a client trusts, and optionally a client certificate.
///
/// [`ServerTls`] lists the accepted formats and recommends a key type.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    authorities: Option<Arc<AuthoritiesFile<ClientConfig>>>,
    server_name: Option<ServerName<'static>>,
}

impl ClientTls {
    /// Trusts servers with certificates from the given authorities. A self-signed certificate is its own authority.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the cause and a solution.
    pub fn new(authorities: &[u8]) -> Result<Self> {
        let listed = credentials::certificates(AUTHORITIES, authorities)?;
        Self::trusting(Trust::Authorities(roots(AUTHORITIES, authorities)?, listed))
    }

    /// Trusts the authorities in a file. If the file changes, the next connection uses its new content.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has no valid certificate.
    pub fn authorities_file(path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        let content = super::certificate_files::read(&path)?;
        let tls = Self::new(&content)?;
        Ok(Self {
            authorities: AuthoritiesFile::watch(path, content),
            ..tls
        })
    }

    /// Accepts every certificate. **Anyone on the network path can then read and change the calls.**
    ///
    /// # Errors
    /// Returns an error if the cryptographic provider supports no version of TLS.
    pub fn without_verification() -> Result<Self> {
        Self::trusting(Trust::Anyone)
    }

    /// Trusts the root certificates of the operating system, which cover public servers.
    ///
    /// If the environment variable `SSL_CERT_FILE` or `SSL_CERT_DIR` is set, the certificates in that file or directory are trusted
    /// instead. The certificates are read once per call of this function. Clone the value rather than calling the function for every
    /// connection.
    ///
    /// ```no_run
    /// use blixard_rpc::transport::grpc::{ClientTls, GrpcConnector};
    ///
    /// let connector = GrpcConnector::new().tls(ClientTls::system_roots()?);
    /// # Ok::<(), blixard_rpc::Status>(())
    /// ```
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` with the reasons if there are no root certificates.
    pub fn system_roots() -> Result<Self> {
        let found = rustls_native_certs::load_native_certs();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs);
        let reasons: Vec<_> = found.errors.iter().map(ToString::to_string).collect();
        let reasons = reasons.join("; ");
        if roots.is_empty() {
            let because = if reasons.is_empty() {
                String::new()
            } else {
                format!(" ({reasons})")
            };
            return Err(Status::failed_precondition(format!(
                "the system has no trusted root certificates{because}; install them (often the package ca-certificates), or set SSL_CERT_FILE to a file with some in PEM"
            )));
        }
        if !reasons.is_empty() {
            tracing::warn!(
                reasons,
                "some root certificates of the system cannot be read"
            );
        }
        Self::trusting(Trust::Authorities(roots, Vec::new()))
    }

    /// Trusts servers with certificates from the given authorities, and presents a certificate to servers that require one.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the name of the argument, the cause and a solution.
    pub fn mutual(authorities: &[u8], certificates: &[u8], key: &[u8]) -> Result<Self> {
        Self::new(authorities)?.identity(certificates, key)
    }

    /// Uses a rustls configuration. Its ALPN protocols are replaced.
    #[must_use]
    pub fn from_config(mut config: ClientConfig) -> Self {
        config.alpn_protocols = vec![ALPN.to_vec()];
        Self {
            config: Arc::new(config),
            authorities: None,
            server_name: None,
        }
    }

    /// Sets the certificate chain for servers that require a client certificate. The chain starts with the client's own certificate.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the name of the argument, the cause and a solution.
    pub fn identity(mut self, certificates: &[u8], key: &[u8]) -> Result<Self> {
        let single = single(Side::Client, certificates, key)?;
        Arc::make_mut(&mut self.config).client_auth_cert_resolver = single;
        Ok(self)
    }

    /// Uses the certificate and the key in these files for servers that require a client certificate. If a file changes, the next connection
    /// uses its new content, as described at [`ServerTls::certificate_files`].
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the path, the cause and a solution if a file cannot be used now.
    pub fn certificate_files(
        mut self,
        certificates: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Result<Self> {
        let files = CertificateFiles::open(Side::Client, certificates.into(), key.into())?;
        Arc::make_mut(&mut self.config).client_auth_cert_resolver = Arc::new(files);
        Ok(self)
    }

    /// Sets the name that the servers' certificates must contain, in place of the host name in the address.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if `name` is neither a host name nor an IP address.
    pub fn server_name(mut self, name: &str) -> Result<Self> {
        self.server_name = Some(server_name(name)?);
        Ok(self)
    }

    fn trusting(trust: Trust) -> Result<Self> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Verifier::new(trust))
            .with_no_client_auth();
        Ok(Self::from_config(config))
    }

    /// Performs the handshake with the server at `host`. Returns the key that the server has proved, if it has sent an X.509 certificate.
    pub(crate) async fn connect<I>(
        &self,
        host: &str,
        io: I,
    ) -> Result<ClientHandshake<I>, Box<dyn std::error::Error + Send + Sync>>
    where
        I: AsyncRead + AsyncWrite + Unpin,
    {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => server_name(host)?,
        };
        let changed = self.authorities.as_ref().and_then(|file| {
            file.changed(|authorities| Ok(Arc::unwrap_or_clone(Self::new(authorities)?.config)))
        });
        let connector = TlsConnector::from(changed.map_or_else(
            || Arc::clone(&self.config),
            |mut config| {
                // Clones with other certificates share the file.
                Arc::make_mut(&mut config).client_auth_cert_resolver =
                    Arc::clone(&self.config.client_auth_cert_resolver);
                config
            },
        ));
        match connector.connect(name, io).await {
            Ok(stream) => {
                let key = PublicKey::proved(stream.get_ref().1.peer_certificates());
                Ok((Explained { stream }, key))
            }
            Err(error) => Err(TlsError::of_handshake(Side::Client, error).into()),
        }
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls")
            .field("server_name", &self.server_name)
            .finish_non_exhaustive()
    }
}

/// Returns the peer that is identified by the certificates of a handshake, or `None` if there are no certificates.
pub(crate) fn peer(certificates: Option<&[CertificateDer<'static>]>) -> Option<Peer> {
    let certificate = certificates?.first()?;
    let der = certificate.to_vec();
    let Ok(parsed) = EndEntityCert::try_from(certificate) else {
        // Unreachable, since the handshake has already parsed the certificate. Its bytes identify the peer in any case.
        return Some(Peer::Certificate(Certificate::new(der, Vec::new(), None)));
    };
    let names = parsed.valid_dns_names().chain(parsed.valid_uri_names());
    let names = names.map(str::to_owned).collect();
    let key = PublicKey::of(&parsed);
    let certificate = Certificate::new(der, names, key.ed25519());
    Some(Peer::Certificate(
        certificate.with_public_key_sha256(key.sha256()),
    ))
}

fn key_name(certificates: &[u8]) -> Option<String> {
    let own = peer(Some(
        &credentials::certificates("certificates", certificates).ok()?,
    ))?;
    Some(data_encoding::HEXLOWER.encode(own.certificate()?.public_key_sha256()?))
}

fn single(side: Side, certificates: &[u8], key: &[u8]) -> Result<Arc<SingleCertAndKey>> {
    Ok(Arc::new(certified(side, certificates, key)?.into()))
}

fn roots(what: &str, file: &[u8]) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for (at, certificate) in credentials::certificates(what, file)?
        .into_iter()
        .enumerate()
    {
        roots.add(certificate).map_err(|error| {
            let problem = format!("certificate {} of it cannot be used: {error}", at + 1);
            invalid(what, &problem).with_source(error)
        })?;
    }
    Ok(roots)
}

fn server_name(name: &str) -> Result<ServerName<'static>> {
    ServerName::try_from(name.to_owned()).map_err(|error| {
        Status::invalid_argument(format!("{name:?} is not the name of a server: {error}"))
            .with_source(error)
    })
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, sync::Mutex, time::Duration};

    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
        IsCa, KeyPair, date_time_ymd,
    };
    use tokio::time::timeout;

    use super::{
        super::certified::{CERTIFICATE, problem},
        *,
    };
    use crate::{
        server::Router,
        transport::grpc::{GrpcConnector, GrpcPeer, GrpcServer},
    };

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn authority(name: &str) -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Authority::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        )
        .unwrap()
    }

    /// A certificate and its key.
    type Signed = (String, String);

    /// Creates a certificate for `localhost`, after `change` has modified its parameters.
    fn sign(authority: &Authority, change: impl FnOnce(&mut CertificateParams)) -> Signed {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        change(&mut params);
        let certificate = params.signed_by(&key, authority).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    fn server((certificate, key): &Signed) -> ServerTls {
        ServerTls::new(certificate.as_bytes(), key.as_bytes()).unwrap()
    }

    fn client(authority: &Authority) -> ClientTls {
        ClientTls::new(authority.pem().as_bytes()).unwrap()
    }

    /// Connects to a server, and returns the error message or `connected`.
    async fn dial(server: Option<ServerTls>, client: ClientTls) -> String {
        dial_with(server, client, |peer| peer).await
    }

    /// Like [`dial`], after `change` has modified the address.
    async fn dial_with(
        server: Option<ServerTls>,
        client: ClientTls,
        change: impl FnOnce(GrpcPeer) -> GrpcPeer,
    ) -> String {
        let mut serving = GrpcServer::new(Router::new());
        if let Some(tls) = server {
            serving = serving.tls(tls);
        }
        let serving = serving.bind("127.0.0.1:0").await.unwrap();
        let port = serving.local_addr().unwrap().port();
        let peer = change(format!("https://localhost:{port}").parse().unwrap());
        let connector = GrpcConnector::new().tls(client);
        let dialled = timeout(Duration::from_secs(10), connector.dial(&peer)).await;
        let message = match dialled.expect("it answers") {
            Ok(_) => "connected".into(),
            Err(status) => status.message().to_owned(),
        };
        let refusal = connector.refusal(&peer);
        assert_eq!(
            refusal.is_some(),
            message.contains("certificate"),
            "{message}"
        );
        message
    }

    #[tokio::test]
    async fn a_trusted_self_signed_certificate_still_needs_its_name_and_dates() {
        for (name, from, until, says) in [
            ("localhost", 2000, 3000, "connected"),
            ("a.example", 2000, 3000, "not for localhost"),
            ("localhost", 2000, 2001, "days ago"),
            ("localhost", 2999, 3000, "not valid yet"),
        ] {
            let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_before = date_time_ymd(from, 1, 1);
            params.not_after = date_time_ymd(until, 1, 1);
            let own = Authority::self_signed(
                params,
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            )
            .unwrap();
            let message = dial(
                Some(server(&(own.pem(), own.key().serialize_pem()))),
                client(&own),
            )
            .await;
            assert!(message.contains(says), "{message:?} should say {says:?}");
        }
    }

    #[tokio::test]
    async fn a_client_is_told_why_it_refuses_a_server() {
        let ours = authority("ours");
        let signed = |change: fn(&mut CertificateParams)| Some(server(&sign(&ours, change)));
        for (server, says) in [
            (signed(|_| {}), "connected"),
            (
                Some(server(&sign(&authority("theirs"), |_| {}))),
                "issued by an authority that is not trusted",
            ),
            (
                Some(server(&sign(&authority("ours"), |_| {}))),
                "not signed by the authority that it names",
            ),
            (
                signed(|params| {
                    let names = vec!["a.example".to_owned(), "b.example".to_owned()];
                    params.subject_alt_names =
                        CertificateParams::new(names).unwrap().subject_alt_names;
                }),
                "is for a.example, b.example, and not for localhost",
            ),
            (
                signed(|params| params.subject_alt_names.clear()),
                "has no subjectAltName",
            ),
            (
                signed(|params| params.not_after = date_time_ymd(2001, 1, 1)),
                "days ago",
            ),
            (
                signed(|params| params.not_before = date_time_ymd(3000, 1, 1)),
                "is not valid yet",
            ),
            (
                signed(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
                "is a CA certificate",
            ),
            (
                signed(|params| {
                    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
                }),
                "is not for a server",
            ),
            (None, "the server does not speak TLS"),
        ] {
            let message = dial(server, client(&ours)).await;
            assert!(message.contains(says), "{message:?} should say {says:?}");
        }
    }

    #[tokio::test]
    async fn a_certificate_for_another_kind_of_key_proves_no_ed25519_key() {
        let (mut log, writer) = io::pipe().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(Mutex::new(writer));
        let logs = tracing::subscriber::set_default(subscriber.finish());
        let ours = authority("ours");
        let server = server(&sign(&ours, |_| {}));
        let message = dial_with(Some(server), client(&ours), |peer| peer.key([7; 32])).await;
        drop(logs);
        let mut lines = String::new();
        log.read_to_string(&mut lines).unwrap();
        let required = format!("the Ed25519 key {} is required", "07".repeat(32));
        for says in ["has an ECDSA key on P-256", &required, "GrpcPeer::key"] {
            assert!(message.contains(says), "{message:?} should say {says:?}");
            assert!(lines.contains(says), "{lines:?} should say {says:?}");
        }
    }

    #[tokio::test]
    async fn a_client_is_told_why_a_server_refuses_it() {
        let ours = authority("ours");
        let (certificate, key) = sign(&ours, |_| {});
        let authorities = ours.pem();
        let server = ServerTls::mutual(
            certificate.as_bytes(),
            key.as_bytes(),
            authorities.as_bytes(),
        );
        let server = server.unwrap();
        let with = |(certificate, key): Signed| {
            let client = client(&ours);
            let client = client.identity(certificate.as_bytes(), key.as_bytes());
            client.unwrap()
        };
        for (client, says) in [
            (with(sign(&ours, |_| {})), "connected"),
            (client(&ours), "requires a certificate of the client"),
            (
                // The authority has the same name as the trusted one, so that the client offers the certificate.
                with(sign(&authority("theirs"), |_| {})),
                "does not trust the authority",
            ),
            (
                with(sign(&ours, |params| {
                    params.not_after = date_time_ymd(2001, 1, 1);
                })),
                "it has expired",
            ),
        ] {
            for _ in 0..20 {
                let message = dial(Some(server.clone()), client.clone()).await;
                assert!(message.contains(says), "{message:?} should say {says:?}");
            }
        }
    }

    #[test]
    fn a_key_must_belong_to_the_first_certificate() {
        let ours = authority("ours");
        let (certificate, key) = sign(&ours, |_| {});
        let (_, other) = sign(&ours, |_| {});
        let reversed = ours.pem() + &certificate;
        for (certificates, key, says) in [
            (&certificate, &other, "does not belong to the certificate"),
            (&reversed, &key, "belongs to certificate 2 of 2"),
        ] {
            let [certificates, key] = [certificates, key].map(String::as_bytes);
            for status in [
                ServerTls::new(certificates, key).unwrap_err(),
                client(&ours).identity(certificates, key).unwrap_err(),
            ] {
                assert!(status.message().starts_with("private key: "), "{status}");
                assert!(status.message().contains(says), "{status}");
            }
        }
    }

    #[test]
    fn refusals_are_known_before_they_happen() {
        let ours = authority("ours");
        let check = |side, change: fn(&mut CertificateParams), says: Option<&str>| {
            let (certificate, _) = sign(&ours, change);
            let chain = credentials::certificates(CERTIFICATE, certificate.as_bytes()).unwrap();
            let problem = problem(side, &chain[0]);
            assert_eq!(problem.is_some(), says.is_some(), "{problem:?}");
            let says = says.unwrap_or_default();
            assert!(problem.unwrap_or_default().contains(says));
        };
        let for_clients = |params: &mut CertificateParams| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        };
        check(Side::Server, |_| {}, None);
        check(Side::Client, for_clients, None);
        check(Side::Server, for_clients, Some("is not for a server"));
        check(
            Side::Server,
            |params| params.not_after = date_time_ymd(2001, 1, 1),
            Some("expired"),
        );
    }
}
