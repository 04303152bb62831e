//! Calls between blixard-rpc and the usual gRPC clients and servers of other languages, in both directions.
//!
//! `bash .ci/tools` installs what they need. `CHECKS` lists the checks of each client, so that no client skips one.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod buf_curl;
mod node;
mod node_certificates;
mod program;
mod python;
mod server_checks;
mod service;
mod web;
