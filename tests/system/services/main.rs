//! The services of a node: access, images, health, status and machines.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod access;
mod image;
mod node;
mod status;
mod vm;
