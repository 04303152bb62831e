//! gRPC server reflection: describes the services of a router to its clients. Both `grpc.reflection.v1` and `v1alpha` are served, since
//! many tools still use `v1alpha`.
//!
//! The reflection services are ordinary services of the router: its layers receive their calls, and every transport serves them.

mod answers;
#[allow(
    unused,
    unreachable_pub,
    unnameable_types,
    reason = "lints see generated code only in this crate"
)]
mod api;
mod client;
mod files;
mod messages;
mod router;

pub use client::ReflectionClient;
