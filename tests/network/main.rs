//! Tests of calls over iroh when the network changes, a server drains, limits are reached or many clients connect at once.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod cancellations;
mod crowd;
mod direct_calls;
mod drain;
mod limits;
mod namespaces;
mod network_changes;
mod service;
mod unread_streams;
