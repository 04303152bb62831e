//! Processes, files and sockets of the operating system, as QEMU machines use them.

mod files;
mod limit;
mod log;
mod memory;
mod privileges;
pub(crate) mod process;
pub(crate) mod socket;
mod timeout;

pub(crate) use files::{
    LOADING, SHELL, append_to_file, create_file, failed_in, private_command, remove_file,
    write_file,
};
pub(crate) use limit::{Limit, Limits};
pub(crate) use log::{CONSOLE_LOG, LOG, tail, trim};
pub(crate) use memory::memory_bytes;
pub(crate) use privileges::{NET_ADMIN, capabilities, unprivileged};
pub(crate) use process::{Process, boot_id, not_spawned};
pub(crate) use socket::{AGENT, CONSOLE, DISKS, QMP, WIRE, connect_to, listen_at};
pub(crate) use timeout::active_timeout;
