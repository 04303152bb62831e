//! The options of `vm create` and `vm edit` that connect a machine to a network.

use std::net::Ipv4Addr;

use blixard_services::vm::{Hardware, Network, PortForward, Vms as _, VmsClient};
use clap::ValueEnum;

use super::machine::Machine;
use crate::{
    cluster::nodes::{Nodes, of_node},
    error::Result,
};

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum NetworkKind {
    /// Only forwarded ports reach the guest
    Isolated,
    /// The guest also reaches everything that the node reaches, except for its loopback interface
    Nat,
}

/// A forwarded port, with the address on which it listens.
#[derive(Clone, Copy, Debug)]
pub(super) struct Port {
    address: Ipv4Addr,
    pub(super) forward: PortForward,
}

pub(super) fn parse_port(text: &str) -> Result<Port, &'static str> {
    let parse = || {
        let mut parts = text.rsplitn(3, ':');
        let (guest_port, node_port) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        Some(Port {
            address: parts
                .next()
                .map_or(Some(Ipv4Addr::LOCALHOST), |it| it.parse().ok())?,
            forward: PortForward {
                node_port,
                guest_port,
            },
        })
    };
    parse().ok_or("expected two ports, such as 2222:22, or an IPv4 address and two ports, such as 0.0.0.0:8080:80")
}

/// Returns the hardware that the options ask for.
pub(super) fn hardware(
    kind: Option<NetworkKind>,
    bridge: Option<&str>,
    ports: &[Port],
) -> Hardware {
    let network = match kind {
        Some(NetworkKind::Isolated) => Network::Isolated,
        Some(NetworkKind::Nat) => Network::Nat,
        None => Network::Unspecified,
    };
    let hardware = bridge.into_iter().fold(
        Hardware::default().with_network(network),
        Hardware::with_bridge,
    );
    ports.iter().fold(hardware, |all, it| {
        all.with_port_address(it.forward.node_port, it.address)
    })
}

/// Checks that `node` supports the hardware.
pub(super) async fn check(nodes: &Nodes, node: u64, hardware: &Hardware) -> Result<()> {
    let vms = VmsClient::new(nodes.channel(node));
    let checked = nodes.promptly(vms.ensure_supported(hardware)).await;
    checked.map_err(|status| of_node(node, status))
}

/// Warns of a port that a guest cannot answer with the settings from DHCP.
pub(super) async fn warn(machine: &Machine, wanted: &Hardware) {
    if wanted.needs_check()
        && machine
            .vms
            .get_hardware(machine.name())
            .await
            .is_ok_and(|it| it.hardware.network == Network::Isolated)
    {
        machine.output.hint("an isolated guest gets no router from DHCP: to answer other hosts, it needs a default route via 10.0.2.2, or --network nat");
    }
}
