//! A node that serves only one transport, and uses no other for its own calls.

use blixard_services::{
    node::{NodeHealth, NodeHealthClient},
    status::{NodeStatus, NodeStatusClient},
    vm::{Vms, VmsClient},
};

use super::Cluster;

/// Checks that the node carries calls of all services only over this transport.
async fn check(cluster: &Cluster, over: &str) {
    cluster.client.put("key", "value").await;
    let channel = &cluster.admin.channels[&1];
    let health = NodeHealthClient::new(channel.clone());
    health.check().await.unwrap();
    let status = NodeStatusClient::new(channel.clone());
    assert_eq!(status.cluster().await.unwrap().leader, Some(1));
    let vms = VmsClient::new(channel.clone());
    assert_eq!(vms.list(String::new()).await.unwrap().vms, []);
    let text = cluster.metrics(1).await;
    let mut carried = text
        .lines()
        .filter(|line| line.starts_with("blixard_node_calls_carried_total{"));
    let over = format!("transport=\"{over}\"");
    assert!(carried.clone().count() > 3, "{text}");
    assert!(
        carried.all(|line| line.contains(&over) || line.ends_with(" 0")),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_works_over_grpc_alone() {
    // Images need iroh, so that their settings are removed.
    let is_other = |line: &&str| !line.starts_with("[images]") && !line.starts_with("shared = ");
    let change = |file: String| {
        let lines: Vec<&str> = file.lines().filter(is_other).collect();
        lines
            .join("\n")
            .replace("mode = \"dual\"", "mode = \"grpc\"")
    };
    check(&Cluster::start_as("grpc", 1, change).await, "grpc").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_works_over_iroh_alone() {
    let change = |file: String| {
        let file = file.replace("mode = \"dual\"", "mode = \"iroh\"");
        file.replace("carry = \"grpc\"", "carry = \"iroh\"")
    };
    check(&Cluster::start_as("iroh", 1, change).await, "iroh").await;
}
