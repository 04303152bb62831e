//! Connection pool over any [`Connect`](crate::Connect). Connections are opened when they are first needed, replaced when they end, and
//! shared by all calls.

mod channel;
mod config;
mod dial;
mod entry;
mod hooks;
mod lease;
mod resend;
mod slot;
mod target;

pub(crate) use channel::RESTART_TIME;
pub use channel::{Pool, PooledChannel};
pub use config::PoolConfig;
pub(crate) use hooks::Hooks;
pub(crate) use target::MAX_ADDRESSES;
