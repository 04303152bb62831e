//! Forwards calls to another server without knowing their schema or their shape.

mod forward;
mod read_ahead;
mod stream;

pub use forward::Relay;
