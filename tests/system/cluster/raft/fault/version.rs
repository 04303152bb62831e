//! Nodes that run the released program for a while.

use std::{env, fs};

use blixard_node::replica::api::Node as _;
use blixard_raft_cluster::show::elected;

use crate::raft::Cluster;

impl Cluster<'_> {
    /// Runs a follower with the released program. The follower then becomes the leader if possible, and is upgraded.
    pub(super) async fn run_released(&mut self, leader: u64, node: u64) {
        let program = env::var(RELEASED)
            .expect("`just check raft` and `just check upgrade` name a released node");
        self.processes.kill(node).await.unwrap();
        let started = self
            .start_with(node, "echo $$ >\"$1/released\";", &program)
            .await;
        started.unwrap();
        self.caught_up().await;
        let process = fs::read_to_string(self.layout.folder().join("released")).unwrap();
        let running = fs::read_link(format!("/proc/{}/exe", process.trim())).unwrap();
        assert_eq!(running, fs::canonicalize(program).unwrap());
        // If this fails, another node continues to lead.
        let _ = self.client.node(leader).unwrap().transfer(node).await;
        self.client.put(&format!("released/{node}"), "1").await;
        let leads = elected(&self.client, None).await.unwrap() == node;
        self.kill(node, leads).await;
    }
}

/// Variable with the path of a `raft_node` of the released commit.
const RELEASED: &str = "BLIXARD_RELEASED_RAFT";
