//! `blixard.inspect.v1.Inspect` and its messages.

use std::time::Duration;

use crate::{iroh_service, message, message::Result};

/// Shows the inside of a server. The calls are critical, so that a server at its limit answers them.
#[iroh_service(package = "blixard.inspect.v1")]
pub trait Inspect {
    /// Returns a page of the open connections, oldest first.
    #[rpc(idempotent, priority = "critical", deadline = "30s")]
    async fn connections(&self, query: Query) -> Result<Connections>;

    /// Returns a page of the calls in flight, oldest first, without those of this service.
    #[rpc(idempotent, priority = "critical", deadline = "30s")]
    async fn calls(&self, query: Query) -> Result<Calls>;

    /// Returns the latest disconnects and refusals, and the use of the limits.
    #[rpc(idempotent, priority = "critical", deadline = "30s")]
    async fn overview(&self, query: Query) -> Result<Overview>;
}

/// Filters, and the position of a page. Empty fields match everything.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Query {
    /// Part of the key, the certificate or the address of a peer.
    pub peer: String,
    /// `iroh`, `grpc` or `memory`.
    pub transport: String,
    /// Part of the path of a call, in any case. Connections match if they have such a call.
    pub method: String,
    /// Minimum age of a call. Connections match if they have such a call.
    pub min_age: Duration,
    /// Maximum number of connections or calls, up to 1000, which is the default.
    pub page_size: u32,
    /// `next` of the previous page.
    pub after: String,
}

/// A page of connections.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Connections {
    /// Oldest first.
    pub connections: Vec<Connection>,
    /// Number of matches on all pages.
    pub total: u64,
    /// Value of `Query::after` for the next page. Empty on the last page.
    pub next: String,
}

/// An open connection.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Connection {
    /// Number of the connection, until the server restarts.
    pub id: u64,
    /// Key, certificate or address of the peer.
    pub peer: String,
    /// `iroh`, `grpc` or `memory`.
    pub transport: String,
    /// `admitting`, `ready`, `silent` or `draining`.
    pub state: String,
    /// Whether the list of connected peers has this connection.
    pub is_listed: bool,
    /// Whether the peer offers services.
    pub is_callable: bool,
    /// Address of the peer, or URL of the relay. Empty if the transport has neither.
    pub path: String,
    /// Estimate of QUIC, or time of the last ping of HTTP/2.
    pub round_trip: Option<Duration>,
    /// Time since the handshake.
    pub age: Duration,
    /// Bytes from the peer: UDP payloads, or HTTP without TLS.
    pub received_bytes: u64,
    /// Bytes to the peer.
    pub sent_bytes: u64,
    /// Calls of the peer in flight.
    pub incoming_calls: u64,
    /// Calls to the peer in flight.
    pub outgoing_calls: u64,
}

/// A page of calls.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Calls {
    /// Oldest first.
    pub calls: Vec<Call>,
    /// Number of matches on all pages.
    pub total: u64,
    /// Value of `Query::after` for the next page. Empty on the last page.
    pub next: String,
}

/// A call in flight.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Call {
    /// Id of the connection.
    pub connection: u64,
    /// Key, certificate or address of the peer.
    pub peer: String,
    /// Whether the server calls the peer.
    pub is_outgoing: bool,
    /// Path, such as `/demo.v1.Greeter/Greet`.
    pub method: String,
    /// Time since the call has begun on this server.
    pub age: Duration,
    /// Time until the deadline, if the call has one. Zero if it has passed.
    pub time_left: Option<Duration>,
}

/// The recent past and the limits of a server.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overview {
    /// Connections that have ended, newest first.
    pub disconnects: Vec<Incident>,
    /// Refused connections and calls, newest first.
    pub refusals: Vec<Incident>,
    /// Limits of all transports.
    pub limits: Vec<Limit>,
}

/// A disconnect or a refusal.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incident {
    /// Key, certificate or address of the peer.
    pub peer: String,
    /// `iroh`, `grpc` or `memory`.
    pub transport: String,
    /// Of an error from a layer or a handler, this has only the code and the method.
    pub reason: String,
    /// Time since the last occurrence.
    pub age: Duration,
    /// Number of occurrences with this peer and reason.
    pub count: u64,
}

/// The use of a limit.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limit {
    /// Name of the setting.
    pub name: String,
    /// Current use. For a limit on each peer or connection, this is the highest use.
    pub used: u64,
    /// Value of the setting.
    pub limit: u64,
}
