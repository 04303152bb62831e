//! Repairs of sick clusters, which must lose neither a machine nor the access to the cluster.

use std::time::Instant;

use blixard_harness::{lab, tools::installed};
use blixard_node::{
    admin::status::Admin,
    control::{Control as _, ControlClient},
    replica::api::{Node as _, NodeClient},
};
use blixard_rpc::Context;
use blixard_services::cluster::{ClusterAdmin as _, ClusterAdminClient};

use super::{
    manual,
    site::{CREATE, FIRST_KEY, Site, cut, hide, reconnect, set_address},
};
use crate::user::User;

#[tokio::test]
async fn a_node_without_its_data_is_not_believed() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    let db = site.machine("db", 3, 7).await;
    site.says(&format!("{CREATE} web -n 2"), 0, "created").await;
    // No leader tells the node.
    cut(3);
    site.swap_disk(3, true).await;
    site.says("vm ls", 3, "db    3     unknown").await;
    site.says(&format!("{CREATE} db -n 3"), 3, "has lost its data")
        .await;
    reconnect();
    // The others are degraded until they have connected to the node again.
    site.until("blixard node status -n 1 && blixard node status -n 2")
        .await;
    site.says("node status", 1, "leads, but the nodes [3]")
        .await;
    site.says(&format!("{CREATE} db"), 1, "node 3 has a machine")
        .await;
    site.says("vm move web 3", 1, "did not move").await;
    site.says("member drain 3", 1, "has lost its data").await;
    site.says("member rm 3", 1, "the machine db").await;
    site.says(
        "node backup c/admin b.tar --allow-partial",
        0,
        "node 3: the machine db",
    )
    .await;
    site.says("node verify b.tar", 1, "partial").await;

    // The replacement is a mistake, and can be taken back.
    site.until("blixard member replace 3 --yes | grep 'db is lost'")
        .await;
    site.says("vm ls", 0, "lost with node 3").await;
    site.swap_disk(3, false).await;
    site.until("grep 'declared lost' 3.log").await;
    site.says("node status", 1, "member replace 3").await;
    site.until("blixard member replace 3 --yes && blixard vm start db && blixard node status")
        .await;
    assert!(site.disk(&db, "read", 7).await);
}

#[tokio::test]
async fn a_node_with_a_damaged_log_keeps_its_machines() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    let db = site.machine("db", 3, 7).await;
    site.kill(3).await;
    site.ok("mv c/node-3/data/raft damaged").await;
    site.up(3).await;
    site.until("grep 'has lost its data' 3.log").await;
    site.until("blixard member replace 3 --yes").await;
    site.until("blixard node status && blixard vm ls | grep 'db .*running'")
        .await;
    assert!(site.disk(&db, "read", 7).await);
}

#[tokio::test]
async fn an_old_copy_of_a_folder_neither_hides_nor_doubles_machines() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    site.machine("moved", 3, 7).await;
    site.machine("twin", 3, 7).await;
    site.kill(3).await;
    site.ok("cp -a c/node-3/data old").await;
    site.up(3).await;
    site.until("blixard vm move moved 2").await;
    site.ok("blixard vm delete twin --force").await;
    site.machine("twin", 3, 8).await;
    site.machine("new", 3, 8).await;
    site.power_off(3).await;
    site.mount_empty(3).await;
    site.ok("cp -a old/. c/node-3/data").await;
    site.up(3).await;
    site.until("blixard vm ls | grep 'new.*lost with node 3'")
        .await;
    site.until("blixard vm show moved -n 3 | grep 'desired *stopped'")
        .await;
    site.until(
        "blixard vm ls | grep 'twin.*lost with' && blixard vm show twin | grep 'desired *stopped'",
    )
    .await;
    assert_eq!(site.guests(2).await, ["moved"]);
}

#[tokio::test]
async fn the_cluster_guards_a_host_that_only_the_administrator_misses() {
    let Some(site) = Site::new(3).await else {
        return;
    };
    site.says(&format!("{CREATE} db -n 3 --start"), 0, "running")
        .await;
    let admin = Admin::of(&site.path("c/admin")).await.unwrap();
    let refused = ClusterAdminClient::new(admin.channels[&2].clone())
        .remove(3)
        .await
        .unwrap_err();
    assert!(
        refused.message().contains("has the machines db"),
        "{refused}"
    );
    let refused = NodeClient::new(admin.channels[&1].clone())
        .voters(vec![1, 2])
        .await
        .unwrap_err();
    assert!(
        refused.to_string().contains("has the machines db"),
        "{refused}"
    );
    site.says(
        "node token --role node --id 3 --replace",
        1,
        "has the machines db",
    )
    .await;
    site.until("blixard member lead 1").await;
    // The leader knows a path that works.
    site.says(
        "member address 3 --iroh 10.42.2.2:7400",
        1,
        "does not answer",
    )
    .await;
    hide(3);
    site.says("member lost 3 --yes", 1, "node 3 answers").await;
    // Now only node 2 reaches it.
    lab::run("nft add rule t between iif to1 oif to3 drop");
    site.says("member lost 3 --yes", 1, "node 3 answers").await;
    assert_eq!(site.guests(3).await, ["db"]);
}

#[tokio::test]
async fn a_restore_overwrites_nothing_and_attaches_only_chosen_files() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    site.machine("web", 3, 7).await;
    site.ok("truncate -s 1M c/node-{1,3}/images/disk.raw c/node-1/images/shop.raw")
        .await;
    site.ok("ln c/node-1/images/{disk,link}.raw").await;
    for machine in ["mail -n 1", "shop -n 3"] {
        site.says(&format!("{CREATE} {machine} --disk disk.raw"), 0, "created")
            .await;
    }
    site.says(
        &format!("{CREATE} twin -n 1 --disk link.raw,ro"),
        1,
        "of the machine mail",
    )
    .await;
    site.ok("blixard node backup c/admin backup.tar").await;
    let [beside, delete, back] = manual("restore");
    site.says(back, 1, "no machine was overwritten").await;
    site.says("vm restore wbe --backup backup.tar", 1, "web of node 3")
        .await;
    for command in [beside, &format!("{delete} >&2 && blixard {back}")] {
        let vm = site.json(&format!("blixard {command}")).await;
        assert!(site.disk(&vm, "read", 7).await, "{command}");
    }
    site.says(beside, 1, "no machine was overwritten").await;

    site.power_off(3).await;
    site.until("blixard member lost 3 --yes").await;
    for command in [
        "vm recreate shop",
        "vm restore shop --backup backup.tar --as copy",
    ] {
        // Only the backup has the disk.
        let lacking = if command.contains("--backup") {
            &[][..]
        } else {
            &["", "-n 1"]
        };
        for options in lacking.iter().chain(&["--disk disk.raw"]) {
            site.says(&format!("{command} {options}"), 1, "--node ID --disk")
                .await;
        }
        site.says(
            &format!("{command} -n 1 --disk disk.raw"),
            1,
            "of the machine mail",
        )
        .await;
    }
    site.says(
        "vm restore shop --backup backup.tar --as copy -n 1",
        0,
        "stopped",
    )
    .await;
    site.says("vm show copy", 0, "copy-disk.raw").await;
    site.says("vm restore web --backup backup.tar --as shop", 1, "in use")
        .await;
    site.says(
        "vm recreate shop -n 1 --disk disk.raw=shop.raw --start",
        0,
        "running",
    )
    .await;

    let restore = "node restore backup.tar other/node-1.toml --machines-only";
    site.ok("blixard node init other 1 && echo other >other/images/disk.raw && truncate -s 1M other/images/disk.raw").await;
    site.says(restore, 1, "in whose place is another file")
        .await;
    for remedy in ["rm", "cp c/node-1/images/disk.raw"] {
        site.ok(&format!(
            "{remedy} other/images/disk.raw && blixard {restore} && rm -r other/1/data"
        ))
        .await;
    }
}

#[tokio::test]
async fn a_rolling_reboot_stops_no_machine() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    site.machine("db", 1, 7).await;
    site.says(&format!("{CREATE} web -n 2 --start"), 0, "running")
        .await;
    let starts = "cat ?.log | grep -c ': starting'";
    let before = site.ok(starts).await;
    for id in 1..=3 {
        let [drain, status, resume] =
            manual("maintenance").map(|it| it.replace('1', &id.to_string()));
        site.says(&drain, 0, "has no machines").await;
        assert!(site.guests(id).await.is_empty());
        site.power_off(id).await;
        site.up(id).await;
        site.until(&format!("blixard {status} | grep '^{id} .*in maintenance'"))
            .await;
        site.says(&format!("{CREATE} new -n {id}"), 1, "in maintenance")
            .await;
        site.says(&resume, 0, "in service").await;
    }
    site.ok("blixard member drain 1 && blixard member drain 2")
        .await;
    site.says("member drain 3", 1, "no other node is in service")
        .await;
    site.says("vm move web 1", 1, "in maintenance").await;
    site.ok("blixard member resume 3").await;
    site.says(&format!("{CREATE} new"), 0, "on node 3").await;
    assert_eq!(
        site.json("blixard member ls").await["members"][0]["maintenance"],
        true
    );
    assert_eq!(site.guests(3).await.len(), 2);
    assert_eq!(site.ok(starts).await, before);
    assert!(
        site.disk(&site.json("blixard vm show db").await, "read", 7)
            .await
    );
}

#[tokio::test]
async fn a_leader_with_a_full_disk_yields() {
    let Some(site) = Site::new(3).await else {
        return;
    };
    site.write("value", "x".repeat(500_000));
    site.set_full(1, true).await;
    let began = Instant::now();
    site.until("blixard kv put $RANDOM <value && grep 'disk is full' 1.log")
        .await;
    for id in 1..=3 {
        site.until(&format!("blixard kv put a{id} -n {id} <value"))
            .await;
    }
    assert!(began.elapsed().as_secs() < 30, "{:?}", began.elapsed());
    site.until("! blixard node status >status && grep '^1 .*data.*make room' status")
        .await;
    site.ok(&format!("blixard {CREATE} web | grep 'on node [23]'"))
        .await;
    site.set_full(1, false).await;
    site.until("blixard node status && blixard member lead 1 && blixard kv get a1 | cmp value")
        .await;
}

#[tokio::test]
async fn a_leader_with_a_hung_disk_yields() {
    if !installed("strace") {
        return;
    }
    let Some(site) = Site::new(3).await else {
        return;
    };
    let pid = site.nodes[&1].child.id().unwrap();
    let mut hang = site.spawn(&format!(
        "strace -o /dev/null -e inject=fsync,fdatasync:delay_enter=100s -p $(grep -l raft-log /proc/{pid}/task/*/comm | cut -d/ -f5) 2>&1"
    ));
    assert!(hang.line().await.contains("attached"));
    let began = Instant::now();
    site.until("timeout 3 blixard kv put a 1 -n 2 && grep yields 1.log")
        .await;
    assert!(began.elapsed().as_secs() < 30, "{:?}", began.elapsed());
    site.until("! blixard node status >status && grep '^1 .*disk' status")
        .await;
    hang.child.kill().await.unwrap();
    site.until("blixard node status && blixard member lead 1")
        .await;
}

#[tokio::test]
async fn a_lost_majority_stops_its_machines_and_its_writes() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    site.machine("web", 3, 7).await;
    site.ok("cp -r c/admin old").await;
    cut(1);
    hide(2);
    hide(3);
    site.kill(1).await;
    site.ok("cd c/node-1 && blixard node recover --force node.toml")
        .await;
    site.up(1).await;
    site.until("blixard member ls --allow-partial | grep leader")
        .await;
    site.ok("blixard member lost 2 --yes && blixard member lost 3 --yes && blixard vm recreate web --start")
        .await;
    reconnect();
    site.until("grep 'was removed' 2.log && grep 'declared lost' 3.log && [ $(ip netns pids h3 | wc -l) = 1 ]").await;
    site.ok("! blixard kv put a 1 -C old -n 2 && blixard node status")
        .await;
    assert_eq!(site.guests(1).await, ["web"]);
}

#[tokio::test]
async fn a_host_returns_with_its_machines_after_a_recovery() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    let db = site.machine("db", 3, 8).await;
    for id in 1..=3 {
        site.kill(id).await;
    }
    site.ok("cd c/node-1 && blixard node recover --force node.toml | grep '`raft` and `revoked`'")
        .await;
    site.up(1).await;
    site.ok("rm -rf c/node-3/data/{raft,revoked}").await;
    site.up(3).await;
    site.until("blixard member add 3").await;
    site.until("blixard vm ls | grep 'db .*running'").await;
    assert_eq!(site.guests(3).await, ["db"]);
    assert!(site.disk(&db, "read", 8).await);
}

#[tokio::test]
async fn a_removal_ends_an_earlier_attempt_to_add_the_node() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    site.ok("blixard member rm 3").await;
    site.kill(3).await;
    site.ok("blixard member add 3 2>said & while kill -0 $!; do blixard member rm 3; sleep 0.3; done; cat said; grep 'removed while' said").await;
    site.up(3).await;
    site.until("blixard member add 3 | grep 'is a member and votes'")
        .await;
}

#[tokio::test]
async fn a_cluster_survives_new_addresses_and_the_loss_of_its_administrator() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    site.says(&format!("member rm {FIRST_KEY}"), 1, "last administrator")
        .await;
    let hosts = "1=10.42.1.9 2=10.42.2.9 3=10.42.3.9";
    for id in 1..=3 {
        site.kill(id).await;
        set_address(id, 9);
    }
    for id in 1..=3 {
        site.ok(&format!(
            "cd c/node-{id} && cp node.toml old && ! blixard node repair addresses node.toml 1=10.42.1.9 7=10.42.7.9 &&
             blixard node repair addresses node.toml {hosts} && cmp old node.toml.before-repair-1"
        )).await;
        site.up(id).await;
    }
    let advice = site
        .ok(&format!("blixard node repair addresses c/admin {hosts}"))
        .await;
    // The cluster still lists the old address of a node that does not answer.
    site.kill(3).await;
    site.until("blixard member ls --allow-partial | grep leader")
        .await;
    site.ok("grep 10.42.3.9 c/admin/members").await;
    site.up(3).await;
    for line in advice.lines().filter(|it| it.starts_with("  blixard")) {
        site.until(line).await;
    }
    site.until("[ $(blixard node status | grep -c ' serving ') = 3 ]")
        .await;
    site.ok("! grep '2:7400' c/admin/members && rm -r c/admin")
        .await;

    site.kill(2).await;
    site.ok("cd c/node-2 && blixard node repair admin node.toml ../admin")
        .await;
    site.up(2).await;
    site.until("blixard node status && blixard kv put a 1 -n 3")
        .await;
    site.says(&format!("member rm {FIRST_KEY}"), 0, "was removed")
        .await;
}

#[tokio::test]
async fn a_removed_node_falls_silent_and_returns_at_its_repaired_address() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    site.kill(3).await;
    set_address(3, 9);
    for id in 1..=3 {
        site.ok(&format!(
            "cd c/node-{id} && blixard node repair addresses node.toml 3=10.42.3.9"
        ))
        .await;
    }
    for id in [1, 2] {
        site.restart(id, "true").await;
    }
    site.until("blixard member rm 3 --force").await;
    site.up(3).await;
    site.until("grep 'was removed from its cluster' 3.log")
        .await;
    // A member without a leader asks the others once a second.
    site.until(
        "before=$(grep -c PreVote 1.log; sleep 2) && [ $(grep -c PreVote 1.log) = $before ]",
    )
    .await;
    site.until("blixard member add 3 && blixard member ls | grep https://10.42.3.9")
        .await;
}

/// Kills each command at each of its calls that change a file.
#[tokio::test]
async fn an_offline_repair_can_be_killed_and_repeated() {
    if !installed("strace") {
        return;
    }
    let user = User::new();
    user.ok("blixard node init first --host node-1=127.0.42.1")
        .await;
    for (command, file, result) in [
        (
            "addresses node.toml 1=127.0.42.9",
            "node.toml",
            "grep 42.9 node.toml",
        ),
        (
            "admin node.toml new",
            "peers.toml",
            "[ $(grep -c repair- peers.toml) = 1 ] && [ -s new/client/secret ]",
        ),
    ] {
        for calls in ["write", "/^rename"] {
            for at in 1.. {
                let repair = format!("blixard node repair {command}");
                let (code, ..) = user.run(&format!(
                    "rm -rf n && cp -a first/node-1 n && cd n && strace -fo /dev/null -e inject={calls}:signal=KILL:when={at} {repair}"
                )).await;
                user.ok(&format!(
                    "cd n && blixard node check node.toml && {{ [ -e new ] || {repair}; }} && {result} && cmp ../first/node-1/{file} {file}.before-repair-1"
                )).await;
                if code == 0 {
                    assert!(at > 1, "{command} was never killed");
                    break;
                }
                assert!(at < 100, "{command} never completes");
            }
        }
    }
}

#[tokio::test]
async fn a_single_node_keeps_an_address_that_works() {
    let Some(mut site) = Site::new(1).await else {
        return;
    };
    let address = "member address 1 --host 10.42.1.9";
    site.says(address, 1, "nothing was changed").await;
    let admin = Admin::of(&site.path("c/admin")).await.unwrap();
    let (node, cx) = (
        ControlClient::new(admin.channels[&1].clone()),
        Context::background(),
    );
    let set = |iroh: &str, grpc: &str| node.set_address(&cx, 1, iroh.into(), grpc.into());
    let (iroh, grpc) = tokio::join!(set("10.42.1.2:9", ""), set("", "https://10.42.1.2:9"));
    for refusal in [iroh.unwrap_err(), grpc.unwrap_err()] {
        assert!(refusal.message().contains("does not answer"), "{refusal}");
    }
    // The URL differs from that in the node's file, so the node calls itself.
    set("10.42.1.2:7400", "https://10.42.1.2:7400/")
        .await
        .unwrap();
    site.kill(1).await;
    set_address(1, 9);
    site.ok("sed -i s/10.42.1.2/10.42.1.9/g c/node-1/node.toml c/admin/members")
        .await;
    site.ok(r"sed -i '1s/^/\xef\xbb\xbf/; s/$/ \r\n/' c/admin/members")
        .await;
    site.up(1).await;
    site.until(&format!(
        "blixard kv put a 1 && blixard {address} && blixard kv get a"
    ))
    .await;
}

#[tokio::test]
async fn the_remedy_for_failed_udp_ends_on_grpc() {
    let Some(site) = Site::new(2).await else {
        return;
    };
    site.moves("transport move iroh").await;
    lab::run(
        "nft 'add rule t between meta l4proto udp drop; add rule t admin meta l4proto udp drop'",
    );
    let pids = String::from_iter(
        site.nodes
            .values()
            .map(|it| format!(" {}", it.child.id().unwrap())),
    );
    site.ok(&format!(
        "printf '[transport]\\npinned = true' | tee -a c/node-?/node.toml && kill -HUP{pids}"
    ))
    .await;
    site.until("blixard kv put a 1").await;
    site.says("transport move iroh", 1, "move the cluster to grpc")
        .await;
    site.moves("transport move grpc").await;
    site.ok(&format!(
        "sed -i /^pinned/d c/node-?/node.toml && kill -HUP{pids}"
    ))
    .await;
    site.until("! blixard transport status | grep pinned").await;
    site.ok("blixard kv put a 2").await;
    site.until("blixard member address 2 --grpc https://10.42.2.2:7400")
        .await;
}
