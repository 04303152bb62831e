//! The keeper of a machine: the task that supervises the machine and carries out its actions.

mod adopt;
mod assets;
mod backup;
mod backup_job;
pub(crate) mod description;
mod files;
mod health;
mod host_state;
mod migrate;
mod proof;
mod snapshot;
mod task;
mod timers;

pub(crate) use host_state::{Consoles, DiskJobs, HostState, Storage};
pub(crate) use proof::UNPROVEN;
pub(crate) use task::Keeper;
