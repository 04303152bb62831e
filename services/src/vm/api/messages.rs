//! Requests and responses of the methods of [`Vms`](super::Vms).

use std::time::{Duration, SystemTime};

use blixard_rpc::message;
use bytes::Bytes;

use super::{health::HealthCheckStatus, machine::Vm, migration::VmMoved};

/// Options of every method that changes a machine.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// Makes the change idempotent: an identifier of up to 64 bytes that the client chooses, preferably a UUID.
    ///
    /// If the same change is sent again with the same identifier within an hour, it is not repeated, and the first response is returned.
    /// Without an identifier, a change that is sent twice is made twice.
    pub request_id: String,
    /// Expected version of the machine. If the machine has a different version, the method fails with `ABORTED`.
    pub if_version: Option<u64>,
    /// Keeps no copy in the trash of the data that a change of a snapshot discards.
    #[empty_if_missing]
    pub purge: bool,
}

impl Change {
    /// Creates options with a request id, so that the change can be retried safely.
    pub fn id(request_id: impl Into<String>) -> Self {
        Self {
            request_id: request_id.into(),
            if_version: None,
            purge: false,
        }
    }

    /// Makes the change conditional on the version of the machine.
    #[must_use]
    pub fn if_version(mut self, version: u64) -> Self {
        self.if_version = Some(version);
        self
    }

    /// Lets a change of a snapshot discard data without a copy in the trash, which needs time and space.
    #[must_use]
    pub const fn purge(mut self) -> Self {
        self.purge = true;
        self
    }
}

/// Declares the responses of methods that change a machine. Each method has its own type, so that fields can be added to one response
/// without affecting the others.
macro_rules! changed {
    ($($(#[$doc:meta])* $name:ident,)*) => {$(
        $(#[$doc])*
        #[message]
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            /// The machine after the change.
            pub vm: Vm,
            /// Whether the method changed anything.
            pub changed: bool,
        }
    )*};
}

changed! {
    /// Response of `Create`.
    CreateResponse,
    /// Response of `Start`.
    StartResponse,
    /// Response of `Stop`.
    StopResponse,
    /// Response of `Pause`.
    PauseResponse,
    /// Response of `Resume`.
    ResumeResponse,
    /// Response of `Restart`.
    RestartResponse,
    /// Response of `Delete`.
    DeleteResponse,
    /// Response of `AddHealthCheck`.
    AddHealthCheckResponse,
    /// Response of `RemoveHealthCheck`.
    RemoveHealthCheckResponse,
    /// Response of `EnableHealthCheck`.
    EnableHealthCheckResponse,
    /// Response of `SetRecovery`.
    SetRecoveryResponse,
    /// Response of `Migrate`.
    MigrateResponse,
    /// Response of `CancelMigration`.
    CancelMigrationResponse,
    /// Response of `Edit`.
    EditResponse,
    /// Response of `CreateWithHardware`.
    CreateWithHardwareResponse,
}

/// Response of `Get`.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub struct GetResponse {
    /// The machine.
    pub vm: Vm,
}

/// Response of `List`.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListResponse {
    /// Machines of this page, sorted by name.
    pub vms: Vec<Vm>,
    /// Version of this page. To follow all changes after listing, pass the version of the first page to `Watch`.
    pub version: u64,
    /// Pass this value to `List` to get the next page. Empty on the last page.
    pub next_page: String,
}

/// Response of `ListHealthChecks`.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListHealthChecksResponse {
    /// Health checks of the machine, in the order in which they were added.
    pub health_checks: Vec<HealthCheckStatus>,
}

/// Response of `Resources`.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResourcesResponse {
    /// Number of processors of the node. A machine cannot have more.
    pub cpus: u32,
    /// Memory in bytes that all machines together may use.
    pub memory_bytes: u64,
    /// Memory in bytes that is reserved for machines that run or are about to run.
    pub taken_memory_bytes: u64,
    /// Free space in bytes on the disk that holds the images of the node.
    pub free_disk_bytes: u64,
    /// Usage of the machines that have a process, sorted by name.
    pub machines: Vec<VmUsage>,
}

/// Resources that the process of a machine uses.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VmUsage {
    /// Name of the machine.
    pub name: String,
    /// Processor time that the process has used, summed over all processors.
    pub cpu_time: Duration,
    /// Memory of the node in bytes that the process uses now.
    pub memory_bytes: u64,
}

/// One event of `Watch`.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub struct WatchResponse {
    /// Version to continue from after this event: pass it to `Watch` as `from_version`.
    pub version: u64,
    /// The event.
    pub event: VmEvent,
}

/// Something that happened to a machine.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub enum VmEvent {
    /// The machine was created or has changed. This is its current state.
    Changed(Box<Vm>),
    /// The machine with this name was deleted.
    Removed(String),
    /// All existing machines were returned. Only changes follow.
    Synced,
    /// The machine was moved to another node.
    Moved(VmMoved),
    /// An event that this version does not know.
    #[unknown]
    Unknown,
}

/// A snapshot of a machine, stored within the disks of the machine.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Name of the snapshot, unique within the machine.
    pub name: String,
    /// Time at which the snapshot was created.
    pub created_at: Option<SystemTime>,
    /// Size of the saved memory in bytes. Zero if the machine did not run, in which case the snapshot contains only the disks.
    pub memory_bytes: u64,
}

/// Response of `CreateSnapshot`.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CreateSnapshotResponse {
    /// Whether a snapshot was created. `false` if one with this name exists.
    pub changed: bool,
}

/// Response of `RestoreSnapshot`.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoreSnapshotResponse {
    /// Always `true`: the previous state of the machine is replaced.
    pub changed: bool,
}

/// Response of `DeleteSnapshot`.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeleteSnapshotResponse {
    /// Whether a snapshot was deleted. `false` if there was none with this name.
    pub changed: bool,
}

/// Response of `ListSnapshots`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListSnapshotsResponse {
    /// Snapshots of the machine, sorted by name.
    pub snapshots: Vec<Snapshot>,
}

/// Input for a console.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsoleRequest {
    /// Name of the machine. Only used in the first message.
    pub name: String,
    /// Bytes to type. May be empty.
    pub data: Bytes,
}

/// Output of a console.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsoleResponse {
    /// Bytes, as the guest wrote them.
    pub data: Bytes,
    /// Number of bytes that are missing before `data`, because the client reads too slowly or because they were too old to be kept.
    pub lost_bytes: u64,
}
