//! [`QemuGuest`]: controls a running QEMU process over QMP.

mod agent;
mod backup;
mod connect;
mod control;
mod copy_errors;
mod form;
mod job;
mod mirror;
mod qmp;

pub(crate) use connect::{ConnectError, ProcessInfo, said};
pub use control::QemuGuest;
pub(crate) use form::Form;
