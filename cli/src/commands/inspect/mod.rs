//! `blixard inspect`.

mod command;
mod rows;

pub(crate) use command::Inspect;
