//! Daily tasks: lists of machines, rolling restarts and shutdowns. They need QEMU.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use blixard_harness::tools::root;
use blixard_node::{
    admin::transport,
    store::kv::{Kv as _, KvClient},
};
use blixard_raft_cluster::show::{applied, elected};
use blixard_rpc::{Context, runner::Transport};
use blixard_services::vm::{Change, VmState, Vms as _, VmsClient};
use blixard_system_tests::nano;
use tokio::{
    process::Command,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::Cluster;

impl Cluster {
    /// Creates machines, and returns the client of each machine's node with its name.
    pub(crate) async fn create_machines(&self, count: usize) -> Vec<(VmsClient, String)> {
        let guest = self.folder.path().join("images/nano.elf");
        fs::copy(root().join("services/guest/nano.elf"), guest).unwrap();
        let mut machines = Vec::new();
        for (number, channel) in (0..count).zip(self.admin.channels.values().cycle()) {
            let (vms, name) = (VmsClient::new(channel.clone()), format!("m{number}"));
            vms.create(name.clone(), nano(), Change::default())
                .await
                .unwrap();
            machines.push((vms, name));
        }
        machines
    }

    /// Measures the whole process of `blixard vm ls`.
    pub(crate) async fn list(&self, count: usize, hosts: &str) {
        let program = Path::new(env!("CARGO_BIN_EXE_whole_node")).with_file_name("blixard");
        if !program.exists() {
            return println!(
                "vm ls skipped: run `cargo build --release -p blixard --features node`"
            );
        }
        let mut times = Vec::new();
        for _ in 0..11 {
            let mut command = Command::new(&program);
            command
                .args(["vm", "ls", "--cluster"])
                .arg(self.folder.path());
            let began = Instant::now();
            let output = command.output().await.unwrap();
            times.push(began.elapsed());
            assert_eq!(
                String::from_utf8_lossy(&output.stdout).lines().count(),
                count + 1,
                "{output:?}"
            );
        }
        times.sort();
        println!(
            "vm ls with {count} machines, {hosts}: median {:.0?}, at most {:.0?}",
            times[5], times[10]
        );
    }

    /// Compares `blixard vm ls` with all hosts, and with one that is silent.
    pub(crate) async fn list_with_dead_host(&mut self, count: usize) {
        self.create_machines(count).await;
        sleep(crate::SETTLE).await;
        self.list(count, "all hosts").await;
        self.processes.stop(3).await.unwrap();
        sleep(crate::SETTLE).await;
        self.list(count, "one dead host").await;
        self.processes.kill(3).await.unwrap();
        self.processes.start(&self.layout, 3).await.unwrap();
        sleep(crate::SETTLE).await;
    }

    /// Moves the cluster to iroh and back while clients write.
    pub(crate) async fn move_transports(&self) {
        for to in [Transport::Iroh, Transport::Grpc] {
            let (mut writers, is_done) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
            for (key, channel) in (0..crate::WRITERS).zip(self.admin.channels.values().cycle()) {
                writers.spawn(write(
                    vec![KvClient::new(channel.clone())],
                    key,
                    Arc::clone(&is_done),
                ));
            }
            let wanted = transport::new_move(to, &[], Duration::from_secs(2)).unwrap();
            transport::run(&self.admin, &wanted, false, |line| println!("  {line}"))
                .await
                .unwrap();
            // Raft leaves its fallback only now.
            sleep(Duration::from_secs(2)).await;
            is_done.store(true, Ordering::Relaxed);
            println!(
                "move to {}: {}",
                to.name(),
                summary(&writers.join_all().await)
            );
        }
    }

    /// Restarts one node after the other while machines run and clients write.
    pub(crate) async fn roll(&mut self, machines: &[(VmsClient, String)]) {
        let machines = &machines[..RUNNING];
        for (vms, name) in machines {
            vms.start(name.clone(), Change::default()).await.unwrap();
        }
        let before = processes(machines).await;
        let (mut writers, is_done) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
        for first in 0..WRITERS {
            let nodes = self.admin.channels.values().cloned().map(KvClient::new);
            writers.spawn(write(nodes.collect(), first, Arc::clone(&is_done)));
        }
        let (client, mut slowest_stop) = (self.client(), Duration::ZERO);
        for id in [1, 2, 3].repeat(ROUNDS) {
            let began = Instant::now();
            self.processes.terminate(id).await.unwrap();
            slowest_stop = slowest_stop.max(began.elapsed());
            self.processes.start(&self.layout, id).await.unwrap();
            let leader = client.node(elected(&client, None).await.unwrap()).unwrap();
            let committed = blixard_node::replica::api::Node::status(&leader)
                .await
                .unwrap()
                .committed;
            applied(&client, id, committed).await.unwrap();
            sleep(Duration::from_secs(2)).await;
        }
        is_done.store(true, Ordering::Relaxed);
        let written = writers.join_all().await;
        let after = processes(machines).await;
        println!(
            "{ROUNDS} rolling restarts: {} of {RUNNING} machines restarted; {}; slowest SIGTERM {slowest_stop:.2?}",
            before.iter().zip(&after).filter(|(a, b)| a != b).count(),
            summary(&written)
        );
        for (vms, name) in machines {
            vms.stop(name.clone(), Some(Duration::ZERO), Change::default())
                .await
                .unwrap();
        }
        // The nodes need a moment to end the processes.
        sleep(Duration::from_secs(1)).await;

        let leader = elected(&client, None).await.unwrap();
        for id in (1..=3).filter(|id| *id != leader) {
            self.processes.stop(id).await.unwrap();
        }
        let began = Instant::now();
        self.processes.terminate(leader).await.unwrap();
        println!(
            "SIGTERM of a leader whose peers are frozen: {:.2?}",
            began.elapsed()
        );
    }
}

/// Waits until the machines run, and returns their process ids.
async fn processes(machines: &[(VmsClient, String)]) -> Vec<u32> {
    let mut pids = Vec::new();
    for (vms, name) in machines {
        pids.push(loop {
            match vms.get(name.clone()).await {
                Ok(it) if it.vm.state == VmState::Running => break it.vm.process.unwrap().pid,
                _ => sleep(Duration::from_millis(50)).await,
            }
        });
    }
    pids
}

#[derive(Default)]
struct Written {
    /// Times of the acknowledgements.
    done: Vec<Instant>,
    failed: usize,
    longest: Duration,
}

fn summary(written: &[Written]) -> String {
    let mut done: Vec<_> = written.iter().flat_map(|it| &it.done).collect();
    done.sort();
    format!(
        "{} writes failed, {} succeeded; longest gap {:.2?}; slowest write {:.2?}",
        written.iter().map(|it| it.failed).sum::<usize>(),
        done.len(),
        done.windows(2).map(|it| *it[1] - *it[0]).max().unwrap(),
        written.iter().map(|it| it.longest).max().unwrap()
    )
}

/// Writes without a pause. A write goes to the next node only if the previous node has not accepted it.
async fn write(nodes: Vec<KvClient>, first: usize, is_done: Arc<AtomicBool>) -> Written {
    let mut written = Written::default();
    while !is_done.load(Ordering::Relaxed) {
        let (began, cx) = (
            Instant::now(),
            Context::with_deadline(Duration::from_secs(10)),
        );
        let mut result = Ok(());
        for node in nodes.iter().cycle().skip(first).take(nodes.len()) {
            result = node.put(&cx, first.to_string(), String::new()).await;
            if !result.as_ref().is_err_and(|it| !it.was_accepted()) {
                break;
            }
        }
        written.longest = written.longest.max(began.elapsed());
        match result {
            Ok(()) => written.done.push(Instant::now()),
            Err(status) => {
                println!("  failed: {status}");
                written.failed += 1;
            }
        }
    }
    written
}

const RUNNING: usize = 12;
const WRITERS: usize = 6;
const ROUNDS: usize = 3;
