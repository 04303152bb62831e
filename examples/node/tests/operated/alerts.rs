//! promtool checks the metrics of nodes with real faults, and evaluates the alerting rules with them.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
};

use blixard_harness::{
    folder::Folder,
    tools::{find, installed},
};
use serde_json::{Value, json};

use crate::{QEMU, cluster, leader, start_broken_machine};

#[tokio::test]
async fn faults_of_a_node_raise_alerts() {
    let Some(promtool) = Promtool::find() else {
        return;
    };
    let (folder, nodes) = cluster("alerts-node", 1, |text| {
        text.replace("[node]", "[node]\nlow_disk_bytes = 0")
    })
    .await;
    for component in ["hypervisor", "raft", "storage", "transports"] {
        nodes[0]
            .exports(&format!("component_serving{{component=\"{component}\"}} 1"))
            .await;
    }
    promtool.check(
        &folder,
        &nodes[0].exports("blixard_node_disk_free_bytes").await,
        &[],
    );
    start_broken_machine(&folder).await;
    let metrics = nodes[0]
        .exports(r#"blixard_vm_problem{machine="web",state="failed"} 1"#)
        .await;
    promtool.check(&folder, &metrics, &["MachinesFailed"]);
    nodes[0].reload("[vm]", "[vm");
    promtool.check(
        &folder,
        &nodes[0].exports("last_reload_refused 1").await,
        &["ReloadRefused"],
    );
}

#[tokio::test]
async fn faults_of_a_host_raise_alerts() {
    let Some(promtool) = Promtool::find() else {
        return;
    };
    let change = |text: String| {
        let text = text.replace("[vm]", "[vm]\nbinary = \"/missing/qemu\"");
        text.replace("[node]", "[node]\nlow_disk_bytes = 9000000000000000000")
    };
    let (folder, nodes) = cluster("alerts-host", 1, change).await;
    nodes[0].logs("component hypervisor does not work").await;
    nodes[0].logs("component storage is degraded").await;
    let metrics = nodes[0]
        .exports(r#"component_serving{component="raft"} 1"#)
        .await;
    promtool.check(&folder, &metrics, &["ComponentDown", "ComponentDegraded"]);
    fs::rename(folder.path().join("1/data"), folder.path().join("lost")).unwrap();
    promtool.check(
        &folder,
        &nodes[0].exports("blixard_node_serving 0").await,
        &["NodeDoesNotServe"],
    );
}

#[tokio::test]
async fn lost_members_raise_alerts() {
    let Some(promtool) = Promtool::find() else {
        return;
    };
    let (folder, mut nodes) = cluster("alerts-members", 2, |text| text).await;
    let leader = nodes.remove(leader(&nodes).await);
    drop(nodes);
    leader.logs("is unreachable").await;
    promtool.check(
        &folder,
        &leader.exports("blixard_raft_has_leader 0").await,
        &["MemberDown", "NoLeader"],
    );
}

struct Promtool(PathBuf);

impl Promtool {
    fn find() -> Option<Self> {
        find("PROMTOOL", "promtool/usr/bin/promtool")
            .filter(|_| installed(QEMU))
            .map(Self)
    }

    /// Lints the metrics, and checks that the alerts fire if the metrics keep their values. Without names, no alert may fire.
    fn check(&self, folder: &Folder, metrics: &str, alerts: &[&str]) {
        let file = folder.path().join("promtool-input");
        fs::write(&file, metrics).unwrap();
        succeeds(
            Command::new(&self.0)
                .args(["check", "metrics"])
                .stdin(File::open(&file).unwrap()),
        );

        let samples = metrics
            .lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.rsplit_once(' '));
        let series: Value = samples
            .map(|(series, value)| json!({ "series": series, "values": format!("{value}+0x15") }))
            .collect();
        let names = if alerts.is_empty() {
            ".*".to_owned()
        } else {
            alerts.join("|")
        };
        let expected: Value = alerts
            .iter()
            .map(|it| json!({ "labels": format!("{{alertname='Blixard{it}'}}"), "value": 1 }))
            .collect();
        let query = format!(
            "max by (alertname) (ALERTS{{alertstate='firing', alertname=~'Blixard({names})'}})"
        );
        let test = json!({
            "rule_files": [concat!(env!("CARGO_MANIFEST_DIR"), "/monitoring/alerts.yml")],
            "tests": [{ "interval": "1m", "input_series": series, "promql_expr_test": [{ "expr": query, "eval_time": "15m", "exp_samples": expected }] }],
        });
        fs::write(&file, test.to_string()).unwrap();
        succeeds(Command::new(&self.0).args(["test", "rules"]).arg(file));
    }
}

fn succeeds(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
