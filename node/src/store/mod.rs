//! The services through which clients use the replicated store.

mod client_store;
pub mod kv;

pub use client_store::ClientStore;
