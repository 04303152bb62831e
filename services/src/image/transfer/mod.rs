//! Transfer of an image from other nodes to this node.
//!
//! - Nodes that fetch the same image divide the requests to its origin between them, and report to each other within 50 ms which pieces
//!   they have or expect (`Locate`). If a piece does not arrive from another node in the time that the origin needs for a piece, the node
//!   asks the origin.
//! - Reports only lead to requests. Connections prove the keys of nodes, and hashes prove the content.
//! - On a node with roles or configured providers, callers and reports only select among the configured providers. The addresses come from
//!   the configuration.
//! - An image may be fetched by keys with the role that `Locate` requires, and by its readers. The list of readers is transferred with the
//!   image. A node that does not know the list yet serves the image to no other node.
//! - A transfer belongs to all calls that wait for it, and ends with the last of them. Each call can add providers.

mod fetch;
mod job;
mod network;
mod peer;
mod pieces;
mod plan;
mod providers;
mod speed;
mod view;

pub(super) use fetch::{Beginning, Fetch, HEADER_BYTES};
pub(super) use job::Job;
pub(super) use network::{Net, local};
pub(super) use providers::Providers;
pub(super) use speed::Speed;
pub(super) use view::View;
