//! The parts of a server that face browsers and are no calls: web routes, their WebSockets, and the origins of pages.
//!
//! The server of `grpc/` accepts the connections, and passes these requests on.

mod origins;
#[cfg(feature = "grpc-connect")]
mod routes;
#[cfg(feature = "grpc-connect")]
mod websocket;

pub use self::origins::Origins;
pub(crate) use self::origins::{Page, bare, preflight};
#[cfg(feature = "grpc-connect")]
pub(crate) use self::{
    origins::{Sender, join_cookies},
    routes::{Answer, Routes, question},
};
