//! A node in this process with its own folder. Its machines do not outlive the test.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use blixard_harness::{
    net::soon,
    tools::{installed, root},
};
use blixard_rpc::{Channel, Code, Memory, Router, Streaming};
use blixard_services::vm::{
    Accelerator, Change, ConsoleRequest, ConsoleResponse, Disk, DiskFormat, EditResponse, Hardware,
    HostConfig, Qemu, QemuConfig, Vm, VmEvent, VmHost, VmSpec, VmState, Vms, VmsClient,
    WatchResponse,
};
pub(crate) use blixard_system_tests::nano;
use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process};

pub(crate) const QEMU: &str = "qemu-system-x86_64";

/// A temporary folder. Dropping the value kills the processes whose working directory is in the folder.
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    /// Creates a folder with the tiny guest among its images.
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("blixard-vm-{}-{number}", std::process::id());
        let folder = env::temp_dir().join(name);
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(folder.join("images")).unwrap();
        let guest = root().join("services/guest/nano.elf");
        fs::copy(guest, folder.join("images/nano.elf")).unwrap();
        Self(folder.canonicalize().unwrap())
    }

    /// Returns the processes whose working directory is in this folder.
    pub(crate) fn processes(&self) -> Vec<i32> {
        processes_below(&self.0)
    }

    /// Returns a configuration for this folder that runs guests without KVM.
    pub(crate) fn config(&self) -> QemuConfig {
        let mut config = QemuConfig::new(&self.0);
        config.accelerator = Accelerator::Tcg;
        config
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        for pid in self.processes() {
            kill(pid);
        }
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Returns the processes whose working directory is below a folder.
pub(crate) fn processes_below(folder: &Path) -> Vec<i32> {
    let pids = fs::read_dir("/proc").unwrap();
    pids.filter_map(|entry| {
        let entry = entry.ok()?;
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let cwd = fs::read_link(entry.path().join("cwd")).ok()?;
        cwd.starts_with(folder).then_some(pid)
    })
    .collect()
}

/// Returns the argument that follows an option in the command line of the process of a machine.
pub(crate) fn argument(vm: &Vm, option: &str) -> String {
    let pid = vm.process.as_ref().unwrap().pid;
    let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
    let mut arguments = arguments.split('\0').skip_while(|it| *it != option);
    arguments.nth(1).unwrap_or_default().to_owned()
}

/// Checks the code of a refusal, and a part of its message.
#[track_caller]
pub(crate) fn check_refused<T: std::fmt::Debug>(
    result: blixard_rpc::Result<T>,
    code: Code,
    says: &str,
) {
    let status = result.unwrap_err();
    assert_eq!(status.code(), code, "{status}");
    assert!(status.message().contains(says), "{status}");
}

/// Kills a process, and waits up to ten seconds for its end, which a busy machine can delay into the next step of a test.
pub(crate) fn kill(pid: i32) {
    // The process may have ended already.
    let _ = kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL);
    // An ended process has no working directory, even before its parent has waited for it.
    for _ in 0..10_000 {
        if fs::read_link(format!("/proc/{pid}/cwd")).is_err() {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    panic!("the process {pid} still runs ten seconds after it was killed");
}

/// A node that is called in memory.
pub(crate) struct Node {
    pub(crate) vms: VmsClient,
    pub(crate) host: VmHost<Qemu>,
    pub(crate) folder: Folder,
}

impl Node {
    /// Returns `None` if QEMU is not installed.
    pub(crate) async fn new() -> Option<Self> {
        if !installed(QEMU) {
            return None;
        }
        Some(Self::of(Folder::new()).await)
    }

    pub(crate) async fn of(folder: Folder) -> Self {
        let config = folder.config();
        Self::with(folder, config).await
    }

    pub(crate) async fn with(folder: Folder, config: QemuConfig) -> Self {
        Self::hosted(folder, config, HostConfig::default()).await
    }

    pub(crate) async fn hosted(folder: Folder, config: QemuConfig, host: HostConfig) -> Self {
        let qemu = Qemu::open(config).unwrap();
        let host = VmHost::open_with(&folder.0, qemu, host).await.unwrap();
        let router = Router::new().add(host.server());
        Self {
            vms: VmsClient::new(Channel::new(Memory::new(router))),
            host,
            folder,
        }
    }

    /// Closes the daemon, and opens a new one in the same folder.
    pub(crate) async fn reopened(self) -> Self {
        self.host.close().await;
        Self::of(self.folder).await
    }

    pub(crate) async fn running(&self, name: &str) -> Vm {
        self.create(name, nano()).await;
        self.start(name).await
    }

    pub(crate) async fn create(&self, name: &str, spec: VmSpec) -> Vm {
        let created = self.vms.create(name.into(), spec, Change::default());
        created.await.unwrap().vm
    }

    /// Starts a machine, and waits until it runs.
    pub(crate) async fn start(&self, name: &str) -> Vm {
        let started = self.vms.start(name.into(), Change::default());
        started.await.unwrap();
        let is_over = |vm: &Vm| vm.state != VmState::Starting;
        let vm = until_vm(&self.vms, name, is_over).await;
        assert_eq!(vm.state, VmState::Running, "{vm:?}");
        vm
    }

    /// Switches a machine off, and waits until it has stopped.
    pub(crate) async fn stop(&self, name: &str) -> Vm {
        let stopped = self
            .vms
            .stop(name.into(), Some(Duration::ZERO), Change::default());
        stopped.await.unwrap();
        until(&self.vms, name, VmState::Stopped).await
    }

    /// Checks that the tiny guest answers.
    pub(crate) async fn ping(&self, name: &str) {
        let mut terminal = Terminal::of(&self.vms, name).await;
        terminal.expect("READY").await;
        terminal.send("p").await;
        terminal.expect("PONG").await;
    }

    pub(crate) async fn hardware(&self, name: &str) -> Hardware {
        self.vms.get_hardware(name.into()).await.unwrap().hardware
    }

    /// Changes the specification and the hardware of a machine.
    pub(crate) async fn edit(
        &self,
        name: &str,
        hardware: Hardware,
        edit: impl FnOnce(&mut VmSpec),
    ) -> blixard_rpc::Result<EditResponse> {
        let mut spec = self.vms.get(name.into()).await?.vm.spec;
        edit(&mut spec);
        self.vms
            .edit(name.into(), spec, hardware, Change::default())
            .await
    }

    /// Creates an empty qcow2 disk in the image folder.
    pub(crate) fn qcow2(&self, image: &str) -> Disk {
        let mut create = Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2", image, "1M"]);
        assert!(
            create
                .current_dir(self.folder.0.join("images"))
                .status()
                .unwrap()
                .success()
        );
        Disk {
            image: image.into(),
            format: DiskFormat::Qcow2,
            ..Disk::default()
        }
    }
}

/// Waits until a machine has this state, as reported to its watchers.
#[track_caller]
pub(crate) fn until(vms: &VmsClient, name: &str, state: VmState) -> impl Future<Output = Vm> {
    until_vm(vms, name, move |vm| vm.state == state)
}

/// Waits until a machine meets the condition.
#[track_caller]
pub(crate) fn until_vm(
    vms: &VmsClient,
    name: &str,
    holds: impl Fn(&Vm) -> bool,
) -> impl Future<Output = Vm> {
    let (vms, name) = (vms.clone(), name.to_owned());
    let caller = std::panic::Location::caller();
    async move {
        let mut last = None;
        let found = async {
            let mut events = vms.watch(None).await.unwrap();
            while let Some(item) = events.next().await {
                if let VmEvent::Changed(vm) = item.unwrap().event
                    && vm.name == name
                {
                    if holds(&vm) {
                        return *vm;
                    }
                    last = Some(*vm);
                }
            }
            panic!("the watch of {name} ended at {caller}");
        };
        match within_a_minute(found).await {
            Some(vm) => vm,
            None => panic!("{name} is {last:?} after {LONG_TIMEOUT:?}, at {caller}"),
        }
    }
}

/// Waits until a machine is deleted.
pub(crate) async fn until_gone(vms: &VmsClient, name: &str) {
    let mut events = soon(vms.watch(None)).await.unwrap();
    let mut last = None;
    let gone = async {
        loop {
            let WatchResponse { event, .. } = events.next().await.unwrap().unwrap();
            match event {
                VmEvent::Changed(vm) if vm.name == name => last = Some(vm),
                VmEvent::Removed(gone) if gone == name => return,
                VmEvent::Synced if last.is_none() => return,
                _ => {}
            }
        }
    };
    if within_a_minute(gone).await.is_none() {
        panic!("{name} is not gone after {LONG_TIMEOUT:?}, but {last:?}");
    }
}

/// A console that is read and written.
pub(crate) struct Terminal {
    input: blixard_rpc::call::Sender<ConsoleRequest>,
    output: Streaming<ConsoleResponse>,
    said: Vec<u8>,
}

impl Terminal {
    pub(crate) async fn of(vms: &VmsClient, name: &str) -> Self {
        let (input, requests) = Streaming::strict_channel(4);
        let first = ConsoleRequest {
            name: name.into(),
            data: Bytes::new(),
        };
        input.send(first).await.unwrap();
        Self {
            input,
            output: soon(vms.console(requests)).await.unwrap(),
            said: Vec::new(),
        }
    }

    pub(crate) async fn send(&self, data: &'static str) {
        let data = Bytes::from_static(data.as_bytes());
        let name = String::new();
        self.input
            .send(ConsoleRequest { name, data })
            .await
            .unwrap();
    }

    /// Reads until the guest has printed this text.
    pub(crate) async fn expect(&mut self, text: &str) {
        let found = |said: &[u8]| said.windows(text.len()).any(|part| part == text.as_bytes());
        while !found(&self.said) {
            let next = within_a_minute(self.output.next()).await;
            let next = next.unwrap_or_else(|| panic!("no {text:?}"));
            self.said.extend_from_slice(&next.unwrap().unwrap().data);
        }
        self.said.clear();
    }

    /// Reads to the end of the console.
    pub(crate) async fn end(mut self) -> Vec<u8> {
        while let Some(item) = soon(self.output.next()).await {
            self.said.extend_from_slice(&item.unwrap().data);
        }
        self.said
    }
}

/// Longer than any operation takes on a busy machine.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for a slow operation, and returns `None` after [`LONG_TIMEOUT`]. The time is counted in small steps, so that a
/// suspension of this process and all guests uses up only one step.
pub(crate) async fn within_a_minute<F: Future>(future: F) -> Option<F::Output> {
    let mut future = std::pin::pin!(future);
    for _ in 0..60 {
        if let Ok(done) = tokio::time::timeout(LONG_TIMEOUT / 60, &mut future).await {
            return Some(done);
        }
    }
    None
}

pub(crate) fn is_there(path: &Path) -> bool {
    path.exists()
}
