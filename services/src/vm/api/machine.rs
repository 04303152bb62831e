//! Messages that describe a machine: its specification, its state and its process.

use std::time::SystemTime;

use blixard_rpc::message;

use super::{
    health::{HealthCheckStatus, RecoveryPolicy, VmHealth},
    migration::Migration,
};

/// A virtual machine.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub struct Vm {
    /// Name of the machine on this node.
    pub name: String,
    /// Unique identifier of the machine. A machine that is deleted and created again has a new identifier.
    pub uuid: String,
    /// Version of the latest change to this machine. Versions increase with every change to any machine of the node, so they order all
    /// changes.
    pub version: u64,
    /// Specification with which the machine was created, or edited last.
    pub spec: VmSpec,
    /// Current state.
    pub state: VmState,
    /// State that was requested.
    pub desired: DesiredState,
    /// Explains the current state, if there is an explanation.
    pub reason: Option<Reason>,
    /// Time at which the machine was created.
    pub created_at: Option<SystemTime>,
    /// Time at which the machine entered its current state.
    pub since: Option<SystemTime>,
    /// Combined result of the health checks.
    pub health: VmHealth,
    /// Health checks and their latest results.
    pub health_checks: Vec<HealthCheckStatus>,
    /// Recovery policy. Without a policy, the machine is not restarted after a failure.
    pub recovery: Option<RecoveryPolicy>,
    /// Number of consecutive automatic restarts since the machine last counted as recovered.
    pub recoveries: u32,
    /// Process that runs the machine.
    pub process: Option<VmProcess>,
    /// Progress of the migration to or from another node. Set while the machine is `Migrating`.
    pub migration: Option<Migration>,
}

/// Specification of a machine.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VmSpec {
    /// Number of processors, from 1 to the number of processors of the node.
    pub cpus: u32,
    /// Size of the memory in bytes: a multiple of 1 MiB, at least 16 MiB, and at most the memory of the node.
    pub memory_bytes: u64,
    /// Kernel to boot directly. Without a kernel, the machine boots from its first disk.
    pub kernel: Option<KernelBoot>,
    /// Disks, in the order in which the guest sees them.
    pub disks: Vec<Disk>,
    /// TCP ports on the loopback interface of the node that are forwarded to the guest. The `Hardware` of the machine can choose
    /// other addresses, and can give the guest further network access.
    pub ports: Vec<PortForward>,
    /// Action when the guest resets itself.
    pub on_reset: ResetPolicy,
}

impl VmSpec {
    /// Returns the names of the files that the machine only reads: its kernel, its initrd and its read-only disks.
    pub fn read_files(&self) -> impl Iterator<Item = &String> {
        let booted = self.kernel.iter().flat_map(|it| [&it.kernel, &it.initrd]);
        let disks = self
            .disks
            .iter()
            .filter(|it| it.read_only)
            .map(|it| &it.image);
        booted.chain(disks).filter(|it| !it.is_empty())
    }
}

/// A kernel to boot directly. File names are relative to the image folder of the node.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KernelBoot {
    /// File name of the kernel.
    pub kernel: String,
    /// File name of the initial RAM disk. Empty if there is none.
    pub initrd: String,
    /// Command line of the kernel.
    pub command_line: String,
}

/// A disk of a machine.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Disk {
    /// File name of the disk, relative to the image folder of the node. Empty if `base` is set.
    pub image: String,
    /// Format of the file or of the base image. The format is never detected from the content, because a guest could write content that
    /// looks like another format.
    pub format: DiskFormat,
    /// Whether the guest can only read the disk.
    pub read_only: bool,
    /// BLAKE3 hash of the base image of the disk: 64 characters from `0-9a-f`. Empty if `image` is set.
    ///
    /// The base image is never modified. The machine writes to an overlay of its own, which moves to the trash with the machine.
    pub base: String,
}

/// Format of a disk.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskFormat {
    /// Not specified. The request is rejected.
    #[default]
    Unspecified = 0,
    /// The file contains the bytes of the disk.
    Raw = 1,
    /// The qcow2 format of QEMU, without a backing file, an external data file or encryption.
    Qcow2 = 2,
    /// A format that this version does not know.
    #[unknown]
    Other(i32),
}

/// Forwards a TCP port on the loopback interface of the node to a port of the guest.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortForward {
    /// Port on the node.
    pub node_port: u16,
    /// Port in the guest.
    pub guest_port: u16,
}

/// Action when the guest of a machine resets itself, or is reset after a fault.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResetPolicy {
    /// Not specified. The machine reboots.
    #[default]
    Unspecified = 0,
    /// The machine reboots, like a physical machine.
    Reboot = 1,
    /// The machine is stopped and becomes `Failed`.
    Fail = 2,
    /// A policy that this version does not know.
    #[unknown]
    Other(i32),
}

/// State of a machine.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VmState {
    /// Unknown. The machine has a process, but the process does not answer.
    #[default]
    Unspecified = 0,
    /// The machine was created and has not been started yet.
    Created = 1,
    /// The process of the machine is being started.
    Starting = 2,
    /// The guest runs.
    Running = 3,
    /// The machine is being stopped.
    Stopping = 4,
    /// The machine was stopped by a request, or the guest powered itself off.
    Stopped = 5,
    /// The machine has stopped unexpectedly. The reason describes the failure.
    Failed = 6,
    /// The guest is paused and can be resumed.
    Paused = 7,
    /// The machine is being moved to or from another node.
    Migrating = 8,
    /// The machine is being deleted.
    Deleting = 9,
    /// A state that this version does not know.
    #[unknown]
    Other(i32),
}

/// State that was requested for a machine.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DesiredState {
    /// Not specified.
    #[default]
    Unspecified = 0,
    /// The machine should not run.
    Stopped = 1,
    /// The machine should run.
    Running = 2,
    /// The machine should be paused.
    Paused = 3,
    /// The machine should be deleted.
    Deleted = 4,
    /// A state that this version does not know.
    #[unknown]
    Other(i32),
}

/// Explains why a machine is in its current state.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reason {
    /// Cause, for programs.
    pub cause: Cause,
    /// Description, for people.
    pub message: String,
}

/// Cause of a state.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Cause {
    /// None of the other causes.
    #[default]
    Unspecified = 0,
    /// A request.
    Requested = 1,
    /// The guest powered itself off.
    GuestShutdown = 2,
    /// The guest reset itself, or was reset after a fault.
    GuestReset = 3,
    /// The guest reported a panic.
    GuestPanic = 4,
    /// The process of the machine crashed, or was ended from outside.
    Killed = 5,
    /// The machine could not be started.
    StartFailed = 6,
    /// The machine was gone when the daemon of the node restarted.
    Lost = 7,
    /// The health checks of the machine failed.
    Unhealthy = 8,
    /// The hypervisor paused the machine without a request.
    Hypervisor = 9,
    /// A migration to another node failed, and the machine stayed on this node.
    NotMoved = 10,
    /// A cause that this version does not know.
    #[unknown]
    Other(i32),
}

/// A process on the node. The three fields together identify one process, even if its number is reused.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VmProcess {
    /// Process number. The operating system may reuse it after the process has ended.
    pub pid: u32,
    /// Start time of the process, in clock ticks since the node was booted.
    pub start_ticks: u64,
    /// Identifier of the boot from which `start_ticks` is counted.
    pub boot_id: String,
}
