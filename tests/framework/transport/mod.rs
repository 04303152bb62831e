//! The conformance suite on every transport, and the behaviour of each one.

mod conformance;
pub(crate) mod grpc;
mod iroh;
mod raft;
pub(crate) mod web;
