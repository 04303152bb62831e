//! `blixard vm`.

mod command;
mod console;
mod create;
mod edit;
mod lost;
mod machine;
mod network;
mod snapshot;
mod view;

pub(crate) use command::Vm;
