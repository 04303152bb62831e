//! The server's side of a connection: passes the calls that arrive on its streams to a `Dispatch`.

mod bundle;
mod calls;
mod lane;
mod reply;
mod serve;
mod state;
mod stream;
mod unread;

pub use calls::Limits;
pub(crate) use calls::ServedPeer;
pub use serve::serve;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use {serve::serve_in, state::Direction};
