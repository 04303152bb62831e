//! `blixard doctor`.

mod command;
mod grpc;
mod iroh;
mod path;
mod report;
mod udp;

pub(crate) use command::Doctor;
