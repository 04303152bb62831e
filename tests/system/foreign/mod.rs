//! Calls between blixard-rpc and the usual gRPC clients and servers of other languages, in both directions.
//!
//! `.ci/tools/install` installs what they need. `CHECKS` lists the checks of each client, so that no client skips one.

mod buf;
mod buf_curl;
mod everyday;
#[path = "../../framework/message/schema/named.rs"]
mod named;
mod node;
mod node_certificates;
mod program;
mod protoc;
mod python;
mod server_checks;
mod service;
mod web;
