//! [`Hardware`]: the virtual hardware of a machine that its specification does not describe.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

use blixard_rpc::message;

/// Virtual hardware of a machine, in addition to its specification. It stays the same when the hypervisor is upgraded, and moves with the
/// machine.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hardware {
    /// Versioned machine type, such as `pc-q35-7.2`. Empty until the node has chosen one.
    pub machine_type: String,
    /// Processor model without KVM: `x86-64-v3`, `x86-64-v2` or `qemu64`. With KVM, the guest has the processor of the node. Empty until the
    /// node has chosen one.
    pub cpu_model: String,
    /// Network access of the guest.
    pub network: Network,
    /// Name of the bridge on the node. Set if `network` is `Bridge`.
    pub bridge: String,
    /// MAC address of the guest on a bridge. The node chooses it when the machine joins one, and requests cannot change it.
    pub mac_address: String,
    /// IPv4 addresses on which forwarded ports listen, by the port of the node. All other ports listen on `127.0.0.1`.
    pub port_addresses: BTreeMap<u32, String>,
    /// PCI slots of the disks and then of the network card, if an edit has left them out of order. The node
    /// chooses them, so that devices keep their slots, and requests cannot change them.
    #[empty_if_missing]
    #[ignorable]
    pub slots: Vec<u32>,
}

impl Hardware {
    /// Sets the versioned machine type.
    #[must_use]
    pub fn with_machine_type(mut self, machine_type: impl Into<String>) -> Self {
        self.machine_type = machine_type.into();
        self
    }

    /// Sets the processor model without KVM.
    #[must_use]
    pub fn with_cpu_model(mut self, cpu_model: impl Into<String>) -> Self {
        self.cpu_model = cpu_model.into();
        self
    }

    /// Sets the network access.
    #[must_use]
    pub const fn with_network(mut self, network: Network) -> Self {
        self.network = network;
        self
    }

    /// Connects the guest to an existing bridge of the node.
    #[must_use]
    pub fn with_bridge(mut self, bridge: impl Into<String>) -> Self {
        self.bridge = bridge.into();
        self.with_network(Network::Bridge)
    }

    /// Sets the address on which a forwarded port of the node listens.
    #[must_use]
    pub fn with_port_address(mut self, node_port: u16, address: Ipv4Addr) -> Self {
        self.port_addresses
            .insert(node_port.into(), address.to_string());
        self
    }

    /// Returns the address on which a forwarded port of the node listens.
    #[must_use]
    pub fn listener(&self, node_port: u16) -> SocketAddr {
        let chosen = self
            .port_addresses
            .get(&node_port.into())
            .and_then(|it| it.parse().ok());
        (chosen.unwrap_or(Ipv4Addr::LOCALHOST), node_port).into()
    }

    /// Returns whether a bridge, a MAC address or an address of a port is set. `CheckHardware` tells whether a node permits them.
    #[must_use]
    pub fn needs_check(&self) -> bool {
        !self.bridge.is_empty()
            || !self.mac_address.is_empty()
            || self.port_addresses.values().any(|it| it != LOOPBACK)
    }

    /// Returns whether some nodes may be unable to run a machine with this hardware.
    pub(crate) fn depends_on_node(&self) -> bool {
        self.needs_check() || !self.slots.is_empty()
    }

    /// Returns whether this hardware has all values that are set in `wanted`.
    #[must_use]
    pub fn has(&self, wanted: &Self) -> bool {
        let mut complete = wanted.clone().or(self);
        complete.port_addresses.retain(|_, it| it != LOOPBACK);
        complete == *self
    }

    /// Takes the fields that are not set from `other`.
    pub(crate) fn or(mut self, other: &Self) -> Self {
        if self.machine_type.is_empty() {
            self.machine_type.clone_from(&other.machine_type);
        }
        if self.cpu_model.is_empty() {
            self.cpu_model.clone_from(&other.cpu_model);
        }
        if self.network == Network::Unspecified {
            self.network = other.network;
        }
        if self.bridge.is_empty() {
            self.bridge.clone_from(&other.bridge);
        }
        if self.slots.is_empty() {
            self.slots.clone_from(&other.slots);
        }
        if self.mac_address.is_empty() {
            self.mac_address.clone_from(&other.mac_address);
        }
        for (port, address) in &other.port_addresses {
            self.port_addresses
                .entry(*port)
                .or_insert_with(|| address.clone());
        }
        self
    }
}

/// Address of a forwarded port for which none was chosen.
pub(crate) const LOOPBACK: &str = "127.0.0.1";

/// Network access of a guest.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Network {
    /// Not specified. A new machine is isolated, and `Edit` keeps the current value.
    #[default]
    Unspecified = 0,
    /// The guest cannot open connections. Only its forwarded ports reach it.
    Isolated = 1,
    /// The guest opens connections through the node. It reaches every address that the node reaches, except for the loopback interface of the node.
    Nat = 2,
    /// The guest is a host of its own on a bridge of the node. It has no forwarded ports.
    Bridge = 3,
    /// A value that this version does not know. The request is rejected.
    #[unknown]
    Other(i32),
}

/// Response of `GetHardware`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GetHardwareResponse {
    /// Hardware of the machine.
    pub hardware: Hardware,
}

/// Response of `CheckHardware`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckHardwareResponse {
    /// Whether the node keeps the slots of a machine that moves to it.
    #[empty_if_missing]
    pub keeps_slots: bool,
}
