//! [`Hardware`]: the virtual hardware of a machine that its specification does not describe.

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

    /// Takes the fields that are not set from `other`.
    #[cfg(all(feature = "vm-host", target_os = "linux"))]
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
        self
    }
}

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
    /// The guest opens connections through the node. It reaches every address that the node reaches, and the loopback interface of the node
    /// at `10.0.2.2`.
    Nat = 2,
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
