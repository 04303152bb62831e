//! Connections within one machine: local sockets, child processes, and byte streams of the program.
//!
//! This module only opens the streams. They carry the same HTTP/2 as TCP does, through the same client and server.

mod child;
#[cfg(windows)]
mod named_pipe;
mod output;
mod single;
mod stdio;
mod stray_output;
mod system;
mod target;
#[cfg(unix)]
mod unix_socket;

pub(crate) use self::{
    single::SingleConnection,
    stdio::take_stdio,
    system::LocalListener,
    target::{LocalTarget, socket_path},
};
