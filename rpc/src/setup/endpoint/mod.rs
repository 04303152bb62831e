//! The iroh endpoints of servers and clients, and their keys.

mod bind;
mod client;
mod key;

#[cfg(feature = "config")]
pub(crate) use self::bind::builder;
pub use self::key::{load_or_create_key, replace_ticket};
pub(crate) use self::{
    bind::{Identity, Lookups, Sockets, bind_when_free},
    client::bind_client,
};
