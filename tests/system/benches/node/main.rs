//! Measures a cluster of three whole nodes: what an idle node uses, a backup and the replacement of a member while clients write, the time
//! until a killed node is ready, and the daily tasks of an operator.
//!
//! Run `cargo bench -p blixard-system-tests --bench node` (`just bench node`). `-- --mib 100` sets the size of the replicated data, which is 1 GiB by
//! default, and `-- --only backup` runs one part. `-- --archives FOLDER` writes backups to another disk than that of the nodes.

#![allow(clippy::unwrap_used, reason = "benchmarks say where they fail")]

mod operate;

use std::{env, fs, num::NonZeroU32, path::Path, sync::Arc, time::Duration};

use blixard_bench::{Options, Outcome};
use blixard_harness::folder::Folder;
use blixard_node::{
    admin::{
        init,
        status::{self, Admin},
    },
    backup::{self, Nodes},
};
use blixard_node::{
    layout::Layout,
    replica::api::{Node as _, NodeClient},
};
use blixard_raft_cluster::{
    client::Client,
    load::{Load, Measured},
    process::Processes,
};
use blixard_rpc::CallOptions;
use blixard_services::cluster::{ClusterAdmin as _, ClusterAdminClient};
use tokio::time::{Instant, sleep};

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Outcome<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let parts = [
        "idle",
        "backup",
        "replace",
        "restart",
        "transport",
        "list",
        "operate",
    ];
    let options = Options::parse(&args, &parts, &["--mib N", "--archives FOLDER"])?;
    if options.has("--list") {
        return Ok(());
    }
    let mib: usize = options.value("--mib")?.unwrap_or(1024);
    let wanted = |part: &str| options.wants(part);

    let mut cluster = Cluster::start().await;
    if wanted("idle") {
        cluster.idle().await;
    }
    if ["backup", "replace", "restart"].into_iter().any(wanted) {
        cluster.fill(mib).await;
    }
    if wanted("backup") {
        let archives = options.value("--archives")?;
        let archives = archives.unwrap_or_else(|| cluster.folder.path().to_owned());
        cluster.back_up(mib, &archives).await;
    }
    if wanted("replace") {
        cluster.replace(mib).await;
    }
    if wanted("restart") {
        cluster.restart(mib).await;
    }
    if wanted("transport") {
        cluster.move_transports().await;
    }
    if wanted("list") {
        let mut cluster = Cluster::start().await;
        for count in [200, 2000] {
            cluster.list_with_dead_host(count).await;
        }
    }
    if wanted("operate") {
        let machines = cluster.create_machines(200).await;
        cluster.roll(&machines).await;
    }
    Ok(())
}

struct Cluster {
    folder: Folder,
    layout: Layout,
    processes: Processes,
    admin: Admin,
}

impl Cluster {
    async fn start() -> Self {
        let folder = Folder::new("bench-node");
        init::init(folder.path(), 3).unwrap();
        let layout = Layout::open(folder.path()).unwrap();
        let mut processes = Processes::new(vec![env!("CARGO_BIN_EXE_whole_node").to_owned()]);
        for member in &layout.members {
            processes.start(&layout, member.id).await.unwrap();
        }
        status::begin(folder.path()).await.unwrap();
        let admin = Admin::of(folder.path()).await.unwrap();
        Self {
            folder,
            layout,
            processes,
            admin,
        }
    }

    /// Creates a client of the data. It polls the nodes, so idle nodes have none.
    fn client(&self) -> Arc<Client> {
        let nodes = self.admin.channels.iter();
        let nodes = nodes.map(|(id, channel)| (*id, NodeClient::new(channel.clone())));
        Arc::new(Client::of(nodes.collect()))
    }

    /// Prints the processor time and the memory of nodes without calls.
    async fn idle(&self) {
        sleep(SETTLE).await;
        let before: Vec<_> = self
            .pids()
            .into_iter()
            .map(|pid| (pid, ticks(pid)))
            .collect();
        sleep(IDLE).await;
        for (pid, before) in before {
            let percent = (ticks(pid) - before) as f64 / IDLE.as_secs_f64();
            println!(
                "idle node: {percent:.2} % of one core, {} MiB",
                resident_mib(pid)
            );
        }
    }

    /// Writes the replicated data.
    async fn fill(&self, mib: usize) {
        let client = self.client();
        client.put("first", "write").await;
        let began = Instant::now();
        let value = "x".repeat(1 << 20);
        for number in 0..mib {
            client.put(&format!("large/{number}"), &value).await;
        }
        println!("written: {mib} MiB in {:.1?}", began.elapsed());
    }

    async fn back_up(&self, mib: usize, archives: &Path) {
        let archive = archives.join("quiet.tar");
        let began = Instant::now();
        let done = backup::create(
            self.folder.path(),
            &archive,
            &Nodes::All,
            NonZeroU32::MAX,
            false,
        )
        .await;
        done.unwrap();
        let quiet = mib as f64 / began.elapsed().as_secs_f64();
        println!("backup without writes and without a limit: {quiet:.0} MiB/s");
        fs::remove_file(archive).unwrap();

        let load = Load::start(&self.client(), WRITERS, VALUE_BYTES);
        let alone = async || measured(&load, async || sleep(ALONE).await).await.rate();
        let mut before = alone().await;
        for _ in 0..BACKUPS {
            let archive = archives.join("backup.tar");
            let began = Instant::now();
            let with = measured(&load, async || {
                backup::create(
                    self.folder.path(),
                    &archive,
                    &Nodes::All,
                    backup::DEFAULT_RATE,
                    false,
                )
                .await
                .unwrap();
            })
            .await;
            let took = began.elapsed();
            fs::remove_file(archive).unwrap();
            // The writes become slower as their number grows, so the comparison uses the periods on both sides.
            let after = alone().await;
            let without = f64::midpoint(before, after);
            before = after;
            println!(
                "backup: {:.0} MiB/s; writes at {:.2}x ({:.0}/s without, {:.0}/s during the backup)",
                mib as f64 / took.as_secs_f64(),
                with.rate() / without,
                without,
                with.rate()
            );
        }
        load.stop().await;
    }

    async fn replace(&mut self, mib: usize) {
        let cluster = self.admin.cluster().await.unwrap();
        let leader = cluster.list().await.unwrap().leader.unwrap();
        let lost = leader % 3 + 1;
        let load = Load::start(&self.client(), WRITERS, VALUE_BYTES);
        let alone = measured(&load, async || sleep(ALONE).await).await;
        self.processes.kill(lost).await.unwrap();
        fs::remove_dir_all(self.folder.path().join(format!("{lost}/data"))).unwrap();
        self.processes.start(&self.layout, lost).await.unwrap();
        let leader = ClusterAdminClient::new(self.admin.channels[&leader].clone());
        let leader = leader.with(CallOptions::new().deadline(Duration::from_secs(300)));
        let began = Instant::now();
        let with = measured(&load, async || {
            while let Err(status) = leader.replace(lost).await {
                println!("  repeated: {status}");
                sleep(Duration::from_millis(500)).await;
            }
        })
        .await;
        let took = began.elapsed();
        load.stop().await;
        println!(
            "replaced a member with {mib} MiB in {took:.1?}; p99 of writes at {:.1}x ({:.1?} before, {:.1?} meanwhile)",
            with.p99.as_secs_f64() / alone.p99.as_secs_f64(),
            alone.p99,
            with.p99
        );
    }

    async fn restart(&mut self, mib: usize) {
        let client = self.client();
        for member in self.layout.members.clone() {
            self.processes.kill(member.id).await.unwrap();
            let began = Instant::now();
            self.processes.start(&self.layout, member.id).await.unwrap();
            let ready = began.elapsed();
            let node = client.node(member.id).unwrap();
            while node.local("first".to_owned()).await.is_err() {
                sleep(Duration::from_millis(5)).await;
            }
            println!(
                "killed node with {mib} MiB: ready after {ready:.2?}, answers after {:.2?}",
                began.elapsed()
            );
        }
    }

    /// Returns the process ids of the nodes.
    fn pids(&self) -> Vec<u32> {
        let folder = self.folder.path().to_str().unwrap();
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let pids = processes.filter_map(|it| it.file_name().to_str()?.parse().ok());
        pids.filter(|pid: &u32| {
            let words = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            words.contains("whole_node") && words.contains(folder)
        })
        .collect()
    }
}

/// Returns the measurements of the writes while `work` runs.
async fn measured(load: &Load, work: impl AsyncFnOnce()) -> Measured {
    let from = load.book().now();
    work().await;
    load.book().measured(from, load.book().now())
}

/// Returns the processor time of a process, in hundredths of a second.
fn ticks(pid: u32) -> u64 {
    let stat = fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat")).unwrap();
    // The name of the program is in parentheses, and can contain spaces.
    let fields: Vec<&str> = stat
        .rsplit(')')
        .next()
        .unwrap()
        .split_whitespace()
        .collect();
    fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
}

fn resident_mib(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.unwrap()
        .trim()
        .trim_end_matches(" kB")
        .parse::<u64>()
        .unwrap()
        >> 10
}

/// Number of backups under load, whose results vary.
const BACKUPS: usize = 5;
const WRITERS: usize = 64;
const VALUE_BYTES: usize = 100;
/// Duration of the measurement without a backup or a replacement.
const ALONE: Duration = Duration::from_secs(10);
const SETTLE: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(60);
