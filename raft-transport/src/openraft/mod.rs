//! Adapter for the engine [openraft](https://docs.rs/openraft): its network on this transport, and optional storage on redb.
//!
//! Implement [`Machine`] to define the replicated state. [`open`] opens the log and the state machine of a member. [`Clients`] is the
//! engine's network, and [`OpenRaft`] receives the requests of the other members.

mod applied;
mod cluster;
mod codec;
mod compaction;
mod data_folder;
mod disk;
mod engine;
mod folder;
mod format;
mod inquiry;
mod log_store;
mod log_tail;
mod log_writer;
mod machine;
mod maintenance;
mod member_info;
mod membership;
mod network;
mod open;
mod recover;
mod restore;
mod snapshot_file;
mod state;
mod state_export;
mod state_store;
mod store_id;
mod with_store;

pub use cluster::Cluster;
pub use compaction::compact;
pub use engine::OpenRaft;
pub use folder::Folder;
pub use log_store::{LogReader, LogStore};
pub use machine::{MAX_COMMAND_BYTES, Machine, Types};
pub use member_info::MemberInfo;
pub use membership::{MemberStanding, Membership};
pub use network::{Carry, Client, Clients};
pub use open::{Durability, StoreOptions, open};
pub use recover::{Recovery, recover};
pub use restore::{members_in, restore};
pub use snapshot_file::SnapshotFile;
pub use state::{State, View};
pub use state_export::StateExport;
pub use state_store::{SnapshotBuilder, StateReader, StateStore};
pub use store_id::StoreId;
