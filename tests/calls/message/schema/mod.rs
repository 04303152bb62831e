//! Tests of the generated `.proto` files: the files of `services/` match the checked-in versions, and third-party tools accept them.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod agreed;
mod buf;
mod named;
mod protoc;
mod stock;
