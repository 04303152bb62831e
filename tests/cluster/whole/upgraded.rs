//! Nodes of the released commit and current nodes in one cluster. The cluster is upgraded and then downgraded, one node after the other and
//! under load, and loses no write, machine or image.
//!
//! `just upgrade` builds the released node and runs this test. Other runs ignore it, because the build takes minutes.

use std::{collections::BTreeMap, env, time::Duration};

use blixard_harness::folder::Folder;
use blixard_node::{
    admin::transport,
    control::{Control as _, ControlClient},
};
use blixard_raft_cluster::{
    api::Node as _,
    load::Load,
    show::{applied, check, elected},
};
use blixard_rpc::{CallOptions, Code, Context, runner::Transport};
use blixard_services::{
    image::{ImageFormat, ImageState, Images, ImagesClient, Provider},
    vm::{Change, VmState, Vms, VmsClient},
};
use blixard_system_tests::nano;
use tokio::process::Command;

use super::{Cluster, patiently};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a released node; `just upgrade` builds one"]
async fn a_cluster_is_upgraded_and_downgraded_without_loss() {
    let released = env::var("BLIXARD_RELEASED").expect("`just upgrade` names a released node");
    let folder = Folder::new("upgraded");
    let made = Command::new(&released)
        .arg("init")
        .arg(folder.path())
        .status();
    assert!(made.await.unwrap().success());
    // `Processes` appends the folder and the id of the node.
    let run = "exec \"$0\" run \"$1/node-$2.toml\"";
    let old = ["sh", "-c", run, &released].map(str::to_owned).to_vec();
    let new = vec![env!("CARGO_BIN_EXE_whole_node").to_owned()];
    let mut cluster = Cluster::form(folder, old.clone()).await;

    cluster.share_an_image().await;
    // Nodes from before commit `c824683` have no list of machines, so the same name can exist on every node.
    let has_control = cluster.has_control().await;
    let has_maintenance = cluster.set_drained(false).await.is_ok();
    let processes = cluster.start_machines(has_control).await;
    let load = Load::start(&cluster.client, 4, 100);
    for (direction, command) in [("upgraded", new), ("downgraded", old)] {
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
                cluster.check_control(has_control || id == 3).await;
                cluster.check_maintenance(has_maintenance || id == 3).await;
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
    /// Returns whether the nodes replicate their transports and their list of machines.
    async fn has_control(&self) -> bool {
        let control = ControlClient::new(self.admin.channels[&1].clone()).with(patience());
        let listed = async {
            control
                .machines(&Context::background(), None)
                .await?
                .collect()
                .await
        };
        match listed.await {
            Err(status) if status.code() == Code::Unimplemented => false,
            listed => listed.map(|_| true).unwrap(),
        }
    }

    /// Checks that a move names the old nodes, and that all machines are adopted in the end.
    async fn check_control(&self, is_on_all_nodes: bool) {
        if !is_on_all_nodes {
            let wanted = transport::new_move(Transport::Iroh, &[], Duration::ZERO).unwrap();
            let status = transport::run(&self.admin, &wanted, false, |_| ())
                .await
                .unwrap_err();
            return assert!(
                ["3", "upgrade"]
                    .iter()
                    .all(|it| status.message().contains(it)),
                "{status}"
            );
        }
        patiently(async {
            while self.admin.machines(None).await.unwrap().len() < 3 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await;
    }

    /// Checks that maintenance is refused until all nodes know it. Node 1 then stays drained, so that
    /// the released nodes open that record too.
    async fn check_maintenance(&self, is_on_all_nodes: bool) {
        let expected = if is_on_all_nodes {
            Ok(())
        } else {
            Err(Code::Unimplemented)
        };
        assert_eq!(self.set_drained(true).await, expected);
    }

    /// Asks the leader to begin or end the maintenance of node 1.
    async fn set_drained(&self, is_drained: bool) -> Result<(), Code> {
        patiently(async {
            loop {
                let leader = elected(&self.client, None).await.unwrap();
                let control = ControlClient::new(self.admin.channels[&leader].clone());
                match control
                    .set_drained(&Context::background(), 1, is_drained)
                    .await
                {
                    Err(status) if status.code() == Code::Unavailable => {}
                    answer => return answer.map_err(|it| it.code()),
                }
            }
        })
        .await
    }

    /// Shares an image on the first node, and fetches it on the second.
    async fn share_an_image(&self) {
        let content: Vec<u8> = (0..1 << 20).map(|at: u32| (at >> 9) as u8).collect();
        std::fs::write(self.folder.path().join("images/disk.raw"), content).unwrap();
        let images = |id| ImagesClient::new(self.admin.channels[&id].clone()).with(patience());
        let (origin, getter) = (images(1), images(2));
        let shared = origin.share("base".into(), "disk.raw".into(), ImageFormat::Raw, vec![]);
        let mut shared = shared.await.unwrap();
        while let Some(event) = patiently(shared.next()).await {
            event.unwrap();
        }
        let hash = origin.describe("base".into()).await.unwrap().image.hash;
        let member = &self.layout.members[0];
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

    /// Starts a machine on each node. Returns their names and process ids.
    async fn start_machines(&self, has_unique_names: bool) -> BTreeMap<u64, (String, u32)> {
        let mut processes = BTreeMap::new();
        for (id, channel) in &self.admin.channels {
            let vms = VmsClient::new(channel.clone()).with(patience());
            let name = || format!("web-{}", if has_unique_names { *id } else { 0 });
            vms.create(name(), nano(), Change::default()).await.unwrap();
            vms.start(name(), Change::default()).await.unwrap();
            let runs = async {
                loop {
                    let vm = vms.get(name()).await.unwrap().vm;
                    if vm.state == VmState::Running {
                        return vm.process.unwrap().pid;
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            processes.insert(*id, (name(), patiently(runs).await));
        }
        processes
    }

    /// Waits until all nodes have the committed entries, and checks that each machine still runs in its process and each image is there.
    async fn has_everything(&self, processes: &BTreeMap<u64, (String, u32)>) {
        let leader = elected(&self.client, None).await.unwrap();
        let committed = self.committed(leader).await;
        for (id, channel) in &self.admin.channels {
            applied(&self.client, *id, committed).await.unwrap();
            let vms = VmsClient::new(channel.clone()).with(patience());
            let (name, process) = &processes[id];
            let adopted = async {
                loop {
                    let vm = vms.get(name.clone()).await;
                    if let Ok(vm) = vm
                        && vm.vm.state == VmState::Running
                    {
                        return vm.vm.process.unwrap().pid;
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            assert_eq!(patiently(adopted).await, *process, "node {id}");
            let images = ImagesClient::new(channel.clone()).with(patience());
            let found = images.list(String::new()).await.unwrap().images;
            let states: Vec<_> = found.iter().map(|image| image.state).collect();
            let expected = if *id == 3 {
                vec![]
            } else {
                vec![ImageState::Ready]
            };
            assert_eq!(states, expected, "node {id}");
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

fn patience() -> CallOptions {
    CallOptions::new().deadline(Duration::from_secs(20))
}
