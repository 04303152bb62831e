//! Nodes of the released commit and current nodes in one cluster. The cluster is upgraded and then downgraded, one node after the other and
//! under load, and loses no write, machine or image.
//!
//! `just check upgrade` builds the released node and runs this test. Other runs ignore it, because the build takes minutes.

use std::{collections::BTreeMap, env, time::Duration};

use blixard_harness::folder::Folder;
use blixard_node::control::{Control as _, ControlClient};
use blixard_node::replica::api::Node as _;
use blixard_raft_cluster::{
    load::Load,
    show::{applied, check, elected},
};
use blixard_rpc::{CallOptions, Code, Context};
use blixard_services::{
    image::{ImageFormat, ImageState, Images, ImagesClient, Provider},
    vm::{Change, VmState, Vms, VmsClient},
};

use tokio::process::Command;

use super::{Cluster, current_node, patiently, released_node};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a released node; `just check upgrade` builds one"]
async fn a_cluster_is_upgraded_and_downgraded_without_loss() {
    let released =
        env::var("BLIXARD_RELEASED").expect("`just check upgrade` names a released node");
    let folder = Folder::new("upgraded");
    let made = Command::new(&released)
        .args(["node", "init"])
        .arg(folder.path())
        .status();
    assert!(made.await.unwrap().success());
    let mut cluster = Cluster::form(folder, released_node()).await;

    cluster.share_an_image().await;
    let processes = cluster.start_machines().await;
    let load = Load::start(&cluster.client, 4, 100);
    for (direction, command) in [
        ("upgraded", current_node()),
        ("downgraded", released_node()),
    ] {
        cluster.processes.set_command(command);
        for id in 1..=3 {
            let written = load.book().count();
            cluster.processes.kill(id).await.unwrap();
            cluster
                .client
                .put(&format!("without/{id}"), direction)
                .await;
            cluster.processes.start(&cluster.layout, id).await.unwrap();
            cluster.has_everything(&processes).await;
            if direction == "upgraded" {
                cluster.lists_all_machines().await;
                // Node 1 stays drained, so that the released nodes open that record too.
                cluster.drain(1).await;
            }
            if (direction, id) == ("upgraded", 1) {
                cluster.owns_the_image().await;
            }
            println!(
                "node {id} was {direction}, {} writes",
                load.book().count() - written
            );
        }
    }
    let book = load.stop().await;
    let written = check(&cluster.client, &cluster.layout, &book)
        .await
        .unwrap();
    assert!(written > 100, "too few writes to draw a conclusion");
}

impl Cluster {
    /// Waits until the list of the cluster has the machine of each node.
    pub(super) async fn lists_all_machines(&self) {
        patiently(async {
            while self.admin.machines(None).await.unwrap().len() < 3 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await;
    }

    /// Asks the leader to begin the maintenance of a node.
    async fn drain(&self, id: u64) {
        patiently(async {
            loop {
                let leader = elected(&self.client, None).await.unwrap();
                let control = ControlClient::new(self.admin.channels[&leader].clone());
                match control.set_drained(&Context::background(), id, true).await {
                    Err(status) if status.code() == Code::Unavailable => {}
                    answer => return answer.unwrap(),
                }
            }
        })
        .await
    }

    /// Shares an image on the first node, and fetches it on the second.
    pub(super) async fn share_an_image(&self) {
        let content: Vec<u8> = (0..1 << 20).map(|at: u32| (at >> 9) as u8).collect();
        std::fs::write(self.folder.path().join("images/disk.raw"), content).unwrap();
        let origin = self.images(1);
        let shared = origin.share("base".into(), "disk.raw".into(), ImageFormat::Raw, vec![]);
        let mut shared = shared.await.unwrap();
        while let Some(event) = patiently(shared.next()).await {
            event.unwrap();
        }
        self.fetch_the_image(2, 1).await;
    }

    pub(super) async fn fetch_the_image(&self, to: u64, from: u64) {
        let (origin, getter) = (self.images(from), self.images(to));
        let hash = origin.describe("base".into()).await.unwrap().image.hash;
        let member = self.layout.member(from).unwrap();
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
    }

    /// Waits until the first node has its own copy of the image, and overwrites the shared file.
    pub(super) async fn owns_the_image(&self) {
        let image = self.images(1).describe("base".into()).await.unwrap().image;
        let copy = self
            .folder
            .path()
            .join(format!("1/data/cache/contents/data/{}.data", image.hash));
        patiently(async {
            // The time of use changes when the node records its copy.
            while !copy.exists()
                || self
                    .images(1)
                    .describe("base".into())
                    .await
                    .unwrap()
                    .image
                    .used_at
                    < copy.metadata().unwrap().modified().ok()
            {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await;
        std::fs::write(self.folder.path().join("images/disk.raw"), [9; 4096]).unwrap();
        self.has_images().await;
    }

    /// Checks that the first two nodes have the image.
    pub(super) async fn has_images(&self) {
        let ready = vec![ImageState::Ready];
        for (id, expected) in [(1, ready.clone()), (2, ready), (3, vec![])] {
            let found = self.images(id).list(String::new()).await.unwrap().images;
            let states: Vec<_> = found.iter().map(|image| image.state).collect();
            assert_eq!(states, expected, "node {id}");
        }
    }

    pub(super) fn images(&self, id: u64) -> ImagesClient {
        ImagesClient::new(self.admin.channels[&id].clone()).with(patience())
    }

    /// Starts a machine on each node. Returns their names and process ids.
    async fn start_machines(&self) -> BTreeMap<u64, (String, u32)> {
        let mut processes = BTreeMap::new();
        for (id, channel) in &self.admin.channels {
            let vms = VmsClient::new(channel.clone()).with(patience());
            let name = || format!("web-{id}");
            vms.create(name(), self.spec(*id).await, Change::default())
                .await
                .unwrap();
            vms.start(name(), Change::default()).await.unwrap();
            processes.insert(*id, (name(), process_of(&vms, &name()).await));
        }
        processes
    }

    /// Waits until all nodes have the committed entries, and checks that each machine still runs in its process and each image is there.
    async fn has_everything(&self, processes: &BTreeMap<u64, (String, u32)>) {
        self.caught_up().await;
        for (id, channel) in &self.admin.channels {
            let vms = VmsClient::new(channel.clone()).with(patience());
            let (name, process) = &processes[id];
            assert_eq!(process_of(&vms, name).await, *process, "node {id}");
        }
        self.has_images().await;
    }

    /// Waits until all nodes have applied the committed entries.
    pub(super) async fn caught_up(&self) {
        let leader = elected(&self.client, None).await.unwrap();
        let committed = self.committed(leader).await;
        for id in self.admin.channels.keys() {
            applied(&self.client, *id, committed).await.unwrap();
        }
    }

    /// Returns the index of the last entry that a node has committed.
    async fn committed(&self, id: u64) -> Option<u64> {
        let status = async {
            loop {
                if let Ok(status) = self.client.node(id).unwrap().status().await {
                    return status.committed;
                }
            }
        };
        patiently(status).await
    }
}

/// Waits until a machine runs, and returns the id of its process.
pub(super) async fn process_of(vms: &VmsClient, name: &str) -> u32 {
    patiently(async {
        loop {
            if let Ok(found) = vms.get(name.to_owned()).await
                && found.vm.state == VmState::Running
            {
                return found.vm.process.unwrap().pid;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

pub(super) fn patience() -> CallOptions {
    CallOptions::new().deadline(Duration::from_secs(20))
}
