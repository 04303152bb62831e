//! Disks and records that do not match, commands that are killed, and clusters from before a recovery.

use blixard_harness::{lab, tools::installed};

use super::site::{CREATE, Site, cut, path_of, reconnect};

#[tokio::test]
async fn no_step_takes_another_file_for_a_disk() {
    let Some(mut site) = Site::new(2).await else {
        return;
    };
    let db = site.machine("db", 1, 7).await;
    let disk = path_of(&db);
    site.ok(&format!("blixard vm stop db --force && cp -a {disk} older"))
        .await;
    assert!(site.disk(&db, "write", 8).await);
    site.ok("blixard vm start db && blixard vm stop db --force")
        .await;
    for (fault, why) in [
        (format!("mv {disk} real"), "is missing"),
        (format!("cp -a older {disk}"), "vm adopt db"),
    ] {
        site.ok(&fault).await;
        for command in ["vm start db", "vm move db 2", "vm snapshot create db s"] {
            site.says(command, 1, why).await;
        }
        site.says("node backup -C c/admin $RANDOM.tar", 1, "a lost disk")
            .await;
    }
    site.until("! blixard node status >status && grep 'vm adopt db' status")
        .await;
    site.ok(&format!(
        "blixard vm adopt db && blixard vm snapshot create db s && cp real {disk}"
    ))
    .await;

    for (folder, why) in [
        ("1/data", "while the node runs"),
        ("2/images", "image folder"),
    ] {
        site.ok(&format!("mount -t tmpfs none c/node-{folder}"))
            .await;
        site.until(&format!(
            "! blixard node status >status && grep '{why}' status"
        ))
        .await;
        site.ok(&format!(
            "! blixard vm move db 2 && umount -l c/node-{folder}"
        ))
        .await;
    }
    site.restart(2, "mv images volume && mkdir images && cp volume/* images")
        .await;
    site.until("! blixard vm move db 2 2>said && grep 'delete .*image-folders' said")
        .await;
    site.until("rm -f c/node-2/data/image-folders && blixard vm move db 2 && blixard node status")
        .await;
    assert!(
        site.disk(&site.json("blixard vm start db").await, "read", 8)
            .await
    );
    site.ok("blixard vm stop db --force").await;
    site.says("vm delete db", 1, "the disks and snapshots of db")
        .await;
}

#[tokio::test]
async fn guests_and_images_are_neither_doubled_nor_given_up_in_silence() {
    let Some(mut site) = Site::new(2).await else {
        return;
    };
    site.machine("old", 1, 7).await;
    site.ok("blixard node backup c/admin b.tar").await;
    site.ok("truncate -s 1M c/node-1/images/later.raw && blixard vm stop old --force")
        .await;
    site.ok("blixard vm edit old --add-disk later.raw && blixard vm start old")
        .await;
    let new = site.machine("new", 1, 8).await;
    site.restart(1, "echo damaged >data/machines.redb").await;
    site.until("! blixard vm stop old 2>said && grep 'node 1, which runs without' said")
        .await;
    site.restart(
        1,
        "tar -xOf ../../b.tar nodes/1/machines.redb >data/machines.redb",
    )
    .await;
    site.until("blixard vm ls >list && grep 'vm adopt new' list && grep '^old .*running' list")
        .await;
    site.until("! blixard vm recreate new 2>said && grep 'vm adopt new' said")
        .await;
    for command in ["node status", "vm delete new", &format!("{CREATE} new")] {
        site.says(command, 1, "vm adopt new").await;
    }
    // A node that cannot look may still run the guest.
    site.ok("mount -t tmpfs none c/node-1/data/run").await;
    for command in ["vm delete new", &format!("{CREATE} new -n 2")] {
        site.says(command, 1, "may still run new").await;
    }
    site.ok("umount -l c/node-1/data/run").await;
    site.until("blixard vm adopt new && blixard node status")
        .await;
    assert_eq!(
        site.json("blixard vm show new").await["process"],
        new["process"]
    );

    // The guests outlive their folder.
    site.restart(1, "mount -t tmpfs none data/run").await;
    site.until("! blixard node status >status && grep 'is missing' status")
        .await;
    site.restart(1, "umount -l data/run").await;
    site.until("blixard node status").await;
    assert_eq!(site.guests(1).await.len(), 2);

    site.ok("rm c/node-1/images/later.raw").await;
    site.says("vm stop old", 1, "later.raw of old, which was deleted")
        .await;

    site.write("c/node-2/images/golden.raw", [1; 4096]);
    site.ok("blixard image share golden golden.raw -n 2").await;
    site.says("member drain 2", 0, "only copy of the image golden")
        .await;
    site.says("member rm 2", 1, "only copy of the image golden")
        .await;
    site.until("blixard member lead 1").await;
    site.ok("mount -t tmpfs none c/node-2/data/run").await;
    site.says("member rm 2", 1, "cannot be listed").await;
    site.says("member drain 2", 1, "may have machines without")
        .await;
    site.ok("umount -l c/node-2/data/run").await;
    site.until("blixard member lead 1 && blixard node status -n 2")
        .await;
    site.ok("blixard image get golden && blixard member rm 2")
        .await;
    site.says("image rm golden", 1, "only copy").await;
    site.ok("blixard image rm golden --force").await;
}

#[tokio::test]
async fn the_members_from_before_a_recovery_stop_for_good() {
    let Some(mut site) = Site::new(3).await else {
        return;
    };
    site.ok("cp -r c/admin unaware").await;
    cut(1);
    site.restart(
        1,
        "nsenter -n/run/netns/h1 blixard node recover --force node.toml",
    )
    .await;
    site.until("! blixard node status 2>said && grep 'leads a cluster of its own' said")
        .await;
    site.says("kv put a 1 -n 2", 3, "from before a recovery")
        .await;
    site.ok("blixard kv put a 1 && blixard kv get a -n 1").await;

    // Node 3 reaches only node 2.
    reconnect();
    lab::run("nft add rule t between iif to3 oif to1 drop");
    site.until("[ -e c/node-2/data/generation ] && [ -e c/node-3/data/generation ]")
        .await;
    site.stop(1).await;
    for id in [2, 3] {
        site.restart(id, "true").await;
    }
    site.says("kv put a 2 -C unaware -n 3", 1, "from before a recovery")
        .await;
    site.up(1).await;
    site.restart(2, "rm -rf data/{raft,revoked}").await;
    site.until("blixard member add 2 && blixard kv get a -n 2 && blixard node status")
        .await;
}

#[tokio::test]
async fn a_killed_restore_does_not_start_and_can_be_repeated() {
    if !installed("strace") {
        return;
    }
    let Some(mut site) = Site::new(1).await else {
        return;
    };
    site.ok(&format!(
        "blixard image share base base.raw && blixard {CREATE} db --image base --start"
    ))
    .await;
    site.json("blixard node backup b.tar").await;
    let token = site
        .json("blixard node token -C c/admin --role viewer")
        .await;
    assert_eq!(
        site.json("blixard node token --list").await[0]["id"],
        token["id"]
    );
    // The node has the default port.
    site.ok(&format!(
        "nsenter -n/run/netns/h1 blixard node join {} viewer",
        token["token"]
    ))
    .await;
    site.ok("truncate -s 3G large").await;
    site.says("node check large", 1, "limit of 1 MiB").await;

    site.power_off(1).await;
    let restore = "blixard node restore ../../b.tar node.toml";
    for file in ["run", "machines.redb"] {
        site.mount_empty(1).await;
        site.ok(&format!(
            "cd c/node-1 && ! strace -fo /dev/null -P data/restore.new/{file} -e inject=/^rename:signal=KILL {restore} &&
            ! timeout 9 blixard node run node.toml 2>said && grep 'was interrupted' said && {restore}"
        )).await;
    }
    site.up(1).await;
    site.until("blixard vm start db").await;
}
