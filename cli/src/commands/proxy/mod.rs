//! `blixard proxy`.

mod command;
mod listener;
mod owner;

pub(crate) use command::Proxy;
