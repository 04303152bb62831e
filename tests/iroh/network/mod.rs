//! Tests of calls over iroh behind NAT, or when the network fails or changes, a server drains, limits are reached or many clients connect at once.

mod cancellations;
mod clusters;
mod crowd;
mod direct_calls;
mod drain;
mod fleet;
mod limits;
mod links;
mod network_changes;
mod outages;
mod programs;
mod relays;
mod service;
mod unread_streams;
