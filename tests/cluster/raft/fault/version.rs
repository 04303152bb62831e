//! Nodes that run the released program for a while.

use std::env;

use blixard_raft_cluster::{
    api::{KvError, Node as _},
    show::elected,
};
use blixard_rpc::Code;

use crate::raft::Cluster;

/// Returns whether the released program is known.
pub(super) fn is_possible() -> bool {
    let is_known = env::var_os(RELEASED).is_some();
    if !is_known {
        blixard_tests::tools::skip_even_in_ci(&format!(
            "mixed versions, because {RELEASED} does not name a released node; `just raft` builds one"
        ));
    }
    is_known
}

impl Cluster<'_> {
    /// Runs a follower with the released program. The follower then becomes the leader if possible, and is upgraded.
    pub(super) async fn run_released(&mut self, leader: u64, node: u64) {
        let program = env::var(RELEASED).unwrap();
        self.processes.kill(node).await.unwrap();
        let started = self.start_with(node, "", &program).await;
        started.unwrap();
        self.caught_up().await;
        let released = self.client.node(node).unwrap();
        let error = released.replace(node).await.unwrap_err();
        assert!(
            matches!(&error, KvError::Other(status) if status.code() == Code::Unimplemented),
            "this is not the released program: {error}"
        );
        // If this fails, another node continues to lead.
        let _ = self.client.node(leader).unwrap().transfer(node).await;
        self.client.put(&format!("released/{node}"), "1").await;
        let leads = elected(&self.client, None).await.unwrap() == node;
        self.kill(node, leads).await;
    }
}

/// Variable with the path of a `raft_node` of the released commit.
const RELEASED: &str = "BLIXARD_RELEASED_RAFT";
