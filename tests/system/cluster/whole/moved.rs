//! A running cluster moves from gRPC to iroh under load, in the order of the plan: health and status, then the
//! machines, then Raft.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use blixard_harness::tools::installed;
use blixard_raft_cluster::{load::Load, show::check};
use blixard_rpc::{CallOptions, Channel, Code};
use blixard_services::{
    image::{ImageFormat, ImageState, Images, ImagesClient, Provider},
    node::{NodeHealth, NodeHealthClient},
    status::{NodeStatus, NodeStatusClient},
    vm::{Change, Disk, DiskFormat, MigrationMode, VmSpec, VmState, Vms, VmsClient},
};
use blixard_system_tests::nano;
use tokio::task::JoinSet;

use super::{Cluster, patiently};

const HEALTH: &str = "blixard.node.v1.NodeHealthService";
const STATUS: &str = "blixard.status.v1.StatusService";
const VM: &str = "blixard.vm.v1.VmService";
const RAFT: &str = "blixard.raft.v1.RaftService";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_moves_from_grpc_to_iroh_without_loss() {
    if !installed("qemu-system-x86_64") {
        return;
    }
    let cluster = Cluster::start("moved", 3).await;
    let writes = Load::start(&cluster.client, 4, 100);
    let calls = Calls::start(&cluster);
    for service in [HEALTH, STATUS, VM] {
        cluster.carried(service, "grpc").await;
    }
    cluster.members_speak_over("grpc").await;

    // Each step is applied to one node after the other, as an operator would do.
    for (services, raft) in [
        (&[HEALTH, STATUS][..], "grpc"),
        (&[HEALTH, STATUS, VM], "grpc"),
        (&[HEALTH, STATUS, VM, RAFT], "dual"),
    ] {
        for carry in ["both", "iroh"] {
            for member in &cluster.layout.members {
                cluster.move_over(member.id, services, carry, raft).await;
            }
        }
        // Raft calls are long-lived streams, so that their number does not increase.
        for service in services.iter().filter(|it| **it != RAFT) {
            cluster.carried(service, "iroh").await;
            cluster.check_only_iroh(service).await;
        }
    }
    cluster.members_speak_over("iroh").await;
    for member in &cluster.layout.members {
        cluster
            .move_over(member.id, &[HEALTH, STATUS, VM, RAFT], "iroh", "iroh")
            .await;
    }
    let written = writes.book().count();
    let goes_on = async {
        while writes.book().count() < written + 50 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    patiently(goes_on).await;

    let (calls, lives) = calls.stop().await;
    println!("{calls} calls and {lives} life cycles of machines, without a failure");
    assert!(
        calls > 100 && lives > 2,
        "too few calls to draw a conclusion"
    );
    let book = writes.stop().await;
    let written = check(&cluster.client, &cluster.layout, &book)
        .await
        .unwrap();
    println!("{written} writes, none lost");
    assert!(written > 100, "too few writes to draw a conclusion");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_moves_over_grpc_and_back_over_iroh() {
    if !installed("qemu-system-x86_64") {
        return;
    }
    let cluster = Cluster::start("travels", 2).await;
    let vms = |id| VmsClient::new(cluster.admin.channels[&id].clone()).with(patience());
    let web = || "web".to_owned();
    let (first, second) = (vms(1), vms(2));
    first
        .create(web(), nano(), Change::default())
        .await
        .unwrap();
    first.start(web(), Change::default()).await.unwrap();
    until(&first, VmState::Running).await;
    let process = |vm: blixard_services::vm::Vm| vm.process.unwrap().pid;
    let before = process(first.get(web()).await.unwrap().vm);
    for (from, to, there, over) in [
        (&first, "2", &second, "grpc"),
        (&second, "1", &first, "iroh"),
    ] {
        if over == "iroh" {
            for member in &cluster.layout.members {
                cluster.move_over(member.id, &[VM], "iroh", "grpc").await;
            }
        }
        let nowhere = from.migrate(web(), "7".into(), MigrationMode::Live, Change::default());
        let status = nowhere.await.unwrap_err();
        assert_eq!(status.code(), Code::NotFound, "{status}");
        let migrate = from.migrate(web(), to.into(), MigrationMode::Live, Change::default());
        migrate.await.unwrap();
        let gone = async {
            while !from.list(String::new()).await.unwrap().vms.is_empty() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        patiently(gone).await;
        until(there, VmState::Running).await;
        let receiver = to.parse().unwrap();
        assert!(cluster.count(receiver, &series(VM, over)).await > 0);
    }
    let after = process(first.get(web()).await.unwrap().vm);
    assert_ne!(before, after, "the process has not changed");
    first.delete(web(), true, Change::default()).await.unwrap();
}

/// A node fetches an image that another node shares. The test calls the nodes over gRPC, and the content moves over
/// iroh.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_fetches_an_image_from_another() {
    let cluster = Cluster::start("images", 2).await;
    let content: Vec<u8> = (0..1 << 20).map(|at: u32| (at >> 9) as u8).collect();
    super::fs::write(cluster.folder.path().join("images/disk.raw"), &content).unwrap();
    let images = |id| ImagesClient::new(cluster.admin.channels[&id].clone()).with(patience());
    let (origin, getter) = (images(1), images(2));
    // The readers of an image are transferred with it, although gRPC carries all other services.
    let members = cluster.layout.members.iter();
    let mut readers: Vec<String> = members.map(|it| it.key.to_string()).collect();
    readers.sort();
    let shared = origin.share(
        "base".into(),
        "disk.raw".into(),
        ImageFormat::Raw,
        readers.clone(),
    );
    let mut shared = shared.await.unwrap();
    while let Some(event) = patiently(shared.next()).await {
        event.unwrap();
    }
    let hash = origin.describe("base".into()).await.unwrap().image.hash;
    let member = &cluster.layout.members[0];
    let provider = Provider {
        key: member.key.to_string(),
        addresses: vec![member.iroh.to_string()],
        ..Provider::default()
    };
    let fetched = getter.get("base".into(), hash, ImageFormat::Raw, vec![provider]);
    let mut fetched = fetched.await.unwrap();
    while let Some(event) = patiently(fetched.next()).await {
        event.unwrap();
    }
    let image = getter.describe("base".into()).await.unwrap().image;
    assert_eq!((image.state, image.readers), (ImageState::Ready, readers));
    let fetched = "blixard_image_bytes{kind=\"fetched\"}";
    assert_eq!(cluster.count(2, fetched).await, content.len() as u64);
}

/// The disk of a machine is based on an image that the other node does not have. The migration fetches the image, and
/// transfers the overlay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_machine_moves_together_with_its_image() {
    if !installed("qemu-system-x86_64") {
        return;
    }
    let cluster = Cluster::start("rests", 2).await;
    let content: Vec<u8> = (0..1 << 20).map(|at: u32| (at >> 9) as u8).collect();
    super::fs::write(cluster.folder.path().join("images/disk.raw"), &content).unwrap();
    let images = |id| ImagesClient::new(cluster.admin.channels[&id].clone()).with(patience());
    let (origin, getter) = (images(1), images(2));
    let shared = origin.share("base".into(), "disk.raw".into(), ImageFormat::Raw, vec![]);
    let mut shared = shared.await.unwrap();
    while let Some(event) = patiently(shared.next()).await {
        event.unwrap();
    }
    let hash = origin.describe("base".into()).await.unwrap().image.hash;
    let disk = Disk {
        base: hash,
        format: DiskFormat::Raw,
        ..Disk::default()
    };
    let spec = VmSpec {
        disks: vec![disk],
        ..nano()
    };
    let vms = |id| VmsClient::new(cluster.admin.channels[&id].clone()).with(patience());
    let (first, second) = (vms(1), vms(2));
    let web = || "web".to_owned();
    first.create(web(), spec, Change::default()).await.unwrap();
    first.start(web(), Change::default()).await.unwrap();
    until(&first, VmState::Running).await;
    let stop = Some(Duration::ZERO);
    first.stop(web(), stop, Change::default()).await.unwrap();
    until(&first, VmState::Stopped).await;
    let migrate = first.migrate(web(), "2".into(), MigrationMode::Cold, Change::default());
    migrate.await.unwrap();
    let gone = async {
        while !first.list(String::new()).await.unwrap().vms.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    patiently(gone).await;
    second.start(web(), Change::default()).await.unwrap();
    until(&second, VmState::Running).await;
    let known = getter.list(String::new()).await.unwrap().images;
    assert_eq!(known[0].used_by, ["the machine web"]);
    second.delete(web(), true, Change::default()).await.unwrap();
}

impl Cluster {
    /// Configures the transport on which a node serves these services, and the transport of its Raft calls.
    async fn move_over(&self, id: u64, services: &[&str], carry: &str, raft: &str) {
        let file = super::fs::read_to_string(self.file(id)).unwrap();
        let (before, rest) = file.split_once("[migration]").unwrap();
        let (_, rest) = rest.split_once("[node]").unwrap();
        let (node, rest) = rest.split_once("[raft]").unwrap();
        let (_, rest) = rest.split_once("[vm]").unwrap();
        let mut migration = "carry = \"grpc\"\n".to_owned();
        for service in services {
            // Services that were moved in an earlier step stay on iroh.
            let carry = if *service == services[services.len() - 1] || services.len() == 2 {
                carry
            } else {
                "iroh"
            };
            migration += &format!("[migration.services.\"{service}\"]\ncarry = \"{carry}\"\n");
        }
        let raft = format!("cluster = \"demo\"\ncarry = \"{raft}\"\n");
        let text =
            format!("{before}[migration]\n{migration}\n[node]{node}[raft]\n{raft}\n[vm]{rest}");
        self.write(id, |_| text);
        self.reload(id, "done").await;
    }

    /// Waits until every node has received calls of a service over this transport.
    async fn carried(&self, service: &str, over: &str) {
        let series = series(service, over);
        for member in &self.layout.members {
            let before = self.count(member.id, &series).await;
            let more = async {
                while self.count(member.id, &series).await == before {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            patiently(more).await;
        }
    }

    /// Waits until the leader calls all other members over this transport.
    async fn members_speak_over(&self, over: &str) {
        let all_do = async {
            loop {
                let statuses = self.client.statuses().await;
                let leader = statuses
                    .iter()
                    .flatten()
                    .find(|it| it.leader == Some(it.id));
                if leader.is_some_and(|it| it.peers.iter().all(|peer| peer.over == over)) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        patiently(all_do).await;
    }

    /// Checks that calls of a service arrive over iroh, and none over gRPC.
    async fn check_only_iroh(&self, service: &str) {
        for member in &self.layout.members {
            let over_grpc = series(service, "grpc");
            let before = self.count(member.id, &over_grpc).await;
            let over_iroh = series(service, "iroh");
            let begin = self.count(member.id, &over_iroh).await;
            let more = async {
                while self.count(member.id, &over_iroh).await < begin + 3 {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            patiently(more).await;
            assert_eq!(self.count(member.id, &over_grpc).await, before, "{service}");
        }
    }
}

fn series(service: &str, over: &str) -> String {
    format!("blixard_node_calls_carried_total{{service=\"{service}\",transport=\"{over}\"}}")
}

/// Continuous calls to all nodes, none of which may fail.
struct Calls {
    stop: Arc<AtomicBool>,
    calls: Arc<AtomicU64>,
    lives: Arc<AtomicU64>,
    callers: JoinSet<()>,
}

impl Calls {
    fn start(cluster: &Cluster) -> Self {
        let mut calls = Self {
            stop: Arc::default(),
            calls: Arc::default(),
            lives: Arc::default(),
            callers: JoinSet::new(),
        };
        for (id, channel) in &cluster.admin.channels {
            let (stop, count) = (Arc::clone(&calls.stop), Arc::clone(&calls.calls));
            calls.callers.spawn(ask(channel.clone(), stop, count));
            let (stop, count) = (Arc::clone(&calls.stop), Arc::clone(&calls.lives));
            calls.callers.spawn(live(*id, channel.clone(), stop, count));
        }
        calls
    }

    /// Stops the calls, and returns the number of calls and of completed life cycles of machines.
    async fn stop(mut self) -> (u64, u64) {
        self.stop.store(true, Relaxed);
        while let Some(ended) = self.callers.join_next().await {
            ended.unwrap();
        }
        (self.calls.load(Relaxed), self.lives.load(Relaxed))
    }
}

async fn ask(channel: Channel, stop: Arc<AtomicBool>, count: Arc<AtomicU64>) {
    let health = NodeHealthClient::new(channel.clone()).with(patience());
    let status = NodeStatusClient::new(channel).with(patience());
    while !stop.load(Relaxed) {
        health.check().await.unwrap();
        health.ping(b"there?".to_vec().into()).await.unwrap();
        status.version().await.unwrap();
        status.cluster().await.unwrap();
        count.fetch_add(4, Relaxed);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Creates, starts, stops and deletes one machine after the other.
async fn live(id: u64, channel: Channel, stop: Arc<AtomicBool>, count: Arc<AtomicU64>) {
    let vms = VmsClient::new(channel).with(patience());
    let name = || format!("web-{id}");
    while !stop.load(Relaxed) {
        let created = vms.create(name(), nano(), Change::default()).await.unwrap();
        assert!(
            created.changed,
            "the call was sent twice, or the previous machine still exists"
        );
        let started = vms.start(name(), Change::default()).await.unwrap();
        assert!(started.changed);
        until_named(&vms, &name(), VmState::Running).await;
        let grace = Some(Duration::from_secs(30));
        vms.stop(name(), grace, Change::default()).await.unwrap();
        until_named(&vms, &name(), VmState::Stopped).await;
        vms.delete(name(), false, Change::default()).await.unwrap();
        let gone = async {
            while !vms.list(String::new()).await.unwrap().vms.is_empty() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        patiently(gone).await;
        count.fetch_add(1, Relaxed);
    }
}

/// Waits for a state of the machine `web`.
pub(super) async fn until(vms: &VmsClient, state: VmState) {
    until_named(vms, "web", state).await;
}

async fn until_named(vms: &VmsClient, name: &str, state: VmState) {
    let there = async {
        loop {
            let found = vms.get(name.into()).await.unwrap().vm;
            assert_ne!(found.state, VmState::Failed, "{:?}", found.reason);
            if found.state == state {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    patiently(there).await;
}

pub(super) fn patience() -> CallOptions {
    CallOptions::new().deadline(Duration::from_secs(30))
}
