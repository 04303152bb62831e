//! The status page in a browser.

use blixard_harness::tools::{find, installed};
use rustix::process::geteuid;
use tokio::{process::Command, time::timeout};

use crate::{PATIENCE, QEMU, cluster, start_broken_machine};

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
        .arg(format!("http://{}/", nodes[0].page));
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
