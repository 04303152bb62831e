//! Copied data folders, and the operations on folders that the faults use.

use std::time::Duration;

use blixard_raft_cluster::{api::Node as _, show::elected};
use blixard_rpc::{
    CallOptions, Channel, Pool,
    transport::iroh::{IrohConnector, SecretKey, bind, presets},
};
use blixard_services::node::{NodeHealth as _, NodeHealthClient};
use blixard_tests::seed::Seed;
use tokio::time::timeout;

use crate::{Cluster, PATIENCE, data};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_folders_of_all_nodes_can_be_moved() {
    let mut cluster = Cluster::start(None).await;
    cluster.client.put("precious", "1").await;
    cluster.caught_up().await;
    // The folders of all nodes are moved to other disks.
    cluster.kill_all(&[1, 2, 3]).await;
    for id in 1..=3 {
        let own = cluster.layout.own(id);
        let copy = own.join("moved");
        data::copy(&own, &copy);
        data::remove(&own);
        data::copy(&copy, &own);
    }
    cluster.start_all(&[1, 2, 3]).await;
    assert_eq!(cluster.client.get("precious").await.as_deref(), Some("1"));
    cluster.caught_up().await;
    for id in 1..=3 {
        cluster.reports(id, "").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_does_not_know_the_voters_elects_no_outdated_leader() {
    let (mut cluster, mut seed) = (Cluster::start_nodes(None).await, Seed::of_this_run());
    cluster.copy_folder(&mut seed).await;
    cluster.form().await;
    cluster.caught_up().await;
    timeout(PATIENCE, cluster.restore_folder(&mut seed))
        .await
        .unwrap();
}

impl Cluster<'_> {
    pub(crate) async fn kill_all(&mut self, nodes: &[u64]) {
        for node in nodes {
            self.processes.kill(*node).await.unwrap();
        }
    }

    pub(crate) async fn start_all(&mut self, nodes: &[u64]) {
        for node in nodes {
            self.processes.start(&self.layout, *node).await.unwrap();
        }
    }

    /// Replaces a member by the node that runs under its id. Without effect if the node still has its data folder, except that the cluster then
    /// knows this folder. Repeats the call if the leader changes.
    pub(crate) async fn replace(&self, id: u64) {
        loop {
            let leader = elected(&self.client, None).await.unwrap();
            let patience = CallOptions::new().deadline(Duration::from_secs(30));
            let node = self.client.node(leader).unwrap().with(patience);
            if leader == id {
                // Only another leader can replace this member.
                let _ = node.transfer(id % 3 + 1).await;
            } else if node.replace(id).await.is_ok() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Makes a node take a snapshot and purge its log.
    pub(crate) async fn take_snapshot(&self, id: u64) {
        // On a busy machine, this takes longer than the usual deadline, and each attempt starts again.
        let patience = CallOptions::new().deadline(Duration::from_secs(30));
        let node = self.client.node(id).unwrap().with(patience);
        while node.snapshot().await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until the health of a node contains this reason. An empty reason means that the node is healthy.
    pub(crate) async fn reports(&self, node: u64, reason: &str) {
        let endpoint = bind(presets::Minimal, SecretKey::generate()).await.unwrap();
        let pool = Pool::new(IrohConnector::new(endpoint));
        let member = self.layout.member(node).unwrap();
        let health = NodeHealthClient::new(Channel::new(pool.channel(member.peer())));
        let mut last = None;
        for _ in 0..3000 {
            if let Ok(found) = health.check().await {
                let found = &found.components[0].reason;
                if found.contains(reason) && found.is_empty() == reason.is_empty() {
                    return;
                }
                last = Some(found.clone());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("node {node} reports {last:?}, and not {reason:?}");
    }
}
