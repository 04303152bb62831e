//! [`GrpcSettings`]: the gRPC section of a configuration.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use super::section::{ADDRESS, FILE, Section};
use crate::size_limits::SizeLimits;

/// Settings of the gRPC server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcSettings {
    /// Address on which connections are accepted.
    pub listen: SocketAddr,
    /// Encoding with which responses are compressed for clients that accept it. Responses are not compressed by default.
    pub compression: Option<Compression>,
    /// Web origins whose pages may call with gRPC-Web. `None` disables gRPC-Web.
    pub web_origins: Option<WebOrigins>,
    /// TLS certificates. TLS is disabled by default.
    pub tls: Option<TlsSettings>,
    /// Limits of the server.
    pub limits: GrpcLimits,
}

/// Encoding with which responses are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// `gzip`, which all gRPC libraries support.
    Gzip,
    /// `zstd`, which is faster and produces smaller messages. Both sides must support it.
    Zstd,
}

/// Web origins whose pages may call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebOrigins {
    /// All origins.
    Any,
    /// Only these origins.
    Only(Vec<String>),
}

/// Certificates of a gRPC server, as files in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// Certificate of the server, followed by its intermediate certificates.
    pub certificate_file: PathBuf,
    /// Private key of the server.
    pub key_file: PathBuf,
    /// Certificate authorities of clients. If set, clients must present a certificate that one of these authorities has signed.
    pub client_authorities_file: Option<PathBuf>,
}

/// Limits of a gRPC server. They correspond to the fields of `GrpcConfig`, whose defaults apply where a field is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GrpcLimits {
    /// Maximum number of concurrent connections. The default is 16,384.
    pub max_connections: Option<usize>,
    /// Maximum number of concurrent connections from one address. The default is 8192.
    pub max_connections_per_address: Option<usize>,
    /// Maximum number of concurrent connections from clients with the same certificate. The default is 8192.
    pub max_connections_per_identity: Option<usize>,
    /// Maximum number of concurrent handshakes. The default is 1024.
    pub max_handshakes: Option<usize>,
    /// Maximum number of concurrent handshakes with one address. The default is 256.
    pub max_handshakes_per_address: Option<usize>,
    /// Maximum duration of a handshake. The default is 10 seconds.
    pub handshake_timeout: Option<Duration>,
    /// Maximum number of calls in flight, over all connections. The default is 65,536.
    pub max_calls: Option<usize>,
    /// Maximum number of calls in flight on one connection. The default is 4096.
    pub max_calls_per_connection: Option<u32>,
    /// Maximum size of a request message, in bytes. The default is 10 MiB.
    pub max_message_bytes: Option<usize>,
    /// Maximum memory for requests that have not arrived completely, in bytes, over all connections. The default is 1000 MiB.
    pub max_inbound_bytes: Option<usize>,
    /// Interval of keep-alive pings to clients. The default is 20 seconds.
    pub keep_alive: Option<Duration>,
    /// Maximum time that a client may take to answer a ping. The default is 75 seconds, or 10 seconds if [`keep_alive`](Self::keep_alive)
    /// is set.
    pub keep_alive_timeout: Option<Duration>,
}

/// Reads the section. Returns `None` if the section is empty and gRPC is not served.
pub(super) fn grpc(mut section: Section<'_>, is_served: bool) -> Option<GrpcSettings> {
    if section.is_empty() && !is_served {
        return None;
    }
    let listen = section.needed("listen", ADDRESS);
    let compression = section.one_of(
        "compression",
        &[
            ("gzip", Some(Compression::Gzip)),
            ("zstd", Some(Compression::Zstd)),
            ("none", None),
        ],
    );
    let web_origins = section.setting("web_origins", WEB_ORIGINS, web_origins);
    let tls = tls(section.section("tls"));
    let limits = limits(section.section("limits"));
    section.finish();
    Some(GrpcSettings {
        listen: listen?,
        compression: compression.flatten(),
        web_origins,
        tls,
        limits,
    })
}

fn tls(mut section: Section<'_>) -> Option<TlsSettings> {
    if section.is_empty() {
        return None;
    }
    let certificate_file = section.needed("certificate_file", FILE);
    let key_file = section.needed("key_file", FILE);
    let client_authorities_file = section.parsed("client_authorities_file", FILE);
    section.finish();
    Some(TlsSettings {
        certificate_file: certificate_file?,
        key_file: key_file?,
        client_authorities_file,
    })
}

fn limits(mut section: Section<'_>) -> GrpcLimits {
    let limits = GrpcLimits {
        max_connections: section.count("max_connections", MANY),
        max_connections_per_address: section.count("max_connections_per_address", MANY),
        max_connections_per_identity: section.count("max_connections_per_identity", MANY),
        max_handshakes: section.count("max_handshakes", MANY),
        max_handshakes_per_address: section.count("max_handshakes_per_address", MANY),
        handshake_timeout: section.duration("handshake_timeout"),
        max_calls: section.count("max_calls", MANY),
        max_calls_per_connection: section
            .count("max_calls_per_connection", MANY)
            .and_then(|count| count.try_into().ok()),
        max_message_bytes: section.count("max_message_bytes", SizeLimits::HIGHEST.message_bytes()),
        max_inbound_bytes: section.count("max_inbound_bytes", u32::MAX as usize),
        keep_alive: section.duration("keep_alive"),
        keep_alive_timeout: section.duration("keep_alive_timeout"),
    };
    section.finish();
    limits
}

/// Upper bound for all counts, far above any useful value.
const MANY: usize = 1_000_000;

const WEB_ORIGINS: &str = "\"*\" for every page, or origins without a path and with commas between, such as \"https://app.example.org, http://localhost:8080\"";

fn web_origins(text: &str) -> Option<WebOrigins> {
    if text == "*" {
        return Some(WebOrigins::Any);
    }
    let origins: Option<Vec<String>> = text.split(',').map(origin).collect();
    origins.map(WebOrigins::Only)
}

fn origin(text: &str) -> Option<String> {
    let text = text.trim();
    let host = ["https://", "http://"]
        .into_iter()
        .find_map(|scheme| text.strip_prefix(scheme))?;
    let plain = |c: char| c.is_ascii_graphic() && !matches!(c, '/' | '*' | '?' | '#' | '@' | '"');
    (!host.is_empty() && host.chars().all(plain)).then(|| text.to_owned())
}
