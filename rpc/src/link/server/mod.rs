//! The server's side of a connection: passes the calls that arrive on its streams to a `Dispatch`.

mod calls;
mod lane;
mod serve;
mod state;
mod stream;
mod uploads;

pub use calls::{CallCount, Limits};
pub use serve::serve;
#[cfg(feature = "iroh")]
pub(crate) use {serve::serve_in, state::Direction};
