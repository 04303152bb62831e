//! [`Record`]: the persistent state of a machine.

use std::{collections::BTreeMap, net::SocketAddr, time::SystemTime};

use blixard_rpc::{Result, Status, message};
use uuid::Uuid;

use super::marks::Marks;
use crate::vm::{
    api::{
        Cause, DesiredState, Hardware, HealthCheckStatus, LOOPBACK, Migration, MigrationMode,
        MigrationPhase, Network, Reason, RecoveryPolicy, Vm, VmHealth, VmProcess, VmSpec, VmState,
    },
    backend::{MachineId, slots},
    machine::{Life, Observation},
};

/// Persistent state of a machine. It is encoded as protobuf, so that newer daemons can read older records.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Record {
    pub(crate) name: String,
    pub(crate) uuid: String,
    pub(crate) version: u64,
    pub(crate) spec: VmSpec,
    pub(crate) created_at: SystemTime,
    pub(crate) life: Life,
    pub(crate) health_checks: Vec<HealthCheckStatus>,
    pub(crate) recovery: Option<RecoveryPolicy>,
    pub(crate) process: Option<VmProcess>,
    /// Names of the health checks that wait for a text to be printed once, and have seen it since the process was started.
    /// They are recorded because a new daemon has not seen the text, and would otherwise report the machine as unhealthy.
    pub(crate) heard: Vec<String>,
    /// Number of disks that the machine writes to, counted when its process was started last. If some of them are missing later, they were
    /// lost.
    pub(crate) disks: u32,
    /// Versioned machine type. Nodes of commit `aaa05ce` drop this field and the next two.
    machine_type: String,
    /// Processor model without KVM.
    cpu_model: String,
    network: Network,
    /// Nodes up to 0.1.1 drop this field and the following ones.
    bridge: String,
    mac_address: String,
    port_addresses: BTreeMap<u32, String>,
    pub(crate) marks: Marks,
    /// Number of the current specification and hardware. It is 0 if an earlier release has written the record.
    pub(crate) edition: u64,
    #[empty_if_missing]
    slots: Vec<u32>,
}

impl Record {
    /// Creates the record of a new machine.
    pub(crate) fn new(name: String, spec: VmSpec, now: SystemTime) -> Self {
        Self {
            name,
            uuid: Uuid::new_v4().to_string(),
            // Set when the record is committed.
            version: 0,
            spec,
            created_at: now,
            life: Life::new(now),
            health_checks: Vec::new(),
            recovery: None,
            process: None,
            heard: Vec::new(),
            disks: 0,
            machine_type: String::new(),
            cpu_model: String::new(),
            network: Network::Unspecified,
            bridge: String::new(),
            mac_address: String::new(),
            port_addresses: BTreeMap::new(),
            edition: 1,
            slots: Vec::new(),
            marks: Marks::default(),
        }
    }

    pub(crate) fn hardware(&self) -> Hardware {
        Hardware {
            machine_type: self.machine_type.clone(),
            cpu_model: self.cpu_model.clone(),
            network: match self.network {
                Network::Unspecified => Network::Isolated,
                network => network,
            },
            bridge: self.bridge.clone(),
            mac_address: self.mac_address.clone(),
            port_addresses: self.port_addresses.clone(),
            slots: self.slots.clone(),
        }
    }

    /// Sets the hardware, without the parts that the network and the ports do not use.
    pub(crate) fn set_hardware(&mut self, hardware: Hardware) {
        self.machine_type = hardware.machine_type;
        self.cpu_model = hardware.cpu_model;
        self.network = hardware.network;
        (self.bridge, self.mac_address) = (hardware.bridge, hardware.mac_address);
        if self.network != Network::Bridge {
            self.bridge.clear();
            self.mac_address.clear();
        } else if self.mac_address.is_empty() {
            self.mac_address = mac_address();
        }
        self.port_addresses = hardware.port_addresses;
        self.slots = hardware.slots;
        let is_forwarded = |port| {
            self.spec
                .ports
                .iter()
                .any(|it| u32::from(it.node_port) == port)
        };
        self.port_addresses
            .retain(|port, address| address != LOOPBACK && is_forwarded(*port));
    }

    /// Gives the machine another specification. Its devices keep their slots.
    pub(crate) fn set_spec(&mut self, spec: VmSpec) {
        self.slots = slots::after_edit(&self.spec, &self.hardware(), &spec);
        self.spec = spec;
    }

    /// Gives a machine on a bridge another MAC address, which its guest gets at the next start.
    pub(crate) fn renew_mac_address(&mut self) {
        self.mac_address.clear();
        self.set_hardware(self.hardware());
    }

    /// Takes over the later changes from the description beside the disks, if this record is an older copy. Returns whether it is.
    pub(crate) fn catch_up(&mut self, described: &Self) -> bool {
        let (was_edited, has_run) = (
            (1..described.edition).contains(&self.edition),
            self.life.state == VmState::Created && described.life.state != VmState::Created,
        );
        if was_edited {
            (self.spec, self.disks, self.edition) =
                (described.spec.clone(), described.disks, described.edition);
            self.set_hardware(described.hardware());
        }
        if has_run {
            self.life.state = VmState::Stopped;
        }
        was_edited || has_run
    }

    /// Returns the addresses of the forwarded ports.
    pub(crate) fn listeners(&self) -> Vec<SocketAddr> {
        let hardware = self.hardware();
        self.spec
            .ports
            .iter()
            .map(|it| hardware.listener(it.node_port))
            .collect()
    }

    /// Creates the record of a machine that is being received from another node.
    pub(crate) fn receiving(sent: Self, migration: Migration, now: SystemTime) -> Self {
        let mut life = Life::receiving(migration, now);
        life.recoveries = sent.life.recoveries;
        Self {
            life,
            process: None,
            marks: Marks::default(),
            ..sent
        }
    }

    /// Returns the record after the machine was received, based on the latest record from the sending node. Returns `None` if the migration
    /// has ended.
    pub(crate) fn received(&self, sent: Self, now: SystemTime) -> Option<Self> {
        let mut life = self.life.clone();
        life.recoveries = sent.life.recoveries;
        life.observe(Observation::Received, None, now)
            .then(|| Self {
                life,
                process: self.process.clone(),
                // A node of commit `aaa05ce` sends no hardware. This node has read it from the process that received the guest.
                machine_type: self.machine_type.clone(),
                cpu_model: self.cpu_model.clone(),
                network: self.network,
                // Versions must not decrease when a machine moves.
                version: sent.version.max(self.version),
                ..sent
            })
    }

    /// Returns the record for a backup, in which the machine is stopped, because it may run on another node after the backup was restored.
    /// Returns `None` if this node does not own the machine yet, or is deleting it.
    pub(crate) fn backed_up(&self, now: SystemTime) -> Option<Self> {
        let migration = self.life.migration.as_ref();
        let is_coming = migration.is_some_and(|it| it.phase == MigrationPhase::Receiving);
        if is_coming || self.life.desired == DesiredState::Deleted {
            return None;
        }
        let state = match self.life.state {
            VmState::Created => VmState::Created,
            _ => VmState::Stopped,
        };
        let reason = Reason {
            cause: Cause::Requested,
            message: "it was restored from a backup: start it if it runs on no other node"
                .to_owned(),
        };
        let mut record = self.clone();
        (record.marks, record.edition) = (Marks::default(), self.edition.max(1));
        record.life = Life {
            state,
            reason: Some(reason),
            ..Life::new(now)
        };
        record.tidy();
        Some(record)
    }

    /// Returns the identifier that the hypervisor uses.
    pub(crate) fn id(&self) -> Result<MachineId> {
        let uuid = self
            .uuid
            .parse()
            .map_err(|error| Status::internal(format!("{} has no uuid: {error}", self.name)))?;
        Ok(MachineId {
            name: self.name.clone(),
            uuid,
        })
    }

    /// Returns whether the machine has a process or is about to get one, and therefore needs memory.
    pub(crate) fn needs_memory(&self) -> bool {
        let cold = |it: &Migration| it.mode == MigrationMode::Cold;
        let rests = self.life.migration.as_ref().is_some_and(cold);
        self.life.is_active() && !rests || self.life.recover_at.is_some()
    }

    /// Returns the machine as clients see it.
    pub(crate) fn view(&self) -> Vm {
        Vm {
            name: self.name.clone(),
            uuid: self.uuid.clone(),
            version: self.version,
            spec: self.spec.clone(),
            state: self.life.state,
            desired: self.life.desired,
            reason: self.life.reason.clone(),
            created_at: Some(self.created_at),
            since: self.life.since,
            health: self.health(),
            health_checks: self.health_checks.clone(),
            recovery: self.recovery,
            recoveries: self.life.recoveries,
            process: self.process.clone(),
            migration: self.life.migration.clone(),
        }
    }

    /// Returns the combined result of the enabled health checks. One unhealthy check makes the machine unhealthy.
    pub(crate) fn health(&self) -> VmHealth {
        let checks = self.health_checks.iter().filter(|it| !it.check.disabled);
        let mut all = checks.map(|status| status.health);
        if all.clone().any(|health| health == VmHealth::Unhealthy) {
            VmHealth::Unhealthy
        } else if all.clone().next().is_some() && all.all(|health| health == VmHealth::Healthy) {
            VmHealth::Healthy
        } else {
            VmHealth::Unspecified
        }
    }

    /// Makes the other fields consistent with the state: a machine that does not run has no process and no results of health checks.
    pub(crate) fn tidy(&mut self) {
        if !self.life.is_active() {
            self.process = None;
            self.heard.clear();
        }
        self.heard.retain(|name| {
            let mut checks = self.health_checks.iter().map(|status| &status.check);
            checks.any(|check| check.name == *name && check.is_heard_once())
        });
        let runs = self.life.state == VmState::Running;
        for status in &mut self.health_checks {
            if !runs || status.check.disabled {
                status.health = VmHealth::Unspecified;
                status.message.clear();
            } else if self.heard.contains(&status.check.name) {
                status.health = VmHealth::Healthy;
                status.message.clear();
            }
        }
    }
}

/// Returns a locally administered unicast address with 46 random bits.
fn mac_address() -> String {
    let [a, b, c, d, e, f, ..] = Uuid::new_v4().into_bytes();
    [a & 0xfc | 2, b, c, d, e, f]
        .map(|it| format!("{it:02x}"))
        .join(":")
}

/// Remembers that a machine was received, until the sending node has removed it.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReceivedMachine {
    pub(crate) name: String,
    pub(crate) uuid: String,
    pub(crate) at: SystemTime,
    /// Public key of the sending node. Empty if it is unknown, which is the case in older records and for connections without
    /// authentication.
    pub(crate) node: String,
}

/// Response to a request with a request id, kept for retries.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CompletedRequest {
    /// Hash of the request, to detect that a request id is reused for a different request.
    pub(crate) digest: Vec<u8>,
    pub(crate) at: SystemTime,
    pub(crate) vm: Vm,
    pub(crate) changed: bool,
}

#[cfg(test)]
mod tests {
    use blixard_rpc::iroh_service;

    use super::*;

    /// Declares a method for each type, because the schema of a service contains all types that its methods use.
    #[iroh_service(package = "blixard.stored.vm.v1")]
    #[allow(dead_code, reason = "only the schema is used")]
    trait Machines {
        async fn record(&self, record: Record) -> Result<ReceivedMachine>;
        async fn request(&self, request: CompletedRequest) -> Result<()>;
    }

    #[test]
    fn only_an_older_record_takes_the_settings_beside_its_disks() {
        let first = Record::new("a".to_owned(), VmSpec::default(), SystemTime::UNIX_EPOCH);
        let mut described = first.clone();
        (described.edition, described.spec.cpus) = (2, 4);
        // A node of an earlier release may have edited a record with the edition 0.
        for (edition, cpus) in [(0, 0), (1, 4), (2, 0), (3, 0)] {
            let mut record = Record {
                edition,
                ..first.clone()
            };
            assert_eq!(
                (record.catch_up(&described), record.spec.cpus),
                (cpus > 0, cpus)
            );
        }
    }

    /// Later releases must read the records of this one, and earlier releases the records of later ones.
    #[test]
    fn the_fields_of_stored_records_keep_their_numbers_and_types() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/stored/vm");
        blixard_rpc_schema::check(folder, &[MachinesService::descriptor()]);
    }
}
