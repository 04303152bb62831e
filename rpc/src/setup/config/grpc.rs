//! The section `grpc`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use serde::Deserialize;

use super::value::{Number, Parsed, Setting};
#[cfg(feature = "grpc")]
use super::{error::ConfigError, value::replace};
use crate::message::SizeLimits;
#[cfg(feature = "grpc")]
use crate::{
    server::Router,
    transport::grpc::{GrpcConfig, GrpcServer, KeepAlive},
};

/// Certificates of a gRPC server, as files in PEM format.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section")]
#[non_exhaustive]
pub struct TlsSettings {
    /// Certificate of the server, followed by its intermediate certificates.
    pub certificate_file: PathBuf,
    /// Private key of the server.
    pub key_file: PathBuf,
    /// Certificate authorities of clients. If set, clients must present a certificate that one of these authorities has signed.
    pub client_authorities_file: Option<PathBuf>,
}

#[cfg(feature = "grpc-tls")]
impl TlsSettings {
    /// Reads the files. A server with the result uses renewed files without a restart.
    fn read(&self) -> Result<crate::transport::grpc::ServerTls, ConfigError> {
        use crate::{
            platform::{key_file, small_file},
            transport::grpc::ServerTls,
        };

        let read = |key, path: &std::path::Path| {
            small_file::read(path).map_err(|error| ConfigError::unreadable(key, path, &error))
        };
        let certificates = read("grpc.tls.certificate_file", &self.certificate_file)?;
        let key = read("grpc.tls.key_file", &self.key_file)?;
        let tls = match &self.client_authorities_file {
            Some(path) => {
                let authorities = read("grpc.tls.client_authorities_file", path)?;
                ServerTls::mutual(&certificates, &key, &authorities)
                    .map(|tls| tls.following(path.clone(), authorities))
            }
            None => ServerTls::new(&certificates, &key),
        };
        let tls = tls.and_then(|tls| tls.certificate_files(&self.certificate_file, &self.key_file));
        let tls = tls.map_err(|status| ConfigError::new("grpc.tls", status.message()))?;
        key_file::check(&self.key_file)
            .map_err(|why| ConfigError::in_file("grpc.tls.key_file", &self.key_file, why))?;
        Ok(tls)
    }
}

/// The section `grpc`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a section")]
pub(super) struct GrpcSection {
    pub(super) listen: Option<Parsed<SocketAddr>>,
    plaintext: Option<Parsed<bool>>,
    compression: Option<Parsed<Compression>>,
    web_origins: Option<Parsed<WebOrigins>>,
    pub(super) tls: Option<TlsSettings>,
    pub(super) limits: LimitsSection,
}

#[cfg(feature = "grpc")]
impl GrpcSection {
    /// Reads the certificates, and returns the function that creates the server.
    pub(super) fn server(
        &self,
    ) -> Result<impl FnOnce(Router) -> GrpcServer + Send + use<>, ConfigError> {
        let compression = self
            .compression
            .map(Parsed::get)
            .filter(|compression| *compression != Compression::None);
        for (key, is_set, feature, is_built) in [
            (
                "[grpc.tls]",
                self.tls.is_some(),
                "grpc-tls",
                cfg!(feature = "grpc-tls"),
            ),
            (
                "grpc.web_origins",
                self.web_origins.is_some(),
                "grpc-web",
                cfg!(feature = "grpc-web"),
            ),
            (
                "grpc.compression",
                compression.is_some(),
                "grpc-compression",
                cfg!(feature = "grpc-compression"),
            ),
        ] {
            if is_set && !is_built {
                let why = format!(
                    "blixard-rpc was built without the feature {feature}; leave it out, or build with the feature"
                );
                return Err(ConfigError::new(key, why));
            }
        }
        #[cfg(feature = "grpc-tls")]
        let tls = self.tls.as_ref().map(TlsSettings::read).transpose()?;
        let section = self.clone();
        Ok(move |router: Router| {
            let pings = section.limits.keep_alive(router.max_silence);
            let mut server = GrpcServer::with_config(router, section.limits.config());
            // `GrpcConfig` cannot tell these two from their defaults, with which the limits of the router apply.
            if let Some(max) = section.limits.max_message_bytes {
                server = server.max_request_bytes(max.get());
            }
            if let Some(pings) = pings {
                server = server.keep_alive(pings);
            }
            if section.plaintext.is_some_and(Parsed::get) {
                server = server.plaintext();
            }
            #[cfg(feature = "grpc-tls")]
            let server = match tls {
                Some(tls) => server.tls(tls),
                None => server,
            };
            #[cfg(feature = "grpc-web")]
            let server = match section.web_origins.map(Parsed::get) {
                Some(WebOrigins::Any) => server.web(crate::transport::grpc::Origins::any()),
                Some(WebOrigins::Only(origins)) => {
                    server.web(crate::transport::grpc::Origins::only(origins))
                }
                None => server,
            };
            #[cfg(feature = "grpc-compression")]
            let server = match compression {
                Some(Compression::Gzip) => server.send_only(crate::call::Encoding::Gzip),
                Some(Compression::Zstd) => server.send_only(crate::call::Encoding::Zstd),
                _ => server,
            };
            server
        })
    }
}

/// The section `grpc.limits`. Its keys are the fields of `GrpcConfig`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section")]
pub(super) struct LimitsSection {
    max_connections: Option<Number>,
    max_connections_per_address: Option<Number>,
    max_connections_per_identity: Option<Number>,
    max_handshakes: Option<Number>,
    max_handshakes_per_address: Option<Number>,
    handshake_timeout: Option<Parsed<Duration>>,
    max_calls: Option<Number>,
    max_calls_per_connection: Option<Number>,
    max_message_bytes: Option<Number<1, { SizeLimits::HIGHEST.message_bytes() }>>,
    max_inbound_bytes: Option<Number<1, { u32::MAX as usize }>>,
    keep_alive: Option<Parsed<Duration>>,
    keep_alive_timeout: Option<Parsed<Duration>>,
}

#[cfg(feature = "grpc")]
impl LimitsSection {
    /// Returns the defaults, with the limits that the file has.
    pub(super) fn config(&self) -> GrpcConfig {
        let mut config = GrpcConfig::default();
        Number::replace(&mut config.max_connections, self.max_connections);
        Number::replace(
            &mut config.max_connections_per_address,
            self.max_connections_per_address,
        );
        Number::replace(
            &mut config.max_connections_per_identity,
            self.max_connections_per_identity,
        );
        Number::replace(&mut config.max_handshakes, self.max_handshakes);
        Number::replace(
            &mut config.max_handshakes_per_address,
            self.max_handshakes_per_address,
        );
        Number::replace(&mut config.max_calls, self.max_calls);
        Number::replace(&mut config.max_message_bytes, self.max_message_bytes);
        Number::replace(&mut config.max_inbound_bytes, self.max_inbound_bytes);
        if let Some(max) = self.max_calls_per_connection {
            config.max_calls_per_connection = max.get() as u32;
        }
        replace(&mut config.handshake_timeout, self.handshake_timeout);
        config
    }

    /// Returns the pings of a server with this limit of silence, if the file changes them.
    pub(super) fn keep_alive(&self, max_silence: Option<Duration>) -> Option<KeepAlive> {
        self.keep_alive.or(self.keep_alive_timeout)?;
        let mut pings = KeepAlive::of_server(max_silence);
        replace(&mut pings.interval, self.keep_alive);
        replace(&mut pings.timeout, self.keep_alive_timeout);
        Some(pings)
    }
}

/// Encoding with which responses are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compression {
    Gzip,
    Zstd,
    None,
}

impl Setting for Compression {
    const ALLOWED: &str = r#""gzip", "zstd" or "none""#;

    fn parse(text: &str) -> Option<Self> {
        match text {
            "gzip" => Some(Self::Gzip),
            "zstd" => Some(Self::Zstd),
            "none" => Some(Self::None),
            _ => None,
        }
    }
}

/// Web origins whose pages may call.
#[derive(Clone, Debug)]
enum WebOrigins {
    Any,
    Only(Vec<String>),
}

impl Setting for WebOrigins {
    const ALLOWED: &str = r#""*" for every page, or origins without a path and with commas between, such as "https://app.example.org, http://localhost:8080""#;

    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Any);
        }
        text.split(',')
            .map(origin)
            .collect::<Option<_>>()
            .map(Self::Only)
    }
}

fn origin(text: &str) -> Option<String> {
    let text = text.trim();
    let host = ["https://", "http://"]
        .into_iter()
        .find_map(|scheme| text.strip_prefix(scheme))?;
    let plain = |c: char| c.is_ascii_graphic() && !matches!(c, '/' | '*' | '?' | '#' | '@' | '"');
    (!host.is_empty() && host.chars().all(plain)).then(|| text.to_owned())
}
