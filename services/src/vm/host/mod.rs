//! [`VmHost`]: runs the machines of a node and implements the service.
//!
//! ```text
//! call -> service -> records: one task, which commits all waiting changes together -> redb
//!                       |
//!                       |  only committed changes are published
//!                       v
//!                    keeper, one task per machine:  Life::action()  -> carries it out -> Hypervisor and Guest (QEMU)
//!                                                   Life::observe() <- reports events <-
//! ```

mod backed_up;
mod backup;
mod carry;
mod config;
mod console;
mod edit;
mod entry;
mod lost_records;
mod placeholder;
mod readers;
mod receive;
mod restore;
mod service;
mod survey;
mod unrecorded;
mod upkeep;
mod vm_host;

pub use backed_up::BackedUpVm;
pub use backup::VmBackup;
pub use config::HostConfig;
pub use vm_host::VmHost;
