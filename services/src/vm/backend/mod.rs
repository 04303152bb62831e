//! Interface between the host and a hypervisor: [`Hypervisor`] starts and finds machines, [`Guest`] controls one of them.
//!
//! QEMU is the implementation in this crate. Tests, or other hypervisors, implement the same traits. A backend only carries out actions and
//! reports what happened. The host decides what each machine should do, records it, and retries after failures.

pub(crate) mod console;
pub(crate) mod disk;
mod guest;
mod hypervisor;
pub(crate) mod slots;

pub(crate) use console::{CONSOLE_KEPT_BYTES, Console, Heard};
pub(crate) use disk::OwnDisk;
pub(crate) use disk::{copy_all, is_own_file};
pub(crate) use guest::next;
pub use guest::{Agent, Guest, GuestEvent, GuestState, Ran};
pub use hypervisor::{Adoption, Hypervisor, MachineId, SnapshotWork};
