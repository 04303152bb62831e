//! Checks for arbitrary input from peers, and seeds for fuzzers. The crate does not depend on a fuzzer, so `tests/framework/message/corpus.rs` can run the
//! checks as well.

pub mod checks;
pub mod grpc;
mod grpc_seeds;
pub mod seeds;
pub mod types;
