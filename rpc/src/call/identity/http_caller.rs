//! [`HttpCaller`]: the properties of a caller that are neither its identity nor metadata.

use std::{net::SocketAddr, sync::Arc};

/// Properties of a caller that uses gRPC, gRPC-Web or Connect.
///
/// Handlers get them from [`Context::http_caller`](crate::Context::http_caller), and layers from `request.extension()`.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct HttpCaller {
    /// Address of the client or of the last proxy, also if the client has a certificate. In axum,
    /// read its `ConnectInfo` with [`Context::http_extension`](crate::Context::http_extension) instead.
    pub address: Option<SocketAddr>,
    /// The header `:authority` or `host`. The caller chooses this value.
    pub authority: Option<String>,
    /// The header `user-agent`. The caller chooses this value.
    pub user_agent: Option<String>,
    /// User, group and process of the client of a Unix socket, according to the operating system.
    #[cfg(unix)]
    pub unix_credentials: Option<tokio::net::unix::UCred>,
    /// Whether the connection is a byte stream that the client cannot open again.
    pub(crate) is_irreplaceable: bool,
    /// The extensions with which tonic's server would describe the connection. They never change.
    pub(crate) for_tonic: Option<Arc<http::Extensions>>,
}
