//! `blixard doctor`.

mod command;
mod grpc;
mod iroh;
mod report;

pub(crate) use command::Doctor;
