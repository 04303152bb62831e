//! Tests of the node: its files and certificates, and `blixard node run` as an operator sees it.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod alerts;
mod authority;
mod check;
mod files;
mod hosts;
mod log;
mod page;
mod renewal;
mod schemas;
mod stop;

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use blixard_harness::{folder::Folder, tools::root};
use blixard_node::{
    admin::{
        init::init,
        status::{self, Admin},
    },
    config::NodeConfig,
};
use blixard_services::vm::{Change, KernelBoot, VmSpec, Vms as _, VmsClient};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::{Child, Command},
    time::{Instant, sleep},
};

/// Starts a cluster whose files differ from those that `init` writes.
async fn cluster(
    name: &str,
    count: u64,
    change: impl Fn(String) -> String,
) -> (Folder, Vec<Process>) {
    let folder = Folder::new(name);
    init(folder.path(), count).unwrap();
    let mut nodes = Vec::new();
    for id in 1..=count {
        let file = folder.path().join(format!("node-{id}.toml"));
        edit(&file, &change);
        nodes.push(Process::start(file).await);
    }
    status::begin(folder.path()).await.unwrap();
    (folder, nodes)
}

fn edit(file: &Path, change: impl Fn(String) -> String) {
    fs::write(file, change(fs::read_to_string(file).unwrap())).unwrap();
}

/// Starts the machine `web`, whose kernel is truncated, on the first node.
async fn start_broken_machine(folder: &Folder) -> VmsClient {
    let guest = fs::read(root().join("services/guest/nano.elf")).unwrap();
    fs::write(folder.path().join("images/broken.elf"), &guest[..100]).unwrap();
    let kernel = Some(KernelBoot {
        kernel: "broken.elf".into(),
        ..KernelBoot::default()
    });
    let spec = VmSpec {
        cpus: 1,
        memory_bytes: 32 << 20,
        kernel,
        ..VmSpec::default()
    };
    start_machine(folder, spec).await
}

/// Starts the machine `web` on the first node.
async fn start_machine(folder: &Folder, spec: VmSpec) -> VmsClient {
    let admin = Admin::of(folder.path()).await.unwrap();
    let vms = VmsClient::new(admin.channels[&1].clone());
    vms.create("web".into(), spec, Change::default())
        .await
        .unwrap();
    vms.start("web".into(), Change::default()).await.unwrap();
    vms
}

/// A running node.
struct Process {
    child: Child,
    file: PathBuf,
    page: SocketAddr,
}

impl Process {
    async fn start(file: PathBuf) -> Self {
        Self::start_with(Command::new(BLIXARD), file).await
    }

    /// Starts a node with a command that passes further arguments to the program.
    async fn start_with(mut command: Command, file: PathBuf) -> Self {
        let log = File::create(file.with_extension("log")).unwrap();
        command
            .args(["node", "run"])
            .arg(&file)
            .env_remove("RUST_LOG")
            .stdout(Stdio::piped())
            .stderr(log);
        let page = NodeConfig::load(&file).unwrap().node.metrics.unwrap();
        let mut node = Self {
            child: command.kill_on_drop(true).spawn().unwrap(),
            file,
            page,
        };
        let ready = node.child.stdout.as_mut().unwrap().read_u8().await;
        assert!(ready.is_ok(), "{}", node.log());
        node
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().unwrap().try_into().unwrap()).unwrap()
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    fn reload(&self, from: &str, to: &str) {
        edit(&self.file, |text| text.replacen(from, to, 1));
        self.signal(Signal::HUP);
    }

    fn log(&self) -> String {
        fs::read_to_string(self.file.with_extension("log")).unwrap()
    }

    /// Waits until the log contains the text.
    async fn logs(&self, text: &str) {
        until(text, async || self.log()).await;
    }

    /// Returns an HTTP response. Each of the headers ends with a line break.
    async fn get(&self, path: &str, headers: &str) -> String {
        let mut stream = TcpStream::connect(self.page).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Waits until the metrics contain the text, and returns them.
    async fn exports(&self, text: &str) -> String {
        let get = async || {
            let response = self.get("/metrics", "").await;
            response.split_once("\r\n\r\n").unwrap().1.to_owned()
        };
        until(text, get).await
    }
}

/// Returns the index of the node that leads.
async fn leader(nodes: &[Process]) -> usize {
    for (index, node) in nodes.iter().enumerate().cycle().take(300) {
        if node
            .exports("blixard_raft_has_leader 1")
            .await
            .contains("blixard_raft_is_leader 1")
        {
            return index;
        }
    }
    panic!("no node leads");
}

async fn until(wanted: &str, read: impl AsyncFn() -> String) -> String {
    let begun = Instant::now();
    loop {
        let text = read().await;
        if text.contains(wanted) {
            return text;
        }
        assert!(
            begun.elapsed() < PATIENCE,
            "{wanted:?} is missing in:\n{text}"
        );
        sleep(Duration::from_millis(100)).await;
    }
}

const BLIXARD: &str = env!("CARGO_BIN_EXE_blixard");
const QEMU: &str = "qemu-system-x86_64";
const PATIENCE: Duration = Duration::from_secs(60);
