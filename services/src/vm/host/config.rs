//! [`HostConfig`]: settings of a host.

use std::{net::SocketAddr, sync::Arc};

use blixard_rpc::{Channel, Result};

use super::{
    entry::{Check, Entry},
    receive::{Fetch, Readers},
};
use crate::trash::Trash;
use crate::vm::{
    api::{DiskFormat, Vm},
    keeper::Storage,
    migration::Nodes,
};

/// Settings of a [`VmHost`](super::VmHost).
#[derive(Debug, Default)]
pub struct HostConfig {
    pub(crate) nodes: Nodes,
    pub(crate) fetch: Fetch,
    pub(crate) readers: Readers,
    pub(super) entry: Entry,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) keep_free_bytes: Option<u64>,
    pub(crate) health_check_addresses: Vec<SocketAddr>,
    pub(crate) storage: Storage,
    pub(crate) trash: Option<Trash>,
    pub(crate) is_copy: bool,
}

impl HostConfig {
    /// Sets the function that may refuse a valid new machine, for example because another node has its name.
    #[must_use]
    pub fn before_create<F>(mut self, check: impl Fn(Vm) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.entry.before_create = Check::new(check);
        self
    }

    /// Sets the function that may refuse a valid machine that another node offers.
    #[must_use]
    pub fn before_receive<F>(mut self, check: impl Fn(Vm) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.entry.before_receive = Check::new(check);
        self
    }

    /// Sets the function that checks the folders of the host. It should fail if one of them is not mounted.
    /// Meanwhile, the host neither creates, starts, moves nor deletes machines.
    #[must_use]
    pub fn verified_storage(
        mut self,
        check_folders: impl Fn() -> Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.storage.check = Some(Arc::new(check_folders));
        self
    }

    /// Sets the area that keeps whatever the host removes. The default is `trash` in the folder of the host.
    #[must_use]
    pub fn trash(mut self, trash: Trash) -> Self {
        self.trash = Some(trash);
        self
    }

    /// Tells the host that its folder is a copy, so that it starts no machine on its own. The host itself
    /// notices a copy of its records, unless that was written over the original file.
    #[must_use]
    pub const fn copied(mut self, is_copy: bool) -> Self {
        self.is_copy = is_copy;
        self
    }

    /// Sets the function that opens channels to other nodes, by the node names that clients pass to `Migrate`. Without it, machines cannot
    /// be migrated from this node.
    ///
    /// The other node requires the role [`Node`](crate::auth::Role::Node). The connection of the channel proves the identity of this node.
    ///
    /// The function should fail with `PERMISSION_DENIED` for a node that may not receive machines. It is called again once per second
    /// during a migration, and before the machine is handed over, so that a node that loses its role does not get the machine.
    /// It should therefore return a channel of a [`Pool`](blixard_rpc::Pool), which shares its connections.
    #[must_use]
    pub fn nodes(
        mut self,
        reach: impl Fn(&str) -> Result<Channel> + Send + Sync + 'static,
    ) -> Self {
        self.nodes = Nodes::new(reach);
        self
    }

    /// Sets the memory in bytes that all running machines together may use. A machine that does not fit is neither started nor received
    /// from another node.
    ///
    /// The default depends on the hypervisor. QEMU reserves one eighth of the memory of the node for the system, but at most 1 GiB. If the
    /// control group of the daemon has a lower limit, that limit counts as the memory of the node.
    #[must_use]
    pub const fn memory_bytes(mut self, bytes: u64) -> Self {
        self.memory_bytes = Some(bytes);
        self
    }

    /// Sets the function that fetches a base image, given its hash and format, before a machine is received whose disks are based on it.
    /// The function must succeed if the image already exists on this node.
    ///
    /// Without it, such a machine is rejected until the image exists on this node.
    #[must_use]
    pub fn fetch<F>(
        mut self,
        fetch: impl Fn(String, DiskFormat) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.fetch = Fetch::new(fetch);
        self
    }

    /// Sets the space in bytes that must stay free on the disk when the host receives or copies disks. The default is 1 GiB.
    #[must_use]
    pub const fn keep_free_bytes(mut self, bytes: u64) -> Self {
        self.keep_free_bytes = Some(bytes);
        self
    }

    /// Adds addresses that the health checks of all machines may reach. By default, the health checks of a machine reach only the ports
    /// that the node forwards to this machine.
    #[must_use]
    pub fn health_check_addresses(
        mut self,
        addresses: impl IntoIterator<Item = SocketAddr>,
    ) -> Self {
        self.health_check_addresses.extend(addresses);
        self
    }
}
