//! Adapter for the engine [openraft](https://docs.rs/openraft): its network on this transport, and optional storage on redb.
//!
//! Implement [`Machine`] to define the replicated state, and [`start`](start()) a member. With your own storage, create the engine yourself:
//! [`Clients`] is its network, and [`OpenRaft`] receives the requests of the other members.

mod applied;
mod cluster;
mod codec;
mod compaction;
mod conversions;
mod data_folder;
mod disk;
mod engine;
mod folder;
mod format;
mod framed;
mod inquiry;
mod leader;
mod log_entry;
mod log_store;
mod log_tail;
mod log_writer;
mod machine;
mod maintenance;
mod member_info;
mod member_node;
mod membership;
mod network;
mod observed;
mod open;
mod readers;
mod recover;
mod restore;
mod roster;
#[cfg(feature = "testing")]
mod runtime;
mod snapshot_data;
mod snapshot_file;
mod start;
mod state;
mod state_export;
mod state_store;
mod store_id;
mod with_store;

pub use cluster::Cluster;
pub use compaction::compact;
pub use conversions::StandardMembership;
pub use engine::OpenRaft;
pub use folder::Folder;
pub use log_store::{LogReader, LogStore};
pub use machine::{MAX_COMMAND_BYTES, Machine, Types};
pub use member_info::MemberInfo;
pub use member_node::MemberNode;
pub use membership::{MemberStanding, Membership};
pub use network::{Carry, Client, Clients};
pub use open::{Durability, StoreOptions, open};
#[cfg(not(feature = "testing"))]
pub use openraft::impls::TokioRuntime as Runtime;
pub use recover::{Recovery, recover};
pub use restore::restore;
#[cfg(feature = "testing")]
pub use runtime::Runtime;
pub use snapshot_data::SnapshotData;
pub use snapshot_file::SnapshotFile;
pub use start::{Started, engine_config, start};
pub use state::{State, View};
pub use state_export::StateExport;
pub use state_store::{SnapshotBuilder, StateReader, StateStore};
pub use store_id::StoreId;
