//! Calls over [gRPC](https://grpc.io). Clients in any language can call the same handlers, and generated clients can call any gRPC server.
//! Prefer [`serve`](crate::serve) and [`connect`](crate::connect), which accept the settings of this module.
//!
//! The types also work alone:
//!
//! ```no_run
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! use blixard_rpc::{Channel, Router, transport::grpc::{GrpcConnector, GrpcServer}};
//!
//! let server = GrpcServer::new(Router::new()).bind("127.0.0.1:50051").await?;
//! let connection = GrpcConnector::new().dial(&"http://127.0.0.1:50051".parse()?).await?;
//! let channel = Channel::new(connection); // for generated clients
//! # drop((server, channel));
//! # Ok(())
//! # }
//! ```
//!
//! # Which type to use
//!
//! | Task | Type |
//! |---|---|
//! | Serve a router | [`GrpcServer`], with an address or a [`Listener`], limits, TLS, gRPC-Web, reflection and graceful shutdown |
//! | Serve beside other services in tonic's own `Server` | the generated `GreeterServer`, or a [`GrpcService`] to set options |
//! | Serve in an axum application, also with gRPC-Web and Connect | [`GrpcServer::into_service`] |
//! | Serve tonic services on all transports | [`Router::add_tonic`](crate::Router::add_tonic) |
//! | Give a tonic client any channel | [`Channel::into_tonic`](crate::Channel::into_tonic) |
//! | Call a server | [`GrpcConnector`], alone or in a [`Pool`](crate::Pool) |
//! | Call over tonic's `Channel`, with its load balancing or its layers | [`Grpc`] |
//!
//! The feature `grpc` enables this module. The features `grpc-tls`, `grpc-web`, `grpc-connect` and `grpc-compression` extend it.
//!
//! # Mapping to gRPC
//!
//! | blixard-rpc | gRPC |
//! |---|---|
//! | method | `POST /package.Service/Method`, `content-type: application/grpc` |
//! | message | protobuf after a flag and a length |
//! | [`Metadata`](crate::Metadata) | headers, with the values of `-bin` keys in base64; trailing metadata in trailers |
//! | deadline | `grpc-timeout`. Both sides enforce it for the whole call, streams included. If the caller sends none, the server applies the deadline of the method. |
//! | [`Priority`](crate::Priority) | `blixard-priority: bulk`, `normal`, `high` or `critical`, sent if it differs from the priority of the method. Any client may send it. |
//! | order of one-way calls | `blixard-line`, with any value. The calls of one connection with the same value begin in the order of their headers. |
//! | [`Status`](crate::Status) | `grpc-status`, `grpc-message`, and `google.rpc.Status` in `grpc-status-details-bin` |
//! | [`Status::was_accepted`](crate::Status::was_accepted) is `false` | `blixard-not-accepted: 1` beside the status, a refused stream, a GOAWAY that excludes the stream, or no connection |
//! | [comparison of schemas](crate::guide::upgrading) | `blixard-schema` in a request; `blixard-schema-wanted` and `blixard-error-type-bin` beside a status. Other clients and servers ignore them, and proxies must pass them on. |
//! | start of a response stream | the response headers. Many servers send no headers before their first message, so the stream starts earlier if the client has no request to send at the moment. |
//! | dropped call | `RST_STREAM` with `CANCEL`. If the client sends it, the server drops the handler. |
//! | one-way call | a call with the response `google.protobuf.Empty`, which the caller does not wait for |
//! | [`Peer`](crate::Peer) | the client's certificate under mutual TLS, otherwise the client's address, or its user and process on a [local socket](crate::guide::local) |
//! | compression | `grpc-encoding` per message, with `gzip` and `zstd`. By default, compressed messages are accepted but not sent. |
//! | [`Context::compress_response`](crate::Context::compress_response), [`Compression`] | the compression flag of each message |
//!
//! # Limits of tonic's server
//!
//! A service in tonic's own `Server` is subject to the limits of that server:
//!
//! - Tonic enforces `grpc-timeout` too, and ends a late call with `CANCELLED`. This crate ends it with `DEADLINE_EXCEEDED` at the same
//!   moment. Clients may see either status.
//! - Only tonic's implementation of gRPC-Web is available.
//! - Tonic closes the connection of a client that cancels more than 20 calls before the server has accepted them. This happens when a busy
//!   server has many callers that give up early. To raise the limit, set `Server::http2_max_pending_accept_reset_streams` to the value of
//!   `max_concurrent_streams`.
//!
//! [`GrpcServer`] has none of these limits, because it uses HTTP/2 directly.

mod client;
mod config;
mod http2;
mod linked;
mod protocol;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod replay;
mod server;
mod socket;
mod tcp;
#[cfg(feature = "grpc-tls")]
mod tls;
mod tonic_client;
mod tonic_code;

pub(crate) use self::server::{Place, bind};
#[cfg(feature = "grpc-tls")]
pub use self::tls::{ClientTls, ServerTls, key_link};
pub use self::{
    client::{Grpc, GrpcConnection, GrpcConnector, GrpcPeer},
    config::{GrpcConfig, KeepAlive},
    protocol::{Compressing, Compression},
    server::{GrpcHandle, GrpcServer, GrpcService, MountedServer},
    tonic_code::TonicChannel,
};
pub use super::stream::Listener;
#[cfg(feature = "grpc-web")]
pub use super::web::Origins;
