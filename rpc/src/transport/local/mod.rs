//! Connections within one machine: local sockets, child processes, and byte streams of the program.
//!
//! This module only opens the streams. `grpc/` runs HTTP/2 on them, and within it `link/` if this crate is at both ends.

mod child;
mod given;
mod input;
#[cfg(windows)]
mod named_pipe;
mod output;
#[cfg(target_os = "linux")]
mod pipes;
mod single;
mod stdio;
mod stray_output;
mod system;
mod target;
#[cfg(unix)]
mod unix_socket;

pub(crate) use self::{
    given::GivenStream,
    single::SingleConnection,
    stdio::take_stdio,
    system::LocalListener,
    target::{LocalTarget, socket_path},
};
