//! Announces and finds servers on the local network, with multicast DNS.

mod mdns;
mod servers;
mod services;

pub(crate) use servers::Lookup;
pub use servers::{Announcement, discover};
