//! Serves and calls services over iroh and gRPC at the same time, and moves services from one transport to the other without downtime.
//! Prefer [`serve`](crate::serve) with [`migration`](crate::setup::Serve::migration), and [`connect`](crate::connect) with
//! [`or`](crate::setup::Connecting::or), which use this module.
//!
//! - On the server, a [`ServiceRunner`] serves a router on iroh, on gRPC, or on both, as selected by its [`Mode`]. A [`MigrationStrategy`]
//!   assigns transports to services and can be changed at runtime. Calls in flight continue on their transport. New calls on a transport
//!   that no longer carries the service are redirected.
//! - On the client, a [`DualChannel`] combines two channels. It prefers one side, uses the other while the preferred side is away, and
//!   then returns. It follows a service that has moved. [`DualChannel::stats`] reports the calls and the state of both sides.
//! - With the feature `config`, a `ServerConfig` reads all settings from a TOML file and from environment variables.
//!
//! # Moving a service
//!
//! To move a service from gRPC to iroh without losing a call:
//!
//! 1. Serve in [`Mode::Dual`] with `carry = "grpc"`. Clients call through a [`DualChannel`], with any preference. The first call that a
//!    client sends over iroh is redirected to gRPC, and the client remembers the redirect for later calls.
//! 2. Set `carry = "both"`. Clients that prefer iroh switch to it within two seconds. If problems occur, set `carry = "grpc"` again.
//! 3. Set `carry = "iroh"`. The remaining clients that call over gRPC are redirected.
//!
//! `cargo run --example migration --features grpc` demonstrates the migration under load. Clients that support only gRPC lose access in
//! the third step. The number of calls per transport shows whether such clients exist.
//!
//! # When a side is away, and when it is back
//!
//! ```text
//!                  answer                    refusal or silence
//!   +---------+ ------------> +------+ ------------------------------> +------+
//!   | unknown |               |  up  |                                 | away |
//!   +---------+ <------------ +------+ <------------------------------ +------+
//!        |      5 s idle           3 good probes and end of the cool-down ^
//!        |                                                                |
//!        '----------------------------------------------------------------'
//!                              refusal or silence
//! ```
//!
//! - A side that rejects a call without processing it is away at once, and the call continues over the other side. This includes a side
//!   that cannot be reached or is shutting down.
//! - A side that sends nothing for 150 ms while calls wait is probed with gRPC's health check. The side is away if it does not answer, or
//!   if it reports that it is not serving. The timeout of the probe follows from earlier response times, and lies between 200 ms and
//!   500 ms. A dead side therefore delays a call by less than a second, and later calls not at all. For a distant server, the timeout is at
//!   least twice the response time of the faster side.
//! - The probe is a critical call, and some capacity is reserved for critical calls. A server that is at its limit of concurrent calls is
//!   therefore not mistaken for a dead one. An exception is tonic's channel, where the probe queues like any other call. Use a
//!   `GrpcConnector` for a side that is often at its limit.
//! - A side that is away is probed twice a second. It is up again after three good probes in a row, but not before the end of a cool-down.
//!   The cool-down is one second, and doubles up to a minute each time the side fails within ten seconds of its return. An unstable side is
//!   therefore used less and less.
//! - If both sides are away, calls use the preferred side. The first side that answers is up.
//! - A side that is up is probed every five seconds. The probes measure its response time, and reveal a broken alternative in `stats` and
//!   in the log before it is needed. After five seconds without calls, probing stops and both sides become unknown. The next call then
//!   waits for the first probe of its preferred side, for at most half a second.
//! - [`Prefer::Adaptive`] compares both sides by probing them twice a second. It does not compare the durations of calls, because those
//!   depend on the handlers. It switches when the other side was faster three times in a row, by at least 2 ms and by at least a quarter.
//!
//! These times are the defaults of [`DualConfig`].
//!
//! # Which calls continue over the other side
//!
//! | Call | Outcome |
//! |---|---|
//! | Rejected with `UNAVAILABLE`, and certainly not processed (`Status::was_accepted()` is `false`) | continues |
//! | Rejected with `UNIMPLEMENTED`, by a server of another version | continues if the other side is up |
//! | Not sent yet when its side goes away, because it waits for a connection or for the server's limit of concurrent calls | continues if the other side is up |
//! | Rejected with another status, such as `RESOURCE_EXHAUSTED` | ends with that status, because the other side would reject it too |
//! | Accepted and then lost, or waiting on a side that went silent, with an idempotent method | continues |
//! | The same, with a method that is not idempotent | ends with `UNAVAILABLE` as soon as its transport detects the failure |
//! | Answered, with a response or with an error | ends with that answer |
//! | Has sent more of its request stream than is kept (256 KiB) | does not continue |
//! | Has received its first response | stays on its side; an error of the response stream ends it |
//!
//! A call is sent at most twice, unless its service moves again between two attempts, or the second side redirects it to a first side
//! that was only slow.

#[cfg(feature = "config")]
mod config;
mod dual;
mod gate;
mod migration;
mod mode;
#[allow(
    unused,
    unreachable_pub,
    unnameable_types,
    reason = "lints see generated code only in this crate"
)]
mod probe;
#[cfg(any(feature = "iroh", feature = "grpc"))]
mod server;

#[cfg(feature = "config")]
pub use config::{ConfigError, ServerConfig, TlsSettings, TomlFile};
pub use dual::{DualChannel, DualConfig, DualStats, SideState, SideStats};
pub use gate::{Gate, Gated};
pub use migration::{Carry, Migration, MigrationStrategy, Prefer};
pub use mode::{Mode, Transport};
pub(crate) use probe::probe;
#[cfg(all(feature = "monitor", any(feature = "iroh", feature = "grpc")))]
pub use server::Monitor;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use server::ServerPlan;
#[cfg(feature = "iroh")]
pub(crate) use server::{Identity, Lookups, Sockets, bind, key};
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use server::{Running, ServiceRunner};
