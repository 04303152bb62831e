//! Moves between gRPC and iroh, on servers and in clients.

mod dual_channel;
mod servers;
mod wrong_redirects;
