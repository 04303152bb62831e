//! `blixard doctor`.

mod command;
mod grpc;
mod iroh;
mod path;
mod report;

pub(crate) use command::Doctor;
