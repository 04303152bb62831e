//! The service `blixard.vm.v1.VmService`: its trait, its messages, and the validation of requests.

mod hardware;
mod health;
mod machine;
mod messages;
mod migration;
mod service;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub(crate) mod validate;

#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub(crate) use hardware::LOOPBACK;
pub use hardware::{CheckHardwareResponse, GetHardwareResponse, Hardware, Network};
pub use health::{HealthCheck, HealthCheckStatus, Probe, RecoveryPolicy, VmHealth};
pub use machine::{
    Cause, DesiredState, Disk, DiskFormat, KernelBoot, PortForward, Reason, ResetPolicy, Vm,
    VmProcess, VmSpec, VmState,
};
pub use messages::{
    AddHealthCheckResponse, CancelMigrationResponse, Change, ConsoleRequest, ConsoleResponse,
    CreateResponse, CreateSnapshotResponse, CreateWithHardwareResponse, DeleteResponse,
    DeleteSnapshotResponse, EditResponse, EnableHealthCheckResponse, GetResponse,
    ListHealthChecksResponse, ListResponse, ListSnapshotsResponse, MigrateResponse, PauseResponse,
    RemoveHealthCheckResponse, ResourcesResponse, RestartResponse, RestoreSnapshotResponse,
    ResumeResponse, SetRecoveryResponse, Snapshot, StartResponse, StopResponse, VmEvent, VmUsage,
    WatchResponse,
};
pub use migration::{
    CarryRequest, CarryResponse, EndMigrationResponse, Migration, MigrationMode, MigrationPhase,
    ReceiveRequest, ReceiveResponse, TransferAnswer, TransferDisk, TransferFile, TransferOffer,
    TransferPart, TransferRecord, VmMoved,
};
pub use service::{Vms, VmsClient, VmsServer, VmsService};
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub(crate) use validate::MAX_DISKS;
