//! A cluster has lost a majority of its members for ever, and continues with a single one.

use std::time::Duration;

use blixard_node::admin::recover;
use blixard_services::cluster::{ClusterAdmin, ClusterAdminClient};

use super::{Cluster, patiently};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_continues_with_a_single_node() {
    let mut cluster = Cluster::start("recovered", 3).await;
    patiently(cluster.client.put("key", "value")).await;
    let file = cluster.file(1);
    let running = patiently(recover::run(&file, true)).await;
    assert!(running.is_err(), "the data of a running node was changed");
    cluster.processes.kill(1).await.unwrap();
    let majority = patiently(recover::run(&file, true))
        .await
        .unwrap_err()
        .to_string();
    assert!(majority.contains("nothing is lost"), "{majority}");
    for id in [2, 3] {
        cluster.processes.kill(id).await.unwrap();
    }

    // Without `force`, nothing changes.
    patiently(recover::run(&file, false)).await.unwrap();
    cluster.processes.start(&cluster.layout, 1).await.unwrap();
    let admin = ClusterAdminClient::new(cluster.admin.channels[&1].clone());
    let list = async {
        loop {
            match admin.list().await {
                Ok(list) => return list,
                // The client waits before it connects to the restarted node again.
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    };
    assert_eq!(patiently(list).await.leader, None);
    cluster.processes.kill(1).await.unwrap();

    patiently(recover::run(&file, true)).await.unwrap();
    cluster.processes.start(&cluster.layout, 1).await.unwrap();
    assert_eq!(
        patiently(cluster.client.get("key")).await.as_deref(),
        Some("value")
    );
    patiently(cluster.client.put("key", "new value")).await;
    let members = patiently(admin.list()).await.unwrap();
    assert_eq!((members.leader, members.members.len()), (Some(1), 1));
}
