//! Every remaining node reports that the cluster has no leader, and a command that the cluster cannot replicate is
//! refused.

use std::time::Duration;

use blixard_node::replica::api::{KvError, Node as _};
use blixard_raft_cluster::show::elected;
use blixard_rpc::{CallOptions, Code};

use super::{Cluster, patiently};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_remaining_node_reports_a_lost_majority() {
    let mut cluster = Cluster::start("majority", 3).await;
    for leads in [true, false] {
        let leader = elected(&cluster.client, None).await.unwrap();
        let left = if leads { leader } else { leader % 3 + 1 };
        cluster.has_leader(left, true).await;
        let others: Vec<u64> = (1..=3).filter(|id| *id != left).collect();
        for id in &others {
            cluster.processes.kill(*id).await.unwrap();
        }
        cluster.has_leader(left, false).await;
        for id in others {
            cluster.processes.start(&cluster.layout, id).await.unwrap();
        }
        cluster.has_leader(left, true).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_command_is_refused_without_side_effects() {
    let cluster = Cluster::start("large", 3).await;
    let leader = elected(&cluster.client, None).await.unwrap();
    let patient = CallOptions::new().deadline(Duration::from_secs(60));
    let node = cluster.client.node(leader).unwrap().with(patient);
    let large = "x".repeat(10 * 1024 * 1024 - 2048);
    match node.put("large".to_owned(), large).await {
        Err(KvError::Other(status)) => {
            assert_eq!(status.code(), Code::InvalidArgument, "{status}");
        }
        other => panic!("{other:?}"),
    }
    patiently(cluster.client.put("small", "here")).await;
}

impl Cluster {
    /// Waits until the metrics of a node report whether there is a leader, both for the engine and for the node's
    /// health.
    async fn has_leader(&self, id: u64, has: bool) {
        let says = [
            "blixard_raft_has_leader",
            "blixard_node_component_serving{component=\"raft\"}",
        ]
        .map(|series| format!("\n{series} {}\n", u8::from(has)));
        patiently(async {
            loop {
                let text = self.metrics(id).await;
                if says.iter().all(|line| text.contains(line)) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
    }
}
