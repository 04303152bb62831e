//! Authorization of calls by the roles of the peers' keys, for every transport and every kind of call.
//!
//! [`Peers`] contains the [`Role`]s of each peer, loaded from a file. A [`Policy`] defines the role that each method
//! requires. [`Access`] is the layer that checks every call against both. Access is denied by default: a peer that is
//! not in the file cannot call any method, and a method that is not in the policy requires the role admin.
//!
//! ```
//! use blixard_rpc::Router;
//! use blixard_services::{auth::{Access, Peers, Policy, Role}, health::Reporter};
//!
//! # fn run() -> Result<(), Box<dyn std::error::Error>> {
//! # let path = std::env::temp_dir().join("blixard-auth-doc.toml");
//! # std::fs::write(&path, format!("[peers.ada]\nkey = '{}'\nroles = ['admin']", "07".repeat(32)))?;
//! let policy = Policy::new().needs("/demo.v1.Greeter/Greet", Role::Viewer); // in addition to the services of this crate
//! let access = Access::new(Peers::load(&path)?, policy);
//!
//! let reporter = Reporter::new();
//! let router = Router::new().add(reporter.server()).layer(access.clone()); // over iroh, gRPC or both
//!
//! access.replace(Peers::load(&path)?); // later, when the file has changed: on SIGHUP, say
//! # drop(router);
//! # Ok(())
//! # }
//! # run().unwrap();
//! ```
//!
//! A peer is identified by the key that it has proved to hold: the key of its endpoint on iroh, or the key of its certificate over gRPC with
//! mutual TLS, which can be of any kind. A node that uses one Ed25519 key for both, or whose certificate contains a
//! `blixard_rpc::transport::grpc::key_link`, is the same peer on both transports. Names in certificates, addresses and
//! metadata grant no roles. Calls within the process have no key and are denied. For such calls, use the router without this layer.

mod access;
mod caller;
mod changes;
mod error;
mod fields;
mod peers;
mod policy;
mod redact;
mod role;
mod rules;

pub use access::{Access, Guarded};
pub use error::PeersError;
pub use peers::{Peers, Roles};
pub use policy::{Needed, Policy};
pub use redact::redacted;
pub use role::Role;

pub use crate::permit::{HIDDEN, Permit};
