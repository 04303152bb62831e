//! The example `raft_cluster`: a key-value store that is replicated by three processes.
//!
//! To build your own cluster, start with [`kv::Kv`], which defines the replicated data in 30 lines,
//! [`node::Replica`], which opens the Raft engine, and [`node`], which runs a member. The other
//! modules start, stop, measure and display the cluster.

pub mod bench;
pub mod client;
pub mod kv;
pub mod load;
pub mod node;
pub mod process;
pub mod show;
pub mod table;
pub mod watch;

pub use blixard_node::{layout, replica::api};
