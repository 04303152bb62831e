//! The example `raft_cluster`: a key-value store that is replicated by three processes.
//!
//! To build your own cluster, start with [`kv`], which defines the replicated data in 30 lines, and [`node`], which
//! runs a member. The other modules start, stop, measure and display the cluster.

pub mod api;
pub mod bench;
pub mod client;
pub mod kv;
pub mod layout;
pub mod load;
pub mod node;
pub mod process;
pub mod show;
pub mod table;
pub mod watch;
