//! Services of a Blixard node, declared with `#[iroh_service]`. Each module contains the messages, the service trait
//! and the implementation of one service.
//!
//! - `auth`, with the feature `auth`: authorizes calls by the roles of the peers' keys.
//! - [`cluster`]: `blixard.cluster.v1.ClusterService`, the members of a cluster and the admission of nodes and clients.
//! - [`health`]: `grpc.health.v1.Health`, the standard health check for load balancers, orchestrators and peers.
//! - [`image`]: `blixard.image.v1.ImageService`, the disk images of a node. With the feature `image-host`, a node
//!   stores images and provides them to other nodes.
//! - [`node`]: `blixard.node.v1.NodeHealthService`, the health of a node and its components. With the feature
//!   `node-host`, it includes a probe for disk space.
//! - [`raft`]: `blixard.raft.v1.RaftService`, the messages between the members of a Raft cluster.
//! - [`status`]: `blixard.status.v1.StatusService`, the state of a node's cluster and its connections to peers.
//! - `loss` and `trash`, with the feature `image-host` or `vm-host`: tell what an action would lose, and keep what a
//!   node removes.
//! - [`vm`]: `blixard.vm.v1.VmService`, the virtual machines of a node. With the feature `vm-host`, a node runs
//!   machines.
//!
//! The folder `proto/` contains the `.proto` files for clients in other languages. They are generated from the
//! traits: `cargo run --example schema -- write services/proto`.
//!
//! # Cargo features
//!
//! Clients need only the default features. On other platforms than the listed ones, a feature adds nothing.
//!
//! | Feature | Adds | Platforms |
//! |---|---|---|
//! | `clients` (default) | the traits, messages and clients of all services | all |
//! | `cluster`, `health`, `image`, `raft`, `status`, `vm` | those of one service; `health` includes the module `node` | all |
//! | `auth` | roles of peers, loaded from a file | all |
//! | `iroh` | connections of an iroh endpoint in the status service | all |
//! | `stored` | format and owner of database files, for the other crates of Blixard | all |
//! | `node-host` | the probe for disk space | Unix |
//! | `image-host` | storage and transfer of images | Unix |
//! | `vm-host` | machines on QEMU | Linux |

#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "auth")]
pub mod auth;
#[cfg(feature = "cluster")]
pub mod cluster;
pub mod data_folder;
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
mod database;
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
mod disk;
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "node-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
mod disk_space;
#[cfg(feature = "health")]
pub mod health;
#[cfg(feature = "image")]
pub mod image;
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
pub mod loss;
#[cfg(feature = "health")]
pub mod node;
#[doc(hidden)]
pub mod paced_file;
#[cfg(any(feature = "auth", all(feature = "vm-host", target_os = "linux")))]
mod permit;
#[doc(hidden)]
pub mod private_files;
#[cfg(feature = "raft")]
pub mod raft;
#[cfg(feature = "stored")]
#[doc(hidden)]
pub mod redb_stamp;
#[cfg(feature = "status")]
pub mod status;
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
pub mod trash;
#[cfg(feature = "vm")]
pub mod vm;

/// Returns the descriptors of all services, for example to generate their schemas.
#[cfg(feature = "clients")]
#[must_use]
pub fn all_descriptors() -> Vec<&'static blixard_rpc::schema::ServiceDescriptor> {
    vec![
        health::HealthService::descriptor(),
        image::ImagesService::descriptor(),
        node::NodeHealthService::descriptor(),
        raft::RaftService::descriptor(),
        status::NodeStatusService::descriptor(),
        vm::VmsService::descriptor(),
        cluster::ClusterAdminService::descriptor(),
    ]
}
