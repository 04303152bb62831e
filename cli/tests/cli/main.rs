//! Runs the program `blixard` against real servers and clients. `.ci/tools/install` installs those of other languages.

#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod calls;
#[cfg(feature = "node")]
mod cluster;
#[cfg(feature = "node")]
mod control;
mod diagnosis;
mod files;
mod forwarding;
mod grpcurl;
mod guide;
mod inspect;
mod local;
#[allow(dead_code, reason = "these tests have their own server")]
#[path = "../../../tests/system/foreign/program.rs"]
mod program;
#[cfg(feature = "node")]
mod quoted;
mod schemas;
mod serde_types;
#[path = "../../../tests/system/foreign/server_checks.rs"]
mod server_checks;
#[path = "../../../tests/system/foreign/service.rs"]
mod service;
mod stock;
mod tickets;
mod tunnel;
mod tutorial;
mod user;
mod versions;
