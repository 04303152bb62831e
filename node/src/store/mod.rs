//! The services through which clients use the replicated store.

mod client_store;
pub mod kv;

pub(crate) use client_store::ClientStore;
