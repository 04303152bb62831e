//! promtool checks the metrics of nodes with real faults, and evaluates the alerting rules with them.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::TcpStream,
    path::PathBuf,
    process::Command,
    time::{Duration, UNIX_EPOCH},
};

use blixard_harness::{
    folder::Folder,
    tools::{find, installed},
};
use blixard_node::{
    admin::{init::init, member, status::Admin},
    certificates::{
        self,
        authority::{Authority, KEY_FILE},
    },
    replica::api::{Node as _, NodeClient},
};
use blixard_rpc::Code;
use blixard_services::{
    cluster::ClusterAdmin as _,
    image::{ImageFormat, Images as _, ImagesClient},
    vm::{Change, Disk, DiskFormat, VmSpec, Vms as _},
};
use rustix::process::{Resource, Rlimit, prlimit};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::{BLIXARD, Process, QEMU, cluster, leader, start_broken_machine, start_machine};

#[test]
fn each_alert_has_a_case() {
    let rules = include_str!("../../../node/monitoring/alerts.yml");
    let names = rules
        .lines()
        .filter_map(|it| it.split_once("- alert: Blixard"));
    let names: Vec<_> = names.map(|(_, name)| format!("{name:?}")).collect();
    assert!(!names.is_empty());
    for name in names {
        assert!(include_str!("alerts.rs").contains(&name), "{name}");
    }
}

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
    let metrics = nodes[0].exports(r#"",state="failed"} 1"#).await;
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

#[tokio::test]
async fn faults_of_files_and_of_the_process_raise_alerts() {
    let Some(promtool) = Promtool::find() else {
        return;
    };
    let (folder, mut nodes) = cluster("alerts-files", 1, |text| text).await;
    let (node, admin) = (&mut nodes[0], Admin::of(folder.path()).await.unwrap());

    let (images, disk) = (
        ImagesClient::new(admin.channels[&1].clone()),
        folder.path().join("images/disk"),
    );
    fs::write(&disk, [1; 4096]).unwrap();
    let shared = images.share("base".into(), "disk".into(), ImageFormat::Raw, Vec::new());
    let mut events = shared.await.unwrap();
    while let Some(event) = events.next().await {
        event.unwrap();
    }
    let hash = images.describe("base".into()).await.unwrap().image.hash;
    fs::write(
        folder
            .path()
            .join(format!("1/data/cache/contents/data/{hash}.data")),
        [2; 8192],
    )
    .unwrap();
    let metrics = node.exports(r#"images{state="changed"} 1"#).await;
    promtool.check(&folder, &metrics, &["ImageChanged"]);

    // Without the key of the authority, the node cannot renew this certificate.
    let authority = Authority::open(folder.path()).unwrap();
    fs::remove_file(folder.path().join(KEY_FILE)).unwrap();
    let names = ["node-1".to_owned(), "127.0.0.1".to_owned()];
    certificates::create(
        &folder.path().join("1"),
        &names,
        &authority,
        Duration::from_secs(3600),
    )
    .unwrap();
    promtool.check(
        &folder,
        &node.exports("expiry_time").await,
        &["CertificateExpires"],
    );

    let snapshots = folder.path().join("1/data/raft/snapshots");
    fs::remove_dir_all(&snapshots).unwrap();
    fs::write(&snapshots, "not a folder").unwrap();
    let raft = NodeClient::new(admin.channels[&1].clone()).with(Duration::from_secs(5));
    raft.snapshot().await.unwrap_err();
    let stopped = node.exports("blixard_raft_stopped 1").await;
    promtool.check(&folder, &stopped, &["RaftStopped"]);

    let open = fs::read_dir(format!("/proc/{}/fd", node.pid().as_raw_nonzero())).unwrap();
    let limit = open.count() as u64 + 6;
    let lowered = Rlimit {
        current: Some(limit),
        maximum: Some(limit),
    };
    prlimit(Some(node.pid()), Resource::Nofile, lowered).unwrap();
    let metrics = node.exports(&format!("process_max_fds {limit}")).await;
    promtool.check(&folder, &metrics, &["OpenFiles"]);

    // Prometheus itself records whether it can reach a node.
    node.child.kill().await.unwrap();
    let up = u8::from(TcpStream::connect(node.page).is_ok());
    let metrics = format!("# HELP up Result of the scrape.\n# TYPE up gauge\nup {up}\n");
    promtool.check(&folder, &metrics, &["NodeDown"]);
}

#[tokio::test]
async fn continued_faults_of_a_cluster_raise_alerts() {
    let Some(promtool) = Promtool::find() else {
        return;
    };
    // The leader must outlast the load below.
    let patient = |text: String| text.replace("timeout_ms = 1000", "timeout_ms = 3000");
    let (folder, mut nodes) = cluster("alerts-cluster", 3, patient).await;
    let before = nodes[0].exports("blixard_raft_has_leader 1").await;
    for id in [2, 1] {
        member::lead(folder.path(), id).await.unwrap();
    }
    let after = nodes[0].exports("blixard_raft_is_leader 1").await;
    promtool.check_trend(&folder, &before, &after, &["Elections"]);

    nodes[2].child.kill().await.unwrap();
    let admin = Admin::of(folder.path()).await.unwrap();
    let mut writers = JoinSet::new();
    for _ in 0..202 {
        let leader = NodeClient::new(admin.channels[&1].clone());
        writers.spawn(async move {
            for _ in 0..50 {
                leader.put("key".into(), String::new()).await.unwrap();
            }
        });
    }
    writers.join_all().await;
    promtool.check(
        &folder,
        &nodes[0].exports("lag_entries").await,
        &["MemberBehind"],
    );

    // Without a majority, changes of the members fail.
    nodes[1].child.kill().await.unwrap();
    let before = nodes[0].exports("blixard_raft_has_leader 0").await;
    let refused = admin.cluster().await.unwrap().transfer(2).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unavailable);
    let after = nodes[0].exports(r#"code="UNAVAILABLE""#).await;
    promtool.check_trend(&folder, &before, &after, &["CallsFail"]);
}

#[tokio::test]
async fn a_guest_on_a_full_disk_raises_an_alert() {
    let Some(promtool) = Promtool::find().filter(|_| installed("unshare")) else {
        return;
    };
    let folder = Folder::new("alerts-full");
    init(folder.path(), 1).unwrap();
    let mut sector = [0; 512];
    sector[..WRITER.len()].copy_from_slice(&WRITER);
    sector[510..].copy_from_slice(&[0x55, 0xaa]);
    fs::write(folder.path().join("disk"), sector).unwrap();
    // The image folder of this node has room for the boot sector only.
    let script = "mount -t tmpfs -o size=4k none images && cp disk images && truncate -s 1M images/disk && exec \"$@\"";
    let mut command = tokio::process::Command::new("unshare");
    command.args([
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        script,
        "sh",
        BLIXARD,
    ]);
    command.current_dir(folder.path());
    let node = Process::start_with(command, folder.path().join("node-1.toml")).await;

    let disk = Disk {
        image: "disk".into(),
        format: DiskFormat::Raw,
        ..Disk::default()
    };
    let spec = VmSpec {
        cpus: 1,
        memory_bytes: 32 << 20,
        disks: vec![disk],
        ..VmSpec::default()
    };
    let vms = start_machine(&folder, spec).await;
    let metrics = node.exports(r#"",state="paused"} 1"#).await;
    node.logs("machine web: paused: ").await;
    vms.delete("web".into(), true, Change::default())
        .await
        .unwrap();
    node.logs("machine web: deleted").await;
    promtool.check(&folder, &metrics, &["MachinePaused"]);
}

/// Boot sector that writes sector 128 without a pause.
///
/// ```text
///         xor ax, ax;  mov ds, ax
/// next:   mov ax, 0x4300;  mov si, packet;  int 0x13;  jmp next
/// packet: db 16, 0;  dw 1, 0x7c00, 0;  dq 128
/// ```
const WRITER: [u8; 23] = [
    0x31, 0xc0, 0x8e, 0xd8, 0xb8, 0x00, 0x43, 0xbe, 0x0e, 0x7c, 0xcd, 0x13, 0xeb, 0xf6, 16, 0, 1,
    0, 0x00, 0x7c, 0, 0, 128,
];

struct Promtool(PathBuf);

impl Promtool {
    fn find() -> Option<Self> {
        find("PROMTOOL", "promtool/usr/bin/promtool")
            .filter(|_| installed(QEMU))
            .map(Self)
    }

    /// Lints the metrics, and checks that the alerts fire if the metrics keep their values. Without names, no alert may fire.
    fn check(&self, folder: &Folder, metrics: &str, alerts: &[&str]) {
        self.check_trend(folder, metrics, metrics, alerts);
    }

    /// Checks that the alerts fire if the change between two scrapes is repeated every minute.
    fn check_trend(&self, folder: &Folder, before: &str, after: &str, alerts: &[&str]) {
        let file = folder.path().join("promtool-input");
        fs::write(&file, after).unwrap();
        succeeds(
            Command::new(&self.0)
                .args(["check", "metrics"])
                .stdin(File::open(&file).unwrap()),
        );

        let before = samples(before);
        let series = samples(after).into_iter().map(|(series, value)| {
            let step = value - before.get(&series).unwrap_or(&0.0);
            json!({ "series": series, "values": format!("{value}{step:+}x15") })
        });
        let series: Value = series.collect();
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
            "rule_files": [concat!(env!("CARGO_MANIFEST_DIR"), "/../node/monitoring/alerts.yml")],
            "tests": [{ "interval": "1m", "input_series": series, "promql_expr_test": [{ "expr": query, "eval_time": "15m", "exp_samples": expected }] }],
        });
        fs::write(&file, test.to_string()).unwrap();
        succeeds(Command::new(&self.0).args(["test", "rules"]).arg(file));
    }
}

/// Returns the values by series, with the label that Prometheus adds.
fn samples(metrics: &str) -> BTreeMap<String, f64> {
    let lines = metrics.lines().filter(|line| !line.starts_with('#'));
    let sample = |(series, value): (&str, &str)| {
        let series = match series.split_once('{') {
            Some((name, labels)) => format!("{name}{{job=\"blixard\",{labels}"),
            None => format!("{series}{{job=\"blixard\"}}"),
        };
        // The clock of promtool begins in 1970.
        let is_time = series.contains("_time_seconds");
        let now = if is_time {
            UNIX_EPOCH.elapsed().unwrap()
        } else {
            Duration::ZERO
        };
        (series, value.parse::<f64>().unwrap() - now.as_secs() as f64)
    };
    lines
        .filter_map(|it| it.rsplit_once(' '))
        .map(sample)
        .collect()
}

fn succeeds(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
