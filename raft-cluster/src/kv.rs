//! The replicated key-value store, which the node defines.

pub use blixard_node::replica::{Command, Kv, RESERVED, is_reserved};
