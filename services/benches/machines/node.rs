//! A node in this process that is called in memory, and a pair of nodes that are connected over iroh.

use std::{
    env, fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, OnceLock},
    time::Duration,
};

use blixard_rpc::{
    Channel, Memory, Router, Status, Streaming,
    call::Sender,
    transport::iroh::{IrohConnector, IrohServer, SecretKey, ServerHandle, bind, presets},
};
use blixard_services::vm::{
    Accelerator, Change, ConsoleRequest, ConsoleResponse, Disk, DiskFormat, HostConfig, KernelBoot,
    MigrationMode, Qemu, QemuConfig, VmEvent, VmHost, VmSpec, VmState, Vms, VmsClient,
};
use bytes::Bytes;

use super::Outcome;

const GUEST: &[u8] = include_bytes!("../../guest/nano.elf");

/// Returns the specification of a guest of a few hundred bytes.
pub(super) fn tiny() -> VmSpec {
    booted("nano.elf", "", "", 32)
}

/// Returns the specification of a guest with Debian's kernel and a minimal user space.
pub(super) fn linux() -> VmSpec {
    let line = "console=ttyS0 quiet panic=-1 mitigations=off nokaslr cryptomgr.notests";
    booted("vmlinuz", "initrd", line, 256)
}

fn booted(kernel: &str, initrd: &str, command_line: &str, mib: u64) -> VmSpec {
    VmSpec {
        cpus: 1,
        memory_bytes: mib << 20,
        kernel: Some(KernelBoot {
            kernel: kernel.into(),
            initrd: initrd.into(),
            command_line: command_line.into(),
        }),
        ..VmSpec::default()
    }
}

pub(super) struct Node {
    pub(super) vms: VmsClient,
    host: VmHost<Qemu>,
    images: PathBuf,
    /// Channel to the node that machines migrate to.
    other: Arc<OnceLock<Channel>>,
    serving: OnceLock<ServerHandle>,
}

impl Node {
    /// Starts a node with the small guest and the files of the Linux guest.
    pub(super) async fn open(folder: &Path, files: &[&str]) -> Outcome<Self> {
        let images = folder.join("images");
        fs::write(images.join("nano.elf"), GUEST)?;
        for file in files {
            fs::copy(guest_linux()?.join(file), images.join(file))?;
        }
        let mut qemu = QemuConfig::new(folder);
        qemu.accelerator = Accelerator::Tcg;
        let other: Arc<OnceLock<Channel>> = Arc::default();
        let known = Arc::clone(&other);
        let config = HostConfig::default().nodes(move |_| {
            let channel = known.get().cloned();
            channel.ok_or_else(|| Status::not_found("there is no other node"))
        });
        let host = VmHost::open_with(folder, Qemu::open(qemu)?, config).await?;
        let router = Router::new().add(host.server());
        Ok(Self {
            vms: VmsClient::new(Channel::new(Memory::new(router))),
            host,
            images,
            other,
            serving: OnceLock::new(),
        })
    }

    pub(super) async fn create(&self, name: &str, spec: VmSpec) -> Outcome<()> {
        self.vms
            .create(name.into(), spec, Change::default())
            .await?;
        Ok(())
    }

    /// Gives a machine a disk that is filled with data.
    pub(super) fn disk(
        &self,
        name: &str,
        bytes: u64,
        format: DiskFormat,
        spec: &mut VmSpec,
    ) -> Outcome<()> {
        let path = self.images.join(name);
        if format == DiskFormat::Qcow2 {
            let mut make = Command::new("qemu-img");
            let make = make.args(["create", "-q", "-f", "qcow2"]).arg(path);
            if !make.arg(bytes.to_string()).status()?.success() {
                return Err("qemu-img makes no disk".into());
            }
        } else {
            let file = fs::File::create(path)?;
            let block: Vec<u8> = (1..=1_u32 << 18).flat_map(u32::to_le_bytes).collect();
            for at in (0..bytes).step_by(block.len()) {
                file.write_all_at(&block, at)?;
            }
            file.sync_all()?;
        }
        spec.disks.push(Disk {
            image: name.into(),
            format,
            ..Disk::default()
        });
        Ok(())
    }

    /// Returns the process of the machine.
    pub(super) async fn start(&self, name: &str) -> Outcome<u32> {
        self.vms.start(name.into(), Change::default()).await?;
        self.until(name, VmState::Running).await
    }

    pub(super) async fn until(&self, name: &str, state: VmState) -> Outcome<u32> {
        let mut events = self.vms.watch(None).await?;
        while let Some(event) = events.next().await {
            if let VmEvent::Changed(vm) = event?.event
                && vm.name == name
                && vm.state == state
            {
                return Ok(vm.process.map_or(0, |it| it.pid));
            }
        }
        Err("the watch has ended".into())
    }

    pub(super) async fn delete(&self, name: &str) -> Outcome<()> {
        self.vms
            .delete(name.into(), true, Change::default())
            .await?;
        while self.vms.get(name.into()).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Waits for the end of the migration. Returns how long the guest was paused, if it was running.
    pub(super) async fn migrate(
        &self,
        name: &str,
        mode: MigrationMode,
    ) -> Outcome<Option<Duration>> {
        let mut events = self.vms.watch(None).await?;
        let change = Change::default();
        self.vms
            .migrate(name.into(), "other".into(), mode, change)
            .await?;
        let mut goes = false;
        while let Some(event) = events.next().await {
            match event?.event {
                VmEvent::Moved(moved) => return Ok(moved.held),
                VmEvent::Changed(vm) if vm.state == VmState::Migrating => goes = true,
                VmEvent::Changed(vm) if goes => {
                    return Err(format!("it has not moved: {:?}", vm.reason).into());
                }
                _ => {}
            }
        }
        Err("the watch has ended".into())
    }

    pub(super) async fn console(&self, name: &str) -> Outcome<Console> {
        let (typed, input) = Streaming::strict_channel(4);
        let name = name.into();
        let data = Bytes::new();
        typed.send(ConsoleRequest { name, data }).await?;
        let said = self.vms.console(input).await?;
        Ok(Console { typed, said })
    }
}

/// Two nodes that can send machines to each other.
pub(super) async fn pair(folders: [&Path; 2], files: &[&str]) -> Outcome<[Node; 2]> {
    let nodes = [
        Node::open(folders[0], files).await?,
        Node::open(folders[1], files).await?,
    ];
    for (from, to) in [(0, 1), (1, 0)] {
        let endpoint = bind(presets::Minimal, SecretKey::generate()).await?;
        let router = Router::new().add(nodes[to].host.server());
        let server = IrohServer::new(router.allow_everyone()).spawn(endpoint);
        let caller = bind(presets::Minimal, SecretKey::generate()).await?;
        let connection = IrohConnector::new(caller)
            .dial(server.endpoint().addr())
            .await?;
        // Each cell is set only once, so `set` cannot fail.
        let _ = nodes[from].other.set(Channel::new(connection));
        let _ = nodes[to].serving.set(server);
    }
    Ok(nodes)
}

pub(super) struct Console {
    typed: Sender<ConsoleRequest>,
    said: Streaming<ConsoleResponse>,
}

impl Console {
    pub(super) async fn until(&mut self, text: &str) -> Outcome<()> {
        let mut said = Vec::new();
        while !String::from_utf8_lossy(&said).contains(text) {
            let item = self.said.next().await.ok_or("the console has ended")?;
            said.extend_from_slice(&item?.data);
        }
        Ok(())
    }

    /// Waits until the shell of the guest responds.
    pub(super) async fn answers(&mut self) -> Outcome<()> {
        let name = String::new();
        let data = Bytes::from_static(b"echo $((6*7))-is-it\n");
        self.typed.send(ConsoleRequest { name, data }).await?;
        self.until("42-is-it").await
    }
}

fn guest_linux() -> Outcome<PathBuf> {
    let made = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../target/ci-tools/guest-linux"
    );
    let folder = env::var_os("GUEST_LINUX").map_or_else(|| made.into(), PathBuf::from);
    if folder.join("initrd").exists() {
        return Ok(folder);
    }
    let folder = folder.display();
    Err(format!("there is no Linux guest in {folder}: `.ci/tools/guest-linux` makes it").into())
}
