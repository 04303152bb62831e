//! [`QemuConfig`]: settings of QEMU.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use blixard_rpc::Result;

use super::disk::FindBase;

/// Paths and settings of QEMU.
#[derive(Clone, Debug)]
pub struct QemuConfig {
    /// Path or name of the QEMU program. The default is `qemu-system-x86_64`.
    pub binary: PathBuf,
    /// Path or name of `qemu-img`, which creates snapshots of machines that do not run. The default is `qemu-img`.
    pub image_tool: PathBuf,
    /// Folder for the sockets, logs and locks of machines.
    pub run: PathBuf,
    /// Folder that contains all files that specifications of machines can name.
    pub images: PathBuf,
    /// Accelerator that runs the guests. The default is [`Accelerator::Auto`].
    pub accelerator: Accelerator,
    pub(super) bases: Option<FindBase>,
    pub(super) bridges: Vec<String>,
    pub(super) port_addresses: Vec<Ipv4Addr>,
}

impl QemuConfig {
    /// Uses the program names of Debian, and the folders `run` and `images` below `data`.
    pub fn new(data: impl AsRef<Path>) -> Self {
        Self {
            binary: "qemu-system-x86_64".into(),
            image_tool: "qemu-img".into(),
            run: data.as_ref().join("run"),
            images: data.as_ref().join("images"),
            accelerator: Accelerator::Auto,
            bases: None,
            bridges: Vec::new(),
            port_addresses: Vec::new(),
        }
    }

    /// Lets machines join these existing bridges. By default they may join none. The daemon needs `ip` and `CAP_NET_ADMIN`.
    #[must_use]
    pub fn bridges(mut self, bridges: impl IntoIterator<Item = String>) -> Self {
        self.bridges.extend(bridges);
        self
    }

    /// Lets forwarded ports listen on these addresses. By default they listen only on `127.0.0.1`.
    #[must_use]
    pub fn port_addresses(mut self, addresses: impl IntoIterator<Item = Ipv4Addr>) -> Self {
        self.port_addresses.extend(addresses);
        self
    }

    /// Allows disks that are based on shared images.
    ///
    /// `find` returns the path of the image with a given hash, for example with `ImageHost::file`. `is_image` returns whether a file is a
    /// shared image, for example with `ImageHost::shares`. Machines cannot write to such files.
    #[must_use]
    pub fn bases<F>(
        mut self,
        find: impl Fn(String) -> F + Send + Sync + 'static,
        is_image: impl Fn(&Path) -> bool + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<PathBuf>> + Send + 'static,
    {
        self.bases = Some(FindBase::new(find, is_image));
        self
    }
}

/// Executes the instructions of guests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accelerator {
    /// KVM if a test guest runs with it, otherwise TCG. The test is repeated after a reboot, and when `/dev/kvm` appears or its
    /// permissions change.
    Auto,
    /// The processor itself, through KVM in Linux.
    Kvm,
    /// Emulation by QEMU. It works on every node, but is slower.
    Tcg,
}
