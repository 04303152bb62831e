//! A cluster of three processes that store their files on disk, and the faults that real clusters meet: leaders and
//! followers that are killed, or suspended and resumed, networks that are partitioned in every way or block UDP, lost and
//! damaged files, full disks, clocks that jump, and mixed versions. A seed determines the faults, and the test prints the
//! seed.
//!
//! After every run, no acknowledged write is lost, the history of some keys is linearizable, and the cluster accepts
//! writes. A run fails if a planned fault did not happen.
//!
//! Short rounds run with all tests. `just check raft 200` runs 200 rounds, each with a random selection of all faults.
//! `BLIXARD_SEED=.. just check raft 1` repeats one of them. `RAFT_FAULTS=Damaged just check raft` injects only the faults whose names
//! begin with this word. Network faults and full disks need Linux namespaces. Where namespaces are not permitted, these
//! tests report that they were skipped. One round in four uses whole nodes that have joined with
//! tokens.

mod data;
mod fault;
mod folders;
mod grown;
mod history;
mod linearizable;
mod space;
mod stored;

use std::{
    env, io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use blixard_harness::{folder::Folder, seed::Seed};
use blixard_node::admin::status::Admin;
use blixard_node::{
    layout::Layout,
    replica::api::{Node, NodeStatus},
};
use blixard_raft_cluster::{
    client::Client,
    load::Load,
    process::Processes,
    show::{applied, check, elected},
};
use fault::{Disk, Fault};
use history::History;
use space::{SBIN, Space};
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost() {
    let mut cluster = Cluster::start(None).await;
    round(&mut cluster, &Fault::OF_PROCESSES, &mut Seed::of_this_run()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_with_bad_files_and_clocks() {
    let mut cluster = Cluster::start(None).await;
    round(&mut cluster, &Fault::OF_MACHINES, &mut Seed::of_this_run()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_in_a_grown_cluster() {
    let mut cluster = Cluster::grow().await;
    round(&mut cluster, &Fault::OF_GROWN, &mut Seed::of_this_run()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a released node; `just check upgrade` builds one"]
async fn no_acknowledged_write_is_lost_with_a_released_node() {
    let mut cluster = Cluster::start(None).await;
    round(
        &mut cluster,
        &[Fault::Released; 3],
        &mut Seed::of_this_run(),
    )
    .await;
}

#[test]
fn no_acknowledged_write_is_lost_in_a_bad_network() {
    in_space(async |space| {
        let mut cluster = Cluster::start(Some(space)).await;
        round(&mut cluster, &Fault::OF_NETWORKS, &mut Seed::of_this_run()).await;
    });
}

#[test]
fn a_forgotten_vote_gives_no_majority_to_a_former_leader() {
    in_space(async |space| {
        let (mut cluster, mut seed) = (Cluster::start(Some(space)).await, Seed::of_this_run());
        cluster.caught_up().await;
        let injected = cluster.inject(Fault::ForgottenVote, &mut seed);
        timeout(PATIENCE, injected).await.unwrap();
    });
}

#[test]
#[ignore = "runs for minutes; use `just check raft`"]
fn random_faults_lose_no_acknowledged_write() {
    in_space(async |space| {
        let mut seeds = Seed::of_this_run();
        let rounds = env::var("RAFT_ROUNDS").map_or(1, |it| it.parse().unwrap());
        let all = [
            &Fault::OF_PROCESSES[..],
            &Fault::OF_NETWORKS,
            &Fault::OF_MACHINES,
            &Fault::OF_FILES,
            &[Fault::ForgottenVote, Fault::Released],
        ];
        let of_grown = [&Fault::OF_PROCESSES[..], &Fault::OF_GROWN, &Fault::OF_FILES];
        let names = env::var("RAFT_FAULTS").unwrap_or_default();
        let [all, of_grown] = [all.concat(), of_grown.concat()].map(|mut faults| {
            faults.retain(|fault| format!("{fault:?}").starts_with(&names) && fault.is_possible());
            faults
        });
        for number in 1..=rounds {
            // A single round uses the seed directly, so that a round of a long run can be repeated alone.
            let mut seed = if rounds == 1 {
                seeds.clone()
            } else {
                seeds.branch()
            };
            println!("round {number} of {rounds}: {seed:?}");
            let is_grown = all.is_empty() || !of_grown.is_empty() && seed.below(4) == 0;
            let all = if is_grown { &of_grown } else { &all };
            let faults: Vec<Fault> = (0..FAULTS)
                .map(|_| all[seed.below(all.len() as u64) as usize])
                .collect();
            let mut cluster = if is_grown {
                Cluster::grow().await
            } else {
                Cluster::start(Some(space)).await
            };
            cluster.is_random = true;
            round(&mut cluster, &faults, &mut seed).await;
            // The next cluster has the same addresses.
            cluster.kill_all(&[1, 2, 3]).await;
        }
    });
}

/// Runs a test in a network of its own, or reports that the test is skipped.
fn in_space(run: impl AsyncFnOnce(&Space)) {
    if !space::enter() {
        return;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime.unwrap().block_on(run(&Space::new(3)));
}

/// Injects these faults in a random order while clients write and read, and then checks all data.
async fn round(cluster: &mut Cluster<'_>, faults: &[Fault], seed: &mut Seed) {
    let mut plan = faults.to_vec();
    plan.retain(|fault| fault.is_possible());
    for left in (1..plan.len()).rev() {
        plan.swap(left, seed.below(left as u64 + 1) as usize);
    }
    println!("  {plan:?}");
    let load = Load::start(&cluster.client, 4, 100);
    let history = History::record(&cluster.client, 4, seed);
    if plan.contains(&Fault::OldFolder) {
        cluster.copy_folder(seed).await;
    }
    for (number, fault) in plan.iter().enumerate() {
        let (began, before) = (Instant::now(), load.book().count());
        let injected = timeout(PATIENCE, cluster.inject(*fault, seed)).await;
        injected.unwrap_or_else(|_| panic!("{fault:?} is not over after {PATIENCE:?}"));
        // The cluster still works: it acknowledges a write that was sent after the fault.
        cluster.client.put(&format!("after/{number}"), "yes").await;
        println!(
            "  {fault:?}: {} writes in {:.1?}",
            load.book().count() - before,
            began.elapsed()
        );
    }

    let book = load.stop().await;
    let written = check(&cluster.client, &cluster.layout, &book)
        .await
        .unwrap();
    let (seen, unclear) = history.finish().await;
    println!("  {written} writes, none lost; {seen} operations in order, {unclear} unclear");
    assert!(
        written > 50 && seen > 50,
        "too few operations to draw a conclusion"
    );
}

struct Cluster<'a> {
    layout: Layout,
    processes: Processes,
    client: Arc<Client>,
    /// The namespaces of the nodes, if the nodes are not on loopback.
    space: Option<&'a Space>,
    /// The disks of the nodes, if they have disks of their own.
    disks: Vec<Disk>,
    /// Node whose data folder was copied when the round began.
    copied: Option<u64>,
    /// Whether the round is one of many, in which some faults last longer.
    is_random: bool,
    /// The administrator, if the cluster consists of whole nodes that have joined with tokens.
    admin: Option<Admin>,
    _folder: Folder,
}

impl<'a> Cluster<'a> {
    async fn start(space: Option<&'a Space>) -> Self {
        let cluster = Self::start_nodes(space).await;
        cluster.form().await;
        cluster
    }

    /// Makes the nodes a cluster.
    async fn form(&self) {
        let client = &self.client;
        let first = client.node(1).unwrap();
        // On a busy machine, the first call can time out although it takes effect.
        while first.begin(vec![1, 2, 3]).await.is_err() && client.leader().await.is_none() {}
        elected(client, None).await.unwrap();
    }

    async fn start_nodes(space: Option<&'a Space>) -> Self {
        let folder = Folder::new("cluster");
        let disks = (1..=3).filter(|_| space.is_some());
        let disks = disks.map(|id: u64| Disk::mount(folder.path().join(id.to_string())));
        let disks = disks.collect();
        let layout = match space {
            Some(space) => Layout::create_at(folder.path(), &space.addresses()),
            None => Layout::create(folder.path(), 3),
        };
        let layout = layout.unwrap();
        let mut processes = Processes::new(command(space, "", PROGRAM));
        for member in &layout.members {
            processes.start(&layout, member.id).await.unwrap();
        }
        let client = Arc::new(Client::new(&layout).await.unwrap());
        Self {
            layout,
            processes,
            client,
            space,
            disks,
            copied: None,
            is_random: false,
            admin: None,
            _folder: folder,
        }
    }

    fn program(&self) -> &'static str {
        self.admin.as_ref().map_or(PROGRAM, |_| grown::PROGRAM)
    }

    /// Returns the folder with the files of a node's engine.
    fn data(&self, node: u64) -> PathBuf {
        let own = self.layout.own(node);
        if self.admin.is_some() {
            own.join("data/raft")
        } else {
            own
        }
    }

    /// Starts a node with another program, after running `before` in the shell. The folder and the node's number are `$1` and `$2`.
    async fn start_with(&mut self, node: u64, before: &str, program: &str) -> io::Result<()> {
        self.processes
            .set_command(command(self.space, before, program));
        let started = self.processes.start(&self.layout, node).await;
        self.processes
            .set_command(command(self.space, "", self.program()));
        started
    }

    /// Starts a node that may refuse its data folder.
    ///
    /// # Errors
    /// Returns the message of the node if it refuses.
    ///
    /// # Panics
    /// Panics if the node has changed a file although it refuses the folder.
    async fn try_start(&mut self, node: u64) -> Result<(), String> {
        let own = self.data(node);
        let files = data::read(&own);
        let started = self
            .start_with(node, "exec 2>\"$1/refusal\";", self.program())
            .await;
        if started.is_ok() {
            return Ok(());
        }
        assert!(data::read(&own) == files, "node {node} has changed a file");
        Err(std::fs::read_to_string(self.layout.folder().join("refusal")).unwrap())
    }

    /// Waits until all nodes have applied what the leader has committed now.
    async fn caught_up(&self) {
        let leader = elected(&self.client, None).await.unwrap();
        let end = self.status(leader).await.committed;
        for member in &self.layout.members {
            applied(&self.client, member.id, end).await.unwrap();
        }
    }

    /// Returns the status of a node, and repeats the call until the node answers.
    async fn status(&self, node: u64) -> NodeStatus {
        loop {
            if let Ok(status) = self.client.node(node).unwrap().status().await {
                return status;
            }
        }
    }
}

/// Returns the command that runs a node, in its namespace if there is one. The folder and the node's number are appended.
fn command(space: Option<&Space>, before: &str, program: &str) -> Vec<String> {
    let enter = if space.is_some() {
        "ip netns exec \"node$2\""
    } else {
        ""
    };
    let script = format!("PATH=$PATH:{SBIN}; {before} exec {enter} {program} \"$@\"");
    ["sh", "-c", &script, "sh"].map(str::to_owned).to_vec()
}

/// The program of the nodes.
const PROGRAM: &str = env!("CARGO_BIN_EXE_raft_node");
/// Maximum duration of a fault. On an idle machine, a fault takes seconds.
const PATIENCE: Duration = Duration::from_secs(240);
/// Number of faults in a random round.
const FAULTS: usize = 4;
