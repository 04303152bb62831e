//! The keeper of a machine: the task that supervises the machine and carries out its actions.

mod adopt;
mod backup;
mod backup_job;
pub(crate) mod description;
mod health;
mod host_state;
mod migrate;
mod proof;
mod snapshot;
mod task;
mod timers;

pub(crate) use host_state::{Consoles, DiskJobs, HostState, Storage};
pub(crate) use task::Keeper;
