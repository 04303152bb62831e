//! Whole nodes, each in its own process with all services: a cluster that moves from gRPC to iroh under load, the
//! metrics of a node, and nodes with a single transport.

mod alone;
mod full;
mod joined;
mod majority;
mod monitored;
mod moved;
mod outbound;
mod recovered;
mod refused;
mod restored;
mod revoked;
mod started;
mod stored;
mod tokens;
mod upgraded;

use std::{env, fs, path::PathBuf, sync::Arc, time::Duration};

use blixard_harness::{folder::Folder, tools::root};
use blixard_node::admin::{
    init,
    status::{self, Admin},
};
use blixard_node::{layout::Layout, replica::api::NodeClient};
use blixard_raft_cluster::{client::Client, process::Processes, show::elected};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// A running cluster that starts with gRPC for all services.
struct Cluster {
    layout: Layout,
    processes: Processes,
    admin: Admin,
    client: Arc<Client>,
    folder: Folder,
}

impl Cluster {
    async fn start(name: &str, nodes: u64) -> Self {
        Self::start_as(name, nodes, |file| file).await
    }

    /// Starts a cluster whose configuration files differ from those that `init` writes.
    async fn start_as(name: &str, nodes: u64, change: impl Fn(String) -> String) -> Self {
        let folder = Folder::new(name);
        init::init(folder.path(), nodes).unwrap();
        for id in 1..=nodes {
            let file = folder.path().join(format!("node-{id}.toml"));
            let text = fs::read_to_string(&file).unwrap();
            fs::write(file, change(text)).unwrap();
        }
        Self::form(folder, current_node()).await
    }

    /// Starts the nodes in a folder with this command, and forms a cluster from them.
    async fn form(folder: Folder, command: Vec<String>) -> Self {
        let guest = root().join("services/guest/nano.elf");
        fs::copy(guest, folder.path().join("images/nano.elf")).unwrap();
        let processes = start_nodes(&folder, command).await;
        status::begin(folder.path()).await.unwrap();
        Self::connect(folder, processes).await
    }

    /// Waits until the running nodes have a leader.
    async fn connect(folder: Folder, processes: Processes) -> Self {
        let layout = Layout::open(folder.path()).unwrap();
        let admin = Admin::of(folder.path()).await.unwrap();
        let nodes = admin.channels.iter();
        let nodes = nodes.map(|(id, channel)| (*id, NodeClient::new(channel.clone())));
        let client = Arc::new(Client::of(nodes.collect()));
        elected(&client, None).await.unwrap();
        Self {
            layout,
            processes,
            admin,
            client,
            folder,
        }
    }

    fn file(&self, id: u64) -> PathBuf {
        self.folder.path().join(format!("node-{id}.toml"))
    }

    /// Changes the configuration file of a node. The node reads the file only on [`reload`](Self::reload).
    fn write(&self, id: u64, change: impl FnOnce(String) -> String) {
        let file = self.file(id);
        let before = fs::read_to_string(&file).unwrap();
        let after = change(before.clone());
        assert_ne!(before, after, "nothing was changed");
        fs::write(file, after).unwrap();
    }

    /// Returns the HTTP response of a node.
    async fn get(&self, id: u64, path: &str) -> String {
        let text = fs::read_to_string(self.file(id)).unwrap();
        let address = text.split("metrics = \"").nth(1).unwrap();
        get(address.split('"').next().unwrap(), path).await
    }

    /// Returns the metrics of a node.
    async fn metrics(&self, id: u64) -> String {
        self.get(id, "/metrics").await
    }

    /// Returns the value of one series, or 0 if it does not exist.
    async fn count(&self, id: u64, series: &str) -> u64 {
        let text = self.metrics(id).await;
        let line = text.lines().find_map(|line| line.strip_prefix(series));
        line.map_or(0, |value| value.trim().parse().unwrap())
    }

    /// Makes a node read its file again, and waits for this outcome.
    async fn reload(&self, id: u64, outcome: &str) {
        let series = format!("blixard_node_reloads_total{{outcome=\"{outcome}\"}}");
        let before = self.count(id, &series).await;
        self.processes.hang_up(id).await.unwrap();
        let read = async {
            while self.count(id, &series).await == before {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        patiently(read).await;
    }
}

/// Starts all nodes in a folder with this command.
async fn start_nodes(folder: &Folder, command: Vec<String>) -> Processes {
    let layout = Layout::open(folder.path()).unwrap();
    let mut processes = Processes::new(command);
    for member in &layout.members {
        processes.start(&layout, member.id).await.unwrap();
    }
    processes
}

/// Returns the command of a current node. `Processes` appends the folder and the id.
fn current_node() -> Vec<String> {
    vec![env!("CARGO_BIN_EXE_whole_node").to_owned()]
}

/// Returns the same command for a released node. `BLIXARD_RELEASED` is the path of its program `blixard`.
fn released_node() -> Vec<String> {
    let program = env::var("BLIXARD_RELEASED").expect("`just check upgrade` names a released node");
    let run = "exec \"$0\" node run \"$1/node-$2.toml\"";
    ["sh", "-c", run, &program].map(str::to_owned).to_vec()
}

/// Returns an HTTP response.
async fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

async fn patiently<T>(work: impl Future<Output = T>) -> T {
    let patience = Duration::from_secs(60);
    tokio::time::timeout(patience, work).await.unwrap()
}
