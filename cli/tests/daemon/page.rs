//! The status page in a browser, and the limits of what it shows.

use blixard_harness::{
    folder::Folder,
    tools::{find, installed},
};
use blixard_node::{
    admin::status::Admin,
    control::{Control as _, ControlClient},
};
use blixard_rpc::Context;
use blixard_services::vm::Vms as _;
use rustix::process::geteuid;
use tokio::{process::Command, time::timeout};

use crate::{PATIENCE, QEMU, cluster, start_broken_machine, until};

#[tokio::test]
async fn the_page_shows_a_failed_machine_and_escapes_text() {
    let Some(browser) = find("CHROMIUM", "/usr/bin/chromium").filter(|_| installed(QEMU)) else {
        return;
    };
    let (folder, nodes) = cluster("page", 1, |text| text.replace("\"demo\"", "'<b>demo'")).await;
    start_broken_machine(&folder).await;
    nodes[0].logs("machine web: failed: ").await;

    let mut command = Command::new(browser);
    command
        .args([
            "--headless",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
        ])
        .args([
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
        ])
        .args(geteuid().is_root().then_some("--no-sandbox"))
        .args(["--dump-dom", "--virtual-time-budget=3000"])
        .arg(format!(
            "--user-data-dir={}",
            folder.path().join("browser").display()
        ))
        .arg(link(&folder).await);
    let output = timeout(2 * PATIENCE, command.kill_on_drop(true).output())
        .await
        .unwrap()
        .unwrap();
    let page = String::from_utf8(output.stdout).unwrap();
    for part in [
        "<h1>Node 1 of &lt;b&gt;demo",
        "<td>1</td><td>leader</td>",
        "<tr class=\"problem\"><td>web</td><td>failed</td>",
        "<td>machine web: failed: ",
        "<td>node 1 of &lt;b&gt;demo has started",
    ] {
        assert!(page.contains(part), "{part} is missing in {page}");
    }
}

#[tokio::test]
async fn the_page_and_the_metrics_show_no_text_that_is_hidden_from_viewers() {
    if !installed(QEMU) {
        return;
    }
    let (folder, nodes) = cluster("page-hidden", 1, |text| text).await;
    let (node, vms) = (&nodes[0], start_broken_machine(&folder).await);
    node.reload("[node]", "[node]\nlow_disk_bytes = 1");
    let link = link(&folder).await;
    let header = format!(
        "Authorization: Bearer {}\r\n",
        link.split_once('#').unwrap().1
    );
    for event in ["machine web: failed: (hidden)", "was reloaded"] {
        until(event, async || node.get("/page.json", &header).await).await;
    }
    let reason = vms.get("web".into()).await.unwrap().vm.reason.unwrap();
    // Without a role, the name of the machine is hidden too.
    for header in [
        String::new(),
        header.replace('.', ".0"),
        header.replace("Bearer ", "Bearer 0"),
    ] {
        let shown = node.get("/page.json", &header).await + &node.get("/metrics", &header).await;
        assert!(
            shown.contains("needs a role")
                && shown.contains("blixard_vm_problem{")
                && !shown.contains("\"web\""),
            "{shown}"
        );
    }
    let shown = node.get("/page.json", &header).await + &node.exports("blixard_vm_problem{").await;
    for hidden in [&reason.message[..20], "node-1.toml", "low_disk_bytes"] {
        node.logs(hidden).await;
        assert!(!shown.contains(hidden), "{hidden} is in {shown}");
    }
}

#[tokio::test]
async fn only_scrapers_are_answered_under_a_foreign_name() {
    let named = |text| text + "\n[page]\nhosts = ['Node.example']";
    let (folder, nodes) = cluster("page-hosts", 1, named).await;
    let link = link(&folder).await;
    let secret = link.split_once('#').unwrap().1;
    for (host, is_own) in [
        ("127.0.0.1:7401", true),
        ("[::1]:7401", true),
        ("LOCALHOST", true),
        ("node.example.:80", true),
        ("other.example", false),
        ("127.0.0.1.other.example", false),
        ("localhost.other.example:7401", false),
        ("other-node.example", false),
        ("localhost\r\nHost: other.example", false),
        ("", false),
    ] {
        for (path, header, is_scraper) in [
            ("/", "Accept: */*", false),
            ("/page.json", "User-Agent: Prometheus/2.42.0", false),
            ("/metrics", "User-Agent: Mozilla/5.0", false),
            ("/metrics", "Accept-Language: en", false),
            ("/metrics", "User-Agent: Prometheus/2.42.0", true),
            ("/metrics", "Accept: */*", true),
        ] {
            let headers = format!("Host: {host}\r\n{header}\r\nAuthorization: Bearer {secret}\r\n");
            let response = nodes[0].get(path, &headers).await;
            let status = if is_own || is_scraper { "200" } else { "403" };
            assert_eq!(response.split(' ').nth(1), Some(status), "{path} {headers}");
        }
    }
}

/// Returns the address of the first node's page for the administrator.
async fn link(folder: &Folder) -> String {
    let admin = Admin::of(folder.path()).await.unwrap();
    let link = ControlClient::new(admin.channels[&1].clone())
        .page(&Context::background())
        .await
        .unwrap();
    admin.close().await;
    link
}
