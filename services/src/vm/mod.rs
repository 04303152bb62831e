//! `blixard.vm.v1.VmService`: manages the virtual machines of a node.
//!
//! The trait ([`Vms`]) and its messages are always available, which is enough for clients. The feature
//! `vm-host` adds what a node needs to run machines: `VmHost` stores and supervises the machines, and `Qemu` runs them.
//!
//! ```no_run
//! # #[cfg(all(feature = "vm-host", target_os = "linux"))]
//! # async fn run() -> blixard_rpc::Result<()> {
//! use blixard_rpc::{Channel, Memory, Router};
//! use blixard_services::vm::{Change, KernelBoot, Qemu, QemuConfig, VmHost, VmSpec, Vms, VmsClient};
//!
//! let folder = "/var/lib/blixard";
//! let host = VmHost::open(folder, Qemu::open(QemuConfig::new(folder))?).await?;
//! let router = Router::new().add(host.server()); // over iroh, gRPC or both
//!
//! let vms = VmsClient::new(Channel::new(Memory::new(router)));
//! let kernel = KernelBoot { kernel: "vmlinuz".into(), ..KernelBoot::default() };
//! let spec = VmSpec { cpus: 1, memory_bytes: 256 << 20, kernel: Some(kernel), ..VmSpec::default() };
//! vms.create("web".into(), spec, Change::default()).await?;
//! // With a request id, the call can be retried safely.
//! vms.start("web".into(), Change::id("5e9c4e1b-2a7f-4c0e-8f3b-6d0e0c1c9d11")).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Every acknowledged change is on disk, and each machine runs in its own process. Records and machines therefore survive a crash or a
//! restart of the daemon.

mod api;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub mod backend;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
mod host;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
mod keeper;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
mod machine;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
mod migration;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
mod qemu;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
mod records;

pub use api::{
    AddHealthCheckResponse, CancelMigrationResponse, CarryRequest, CarryResponse, Cause, Change,
    CheckHardwareResponse, ConsoleRequest, ConsoleResponse, CreateResponse, CreateSnapshotResponse,
    CreateWithHardwareResponse, DeleteResponse, DeleteSnapshotResponse, DesiredState, Disk,
    DiskFormat, EditResponse, EnableHealthCheckResponse, EndMigrationResponse, GetHardwareResponse,
    GetResponse, Hardware, HealthCheck, HealthCheckStatus, KernelBoot, ListHealthChecksResponse,
    ListResponse, ListSnapshotsResponse, MigrateResponse, Migration, MigrationMode, MigrationPhase,
    Network, PauseResponse, PortForward, Probe, Reason, ReceiveRequest, ReceiveResponse,
    RecoveryPolicy, RemoveHealthCheckResponse, ResetPolicy, ResourcesResponse, RestartResponse,
    RestoreSnapshotResponse, ResumeResponse, SetRecoveryResponse, Snapshot, StartResponse,
    StopResponse, TransferAnswer, TransferDisk, TransferFile, TransferOffer, TransferPart,
    TransferRecord, Vm, VmEvent, VmHealth, VmMoved, VmProcess, VmSpec, VmState, VmUsage, Vms,
    VmsClient, VmsServer, VmsService, WatchResponse,
};
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub use backend::{
    console::{Console, Heard},
    disk::OwnDisk,
};
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub use host::{BackedUpVm, HostConfig, VmBackup, VmHost};
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub use qemu::{Accelerator, Qemu, QemuConfig, QemuGuest};
