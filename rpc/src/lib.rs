//! An RPC framework in which a plain Rust trait is the service definition.
//!
//! The attribute macro [`iroh_service`](macro@iroh_service) generates a client and a server for a trait. The same implementation serves
//! calls over [iroh](https://iroh.computer) (QUIC between peers that are addressed by public key), over gRPC for clients in any language,
//! and in memory. There is no schema file and no build script.
//!
//! ```
//! use blixard_rpc::{Channel, Memory, Result, Router, Status, iroh_service};
//!
//! #[iroh_service(package = "demo.v1")]
//! trait Greeter {
//!     async fn greet(&self, name: String) -> Result<String>;
//! }
//!
//! struct MyGreeter;
//!
//! impl Greeter for MyGreeter {
//!     async fn greet(&self, name: String) -> Result<String> {
//!         if name.is_empty() {
//!             return Err(Status::invalid_argument("the name is empty"));
//!         }
//!         Ok(format!("Hello, {name}!"))
//!     }
//! }
//!
//! // The router holds the services that a transport serves. `Memory` calls them without a network.
//! let router = Router::new().add(GreeterServer::new(MyGreeter));
//! let client = GreeterClient::new(Channel::new(Memory::new(router)));
//!
//! let greeting = blixard_rpc::block_on(client.greet("Ada".into()))?;
//! assert_eq!(greeting, "Hello, Ada!");
//! # Ok::<_, Status>(())
//! ```
//!
//! On a network, `serve(router).key_file("server.key").await` prints a ticket, and `GreeterClient::connect(ticket).await` returns a client.
//!
//! **Start with the [guide].** It also has [tables for users of tonic, tarpc and irpc](guide::migrating).
//!
//! # What most programs need
//!
//! These twenty items cover most programs, together with the builders and handles that they return.
//!
//! | Task | Item | Purpose |
//! |---|---|---|
//! | [Declare](guide::declaring) | [`#[iroh_service]`](macro@iroh_service) | generates the client and the server of a trait |
//! | | [`#[message]`](macro@message) | makes a struct or an enum usable in calls |
//! | | [`Streaming`] | a stream as an argument or a result |
//! | [Serve](guide::connecting) | [`serve`] | starts a server on iroh, gRPC or both |
//! | | [`Router`] | combines services and their middleware |
//! | | [`Context`] | the caller, deadline and metadata of a call, for its handler |
//! | [Call](guide::connecting) | [`ConnectClient`] | provides `GreeterClient::connect` |
//! | | [`connect`] | opens a channel that several clients can share |
//! | | [`Channel`] | carries the calls of a client, on any transport |
//! | | [`CallOptions`] | sets the deadline, metadata and priority of calls |
//! | | [`Group`] | calls one or all of several servers |
//! | [Handle errors](guide::errors) | [`Result`] | the return type of a method |
//! | | [`Status`] | the error of a call: a code, a message and optional typed details |
//! | | [`Code`] | the status codes of gRPC |
//! | | [`#[derive(RpcError)]`](macro@RpcError) | sends your own error enum to the caller |
//! | [Authorize](guide::middleware) | [`Authorize`](middleware::Authorize) | permits or refuses each call |
//! | | [`Peer`] | the identity of a caller |
//! | [Track peers](guide::peers) | [`ConnectedPeers`](peers::ConnectedPeers) | lists and calls the clients of a server |
//! | | [`Session`](peers::Session) | one connection, with the values that handlers keep for it |
//! | [Test](guide::testing) | [`Memory`] | calls services without a network |
//!
//! Dropping the future or the stream of a call cancels the call on both sides.
//!
//! # The layer below
//!
//! All other items are the layer below. Use them to change a default, to observe a server, or to
//! write middleware, transports and tools.
//!
//! Everything that can carry a call implements [`Dispatch`]: the client of each transport, generated servers, the [`Router`], connection
//! pools and middleware. These parts can therefore be combined freely, and unary and streaming calls take the same path through them.
//!
//! | Task | Module or item | Contents |
//! |---|---|---|
//! | Configure | [`setup`] | the builders and handles of [`serve`] and [`connect`] |
//! | | [`middleware`] | layers for deadlines, limits, retries, authorization, tracing and metrics |
//! | | [`transport`] | in memory, iroh and gRPC, with their settings |
//! | | [`Pool`], [`Backoff`] | reuse of connections, and delays between attempts |
//! | | [`runner`] | serves on both networks, and moves a service between them without losing calls |
//! | | `discovery` | servers on the local network (feature `mdns`) |
//! | Observe and test | [`observe`] | metrics in the Prometheus text format, and the propagation of traces |
//! | | [`inspect`] | the connections, calls and limits of a running server |
//! | | [`peers`] | events and states of connections |
//! | | `testing` | simulation, injected faults, and a conformance suite for transports |
//! | Extend | [`Dispatch`], [`Terminal`], [`Layer`], [`Connect`] | the traits of middleware and transports |
//! | | [`call`], [`status`] | requests, responses and their parts |
//! | | [`client`], [`server`] | the base of generated clients and servers |
//! | | [`message`](mod@message), [`codec`] | the types that calls can send, and their encodings |
//! | Write tools | [`schema`] | descriptors of services and methods, and the `.proto` text of a service |
//! | | [`reflection`] | describes services to tools, on every transport |
//! | | `transcode` | converts between encoded messages and proto3 JSON |
//!
//! # Cargo features
//!
//! | Feature | Adds |
//! |---|---|
//! | `iroh` (default) | calls over iroh |
//! | `relay-fallback` (default) | uses the relay while UDP is throttled |
//! | `grpc` | calls over gRPC, also on [local sockets, to child processes and over byte streams](guide::local) |
//! | `grpc-tls` | TLS and mutual TLS for gRPC servers and clients |
//! | `compression`, `grpc-compression` | gzip and zstd; the second feature also enables `grpc` |
//! | `grpc-web` | gRPC-Web, for calls from browsers |
//! | `grpc-connect` | the Connect protocol, for calls with JSON from curl and browsers; web routes on the same port |
//! | `monitor` | probes and metrics over HTTP |
//! | `mdns` | announces and finds servers on the local network |
//! | `chrono`, `jiff` | times of these crates in messages |
//! | `config` | configuration of a [`runner`] from a TOML file and environment variables |
//! | `json` | `Json<T>`, which sends a serde type as text, and service configs in JSON |
//! | `opentelemetry-0-32`, `opentelemetry-0-33` | [distributed traces](middleware::Trace#opentelemetry), for the versions 0.32 and 0.33 |
//! | `testing`, `transcode` | the modules with these names |
//! | `testing-browser` | the part of `testing` that needs no threads |
//!
//! # Platforms
//!
//! The tests run on Linux (x86-64), and in Chromium for [browsers](guide::browsers).
//! The quickstart also runs on Linux (aarch64) under qemu-user, and on Windows under Wine, as do the tests of named pipes. For macOS,
//! Android and iOS, the crate is only checked with `cargo check`.
//!
// `serve` exists only with a network transport.
#![cfg_attr(not(any(feature = "iroh", feature = "grpc")), doc = "[`serve`]: setup")]
#![cfg_attr(docsrs, feature(doc_cfg))]
// Lints ignore the exported macros in all crates but this one. The macros cannot allow lints, because users may forbid them.
#![allow(clippy::needless_pub_self)]
#![cfg_attr(test, allow(dead_code, unused_imports, unreachable_pub))]

extern crate self as blixard_rpc;

// The twelve folders, in the order of ARCHITECTURE.md: each imports only from those before it.
#[macro_use]
mod platform;

#[allow(unnameable_types, reason = "generated code infers most of these types")]
mod encoding;

pub mod message;

pub mod call;

pub mod client;

pub mod server;

pub mod middleware;

mod introspection;

pub mod transport;

pub mod setup;

#[doc(hidden)]
#[allow(unnameable_types, reason = "generated code infers these types")]
pub mod codegen;

#[cfg(feature = "testing-browser")]
pub mod testing;

#[cfg(test)]
#[path = "testing/fixture.rs"]
mod fixture;
#[cfg(any(doc, doctest))]
pub mod guide;

// The modules below only give public paths to items of these folders. Code in this crate imports from the folders.

/// The encodings of messages.
pub mod codec {
    pub use crate::message::codec::Codec;
}

/// Finds servers on the local network, with multicast DNS. The [guide](crate::guide::groups) has
/// an example.
///
/// Every host of the network can read and forge announcements. The handshake proves the key of a
/// server, so a forged announcement can only make that server unreachable. Relays in announcements
/// are ignored, because a client would send its token to them.
#[cfg(feature = "mdns")]
pub mod discovery {
    pub use crate::setup::discovery::{Announcement, discover};
}

/// Metrics and trace contexts. The layers in [`middleware`] record them.
pub mod observe {
    pub use crate::call::observe::{Family, Metrics, Side, TraceContext};
}

/// Connected peers, and calls to them. The [guide](crate::guide::peers) has examples.
pub mod peers {
    pub use crate::{
        call::connection::{ChannelState, Destination, Events, NetworkPath},
        server::peers::{Answers, ConnectedPeers, PeerEvent, Session},
    };
}

pub mod runner {
    #![doc = include_str!("../docs/runner.md")]

    #[cfg(feature = "config")]
    pub use crate::setup::config::{ConfigError, ServerConfig, TlsSettings, TomlFile};
    pub use crate::setup::migration::{
        Carry, DualChannel, DualConfig, DualStats, Gate, Gated, Migration, MigrationStrategy, Mode,
        Prefer, SideState, SideStats, Transport,
    };
    #[cfg(all(feature = "monitor", any(feature = "iroh", feature = "grpc")))]
    pub use crate::setup::serve::Monitor;
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub use crate::setup::serve::{Running, ServiceRunner};
}

/// Descriptors of services and methods, and the `.proto` text of a service.
pub mod schema {
    pub use crate::{
        encoding::{Schema, SchemaError},
        message::method::{
            ErrorDetail, Fingerprint, MethodDescriptor, ServiceDescriptor, Shape,
            file_descriptor_set, proto_files,
        },
    };
}

/// The typed details of a [`Status`], and the safe display of text that peers have chosen.
pub mod status {
    pub use crate::{
        message::status::Detail,
        platform::text::{OneLine, without_secrets},
    };
}

// `checks`, `link` and `wire` are hidden only from the documentation. With a plain `doc(hidden)`, compiler errors would name their traits
// by the path in `codegen`.

/// The traits of generated code that errors of the compiler name.
#[cfg_attr(doc, doc(hidden))]
pub mod checks {
    pub use crate::codegen::{
        Convert, Converted, ErrorOfCall, Fallible, Lendable, One, Prost, Sendable, Text,
        Transferable, Value, Way,
    };
}

/// Calls over any connection with many byte streams.
#[cfg_attr(doc, doc(hidden))]
pub mod link {
    pub use crate::transport::link::*;
}

/// The frames of the protocol on iroh, without I/O.
#[cfg_attr(doc, doc(hidden))]
pub mod wire {
    pub use crate::transport::link::wire::*;
}

/// Items that the other crates of this workspace share. They may change in any release.
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "config")]
    pub use crate::platform::parse_duration;
    #[cfg(feature = "monitor")]
    pub use crate::platform::text::is_from_foreign_page;
    pub use crate::{
        encoding::{
            EncodedFiles, Recipient, encoded_limit_bytes, outline, print, read_stored,
            write_stored, write_stored_unchecked,
        },
        platform::{small_file, text::LogLimiter},
    };
}

pub use blixard_rpc_macros::Message;
#[doc = include_str!("../docs/rpc_error.md")]
pub use blixard_rpc_macros::RpcError;
#[doc = include_str!("../docs/iroh_service.md")]
pub use blixard_rpc_macros::iroh_service;
// The example can only be compiled in this crate. rustdoc appends the macro's own documentation.
/// Makes a struct or an enum usable in calls.
///
/// # Examples
/// ```
/// use blixard_rpc::{Message, codec::Codec, message};
///
/// #[message]
/// struct Order {
///     item: String,
///     #[tag(5)]
///     count: u32,
/// }
///
/// // Clients and servers encode and decode the messages of their calls like this.
/// let mut encoded = bytes::BytesMut::new();
/// Order { item: "tea".into(), count: 2 }.encode(Codec::Protobuf, &mut encoded)?;
/// assert_eq!(Order::decode(Codec::Protobuf, encoded.freeze())?.count, 2);
/// # Ok::<_, blixard_rpc::Status>(())
/// ```
///
/// # Reference
///
pub use blixard_rpc_macros::message;
pub use call::{
    context::Context,
    dispatch::{BoxFuture, Channel, Connect, Dispatch, Layer, Terminal},
    identity::Peer,
    payload::Streaming,
};
pub use client::{
    options::{CallOptions, ResponseMetadata},
    pool::{Pool, PoolConfig, PooledChannel},
};
#[cfg(feature = "json")]
pub use encoding::Json;
#[cfg(feature = "transcode")]
pub use introspection::transcode;
pub use introspection::{inspect, reflection};
pub use message::{
    code::Code,
    metadata::{InvalidMetadata, Metadata},
    method::Priority,
    size_limits::SizeLimits,
    status::{Result, Status},
    typed::Message,
};
pub use middleware::relay::Relay;
pub use platform::{Backoff, block_on, task::spawn};
pub use server::router::Router;
pub use setup::connect::{ConnectClient, Group, connect};
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use setup::serve::serve;
#[cfg(feature = "iroh")]
pub use transport::iroh::network::{NetworkConfig, Reach};
pub use transport::memory::Memory;
