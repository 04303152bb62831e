//! [`Vms`]: the service trait of `blixard.vm.v1.VmService`.

use std::time::Duration;

use blixard_rpc::{Context, Result, Streaming, iroh_service};

use super::{
    hardware::{CheckHardwareResponse, GetHardwareResponse, Hardware},
    health::{HealthCheck, RecoveryPolicy},
    machine::VmSpec,
    messages::{
        AddHealthCheckResponse, CancelMigrationResponse, Change, ConsoleRequest, ConsoleResponse,
        CreateResponse, CreateSnapshotResponse, CreateWithHardwareResponse, DeleteResponse,
        DeleteSnapshotResponse, EditResponse, EnableHealthCheckResponse, GetResponse,
        ListHealthChecksResponse, ListResponse, ListSnapshotsResponse, MigrateResponse,
        PauseResponse, RemoveHealthCheckResponse, ResourcesResponse, RestartResponse,
        RestoreSnapshotResponse, ResumeResponse, SetRecoveryResponse, StartResponse, StopResponse,
        WatchResponse,
    },
    migration::{
        CarryRequest, CarryResponse, EndMigrationResponse, MigrationMode, ReceiveRequest,
        ReceiveResponse,
    },
};

/// Manages the virtual machines of one node.
///
/// A method that changes a machine returns as soon as the change is recorded on disk. The record survives a crash of the node's daemon. Use
/// `Watch` to follow the effects of the change.
///
/// If the machine is already as requested, the method succeeds and returns `changed = false`. If the state of the machine does not allow
/// the change, the method fails with `FAILED_PRECONDITION`, and the message says what to do first.
#[iroh_service(package = "blixard.vm.v1", name = "VmService")]
pub trait Vms {
    /// Creates a machine without starting it.
    ///
    /// If a machine with the same name and the same specification exists, it is returned unchanged. If its specification is different, the
    /// method fails with `ALREADY_EXISTS`. A name has 1 to 63 characters from `a-z`, `0-9` and `-`. It starts and ends with a letter or a
    /// digit.
    #[rpc(max_message = "256 KiB")]
    async fn create(&self, name: String, spec: VmSpec, change: Change) -> Result<CreateResponse>;

    /// Starts a machine that is `Created`, `Stopped` or `Failed`.
    #[rpc(max_message = "256 KiB")]
    async fn start(&self, name: String, change: Change) -> Result<StartResponse>;

    /// Stops a machine.
    ///
    /// The power button of the machine is pressed first. Without `grace`, the guest has 30 s to power itself
    /// off. Otherwise it keeps running, and the reason of the machine says so. With `grace`, a guest that still
    /// runs after that time is switched off. With a grace period of zero, the power button is not pressed.
    ///
    /// If the machine is already stopping, a grace period that ends sooner replaces the current one. Stopping a machine also cancels its
    /// pending automatic restart.
    #[rpc(max_message = "256 KiB")]
    async fn stop(
        &self,
        name: String,
        grace: Option<Duration>,
        change: Change,
    ) -> Result<StopResponse>;

    /// Pauses a running machine.
    #[rpc(max_message = "256 KiB")]
    async fn pause(&self, name: String, change: Change) -> Result<PauseResponse>;

    /// Resumes a paused machine.
    #[rpc(max_message = "256 KiB")]
    async fn resume(&self, name: String, change: Change) -> Result<ResumeResponse>;

    /// Stops a machine in the same way as `Stop`, and starts it again.
    #[rpc(max_message = "256 KiB")]
    async fn restart(
        &self,
        name: String,
        grace: Option<Duration>,
        change: Change,
    ) -> Result<RestartResponse>;

    /// Deletes a machine that does not run. With `force`, a running machine is stopped without a grace period and deleted. Its overlays move to the trash.
    #[rpc(max_message = "256 KiB")]
    async fn delete(&self, name: String, force: bool, change: Change) -> Result<DeleteResponse>;

    /// Returns the state of a machine.
    #[rpc(idempotent, max_message = "256 KiB")]
    async fn get(&self, #[tag(1)] name: String) -> Result<GetResponse>;

    /// Returns the machines of the node, sorted by name.
    ///
    /// A page has at most 200 machines. `page` is empty for the first page, and the `next_page` of the previous response for every other
    /// page.
    #[rpc(idempotent)]
    async fn list(&self, #[tag(1)] page: String) -> Result<ListResponse>;

    /// Returns all machines, then `Synced`, then every change. With `from_version`, returns only the changes after that version.
    ///
    /// Changes are returned in order and without gaps, and include every state that a machine passes through. The method fails with
    /// `OUT_OF_RANGE` if the changes after `from_version` are no longer available, or if the client reads too slowly. The client should
    /// then watch again without a version.
    #[rpc(idempotent)]
    async fn watch(&self, #[tag(1)] from_version: Option<u64>) -> Result<Streaming<WatchResponse>>;

    /// Returns the resources of the node, how much of them is in use, and the usage of every machine that has a process.
    #[rpc(idempotent)]
    async fn resources(&self) -> Result<ResourcesResponse>;

    /// Connects to the console of a machine.
    ///
    /// The request names the machine and then carries the input. The response starts with the latest output of the guest, up to 64 KiB, and
    /// continues with new output. It ends when the machine stops. The client may end its input and continue to read. If the machine does
    /// not run, the response contains only the latest output.
    #[rpc(max_message = "64 KiB")]
    async fn console(&self, input: Streaming<ConsoleRequest>)
    -> Result<Streaming<ConsoleResponse>>;

    /// Adds a health check to a machine.
    ///
    /// If the machine has the same health check already, nothing changes. If it has a different health check with the same name, the method
    /// fails with `ALREADY_EXISTS`.
    #[rpc(max_message = "256 KiB")]
    async fn add_health_check(
        &self,
        name: String,
        health_check: HealthCheck,
        change: Change,
    ) -> Result<AddHealthCheckResponse>;

    /// Removes a health check. If the machine has no such health check, the method succeeds.
    #[rpc(max_message = "256 KiB")]
    async fn remove_health_check(
        &self,
        name: String,
        health_check: String,
        change: Change,
    ) -> Result<RemoveHealthCheckResponse>;

    /// Enables or disables a health check.
    #[rpc(max_message = "256 KiB")]
    async fn enable_health_check(
        &self,
        name: String,
        health_check: String,
        enabled: bool,
        change: Change,
    ) -> Result<EnableHealthCheckResponse>;

    /// Returns the health checks of a machine.
    #[rpc(idempotent, max_message = "256 KiB")]
    async fn list_health_checks(&self, #[tag(1)] name: String) -> Result<ListHealthChecksResponse>;

    /// Sets the recovery policy, which determines how the machine is restarted after a failure. Without a policy, the machine is not
    /// restarted.
    #[rpc(max_message = "256 KiB")]
    async fn set_recovery(
        &self,
        name: String,
        policy: Option<RecoveryPolicy>,
        change: Change,
    ) -> Result<SetRecoveryResponse>;

    /// Moves a machine to another node. `node` is the name by which this node knows the other one.
    ///
    /// A running machine is migrated live, and a stopped machine is migrated cold. The disks that the machine writes to are transferred as
    /// well.
    ///
    /// The machine is `Migrating` until the other node owns it or the migration has failed. After success, `Watch` on this node returns
    /// `Moved`. After a failure, the machine returns to its previous state, and its reason describes the failure. At any time, exactly one
    /// of the two nodes owns the machine, whatever fails.
    #[rpc(max_message = "256 KiB")]
    async fn migrate(
        &self,
        name: String,
        node: String,
        mode: MigrationMode,
        change: Change,
    ) -> Result<MigrateResponse>;

    /// Cancels the migration of a machine to another node.
    ///
    /// Once everything was sent (phase `Offered`), only the other node knows which node owns the machine, and this node asks it until it
    /// answers. If the other node is lost for good, set `other_node_is_gone`: the machine then continues on this node. **If the other node
    /// is not lost, the machine may run twice.**
    #[rpc(max_message = "256 KiB")]
    async fn cancel_migration(
        &self,
        name: String,
        other_node_is_gone: bool,
        change: Change,
    ) -> Result<CancelMigrationResponse>;

    /// Creates a snapshot of a machine within its disks. If a snapshot with the same name exists, nothing changes.
    ///
    /// The snapshot contains the disks that the machine writes to. If the machine runs, the snapshot also contains its memory, and the
    /// machine is paused until the memory is written.
    ///
    /// The methods that change snapshots return when the work is complete.
    #[rpc(max_message = "256 KiB")]
    async fn create_snapshot(
        &self,
        name: String,
        snapshot: String,
        change: Change,
    ) -> Result<CreateSnapshotResponse>;

    /// Restores a machine from a snapshot. A copy of its current disks goes to the trash, and its memory is lost.
    ///
    /// A running machine continues from the point at which the snapshot was taken, if the snapshot contains memory. If the machine does not
    /// run, only its disks are restored. If the memory cannot be loaded, for example because the machine was edited, nothing changes.
    ///
    /// Repeating the call later discards everything that was written in between. Set a request id, so that a retry does not restore the
    /// snapshot again. Restoring gives the machine a new version, so that another call with the previous version in `if_version` fails.
    #[rpc(max_message = "256 KiB")]
    async fn restore_snapshot(
        &self,
        name: String,
        snapshot: String,
        change: Change,
    ) -> Result<RestoreSnapshotResponse>;

    /// Deletes a snapshot of a machine. A copy of its disks with the snapshot goes to the trash. If the machine has no such snapshot, the method succeeds.
    #[rpc(max_message = "256 KiB")]
    async fn delete_snapshot(
        &self,
        name: String,
        snapshot: String,
        change: Change,
    ) -> Result<DeleteSnapshotResponse>;

    /// Returns the snapshots of a machine.
    #[rpc(idempotent, max_message = "256 KiB")]
    async fn list_snapshots(&self, #[tag(1)] name: String) -> Result<ListSnapshotsResponse>;

    /// For nodes only: receives a machine from the calling node, part by part. The called node owns the machine once it has answered
    /// `Taken`.
    #[rpc(max_message = "1 MiB", priority = "bulk")]
    async fn receive(
        &self,
        cx: &Context,
        parts: Streaming<ReceiveRequest>,
    ) -> Result<Streaming<ReceiveResponse>>;

    /// For nodes only: carries the connection between two hypervisors by which the disks of a running machine are copied from the calling
    /// node.
    #[rpc(max_message = "1 MiB", priority = "bulk")]
    async fn carry(
        &self,
        cx: &Context,
        said: Streaming<CarryRequest>,
    ) -> Result<Streaming<CarryResponse>>;

    /// For nodes only: ends a migration that the calling node started, and returns whether the called node owns the machine.
    ///
    /// The called node remembers the result until it is called with `forget`. The calling node sets `forget` once it has removed the
    /// machine.
    #[rpc(max_message = "256 KiB")]
    async fn end_migration(
        &self,
        cx: &Context,
        name: String,
        migration: String,
        forget: bool,
    ) -> Result<EndMigrationResponse>;

    /// Replaces the specification of a machine that does not run, and changes its hardware. Fields of `hardware` that are not set keep
    /// their values.
    ///
    /// Read the specification with `Get`, change it, and pass the version of the machine in `if_version`. After the first start, a writable
    /// disk with a base image must stay at its position. A machine with snapshots cannot get another writable disk. Files of removed disks
    /// are not deleted.
    #[rpc(max_message = "256 KiB")]
    async fn edit(
        &self,
        name: String,
        spec: VmSpec,
        hardware: Hardware,
        change: Change,
    ) -> Result<EditResponse>;

    /// Returns the machine type, the processor model and the network access of a machine.
    #[rpc(idempotent, max_message = "256 KiB")]
    async fn get_hardware(&self, #[tag(1)] name: String) -> Result<GetHardwareResponse>;

    /// Creates a machine like `Create`, and gives it its hardware in the same commit. If the machine exists with other hardware,
    /// the method fails with `ALREADY_EXISTS`.
    #[rpc(max_message = "256 KiB")]
    async fn create_with_hardware(
        &self,
        name: String,
        spec: VmSpec,
        hardware: Hardware,
        change: Change,
    ) -> Result<CreateWithHardwareResponse>;

    /// Fails with `FAILED_PRECONDITION` unless machines of this node can use the bridge and the addresses in `hardware`.
    #[rpc(idempotent, deadline = "10s", max_message = "256 KiB")]
    async fn check_hardware(&self, #[tag(1)] hardware: Hardware) -> Result<CheckHardwareResponse>;
}

impl VmsClient {
    /// Calls `CheckHardware` if the hardware has a bridge, a MAC address, an address of a port, or slots.
    ///
    /// # Errors
    /// Returns the errors of the call.
    pub async fn ensure_supported(&self, hardware: &Hardware) -> Result<()> {
        if hardware.depends_on_node() {
            self.check_hardware(hardware.clone()).await?;
        }
        Ok(())
    }
}
