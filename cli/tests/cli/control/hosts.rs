//! Machines whose hosts leave or are lost.

use std::time::Duration;

use blixard_harness::{lab, tools::installed};
use blixard_node::{admin::status::Admin, control::Placed};
use tokio::time::{sleep, timeout};

use super::{Cluster, manual};

const CREATE: &str = "vm create --kernel nano.elf --memory 32M";

async fn with_images(count: u64) -> Cluster {
    let cluster = Cluster::unformed(count, "").await;
    for id in 1..=count {
        cluster.write(
            &format!("c/node-{id}/images/nano.elf"),
            include_bytes!("../../../../services/guest/nano.elf"),
        );
        cluster.write(&format!("c/node-{id}/images/disk.raw"), vec![1; 1 << 20]);
    }
    cluster
}

#[tokio::test]
async fn machines_outlive_their_hosts() {
    if !installed("qemu-system-x86_64") || !lab::enter() {
        return;
    }
    let mut cluster = with_images(3).await;
    cluster.form().await;
    cluster.until("blixard member lead 1").await;
    cluster
        .ok("for id in 2 3; do blixard image share base disk.raw -n $id; done")
        .await;
    for machine in ["web --image base --start", "cache --image base", "old"] {
        cluster
            .says(&format!("{CREATE} {machine} -n 3"), 0, "on node 3")
            .await;
    }
    cluster.ok("blixard vm stop web --force && qemu-io -c 'write -P 7 0 512' c/node-3/data/run/*/disk0.qcow2").await;
    cluster
        .ok("blixard node backup c/admin - | cat >backup.tar")
        .await;
    let old = cluster.json("blixard vm start web").await["process"]["pid"].clone();
    let [lost, from_backup, from_image, delete] = manual("lost");
    cluster.says(lost, 1, "node 3 answers").await;
    cluster.says(from_backup, 1, "belongs to node 3").await;

    cluster.kill(3).await;
    cluster.says("vm ls", 3, "web    3     unknown").await;
    cluster.says("vm stop web", 3, "member lost 3").await;
    cluster
        .says(&format!("{CREATE} web"), 1, "node 3 has a machine")
        .await;
    cluster
        .says("member rm 3", 1, "cache, the machine old, the machine web")
        .await;
    cluster
        .says("member rm 2", 1, "only copy of the image base")
        .await;
    cluster.says("member rm 2 --force", 1, "majority").await;
    cluster
        .says(
            "node backup c/admin partial.tar",
            1,
            "the node does not answer",
        )
        .await;
    let page = cluster.ok(&page_of(2)).await;
    assert!(
        page.contains("unreachable") && page.contains("node 3 does not answer"),
        "{page}"
    );

    cluster.says("member lost 3", 1, "add --yes").await;
    cluster.says(lost, 0, "web is lost").await;
    cluster
        .says(&format!("{CREATE} web"), 1, "web is lost")
        .await;
    cluster.says("vm delete old", 1, "add --yes").await;
    // Node 1 would fetch the base image, but the rest of the test retires node 2.
    cluster
        .says(&format!("{from_backup} -n 2"), 0, "since the backup")
        .await;
    cluster
        .says(&format!("{from_image} -n 2"), 0, "base image again")
        .await;
    cluster.says(delete, 0, "old").await;
    cluster
        .ok(&format!("grep -q qemu /proc/{old}/cmdline"))
        .await;
    cluster.up(3).await;
    cluster
        .until(&format!(
            "grep 'calls no member' 3.log && ! grep qemu /proc/{old}/cmdline"
        ))
        .await;

    let [drain, remove] = manual("retire");
    cluster.says(remove, 1, "cache, the machine web").await;
    cluster.says("vm stop web --force", 0, "node 2").await;
    cluster
        .says(&format!("{CREATE} live -n 2 --start"), 0, "running")
        .await;
    cluster.says(drain, 0, "has no machines").await;
    cluster.says(remove, 0, "was removed").await;
    cluster.says("vm ls", 0, "live   1     running").await;
    assert_eq!(cluster.ok("blixard vm ls").await.lines().count(), 4);
    cluster
        .ok("qemu-io -r -c 'read -P 7 0 512' c/node-1/data/run/*/disk0.qcow2")
        .await;
    for action in [
        "takes a backup",
        "node 3 lost",
        "restored the disks",
        "removed node 2",
    ] {
        cluster.ok(&format!("grep '{action}.*caller=' *.log")).await;
    }
}

#[tokio::test]
async fn duplicate_names_are_adopted_and_machines_need_no_quorum() {
    if !installed("qemu-system-x86_64") || !lab::enter() {
        return;
    }
    let mut cluster = with_images(2).await;
    for id in 1..=2 {
        cluster
            .says(&format!("{CREATE} web -n {id}"), 0, "created")
            .await;
    }
    cluster.form().await;
    cluster
        .until(&format!(
            "{} | grep 'web.*created.*\"2\"].*members'",
            page_of(1)
        ))
        .await;
    cluster.says("vm move web 1 -n 2", 1, "web").await;
    cluster
        .says("vm show web", 2, "choose one with --node")
        .await;
    cluster.kill(2).await;
    cluster.until("! blixard node status -n 1").await;
    cluster.says("vm ls -n 2", 3, "web   2     unknown").await;
    cluster.says("vm start web -n 1", 0, "running").await;
}

#[tokio::test]
async fn a_removed_node_stops_its_copy_and_a_namesake_is_not_restored() {
    if !installed("qemu-system-x86_64") || !lab::enter() {
        return;
    }
    let cluster = with_images(2).await;
    cluster.form().await;
    cluster
        .says(&format!("{CREATE} web -n 2"), 0, "created")
        .await;
    cluster
        .says("vm recreate web", 1, "belongs to node 2")
        .await;
    cluster
        .ok("blixard node backup c/admin old.tar && blixard vm delete web")
        .await;
    let web = cluster
        .json(&format!("blixard {CREATE} web -n 2 --start"))
        .await;
    let runs = format!("grep -q qemu /proc/{}/cmdline", web["process"]["pid"]);
    cluster.ok("cp c/admin/members before").await;
    cluster
        .says("member rm 2 --force", 0, "keeps the machine web")
        .await;
    cluster
        .until(&format!("grep 'was removed' 2.log && {runs}"))
        .await;
    // The folder on another computer still lists the removed node, which may answer first.
    for _ in 0..5 {
        cluster
            .ok("cp before c/admin/members && blixard member ls && ! cmp before c/admin/members")
            .await;
    }
    cluster.ok("cp before c/admin/members").await;
    cluster.says("member lost 2 --yes", 0, "web is lost").await;
    cluster.until(&format!("! {runs}")).await;
    cluster
        .says("vm recreate web --backup old.tar", 1, "another one")
        .await;
    cluster.says("vm recreate web", 0, "web on node 1").await;
}

#[tokio::test]
async fn a_recreated_machine_keeps_the_hardware_that_its_new_node_supports() {
    if !installed("qemu-system-x86_64") || !lab::enter() {
        return;
    }
    let mut cluster = with_images(2).await;
    let types = cluster
        .ok("qemu-system-x86_64 -machine help | grep -o '^pc-q35-[0-9.]*' | sort -Vr")
        .await;
    let [latest, known, unknown, ..] = Vec::from_iter(types.lines())[..] else {
        panic!("too few machine types: {types}");
    };
    // The QEMU of node 1 lacks one type.
    cluster.kill(1).await;
    cluster.write(
        "qemu",
        format!(
            "#!/bin/sh\ncase $* in *help) qemu-system-x86_64 \"$@\" | grep -vF {unknown} ;;\n\
             *) exec qemu-system-x86_64 \"$@\" ;; esac\n"
        ),
    );
    cluster
        .ok(r#"chmod +x qemu && sed -i "/^\[vm]/a binary = '$PWD/qemu'" c/node-1/node*.toml"#)
        .await;
    cluster.up(1).await;
    cluster.form().await;
    let machines = [("web", known, known), ("old", unknown, latest)];
    for (name, before, _) in machines {
        cluster.ok(&format!("blixard {CREATE} {name} -n 2")).await;
        let edit = format!("blixard vm edit {name} --machine-type {before} --cpu-model qemu64");
        cluster.ok(&edit).await;
    }
    let admin = Admin::of(&cluster.path("c/admin")).await.unwrap();
    let published = async {
        let is_edited = |it: &Placed| it.hardware.cpu_model == "qemu64";
        while !admin
            .machines(None)
            .await
            .is_ok_and(|all| all.len() == machines.len() && all.iter().all(is_edited))
        {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(60), published).await.unwrap();
    admin.close().await;
    cluster
        .ok("blixard member rm 2 --force && blixard member lost 2 --yes")
        .await;

    for (name, before, after) in machines {
        let said = cluster.ok(&format!("blixard vm recreate {name}")).await;
        let loss = format!("lost: the machine type {before}");
        assert_eq!(said.contains(&loss), before != after, "{said}");
        let shown = cluster.ok(&format!("blixard vm show {name}")).await;
        assert!(shown.contains(after) && shown.contains("qemu64"), "{shown}");
    }
}

/// Returns a command that prints the content of a node's status page.
fn page_of(id: u64) -> String {
    format!(
        "link=$(blixard node page -n {id} | cut -d' ' -f3) && curl -sH \"Authorization: Bearer ${{link#*#}}\" ${{link%#*}}page.json"
    )
}
