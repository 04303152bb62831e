//! The framework with the rest of a system: networks, proxies, and programs in other languages.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod examples;
// The tests of the command line share this folder.
mod foreign;
mod jobs;
mod network;
mod proxies;
