//! `blixard bench`.

mod command;
mod load;
mod results;

pub(crate) use command::Bench;
