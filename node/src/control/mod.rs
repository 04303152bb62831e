//! Decisions that the members share through the replicated map: the transports of the services,
//! and the places of the machines. [`Control`] is their service.

mod api;
mod disks;
mod history;
mod holdings;
mod host;
mod hosts;
mod membership;
mod mover;
mod plan;
mod publisher;
mod registry;
mod repair;
mod routing;
mod rules;
mod shared;
mod verdict;

pub use api::{
    Caller, Contact, Control, ControlClient, ControlService, Credentials, DiskPart, Fate, Listed,
    Move, Placed, Plan, Removal, Report, Traffic, Usage,
};
pub(crate) use api::{ControlServer, NAME, policy};
pub(crate) use disks::remove_drafts;
pub(crate) use holdings::Holdings;
pub(crate) use host::ControlHost;
pub(crate) use mover::drive;
pub(crate) use plan::{SERVICES, service_named};
pub(crate) use publisher::Publisher;
pub(crate) use registry::others;
pub(crate) use repair::{
    OwnFolder, admit_admins, check_departure, check_empty, find_moved_members, repaired_name,
    watch_removal,
};
pub(crate) use routing::Routing;
pub use rules::check_gone;
pub(crate) use rules::{Recreation, recreation};
pub(crate) use shared::Shared;
