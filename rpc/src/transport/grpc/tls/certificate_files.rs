//! [`CertificateFiles`]: a certificate and its key in files, which may be replaced at run time.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use tokio_rustls::rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use super::certified::certified;
use crate::{
    call::observe::Side,
    message::{Result, Status},
    platform::{lock, small_file, text::OneLine},
};

/// Certificate and key in files. Each handshake reads the files, which takes microseconds, and parses them again after a change.
#[derive(Debug)]
pub(super) struct CertificateFiles {
    side: Side,
    /// Paths of the certificates and the key.
    paths: [PathBuf; 2],
    /// Whether both paths name regular files. A pipe can be read only once.
    are_regular: bool,
    current: Mutex<Current>,
}

#[derive(Debug)]
struct Current {
    certified: Arc<CertifiedKey>,
    versions: [Version; 2],
}

/// Version of a file: a hash of its content, or `None` if the file cannot be read.
///
/// The time of modification and the length are not enough. A renewed certificate usually keeps its length, the clock of a file system
/// advances in steps, and some deployment tools give all files the same time.
type Version = Option<u64>;

impl CertificateFiles {
    /// Reads the files.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if a file cannot be used.
    pub(super) fn open(side: Side, certificates: PathBuf, key: PathBuf) -> Result<Self> {
        let paths = [certificates, key];
        let contents = paths.each_ref().map(|path| read(path));
        let versions = contents.each_ref().map(version);
        let certified = parse(side, &paths, contents)?;
        Ok(Self {
            side,
            are_regular: paths.iter().all(|path| path.is_file()),
            paths,
            current: Mutex::new(Current {
                certified,
                versions,
            }),
        })
    }

    fn current(&self) -> Arc<CertifiedKey> {
        let lock = || lock(&self.current);
        if !self.are_regular {
            return Arc::clone(&lock().certified);
        }
        let contents = self.paths.each_ref().map(|path| read(path));
        let versions = contents.each_ref().map(version);
        let mut current = lock();
        if current.versions != versions {
            // Stored even if the files are invalid, so that each change is reported once.
            current.versions = versions;
            let path = self.paths[0].display();
            match parse(self.side, &self.paths, contents) {
                Ok(certified) => {
                    current.certified = certified;
                    tracing::info!(path = %OneLine(&path), "new connections use a new TLS certificate");
                }
                Err(status) => {
                    let why = status.message();
                    tracing::warn!(path = %OneLine(&path), why, "new connections use the previous TLS certificate, because the new one is invalid");
                }
            }
        }
        Arc::clone(&current.certified)
    }
}

impl ResolvesServerCert for CertificateFiles {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for CertificateFiles {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>> {
    small_file::read(path).map_err(|error: io::Error| {
        let path = path.display();
        Status::invalid_argument(format!("{path} cannot be read: {error}")).with_source(error)
    })
}

fn parse(
    side: Side,
    paths: &[PathBuf; 2],
    [certificates, key]: [Result<Vec<u8>>; 2],
) -> Result<Arc<CertifiedKey>> {
    certified(side, &certificates?, &key?).map_err(|status| {
        let [certificates, key] = paths.each_ref().map(|path| path.display());
        Status::invalid_argument(format!("{certificates}, {key}: {}", status.message()))
            .with_source(status)
    })
}

fn version(content: &Result<Vec<u8>>) -> Version {
    Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(content.as_ref().ok()?))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use std::{
        env, process,
        time::{Duration, UNIX_EPOCH},
    };

    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd,
    };
    use tokio::time::timeout;

    use super::*;
    use crate::{
        Channel, Context, Router, iroh_service,
        transport::grpc::{ClientTls, GrpcConnector, GrpcServer, ServerTls},
    };

    #[iroh_service(package = "tls.files")]
    trait Caller {
        /// Returns the first name in the certificate of the caller.
        async fn name(&self, cx: &Context) -> Result<String>;
    }

    struct Handler;

    impl Caller for Handler {
        async fn name(&self, cx: &Context) -> Result<String> {
            Ok(cx.peer().to_string())
        }
    }

    struct Folder(PathBuf);

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[tokio::test]
    async fn new_connections_use_a_replaced_certificate_and_open_ones_continue() {
        let folder = Folder(env::temp_dir().join(format!("blixard-files-{}", process::id())));
        fs::create_dir_all(&folder.0).unwrap();
        let at = |name: &str| folder.0.join(name);
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        );
        let authority = authority.unwrap();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let write = |file: &str, name: &str, until: i32| {
            let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
            params.not_after = date_time_ymd(until, 1, 1);
            let certificate = params.signed_by(&key, &authority).unwrap();
            // All versions have the same length and the same time.
            fs::write(at("new"), format!("{:\n<2000}", certificate.pem())).unwrap();
            let new = fs::File::options().write(true).open(at("new"));
            new.unwrap().set_modified(UNIX_EPOCH).unwrap();
            fs::rename(at("new"), at(file)).unwrap();
        };
        fs::write(at("key"), key.serialize_pem()).unwrap();
        write("server", "localhost", 4000);
        write("client", "old", 4000);

        let trusted = authority.pem();
        let (certificate, secret) = (fs::read(at("server")).unwrap(), key.serialize_pem());
        let tls = ServerTls::mutual(&certificate, secret.as_bytes(), trusted.as_bytes()).unwrap();
        let tls = tls.certificate_files(at("server"), at("key")).unwrap();
        let server = GrpcServer::new(Router::new().add(CallerServer::new(Handler))).tls(tls);
        let server = server.bind("127.0.0.1:0").await.unwrap();
        let port = server.local_addr().unwrap().port();
        let peer = format!("https://localhost:{port}").parse().unwrap();
        // A connector of its own for each step, because a connector resumes its TLS session, without certificates.
        let [first, damaged, expired, last] = [(); 4].map(|()| {
            let tls = ClientTls::new(trusted.as_bytes()).unwrap();
            GrpcConnector::new().tls(tls.certificate_files(at("client"), at("key")).unwrap())
        });
        let call = async |connector: &GrpcConnector| {
            let called = async {
                let client = CallerClient::new(Channel::new(connector.dial(&peer).await?));
                Ok::<_, Status>((client.name(&Context::background()).await?, client))
            };
            timeout(Duration::from_secs(10), called).await.unwrap()
        };
        let (name, open) = call(&first).await.unwrap();
        assert_eq!(name, "old");

        fs::write(at("client"), "-----BEGIN CERTIFICATE").unwrap();
        assert_eq!(call(&damaged).await.unwrap().0, "old");

        write("client", "new", 4000);
        write("server", "localhost", 2001);
        let status = call(&expired).await.unwrap_err();
        assert!(status.message().contains("expired"), "{status}");
        assert!(expired.refusal(&peer).unwrap().contains("expired"));
        write("server", "localhost", 4000);
        assert_eq!(call(&last).await.unwrap().0, "new");
        assert_eq!(open.name(&Context::background()).await.unwrap(), "old");

        let missing = ClientTls::new(trusted.as_bytes()).unwrap();
        let missing = missing
            .certificate_files(at("none"), at("key"))
            .unwrap_err();
        assert!(
            missing.message().contains("none cannot be read"),
            "{missing}"
        );
    }
}
