//! A guide from the first service to upgrades in production.
//!
//! | Chapter | Contents |
//! |---|---|
//! | 1. [concepts] | services, channels, peers, and the other terms of this guide |
//! | 2. [declaring] | a trait, its implementation, and the generated types |
//! | 3. [messages] | structs, enums, and types of other crates |
//! | 4. [connecting] | tickets, keys, restarts and relays |
//! | 5. [streams] | streams in both directions, and backpressure |
//! | 6. [errors] | statuses, typed errors, deadlines and retries |
//! | 7. [middleware] | authorization, limits, metrics and traces |
//! | 8. [peers] | calls from a server to its clients, and connection events |
//! | 9. [fleets] | enrolment, login, revocation, inspection, and many agents |
//! | 10. [groups] | calls to one or all of several servers, and discovery |
//! | 11. [grpc] | gRPC, TLS and browsers |
//! | 12. [applications] | web routes, JSON, probes and metrics in one server |
//! | 13. [local] | daemons, child processes and byte streams |
//! | 14. [other languages](languages) | clients and servers in Python and Node, over iroh |
//! | 15. [testing] | tests without a network, and mocks |
//! | 16. [upgrading] | changes of a service while old peers are running |
//! | 17. [migrating] | steps for users of tonic and axum; tables for tarpc and irpc |
//! | 18. [browsers] | generated clients in a web page, with WebAssembly |
//!
//! The examples need `tokio` with the features `macros` and `rt-multi-thread`.

#[doc = include_str!("../docs/guide/concepts.md")]
pub mod concepts {}

#[doc = include_str!("../docs/guide/declaring.md")]
pub mod declaring {}

#[doc = include_str!("../docs/guide/messages.md")]
pub mod messages {}

#[doc = include_str!("../docs/guide/connecting.md")]
pub mod connecting {}

#[doc = include_str!("../docs/guide/streams.md")]
pub mod streams {}

#[doc = include_str!("../docs/guide/errors.md")]
pub mod errors {}

#[doc = include_str!("../docs/guide/middleware.md")]
pub mod middleware {}

#[doc = include_str!("../docs/guide/peers.md")]
pub mod peers {}

#[doc = include_str!("../docs/guide/fleets.md")]
pub mod fleets {}

#[doc = include_str!("../docs/guide/groups.md")]
pub mod groups {}

#[doc = include_str!("../docs/guide/grpc.md")]
pub mod grpc {}

#[doc = include_str!("../docs/guide/applications.md")]
pub mod applications {}

#[doc = include_str!("../docs/guide/local.md")]
pub mod local {}

#[doc = include_str!("../docs/guide/languages.md")]
pub mod languages {}

#[doc = include_str!("../docs/guide/testing.md")]
pub mod testing {}

#[doc = include_str!("../docs/guide/upgrading.md")]
pub mod upgrading {}

#[doc = include_str!("../docs/guide/migrating.md")]
pub mod migrating {}

#[doc = include_str!("../docs/guide/browsers.md")]
pub mod browsers {}
