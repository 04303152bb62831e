//! Runs the protocol of [`link`](crate::link) on a local connection of HTTP/2, if this crate is at both ends.
//!
//! Small calls then share a lane, and need no request of HTTP each. A server offers this by allowing the extended CONNECT of RFC 8441.
//! PROTOCOL.md has the format. The connection keeps the limits, the pings and the session that it has for gRPC.
//!
//! | file | job |
//! |---|---|
//! | `unsent` | tells when `h2` has written data |
//! | `control` | the first stream, which carries the reason why the link ends |
//! | `halves` | one stream of HTTP/2 as the two halves of a stream of the link |
//! | `link` | the connection as a [`Link`](crate::link::Link) |
//! | `client`, `server` | open and accept the streams |

mod client;
mod control;
mod halves;
mod link;
mod server;
mod unsent;

pub(super) use self::{
    client::{LinkedConnection, request_link},
    server::{ServedLink, asks_for_link, max_linked_calls},
    unsent::Data,
};
