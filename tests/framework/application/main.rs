//! Tests of one server as a whole application: web routes, probes, JSON, uploads and roles.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod client;
mod json;
mod monitor;
mod roles;
mod routes;
mod uploads;
