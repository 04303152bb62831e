//! Copied data folders, and the operations on folders that the faults use.

use std::time::Duration;

use blixard_harness::seed::Seed;
use blixard_node::replica::api::Node as _;
use blixard_raft_cluster::show::elected;
use blixard_rpc::{
    CallOptions, Channel, Pool,
    transport::iroh::{IrohConnector, bind, presets},
};
use blixard_services::node::{NodeHealth as _, NodeHealthClient};
use tokio::time::timeout;

use crate::raft::{
    Cluster, PATIENCE,
    data::{self, Damage, DataFile},
    fault::Fault,
};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_survives_a_flipped_bit_in_the_last_transaction() {
    let (mut cluster, mut seed) = (Cluster::start(None).await, Seed::of_this_run());
    let fault = Fault::Damaged(DataFile::Log, Damage::Flipped);
    timeout(PATIENCE, cluster.inject(fault, &mut seed))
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
        if self.admin.is_some() {
            // A grown cluster knows all folders from the start, and its rounds lose none.
            return;
        }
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
        self.reason(node, |it| {
            it.contains(reason) && it.is_empty() == reason.is_empty()
        })
        .await;
    }

    /// Waits until the reason in the health of a node meets a condition, and returns the reason.
    pub(crate) async fn reason(&self, node: u64, holds: impl Fn(&str) -> bool) -> String {
        let key = self.layout.client_secret().unwrap();
        let endpoint = bind(presets::Minimal, key).await.unwrap();
        let pool = Pool::new(IrohConnector::new(endpoint));
        let member = self.layout.member(node).unwrap();
        let health = NodeHealthClient::new(match &self.admin {
            Some(admin) => admin.channels[&node].clone(),
            None => Channel::new(pool.channel(member.peer())),
        });
        let mut last = None;
        for _ in 0..3000 {
            if let Ok(found) = health.check().await {
                let raft = found.components.iter().find(|it| it.name == "raft");
                let found = &raft.unwrap().reason;
                if holds(found) {
                    return found.clone();
                }
                last = Some(found.clone());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("node {node} reports {last:?}");
    }
}
