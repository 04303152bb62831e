//! `blixard vm create`.

use std::cmp::Reverse;

use blixard_rpc::Status;
use blixard_services::{
    image::{ImageFormat, ImageState},
    vm::{Change, Disk, DiskFormat, Hardware, KernelBoot, VmSpec, Vms as _, VmsClient},
};
use clap::Args;

use super::{
    machine::{Machine, Name},
    network::{self, NetworkKind, Port, parse_port},
};
use crate::{
    cluster::{
        format::parse_size,
        image::describe,
        nodes::{Nodes, of_node},
    },
    error::{Error, Result},
};

/// Create a machine
///
/// Files are in the folder `vm.images` of the node. Without --node, the command chooses the healthy node in service with the most free memory that has the image.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  blixard vm create web --image debian --memory 2G --port 2222:22 --start\n  blixard vm create tiny --kernel nano.elf"
)]
pub(crate) struct Create {
    #[command(flatten)]
    name: Name,
    /// Number of processors
    #[arg(long, default_value_t = 1)]
    cpus: u32,
    /// Size of the memory
    #[arg(long, value_name = "SIZE", default_value = "512M", value_parser = parse_size)]
    memory: u64,
    /// Base image of the first disk; the machine writes to an overlay of its own
    #[arg(long, value_name = "NAME", required_unless_present_any = ["disk", "kernel"])]
    image: Option<String>,
    /// File to use as a disk; it is raw unless its name ends with .qcow2
    #[arg(long, value_name = "FILE[,raw|qcow2][,ro]", value_parser = parse_disk)]
    disk: Vec<Disk>,
    /// Kernel to boot directly
    #[arg(long, value_name = "FILE")]
    kernel: Option<String>,
    /// Initial RAM disk of the kernel
    #[arg(long, value_name = "FILE", requires = "kernel")]
    initrd: Option<String>,
    /// Command line of the kernel
    #[arg(long, value_name = "TEXT", requires = "kernel")]
    append: Option<String>,
    /// Forward a TCP port of the node to the guest; it listens on 127.0.0.1, or on an address that `vm.port_addresses` lists
    #[arg(long, value_name = "[ADDRESS:]NODE:GUEST", value_parser = parse_port)]
    port: Vec<Port>,
    /// Network access of the guest [default: isolated]
    #[arg(long, value_name = "KIND")]
    network: Option<NetworkKind>,
    /// Connect the guest to this bridge of the node, which `vm.bridges` must list
    #[arg(long, value_name = "NAME", conflicts_with_all = ["network", "port"])]
    bridge: Option<String>,
    /// Start the machine too
    #[arg(long)]
    start: bool,
}

impl Create {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        let hardware = network::hardware(self.network, self.bridge.as_deref(), &self.port);
        let (node, base) = self.place(nodes, &hardware).await?;
        network::check(nodes, node, &hardware).await?;
        if self.name.check_gone(&nodes.all()).await?
            && self.name.owners(&nodes.quietly()).await?.found.is_empty()
        {
            let name = &self.name.name;
            return Err(Error::failed(format!(
                "{name} is lost: `blixard vm recreate {name}` creates it again, and `blixard vm delete {name}` frees its name"
            )));
        }
        let spec = VmSpec {
            cpus: self.cpus,
            memory_bytes: self.memory,
            kernel: self.kernel.map(|kernel| KernelBoot {
                kernel,
                initrd: self.initrd.unwrap_or_default(),
                command_line: self.append.unwrap_or_default(),
            }),
            disks: base.into_iter().chain(self.disk).collect(),
            ports: self.port.iter().map(|it| it.forward).collect(),
            ..VmSpec::default()
        };
        let (vms, name) = (VmsClient::new(nodes.channel(node)), self.name.name);
        let created = vms
            .create_with_hardware(name.clone(), spec, hardware.clone(), Change::default())
            .await
            .map_err(|it| of_node(node, it))?;
        let machine = Machine::new(nodes, node, created.vm);
        network::warn(&machine, &hardware).await;
        machine.finish(self.start).await
    }

    /// Chooses the node, and returns the disk for its base image. A repeated command chooses the node that has the machine.
    async fn place(&self, nodes: &Nodes, hardware: &Hardware) -> Result<(u64, Option<Disk>)> {
        let nodes = &nodes.without_waiting();
        let owners = self.name.owners(nodes).await?;
        // With a registry, the chosen node refuses a name that a silent node has.
        if let Err(error) = owners.complete()
            && nodes.admin.machines(Some(&self.name.name)).await.is_err()
        {
            let unknown = "a node that does not answer may have a machine with this name; choose a node with --node";
            return Err(Error::new(error.exit, unknown));
        }
        let offers = nodes.ask(async |channel| {
            let resources = VmsClient::new(channel.clone()).resources().await?;
            let free_bytes = resources
                .memory_bytes
                .saturating_sub(resources.taken_memory_bytes);
            let has_network = VmsClient::new(channel.clone())
                .ensure_supported(hardware)
                .await
                .is_ok();
            let rank = (
                has_network,
                nodes.admin.is_fit(channel.clone()).await,
                free_bytes,
            );
            let Some(name) = &self.image else {
                return Ok((rank, None));
            };
            let image = describe(channel, name).await?;
            if image.state != ImageState::Ready {
                return Err(Status::not_found("the image is not ready"));
            }
            let format = if image.format == ImageFormat::Qcow2 {
                DiskFormat::Qcow2
            } else {
                DiskFormat::Raw
            };
            Ok((
                rank,
                Some(Disk {
                    base: image.hash,
                    format,
                    ..Disk::default()
                }),
            ))
        });
        let owner = owners.found.first().map(|it| it.0);
        let offers = offers.await?.found;
        let mut bases = offers.iter().filter_map(|(_, (_, base))| base.as_ref());
        if let (Some(name), Some(first)) = (&self.image, bases.next())
            && bases.any(|it| it != first)
        {
            return Err(Error::failed(format!(
                "the nodes have different images named {name:?}: see `blixard image ls`, and remove the wrong ones or choose a node with --node"
            )));
        }
        let offers = offers
            .into_iter()
            .filter(|it| owner.is_none_or(|owner| owner == it.0));
        // If only such nodes remain, the chosen one says why it refuses.
        let drained = nodes.admin.drained().await;
        let best = offers.min_by_key(|(id, (rank, _))| (drained.contains(id), Reverse(*rank)));
        best.map(|(node, (_, base))| (node, base)).ok_or_else(|| {
            Error::failed(match (owner, &self.image) {
                (Some(node), _) => format!("node {node} has a machine with this name already"),
                (None, Some(name)) => format!("the image {name:?} is not ready on a selected node; use `blixard image share` or `get`"),
                (None, None) => "no selected node runs machines; add the section [vm] to its file".to_owned(),
            })
        })
    }
}

pub(super) fn parse_disk(text: &str) -> Result<Disk, &'static str> {
    let mut parts = text.split(',');
    let image = parts.next().unwrap_or_default().to_owned();
    let format = if image.ends_with(".qcow2") {
        DiskFormat::Qcow2
    } else {
        DiskFormat::Raw
    };
    let mut disk = Disk {
        image,
        format,
        ..Disk::default()
    };
    for option in parts {
        match option.trim() {
            "raw" => disk.format = DiskFormat::Raw,
            "qcow2" => disk.format = DiskFormat::Qcow2,
            "ro" => disk.read_only = true,
            _ => return Err("the options after the file are raw, qcow2 and ro"),
        }
    }
    Ok(disk)
}
