//! The log at the default level.

use blixard_node::status;
use rustix::process::Signal;
use serde_json::Value;

use crate::{Process, cluster, leader};

#[tokio::test]
async fn leaders_and_lost_members_are_logged() {
    let (folder, mut nodes) = cluster("log-members", 3, |text| {
        text.replace("timeout_ms = 1000", "timeout_ms = 3000")
    })
    .await;
    let index = leader(&nodes).await;
    let leader = nodes.remove(index);
    leader.logs("has started with version").await;
    nodes[0]
        .logs(&format!("member {} is the leader", index + 1))
        .await;
    let again = status::begin(folder.path()).await.unwrap_err().to_string();
    assert!(
        again.contains(&format!(
            "a cluster already, and the leader is {}",
            index + 1
        )),
        "{again}"
    );

    nodes[0].signal(Signal::TERM);
    assert!(nodes[0].child.wait().await.unwrap().success());
    nodes[0].logs("the node stops").await;
    leader.logs("is unreachable").await;
    let _restarted = Process::start(nodes[0].file.clone()).await;
    leader.logs("is reachable again").await;
    assert!(leader.log().lines().count() < 40, "{}", leader.log());
}

#[tokio::test]
async fn a_reload_changes_the_level_and_reports_its_effect() {
    let (_folder, nodes) = cluster("log-reload", 1, |text| {
        text + "\n[log]\nformat = 'json'\nlevel = 'warn'\n"
    })
    .await;
    let node = &nodes[0];
    assert!(!node.log().contains("INFO"), "{}", node.log());
    node.reload("'warn'", "'info'");
    node.logs("applied: the roles, log.level\"").await;
    node.reload("[node]", "[node]\nlow_disk_bytes = 1");
    node.logs("applied: the roles; a restart is needed for: node.low_disk_bytes")
        .await;
    node.reload("carry = \"grpc\"", "carry = \"both\"");
    node.logs("migration.carry; a restart is needed for: node.low_disk_bytes")
        .await;
    node.reload("'info'", "'verbose'");
    node.logs("log.level: unknown variant").await;
    for line in node.log().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        assert!(
            ["timestamp", "level", "message"]
                .iter()
                .all(|it| line[it].is_string()),
            "{line}"
        );
    }
}
