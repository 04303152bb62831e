//! Tests of the generated `.proto` files: the files of `services/` match the checked-in versions, and tonic compiles them.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod agreed;
mod detail;
mod named;
mod protoc;
mod stock;
