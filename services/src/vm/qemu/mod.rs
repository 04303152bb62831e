//! [`Qemu`]: runs machines as QEMU processes. Each machine has a folder with its sockets, its logs and its lock.
//!
//! QEMU processes survive a restart of the daemon. A process holds the lock of its folder through its standard input. A daemon that can
//! take the lock therefore knows that the machine has no process, not even one that was started but never recorded.
//!
//! - A process is identified by its number, start time, boot id and the machine's uuid. Its guest runs only after the process is on record.
//! - If the lock is held but the process does not respond, the machine is `Unknown`, and the daemon keeps looking for the process.
//! - When a guest ends, its process stays (`-action shutdown=pause,panic=pause`) until the daemon has asked for the cause. The cause is
//!   therefore known even if the daemon was not running at that time.
//! - All files of a machine lie below one folder, also behind symbolic links. A qcow2 disk that names another file is refused. QEMU is
//!   told the format of every disk, and opens no backing file that a disk names.
//! - QEMU runs with `-sandbox on` and cannot start processes. Only guests with NAT or a bridge can reach the network,
//!   and none can reach the loopback interface of the node.
//! - Only the user of the daemon can access the files and sockets of machines, whatever the umask of the daemon is.
//! - `Limits` restricts how many other processes run and how many disks are read at the same time. Those that only read end with
//!   their call. Those that change a disk are completed.
//! - A systemd unit of the daemon needs `KillMode=process`, because otherwise systemd kills the machines together with the daemon.

mod args;
mod config;
mod cpu;
mod disk;
mod guest;
mod hypervisor;
mod machine_types;
mod nat;
mod network;
mod origin;
mod probe;
mod shutdown;
mod snapshot;
mod system;
mod traces;

pub use config::{Accelerator, QemuConfig};
pub use guest::QemuGuest;
pub use hypervisor::Qemu;
