//! Peers that violate the protocol on real iroh connections. Each test checks the reaction to the violation, and that other calls are still
//! answered. PROTOCOL.md has a table of these reactions.

mod clients;
mod floods;
mod hubs;
mod raw;
mod servers;
mod target;
