//! The log at the default level.

use blixard_harness::{net::endpoint, tools::installed};
use blixard_node::admin::status;
use blixard_node::layout::Layout;
use blixard_rpc::transport::iroh::IrohConnector;
use blixard_services::{
    image::{Images as _, ImagesClient},
    vm::{Change, RecoveryPolicy, Vms as _},
};
use rustix::process::Signal;
use serde_json::Value;

use crate::{Process, QEMU, cluster, leader, start_broken_machine};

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
async fn failures_recoveries_and_rejected_peers_are_logged() {
    if !installed(QEMU) {
        return;
    }
    let (folder, nodes) = cluster("log-machine", 1, |text| text).await;
    let vms = start_broken_machine(&folder).await;
    nodes[0].logs("machine web: failed: ").await;
    let policy = RecoveryPolicy {
        attempts: 1,
        ..RecoveryPolicy::default()
    };
    let set = vms.set_recovery("web".into(), Some(policy), Change::default());
    set.await.unwrap();
    vms.start("web".into(), Change::default()).await.unwrap();
    nodes[0]
        .logs("machine web is restarted automatically")
        .await;

    let member = Layout::open(folder.path()).unwrap().members.remove(0);
    let connector = IrohConnector::new(endpoint().await);
    let stranger = ImagesClient::new(connector.dial(member.peer()).await.unwrap());
    stranger.list(String::new()).await.unwrap_err();
    nodes[0]
        .logs("a call from an unknown peer was denied")
        .await;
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
