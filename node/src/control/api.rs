//! `blixard.control.v1.ControlService` and its messages. [`Plan`] and [`Placed`] are also stored.

use std::{collections::BTreeMap, time::Duration};

use blixard_rpc::{Code, Context, Result, Status, Streaming, iroh_service, message};
use blixard_services::{
    auth::{Policy, Role},
    loss::{Action, losses},
    trash::TrashItem,
    vm::{Hardware, Vm},
};
use bytes::Bytes;

pub use crate::cluster::gate::Listed;

/// Moves a cluster between transports, and keeps track of its machines and certificates.
///
/// Both transports always carry this service. Methods for the leader fail with `UNAVAILABLE` on
/// other members.
#[iroh_service(package = "blixard.control.v1", name = "ControlService")]
pub trait Control {
    /// Returns the leader that this member knows.
    #[rpc(idempotent, deadline = "15s")]
    async fn leader(&self) -> Result<Option<u64>>;

    /// Returns the transports and the traffic of this member. For operators and nodes.
    #[rpc(idempotent, deadline = "10s")]
    async fn report(&self, cx: &Context) -> Result<Report>;

    /// For nodes: calls all other members over both transports, until `during` has passed.
    #[rpc(idempotent)]
    async fn probe(&self, #[tag(1)] during: Duration) -> Result<Vec<Contact>>;

    /// For the leader: checks a move, and begins it unless `dry_run` is set. If the same move is in
    /// progress, returns that move.
    #[rpc(idempotent, deadline = "60s")]
    async fn begin_move(&self, cx: &Context, wanted: Move, dry_run: bool) -> Result<Plan>;

    /// For the leader: returns the current plan.
    #[rpc(idempotent, deadline = "5s")]
    async fn plan(&self) -> Result<Plan>;

    /// For the leader: takes back the move in progress. With `reset`, forgets earlier moves instead.
    #[rpc(idempotent, deadline = "10s")]
    async fn cancel_move(&self, cx: &Context, #[tag(1)] reset: bool) -> Result<()>;

    /// Returns this member's copy of the machines in the cluster: all, or those with one name.
    #[rpc(idempotent, deadline = "30s")]
    async fn machines(
        &self,
        cx: &Context,
        #[tag(1)] name: Option<String>,
    ) -> Result<Streaming<Placed>>;

    /// For nodes and the leader: reserves the name of a machine that the caller is about to create.
    /// With a UUID, announces a machine that the caller is about to receive.
    #[rpc(idempotent, deadline = "30s")]
    async fn claim(&self, cx: &Context, #[tag(1)] machine: Placed) -> Result<()>;

    /// For nodes and the leader: records changes of the caller's machines.
    #[rpc(idempotent, deadline = "10s")]
    async fn publish(&self, cx: &Context, changed: Vec<Placed>, removed: Vec<String>)
    -> Result<()>;

    /// For the leader: marks the machines of a former member as lost, or forgets one of them.
    #[rpc(idempotent, deadline = "60s")]
    async fn give_up(&self, cx: &Context, node: u64, forget: Option<String>) -> Result<()>;

    /// For removed nodes: confirms the removal of the caller. A member that names its data folder in
    /// the metadata `blixard-folder` learns whether the cluster has replaced that folder.
    #[rpc(idempotent, deadline = "2s")]
    async fn removal(&self, cx: &Context) -> Result<Removal>;

    /// Stores the overlays of a machine on this member. The machine must never have run.
    async fn restore_disks(&self, cx: &Context, parts: Streaming<DiskPart>) -> Result<()>;

    /// Tells a node without data who the members are. The values have the format of the replicated
    /// membership.
    #[rpc(idempotent, deadline = "5s")]
    async fn introduce(&self, #[tag(1)] members: BTreeMap<u64, String>) -> Result<()>;

    /// For the leader: changes the addresses of a member that answers there. Empty ones stay.
    #[rpc(idempotent, deadline = "60s")]
    async fn set_address(&self, cx: &Context, node: u64, iroh: String, grpc: String) -> Result<()>;

    /// For nodes: adds a host name or an IP address to the certificate of this member.
    #[rpc(idempotent, deadline = "10s")]
    async fn certify(&self, #[tag(1)] host: String) -> Result<()>;

    /// Trusts a further authority. With its `key`, also takes a certificate from it. With `alone`,
    /// trusts no other authority. Both are in PEM format.
    #[rpc(idempotent, deadline = "10s")]
    async fn trust(
        &self,
        cx: &Context,
        authority: String,
        key: Option<String>,
        alone: bool,
    ) -> Result<()>;

    /// Returns the authorities, and the caller's certificate or a valid replacement. With `early`, also
    /// replaces a certificate of a previous authority that is still trusted.
    #[rpc(idempotent, deadline = "5s", max_message = "1 MiB")]
    async fn credentials(&self, certificate: String, early: bool) -> Result<Credentials>;

    /// Returns the nodes that are in maintenance, from the copy of this member.
    #[rpc(idempotent, deadline = "5s")]
    async fn drained(&self) -> Result<Vec<u64>>;

    /// For the leader: keeps machines away from a node, or returns the node to service.
    #[rpc(idempotent, deadline = "30s")]
    async fn set_drained(&self, cx: &Context, node: u64, is_drained: bool) -> Result<()>;

    /// Creates a stopped machine with the disks of a backup on this member. Fails with
    /// `ALREADY_EXISTS` if a machine of the cluster has the name.
    async fn restore_machine(&self, cx: &Context, parts: Streaming<DiskPart>) -> Result<Placed>;

    /// For nodes and the leader: admits an administrator that was created on the caller's host.
    #[rpc(idempotent, deadline = "10s")]
    async fn admit_admin(&self, cx: &Context, #[tag(1)] key: String) -> Result<()>;

    /// Returns the machines that have files or a process on this member, but no record.
    #[rpc(idempotent, deadline = "10s")]
    async fn unrecorded(&self) -> Result<Streaming<Vm>>;

    /// Records such a machine under this name. A machine with a record gets the files that are now at
    /// the paths of its disks.
    #[rpc(idempotent, deadline = "60s")]
    async fn adopt(&self, cx: &Context, uuid: String, name: String) -> Result<()>;

    /// Describes everything that an action on this member would lose. Other members verify their copies of images for that.
    #[rpc(idempotent, deadline = "10m")]
    async fn losses(&self, #[tag(1)] action: Action) -> Result<Vec<String>>;

    /// Returns the items in the trash of this member.
    #[rpc(idempotent, deadline = "30s")]
    async fn trash(&self) -> Result<Streaming<TrashItem>>;

    /// Returns an item from the trash of this member, a machine or an image under `name` if that is set. Returns its name.
    async fn bring_back(&self, cx: &Context, id: String, name: Option<String>) -> Result<String>;

    /// Deletes an item in the trash of this member for ever.
    async fn purge(&self, cx: &Context, #[tag(1)] id: String) -> Result<()>;

    /// Returns the keys that have a role by the file of roles of this member.
    #[rpc(idempotent, deadline = "5s")]
    async fn roles(&self) -> Result<Vec<Listed>>;

    /// Returns the address of this member's status page, with a secret that is valid while the caller has a role.
    #[rpc(idempotent, deadline = "5s")]
    async fn page(&self, cx: &Context) -> Result<String>;
}

impl ControlClient {
    /// Returns the result of `Losses`. A member that does not answer within `patience` that it runs
    /// has unknown data, which counts as a loss.
    pub async fn all_losses(&self, action: Action, patience: Duration) -> Vec<String> {
        let asked = async {
            self.with(patience)
                .leader()
                .await
                .map_err(|status| match status.code() {
                    Code::Unavailable | Code::DeadlineExceeded => {
                        Status::unavailable("the node does not answer")
                    }
                    _ => status,
                })?;
            self.losses(action.clone()).await
        };
        asked
            .await
            .unwrap_or_else(|status| losses(&action, Err(status)))
    }

    /// Returns the result of `Unrecorded`.
    ///
    /// # Errors
    ///
    /// Fails if the node does not answer for its machines.
    pub async fn all_unrecorded(&self) -> Result<Vec<Vm>> {
        self.unrecorded().await?.collect().await
    }
}

/// Transports that the cluster has chosen.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Plan {
    /// Number of changes of the plan.
    pub revision: u64,
    /// `iroh` or `grpc` for each service that was moved, by its short name.
    pub moved: BTreeMap<String, String>,
    /// The move in progress.
    pub moving: Option<Move>,
    /// Progress of the latest move.
    pub log: Vec<String>,
    /// Reason why the latest move was taken back.
    pub failure: Option<String>,
}

/// A move of services to a transport.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Move {
    /// `iroh` or `grpc`.
    pub to: String,
    /// Short names of the services, in the order of the move.
    pub services: Vec<String>,
    /// Time for which each step is observed.
    pub observe: Duration,
    /// Whether recent gRPC callers may be cut off.
    pub is_confirmed: bool,
    /// Number of the step that is in effect. Step 0 measures the baseline.
    pub step: u32,
    /// Calls of each service in step 0.
    pub baseline: BTreeMap<String, Traffic>,
}

/// Transports and traffic of one member.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Report {
    /// The plan that the member has applied.
    pub plan: Plan,
    /// Whether the configuration file overrides the plan.
    pub is_pinned: bool,
    /// Services by their short names.
    pub services: BTreeMap<String, Usage>,
    /// Clients that have called over gRPC in the last 15 minutes.
    pub grpc_callers: Vec<Caller>,
    /// Keys of the clients that have called over iroh in that time.
    pub iroh_callers: Vec<String>,
    /// Services that were moved to a transport which the configuration file closes.
    pub overridden: Vec<String>,
    /// Time since the start of the member.
    pub uptime: Option<Duration>,
}

/// Use of one service since the start of a member.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Usage {
    /// `iroh`, `grpc` or `both`.
    pub carried_by: String,
    /// Calls over iroh.
    pub iroh: Traffic,
    /// Calls over gRPC.
    pub grpc: Traffic,
}

/// Totals of calls.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Traffic {
    /// Number of calls that have their response.
    pub calls: u64,
    /// Number of these calls that have failed through no fault of their caller.
    pub errors: u64,
    /// Sum of the times until the responses.
    pub time: Duration,
}

impl Traffic {
    /// Returns the mean time until a response.
    #[must_use]
    pub fn latency(&self) -> Duration {
        self.time.div_f64(self.calls.max(1) as f64)
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.errors += other.errors;
        self.time += other.time;
    }
}

/// A client that has called a service.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Caller {
    /// Key of the client.
    pub key: String,
    /// Name, address and user agent of the client.
    pub description: String,
    /// Short name of the service.
    pub service: String,
    /// Time since the last call.
    pub idle: Duration,
    /// Whether the program changes its transport on its own.
    pub follows: bool,
}

/// Result of the calls to one member over one transport.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Contact {
    /// Id of the called member.
    pub node: u64,
    /// `iroh` or `grpc`.
    pub transport: String,
    /// Median of the round trips.
    pub round_trip: Duration,
    /// Reason why a call has failed.
    pub error: Option<String>,
}

/// A machine and its node.
#[message]
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Placed {
    /// Id of the node.
    pub node: u64,
    /// The machine as the node has last reported it.
    pub vm: Vm,
    /// Its hardware.
    pub hardware: Hardware,
    /// Whether the machine still belongs to the node.
    pub fate: Fate,
    /// Id of the data folder that holds the machine.
    pub store: String,
}

/// Whether a machine still belongs to its node.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fate {
    /// The node has the machine.
    #[default]
    Kept = 0,
    /// The node or its data is lost. The name is free.
    Lost = 1,
    /// The machine was lost, and then created again or deleted. The record only stops an old copy.
    Forgotten = 2,
    /// A value of a later release.
    #[unknown]
    Other(i32),
}

/// Confirmation that a node is no member any more.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Removal {
    /// Whether the node was declared lost, and must stop its machines.
    pub is_lost: bool,
    /// Whether the node and the folder that it has named still belong to the cluster.
    pub is_member: bool,
    /// Term of the last entry that the answering member has applied.
    pub term: u64,
    /// Index of that entry.
    pub index: u64,
}

/// A part of a disk.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct DiskPart {
    /// Name of the machine.
    pub machine: String,
    /// Name of the file in the folder of the machine.
    pub file: String,
    /// The next bytes of the file.
    pub data: Bytes,
    /// In the first part of `RestoreMachine`, which has no data: the machine in the backup, with its
    /// new name and files.
    pub saved: Option<Placed>,
    /// In that part: the positions of the writable files that follow, beside the overlays.
    #[empty_if_missing]
    pub carried: Vec<u32>,
}

/// Certificates of a client, in PEM format.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Credentials {
    /// Authorities that the cluster trusts.
    pub authorities: String,
    /// Certificate of the client.
    pub certificate: String,
}

/// Adds the roles of the methods. All others need an administrator.
pub(crate) fn policy(policy: Policy) -> Policy {
    let viewers = [
        "Leader",
        "Report",
        "Machines",
        "Credentials",
        "Drained",
        "Unrecorded",
        "Losses",
        "Trash",
        "Page",
    ]
    .map(|it| (it, Role::Viewer));
    let nodes = [
        "Probe",
        "Claim",
        "Publish",
        "Certify",
        "Removal",
        "AdmitAdmin",
    ]
    .map(|it| (it, Role::Node));
    viewers
        .into_iter()
        .chain(nodes)
        .chain([("Roles", Role::Operator)])
        .fold(policy, |policy, (method, role)| {
            policy.needs(format!("/{NAME}/{method}"), role)
        })
}

pub(crate) const NAME: &str = "blixard.control.v1.ControlService";
