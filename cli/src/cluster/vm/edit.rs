//! `blixard vm edit`.

use blixard_services::vm::{Disk, VmSpec};
use clap::{ArgGroup, Args};

use super::{
    create::parse_disk,
    machine::Name,
    network::{self, NetworkKind, Port, parse_port},
};
use crate::{
    cluster::{format::parse_size, nodes::Nodes},
    error::{Error, Result},
};

/// Change the processors, memory, disks, ports or network of a stopped machine
#[derive(Args, Debug)]
#[command(
    group = ArgGroup::new("changes").required(true).multiple(true),
    after_help = "Examples:\n  blixard vm edit web --cpus 2 --memory 4G\n  blixard vm edit web --network nat --add-port 8080:80 --remove-disk seed.img"
)]
pub(crate) struct Edit {
    #[command(flatten)]
    name: Name,
    /// Number of processors
    #[arg(long, group = "changes")]
    cpus: Option<u32>,
    /// Size of the memory
    #[arg(long, group = "changes", value_name = "SIZE", value_parser = parse_size)]
    memory: Option<u64>,
    /// Add a file as the last disk; it is raw unless its name ends with .qcow2
    #[arg(long, group = "changes", value_name = "FILE[,raw|qcow2][,ro]", value_parser = parse_disk)]
    add_disk: Vec<Disk>,
    /// Remove a disk; its file is not deleted
    #[arg(long, group = "changes", value_name = "FILE")]
    remove_disk: Vec<String>,
    /// Forward a TCP port of the node to the guest; it listens on 127.0.0.1, or on an address that `vm.port_addresses` lists
    #[arg(long, group = "changes", value_name = "[ADDRESS:]NODE:GUEST", value_parser = parse_port)]
    add_port: Vec<Port>,
    /// Stop forwarding a port of the node
    #[arg(long, group = "changes", value_name = "NODE")]
    remove_port: Vec<u16>,
    /// Network access of the guest
    #[arg(long, group = "changes", value_name = "KIND")]
    network: Option<NetworkKind>,
    /// Connect the guest to this bridge of the node, which `vm.bridges` must list
    #[arg(long, group = "changes", value_name = "NAME", conflicts_with_all = ["network", "add_port"])]
    bridge: Option<String>,
    /// Versioned machine type of QEMU, such as pc-q35-10.0
    #[arg(long, group = "changes", value_name = "TYPE")]
    machine_type: Option<String>,
    /// Processor model without KVM: x86-64-v3, x86-64-v2 or qemu64
    #[arg(long, group = "changes", value_name = "MODEL")]
    cpu_model: Option<String>,
}

impl Edit {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        let machine = self.name.find(nodes).await?;
        let spec = self.apply(machine.vm.spec.clone())?;
        let hardware = network::hardware(self.network, self.bridge.as_deref(), &self.add_port)
            .with_machine_type(self.machine_type.unwrap_or_default())
            .with_cpu_model(self.cpu_model.unwrap_or_default());
        network::check(nodes, machine.node, &hardware).await?;
        let edited = machine.edit(spec, hardware.clone()).await?;
        network::warn(&machine, &hardware).await;
        machine.print(&edited)
    }

    fn apply(&self, mut spec: VmSpec) -> Result<VmSpec> {
        let lacks = |what: String| {
            let name = &self.name.name;
            Error::failed(format!(
                "{name} has no {what}; see `blixard vm show {name}`"
            ))
        };
        spec.cpus = self.cpus.unwrap_or(spec.cpus);
        spec.memory_bytes = self.memory.unwrap_or(spec.memory_bytes);
        for file in &self.remove_disk {
            let mut disks = spec.disks.iter();
            let index = disks.position(|it| it.base.is_empty() && it.image == *file);
            spec.disks
                .remove(index.ok_or_else(|| lacks(format!("disk {file:?}")))?);
        }
        for port in &self.remove_port {
            let index = spec.ports.iter().position(|it| it.node_port == *port);
            spec.ports
                .remove(index.ok_or_else(|| lacks(format!("port {port}")))?);
        }
        add(&mut spec.disks, &self.add_disk);
        add(
            &mut spec.ports,
            &Vec::from_iter(self.add_port.iter().map(|it| it.forward)),
        );
        Ok(spec)
    }
}

/// Appends the items that the list does not contain, so that the command can be repeated.
fn add<T: Clone + PartialEq>(list: &mut Vec<T>, items: &[T]) {
    for item in items {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}
