//! `blixard.node.v1.NodeHealthService`: reports the health of a node and of each of its components, with the reason
//! and the time of the last change.
//!
//! The code that runs a component of a node, such as its storage or its virtual machines, [adds](Components::add) the
//! component. It then either reports the condition of the component itself, or lets a probe
//! [watch](Component::watched) it.
//!
//! The same state is available through `grpc.health.v1`, for clients that support only the standard protocol. There,
//! each component is a service with the component's name, and the node is the service with the empty name. A degraded
//! node or component is `SERVING` there.
//!
//! ```
//! use std::time::Duration;
//! use blixard_rpc::{Channel, Memory, Router};
//! use blixard_services::node::{Components, Condition, NodeHealth, NodeHealthClient, ServingState, Weight};
//!
//! # async fn run() -> blixard_rpc::Result<()> {
//! let components = Components::new();
//! let router = Router::new().add(components.server()).add(components.reporter().server());
//! let raft = components.add("raft", Weight::Useful);
//! let _storage = components
//!     .add("storage", Weight::Essential)
//!     .watched(|| async { Condition::Serving }, Duration::from_secs(10));
//!
//! raft.set(Condition::NotServing("there is no leader".into()));
//! let client = NodeHealthClient::new(Channel::new(Memory::new(router)));
//! let node = client.check().await?;
//! assert_eq!(node.components[0].reason, "there is no leader");
//! assert_eq!(node.components[1].state, ServingState::NotServing, "the probe has not run yet");
//! # Ok(())
//! # }
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(run()).unwrap();
//! ```

mod api;
mod components;
mod condition;
mod health_state;
mod messages;
mod probe;
mod service;
#[cfg(all(feature = "node-host", unix))]
mod storage;

pub use api::{NodeHealth, NodeHealthClient, NodeHealthServer, NodeHealthService};
pub use components::{Component, Components};
pub use condition::{Condition, Weight};
pub use messages::{CheckResponse, ComponentHealth, PingResponse, ServingState};
pub use probe::{Probe, Watched};
pub use service::NodeReports;
#[cfg(all(feature = "node-host", unix))]
pub use storage::Storage;
