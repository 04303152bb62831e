//! Limits of a gRPC server, and HTTP/2 settings of clients and servers.

use std::time::Duration;

use crate::{
    call::Total,
    message::MAX_MESSAGE_BYTES,
    server::admission::{MinReserves, ServerLimits, Setting},
    transport::link::MAX_SILENCE,
};

/// Flow-control window of a stream: maximum number of unread bytes that a peer may send on one stream.
///
/// The window is smaller while a connection has many unread bytes.
pub(super) const STREAM_WINDOW_BYTES: u32 = 512 * 1024;

/// Flow-control window of a connection that has room for 64 streams that are not read at all.
///
/// Unread streams use up the window of their connection. With a smaller window, they would block the other calls on the connection. The
/// window of a server's connection is larger than this value by a small window for each of [`GrpcConfig::max_calls_per_connection`] calls.
/// Clients use the maximum window of HTTP/2.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 64 * STREAM_WINDOW_BYTES;

/// Maximum number of bytes that are buffered per stream for a peer that does not read, in addition to the peer's window.
pub(super) const SEND_BUFFER_BYTES: usize = 64 * 1024;

/// Default of [`Router::max_inbound_bytes`](crate::Router::max_inbound_bytes): one hundred requests of maximum size.
pub(super) const MAX_INBOUND_BYTES: usize = Total::DEFAULT_BYTES;

/// Default limit for the bytes of responses that wait to be sent, over all connections of a server.
pub(super) const MAX_UNREAD_BYTES: usize = 100 * MAX_MESSAGE_BYTES;

/// Time for which a server with roles serves a client that may not call any method. The client receives the reason as the status of its
/// first calls.
pub(super) const UNKNOWN_PEER_TIME: Duration = Duration::from_secs(2);

/// Minimum sizes of the reserves.
const MIN_RESERVES: MinReserves = MinReserves {
    connections: 32,
    calls: 64,
};

/// Maximum waiting time for a place if no other connection of the same group gets one either. Then the client is told the reason. Most
/// clients wait longer (clients of this crate five seconds), so they receive the message before they give up.
pub(super) const PLACE_TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum size of a header block that a client reads. The limit is higher than for servers, because the trailers of a failed call carry
/// error details, and because each call chooses its own limits.
pub(super) const MAX_RESPONSE_HEADER_BYTES: u32 = 128 * 1024;

/// Default number of calls that may be in flight on a connection. Unread streams count as calls, so the limit is high enough that thousands
/// of them do not block other calls.
const MAX_CALLS_PER_CONNECTION: u32 = 4096;

/// Limits of a gRPC server.
///
/// A connection over a limit waits. If the server cannot serve the connection within four seconds, it sends a GOAWAY with the code
/// `ENHANCE_YOUR_CALM` and the name of the limit as debug data, which gRPC libraries report. The server also logs the name of the limit.
///
/// A single address may stand for thousands of clients behind a proxy or a NAT, and some proxies open a connection for each call. Therefore
/// the default limits per address are a half or a quarter of the limits of the server. They prevent one address from using all the
/// capacity. Choose lower limits if clients connect directly.
///
/// If a layer of the router [ranks](crate::Layer::standing) the callers, as `blixard_services::auth::Access` does,
/// clients share the limits of the server: each of them may use at most as much as remains free. Operators and nodes have reserves beyond
/// the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrpcConfig {
    /// Maximum number of connections that are served at once. An idle connection without TLS takes about 30 KiB. The default is 16,384.
    pub max_connections: usize,
    /// Maximum number of connections from one address that are served at once. It applies to clients without a certificate. All addresses
    /// of an IPv6 network (/64) count as one address. The default is 8192.
    pub max_connections_per_address: usize,
    /// Maximum number of connections that are served at once for clients with the same certificate, regardless of their addresses. The
    /// default is 8192.
    pub max_connections_per_identity: usize,
    /// Maximum number of concurrent handshakes. A handshake begins when the first bytes of the client arrive. The default is 1024.
    pub max_handshakes: usize,
    /// Maximum number of concurrent handshakes with one address. Addresses take turns, so an address with many connections does not delay
    /// the others. The default is 256.
    pub max_handshakes_per_address: usize,
    /// Time limit for each step of opening a connection: the first bytes of the client, the TLS handshake and the HTTP/2 handshake. The
    /// server closes connections that exceed the limit. The default is 10 seconds.
    pub handshake_timeout: Duration,
    /// Maximum number of calls in flight over all connections. The server rejects further calls with `RESOURCE_EXHAUSTED`. The default is
    /// 65,536.
    pub max_calls: usize,
    /// Maximum number of calls in flight on one connection. The server announces the limit, and clients delay further calls. HTTP/2
    /// refuses the calls of clients that ignore the limit. The default is 4096.
    pub max_calls_per_connection: u32,
    /// Maximum size of a request. The limit of a method applies if it is lower. The default is 10 MiB.
    ///
    /// With the default, the [limits of the router](crate::Router::limits) apply. A higher value raises
    /// them on this server, also for responses.
    pub max_message_bytes: usize,
    /// The [total memory for requests](crate::Router::max_inbound_bytes), which all transports of the router share. The default is 1000 MiB.
    ///
    /// With the default, the total of the router applies. A setting of the router takes precedence. Of two transports, the higher value applies.
    pub max_inbound_bytes: usize,
    /// Keep-alive pings, which detect clients that are gone without closing their connection. `None` disables them. The default is an
    /// interval of 20 seconds and a timeout of 75 seconds. With this value, the timeout follows
    /// [`Router::max_silence`](crate::Router::max_silence).
    pub keep_alive: Option<KeepAlive>,
}

impl GrpcConfig {
    pub(super) const fn limits(&self, max_unread_bytes: usize) -> ServerLimits {
        ServerLimits {
            transport: "grpc",
            connections: Setting::new("GrpcConfig::max_connections", self.max_connections),
            connections_per_identity: Setting::new(
                "GrpcConfig::max_connections_per_identity",
                self.max_connections_per_identity,
            ),
            connections_per_address: Some(Setting::new(
                "GrpcConfig::max_connections_per_address",
                self.max_connections_per_address,
            )),
            unknown_connections: "grpc::MAX_UNKNOWN_CONNECTIONS",
            connection_wait: PLACE_TIMEOUT,
            calls: Setting::new("GrpcConfig::max_calls", self.max_calls),
            calls_per_identity: None,
            calls_per_connection: Setting::new(
                "GrpcConfig::max_calls_per_connection",
                self.max_calls_per_connection as usize,
            ),
            unread_bytes: Setting::new("GrpcServer::max_unread_bytes", max_unread_bytes),
            min_reserves: MIN_RESERVES,
        }
    }
}

impl Default for GrpcConfig {
    fn default() -> Self {
        Self {
            max_connections: 16_384,
            max_connections_per_address: 8192,
            max_connections_per_identity: 8192,
            max_handshakes: 1024,
            max_handshakes_per_address: 256,
            handshake_timeout: Duration::from_secs(10),
            max_calls: 65_536,
            max_calls_per_connection: MAX_CALLS_PER_CONNECTION,
            max_message_bytes: MAX_MESSAGE_BYTES,
            max_inbound_bytes: MAX_INBOUND_BYTES,
            keep_alive: Some(KeepAlive::of_server(None)),
        }
    }
}

/// Keep-alive pings, which detect a peer that is gone without closing the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepAlive {
    /// Time without a sign of life from the peer after which a ping is sent. The default is 20 seconds.
    pub interval: Duration,
    /// Time limit for the response to a ping. The default is 10 seconds.
    pub timeout: Duration,
}

impl KeepAlive {
    /// Returns the settings with which a paused peer survives `max_silence`.
    #[must_use]
    pub fn within(max_silence: Duration) -> Self {
        Self {
            interval: Self::default().interval.min(max_silence),
            timeout: max_silence,
        }
    }

    /// Returns the default pings of a server whose router has this limit.
    pub(crate) fn of_server(max_silence: Option<Duration>) -> Self {
        Self::within(max_silence.unwrap_or(MAX_SILENCE))
    }

    /// Returns the limit of silence. A longer timeout of the pings raises it.
    pub(super) fn limit(pings: Option<Self>, max_silence: Option<Duration>) -> Duration {
        max_silence
            .unwrap_or(MAX_SILENCE)
            .max(pings.map_or(Duration::ZERO, |it| it.timeout))
    }
}

impl Default for KeepAlive {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(20),
            timeout: Duration::from_secs(10),
        }
    }
}
