//! Finds servers on the local network, with multicast DNS. The [guide](crate::guide::groups) has
//! an example.
//!
//! Every host of the network can read and forge announcements. The handshake proves the key of a
//! server, so a forged announcement can only make that server unreachable. Relays in announcements
//! are ignored, because a client would send its token to them.

mod mdns;
mod servers;
mod services;

pub(crate) use servers::Lookup;
pub use servers::{Announcement, discover};
