//! Shows the connections, calls and limits of a running server.
//!
//! [`Router::inspect`](crate::Router::inspect) enables the service, and `blixard inspect` or an
//! [`InspectClient`] calls it. Answers contain no messages and no metadata. Peers choose some of their
//! text, so print it with [`OneLine`](crate::status::OneLine).

mod answers;
#[allow(
    unused,
    unreachable_pub,
    unnameable_types,
    reason = "lints see generated code only in this crate"
)]
mod api;

pub use api::{
    Call, Calls, Connection, Connections, Incident, Inspect, InspectClient, InspectService, Limit,
    Overview, Query,
};
