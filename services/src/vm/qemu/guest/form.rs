//! [`Form`]: the properties of a QEMU process that must be equal in a process that continues its guest.

use blixard_rpc::{Result, Status};

use super::super::{config::Accelerator, cpu};
use crate::vm::api::{Hardware, Network, validate};

/// Hardware and accelerator of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Form {
    /// With KVM, the processor model is empty.
    pub(crate) hardware: Hardware,
    pub(crate) kvm: bool,
}

impl Form {
    /// Returns a text such as `pc-q35-7.2 tcg x86-64-v3 nat`.
    ///
    /// The text leaves out the processor if it is `qemu64` or that of KVM, and the network unless it is NAT.
    pub(crate) fn write(&self) -> String {
        let hardware = &self.hardware;
        let accelerator = if self.kvm { "kvm" } else { "tcg" };
        let mut words = vec![hardware.machine_type.as_str(), accelerator];
        if !self.kvm && hardware.cpu_model != cpu::QEMU64 {
            words.push(&hardware.cpu_model);
        }
        if hardware.network == Network::Nat {
            words.push(NAT);
        }
        words.join(" ")
    }

    /// Parses the form from another node. Returns the hardware if a guest with this form can run on this node.
    pub(crate) fn read(form: &str, here: Accelerator) -> Result<Hardware> {
        let mut words = form.split(' ');
        let mut hardware = Hardware::default()
            .with_machine_type(words.next().unwrap_or_default())
            .with_cpu_model(cpu::QEMU64);
        if hardware.machine_type.is_empty() || validate::hardware(&hardware).is_err() {
            return Err(Status::invalid_argument(
                "the machine type of the guest is invalid",
            ));
        }
        let accelerator = words.next().unwrap_or_default();
        let ours = match here {
            Accelerator::Kvm => "kvm",
            Accelerator::Auto | Accelerator::Tcg => "tcg",
        };
        if accelerator != ours {
            return Err(Status::failed_precondition(format!(
                "the guest runs with {accelerator:?}, but the receiving node runs guests with {ours}: migrate the machine cold, or to a node with the same accelerator"
            )));
        }
        for word in words {
            hardware = match word {
                NAT => hardware.with_network(Network::Nat),
                model if cpu::option(model).is_some() => hardware.with_cpu_model(model),
                _ => {
                    return Err(Status::failed_precondition(
                        "the guest has hardware that the receiving node does not know: upgrade that node",
                    ));
                }
            };
        }
        Ok(hardware)
    }
}

const NAT: &str = "nat";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_is_hardware_and_an_accelerator_and_nothing_else() {
        for (model, network, expected) in [
            ("qemu64", Network::Unspecified, "pc-q35-7.2 tcg"),
            ("qemu64", Network::Nat, "pc-q35-7.2 tcg nat"),
            ("x86-64-v3", Network::Nat, "pc-q35-7.2 tcg x86-64-v3 nat"),
        ] {
            let hardware = Hardware::default()
                .with_machine_type("pc-q35-7.2")
                .with_cpu_model(model)
                .with_network(network);
            let form = Form {
                hardware,
                kvm: false,
            };
            assert_eq!(form.write(), expected);
            let read = Form::read(expected, Accelerator::Tcg).unwrap();
            assert_eq!(read, form.hardware);
            assert!(Form::read(expected, Accelerator::Kvm).is_err());
        }
        for bad in [
            "",
            " tcg",
            "q35,dump=on tcg",
            "q35=x tcg",
            "q35",
            "q35 tcg x",
        ] {
            assert!(Form::read(bad, Accelerator::Tcg).is_err(), "{bad}");
        }
        let long = "q".repeat(65);
        assert!(Form::read(&format!("{long} tcg"), Accelerator::Tcg).is_err());
    }
}
