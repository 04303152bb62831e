//! Tests of the framework. The folders have the names of those in `rpc/src`.
//!
//! They form one program, so that the tests that wait overlap with those that compute. `codegen/ui`, `encoding` and `transport/local` are
//! packages of their own, because they need other dependencies or run in another command.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod call;
mod codegen;
mod defaults;
mod each_transport;
mod floors;
mod introspection;
mod message;
mod middleware;
mod server;
mod setup;
mod testing;
mod transport;
