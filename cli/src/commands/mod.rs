//! The commands, one in each file, with their arguments and their help.

mod bench;
mod call;
mod describe;
mod discover;
mod doctor;
mod expose;
mod health;
mod import;
mod inspect;
mod key;
mod list;
mod ping;
mod proxy;
mod target;
mod ticket;

pub(crate) use self::{
    bench::Bench, call::Call, describe::Describe, discover::Discover, doctor::Doctor,
    expose::Expose, health::Health, import::Import, inspect::Inspect, key::Key, list::List,
    ping::Ping, proxy::Proxy, target::Target, ticket::Ticket,
};
#[cfg(feature = "node")]
pub(crate) use inspect::View;
