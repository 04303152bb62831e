//! Engine-neutral Raft transport over blixard-rpc.
//!
//! The transport carries the bytes of a Raft engine between the members of a cluster. Messages belong to four [classes](Class), in order of
//! priority: elections, heartbeats, log entries and snapshots. Each class has its own streams, priority, limits and health.
//!
//! - [`Transport`] holds the [members](Member) of the cluster, their addresses, and the keys or certificate names that identify them.
//!   A [`Network`] connects to the members over iroh, gRPC or both.
//! - [`Peer`] is the engine's handle for sending to one member. An engine sends either requests with a response ([`Peer::vote`],
//!   [`Peer::append`]) or one-way messages ([`Peer::send`]), and uploads snapshots with [`Peer::snapshot`].
//! - [`Engine`] receives requests and messages. [`Transport::server`] serves an engine and passes it the id of the authenticated sender.
//!   Callers that are not members of the cluster never reach the engine.
//! - [`Groups`] serves the engines of several clusters on one server.
//!
//! # Cargo features
//!
//! | Feature | Adds |
//! |---|---|
//! | `iroh` (default) | connections to members over iroh |
//! | `grpc` | connections to members over gRPC with mutual TLS |
//! | `openraft-0-10` | the network of openraft 0.10.2, and its storage on redb |
//! | `testing` | members that run inside of `blixard_rpc::testing::simulate` |
//! | `tikv` | an adapter for TiKV's `raft`, whose build runs `protoc` |

#![cfg_attr(docsrs, feature(doc_cfg))]

mod class;
mod config;
mod engine;
mod error;
mod groups;
mod health;
mod inbound;
mod member;
mod metrics;
mod network;
#[cfg(feature = "openraft-0-10")]
pub mod openraft;
mod outbound;
mod peer;
mod platform;
mod random;
mod schedule;
mod snapshot;
mod state;
#[cfg(feature = "tikv")]
pub mod tikv;
mod transport;

pub use class::{Class, MAX_PAYLOAD_BYTES, Purpose};
pub use config::{
    MAX_BATCH_BYTES, QueueLimits, SNAPSHOT_CHUNK_BYTES, SnapshotConfig, TransportConfig,
};
pub use engine::{Ask, Dropped, Engine, Event};
pub use error::SendError;
pub use groups::Groups;
pub use health::Standing;
pub use inbound::Inbound;
pub use member::{Member, MemberId};
pub use metrics::{ClassStatus, PeerStatus};
pub use network::Network;
pub use outbound::Appends;
pub use peer::Peer;
pub use snapshot::{OutgoingSnapshot, ReceivedSnapshot};
pub use transport::Transport;

pub use blixard_services::raft::RaftMessage;
