//! Tests in the network lab: calls over iroh behind NAT, and when the network fails or changes.

mod clusters;
mod fleet;
mod links;
mod network_changes;
mod outages;
mod programs;
mod relays;
