//! The example `raft_cluster`: a key-value store that is replicated by three processes.
//!
//! To build your own cluster, start with [`Kv`](blixard_node::replica::Kv), which defines the replicated data in 30 lines,
//! [`Replica`](blixard_node::replica::Replica), which opens the Raft engine, and [`node`], which runs a member. The other
//! modules start, stop, measure and display the cluster.

pub mod bench;
pub mod client;
pub mod load;
pub mod node;
pub mod process;
pub mod show;
pub mod table;
pub mod watch;
