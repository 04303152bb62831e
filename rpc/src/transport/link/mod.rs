//! Calls over byte streams: the protocol of [`wire`](crate::wire) between a client's [`Connection`] and a server's [`serve`], over any
//! [`Link`]. This module does not depend on iroh.
//!
//! The first frame of a stream decides its use:
//!
//! | first frame | stream | use |
//! |---|---|---|
//! | Ping | bidirectional | a *lane*, shared by the small calls and the short streams of one priority |
//! | Request | bidirectional | one call with a large request |
//! | Response | one-way, from the server | a response that is too large for its lane |
//! | StreamEnd | bidirectional from the client, one-way from the server | the rest of a stream that has outgrown its lane |
//!
//! Files import only from files that are listed above them:
//!
//! | file | content |
//! |---|---|
//! | `windows` `pulse` `route` `io` `limits` | traits of connections and streams; limits |
//! | `budget` `credit` | the turns of a connection's writers; what a client may send before handlers read it |
//! | `services` `silence` | services in the hello; detection of silent peers |
//! | `stream/` | frames on one stream |
//! | `ticket` `ping` `lane/` | the secret of a ticket; Ping and Pong frames; send queue, pump and streams of a lane |
//! | `server/` | the side that serves calls |
//! | `client/` | the side that makes calls |
//!
//! A small call takes this way: `client/call` queues the request in the `outbox` of a lane, and the `pump` writes it. The server's `pump`
//! passes the request to `server/lane`, which polls the handler and queues the response. The client's `pump` passes the response to
//! `client/lane`, which completes the call in the table `client/calls`.

mod budget;
pub(crate) mod client;
mod compression;
mod credit;
mod drain;
mod io;
mod lane;
mod limits;
mod ping;
mod pulse;
#[cfg(feature = "fuzzing")]
mod replay;
mod route;
pub(crate) mod server;
mod services;
mod silence;
mod stream;
#[cfg_attr(
    not(feature = "iroh"),
    allow(dead_code, reason = "only iroh has tickets")
)]
mod ticket;
mod windows;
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
pub use io::{Broken, CloseCode, Link, RecvHalf, SendHalf, StreamCode};
#[cfg(feature = "iroh")]
pub(crate) use limits::DEFAULT_MAX_CALLS;
#[cfg(feature = "iroh")]
pub(crate) use limits::MAX_UNREAD_STREAMS;
pub use pulse::{Packets, Pulse};
pub use route::Route;
pub use server::serve;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use server::{Direction, ServedPeer, serve_in};
pub use services::Services;
pub use windows::Windows;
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
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use replay::replay;
#[cfg(feature = "iroh")]
pub(crate) use {io::REFUSED_CODE, pulse::KEEP_ALIVE, route::NARROW_TIME};
