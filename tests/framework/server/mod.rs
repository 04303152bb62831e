//! Access to a server, its memory and threads, its connected peers, and its health.

mod access;
mod health;
#[cfg(target_os = "linux")]
mod memory;
mod parallel;
mod peers;
