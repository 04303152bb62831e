//! Layers of clients and servers.

mod chain;
mod roles;
mod telemetry;
