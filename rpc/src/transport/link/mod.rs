//! Calls over byte streams: the protocol of [`wire`](crate::wire) between a client's [`Connection`] and a server's [`serve`], over any
//! [`Link`]. This module does not depend on iroh.
//!
//! The first frame of a stream decides its use:
//!
//! | first frame | stream | use |
//! |---|---|---|
//! | Ping | bidirectional | a *lane*, shared by small unary calls of one priority |
//! | Request | bidirectional | one call: large or streaming |
//! | Response | one-way, from the server | a response that is too large for its lane |
//!
//! Files import only from files that are listed above them:
//!
//! | file | content |
//! |---|---|
//! | `io` `limits`  | traits of connections and streams; limits and size checks |
//! | `budget` `services` `silence` | memory of a connection; services in the hello; detection of silent peers |
//! | `stream/` | frames on one stream |
//! | `ticket` `ping` `lane/` | the secret of a ticket; Ping and Pong frames; send queue and pump of a lane |
//! | `server/` | the side that serves calls |
//! | `client/` | the side that makes calls |
//!
//! A small call takes this way: `client/call` queues the request in the `outbox` of a lane, and the `pump` writes it. The server's `pump`
//! passes the request to `server/lane`, which polls the handler and queues the response. The client's `pump` passes the response to
//! `client/lane`, which completes the call in the table `client/calls`.

mod budget;
pub(crate) mod client;
mod compression;
mod drain;
mod io;
mod lane;
mod limits;
mod ping;
#[cfg(feature = "fuzzing")]
mod replay;
pub(crate) mod server;
mod services;
mod silence;
mod stream;
#[cfg_attr(
    not(feature = "iroh"),
    allow(dead_code, reason = "only iroh has tickets")
)]
mod ticket;
pub(crate) mod wire;

pub use budget::Peaks;
pub use client::Connection;
#[cfg(feature = "iroh")]
pub(crate) use client::Offering;
#[cfg(feature = "iroh")]
pub(crate) use drain::Drain;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use drain::drain_begins;
#[cfg(feature = "iroh")]
pub(crate) use io::UNKNOWN_PEER_CODE;
#[cfg(feature = "grpc")]
pub(crate) use io::UNREAD_CODE;
pub use io::{Broken, CloseCode, Link, Packets, RecvHalf, SendHalf, StreamCode};
#[cfg(feature = "iroh")]
pub(crate) use limits::DEFAULT_MAX_CALLS;
#[cfg(feature = "iroh")]
pub(crate) use limits::MAX_UNREAD_STREAMS;
pub use server::serve;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use server::{Direction, ServedPeer, serve_in};
pub use services::Services;
// Users name these in `transport::iroh`, if that module exists.
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use silence::MAX_SILENCE;
#[cfg(feature = "iroh")]
pub(crate) use ticket::{Credential, FirstStream, Secret};
#[cfg(feature = "iroh")]
pub(crate) use {client::LivenessConfig, server::Limits};
#[cfg(not(feature = "iroh"))]
pub use {client::LivenessConfig, server::Limits};

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use crate::message::agreement::{judge_outline, outline_of};
#[cfg(feature = "iroh")]
pub(crate) use io::{KEEP_ALIVE, NARROW_TIME, REFUSED_CODE};
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use replay::replay;
