//! Whatever a node removes can be brought back, and scripts lose nothing without a flag.

use serde_json::Value;

use super::site::{CREATE, Site, path_of};

impl Site {
    /// Brings back the newest item with these options.
    async fn bring_back(&self, options: &str) {
        self.ok(&format!(
            "blixard trash restore {} {options}",
            self.newest_item().await
        ))
        .await;
    }

    async fn newest_item(&self) -> String {
        let items = self.json("blixard trash ls").await;
        items
            .as_array()
            .unwrap()
            .iter()
            .max_by_key(|it| it["expiresAt"].as_str())
            .unwrap()["id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    async fn vm(&self, name: &str) -> Value {
        let all = self.json("blixard vm ls").await;
        all.as_array()
            .unwrap()
            .iter()
            .find(|it| it["name"] == name)
            .unwrap()
            .clone()
    }
}

#[tokio::test]
async fn disks_snapshots_and_images_come_back() {
    let Some(mut site) = Site::new(2).await else {
        return;
    };
    site.machine("db", 1, 7).await;
    // The guest runs while its snapshot is deleted.
    site.ok("blixard vm snapshot create db monday && blixard vm snapshot rm db monday")
        .await;
    site.bring_back("--as with-monday").await;
    site.says("vm snapshot ls with-monday", 0, "monday").await;
    site.ok(&format!(
        "qemu-img check {}",
        path_of(&site.vm("with-monday").await)
    ))
    .await;

    assert!(site.disk(&site.vm("with-monday").await, "write", 8).await);
    site.ok("blixard vm snapshot restore with-monday monday")
        .await;
    site.bring_back("--as tuesday").await;
    assert!(site.disk(&site.vm("with-monday").await, "read", 7).await);
    assert!(site.disk(&site.vm("tuesday").await, "read", 8).await);
    site.ok(
        "blixard vm snapshot rm tuesday monday --purge && [ $(blixard trash ls --json) = '[]' ]",
    )
    .await;

    site.ok("blixard vm move db 2").await;
    site.says("trash ls -n 1", 0, "it has moved to node 2")
        .await;
    let item = site.newest_item().await;
    site.says(&format!("trash restore {item}"), 1, "--as NAME")
        .await;
    site.says(&format!("trash purge {item}"), 1, "add --yes")
        .await;
    site.says(&format!("trash purge {item} --yes"), 0, "was purged")
        .await;

    site.ok("blixard vm snapshot create db last").await;
    site.says(
        "vm snapshot restore db last",
        1,
        "the running guest of db: add --yes",
    )
    .await;
    site.ok("blixard vm stop db").await;
    site.says(
        "vm delete db",
        1,
        "the disks and snapshots of db: add --yes",
    )
    .await;
    let disk = path_of(&site.vm("db").await);
    site.ok(&format!("cp {disk} {disk}.bak && cp {disk} $(dirname {disk})/old.qcow2 && cp {disk} $(dirname {disk})/snapshot-mine && blixard vm delete db --yes")).await;
    site.bring_back("").await;
    site.ok("blixard trash ls >list && grep -F disk0.qcow2.bak list && grep -F old.qcow2 list && grep -F snapshot-mine list && ! grep -F snapshot-last list")
        .await;
    assert!(site.disk(&site.vm("db").await, "read", 7).await);
    site.ok(&format!(
        "blixard vm start db && rm {} && blixard vm delete db --force",
        path_of(&site.vm("db").await)
    ))
    .await;
    site.bring_back("").await;
    assert!(site.disk(&site.vm("db").await, "read", 7).await);

    // The disks of an interrupted restore stay unusable, also after their way through the trash.
    let disk = path_of(&site.vm("db").await);
    site.ok(&format!(
        "echo last >$(dirname {disk})/restoring && blixard vm delete db --yes"
    ))
    .await;
    site.bring_back("").await;
    site.says(
        "vm start db",
        1,
        "restoring the snapshot last was interrupted",
    )
    .await;
    site.ok("blixard vm snapshot restore db last --purge && blixard vm start db && blixard vm delete db --force").await;

    site.write("c/node-1/images/gold.raw", [1; 4096]);
    site.ok("blixard image share gold gold.raw -n 1 && rm c/node-1/images/gold.raw")
        .await;
    site.says("image rm gold", 1, "the only copy of the image gold")
        .await;
    site.ok("blixard image rm gold --force").await;
    site.bring_back("").await;
    site.ok("blixard image get gold && blixard image rm gold -n 1")
        .await;

    // Only the administrator reaches both nodes.
    site.write("c/node-2/images/silver.raw", [2; 4096]);
    site.ok("blixard image share silver silver.raw -n 2").await;
    super::site::cut(2);
    site.says("image share silver base.raw -n 1", 1, "on node 2")
        .await;
    super::site::reconnect();

    site.stop(2).await;
    site.says("image share gold base.raw -n 1", 3, "add --allow-partial")
        .await;
}

#[tokio::test]
async fn the_files_of_a_guest_outlive_their_names_the_node_and_the_power() {
    let Some(mut site) = Site::new(1).await else {
        return;
    };
    site.write("c/node-1/images/base.raw", [3; 4096]);
    site.write("c/node-1/images/data.raw", [4; 4096]);
    site.ok(&format!("blixard image share base base.raw && blixard {CREATE} db --image base --disk data.raw --start")).await;
    site.write("c/node-1/images/base.raw", [5; 4096]);
    site.says("image share base base.raw", 1, "refers to the content")
        .await;
    site.says("image share data data.raw", 1, "a guest writes to")
        .await;

    site.ok("rm c/node-1/images/data.raw").await;
    site.says("vm stop db", 1, "data.raw of db, which was deleted")
        .await;
    site.until("! blixard node status >status && grep data.raw status")
        .await;
    site.stop(1).await;
    site.ok("rm c/node-1/data/cache/contents/data/*.data").await;
    site.power_off(1).await;
    site.up(1).await;
    site.until("blixard trash ls >list && grep data.raw list | grep -v 'in use' && blixard image ls | grep ready").await;
    site.bring_back("").await;
    site.ok("blixard vm start db").await;
    assert_eq!(
        std::fs::read(site.path("c/node-1/images/data.raw")).unwrap(),
        [4; 4096]
    );
    site.ok("[ $(tr -d '\\3' <c/node-1/data/cache/contents/data/*.data | wc -c) = 0 ]")
        .await;

    // A machine comes back even if another one has got its file.
    site.ok(&format!(
        "blixard vm delete db --force && blixard {CREATE} heir --disk data.raw"
    ))
    .await;
    site.bring_back("").await;
    site.says("vm ls", 0, "another machine uses the file").await;
}

#[tokio::test]
async fn files_on_another_file_system_come_back_whole_or_not_at_all() {
    let Some(mut site) = Site::with(
        1,
        "mount -t tmpfs none c/node-1/images && mkdir c/node-1/images/sub",
    )
    .await
    else {
        return;
    };
    site.write("c/node-1/images/sub/data.raw", [4; 4096]);
    site.ok(&format!("blixard {CREATE} db --disk sub/data.raw --start"))
        .await;
    site.until("blixard vm logs db | grep READY").await;
    site.says(
        &format!("{CREATE} thief --disk sub/$(ls -A c/node-1/images/sub | grep trash),ro"),
        1,
        "belongs to the trash",
    )
    .await;
    site.ok("mv c/node-1/images/nano.elf .").await;
    site.says("vm restart db --force", 1, "would not start again")
        .await;

    // The second name of the disk goes with its folder, so only the guest has the data.
    site.stop(1).await;
    site.ok("mv nano.elf c/node-1/images && cd c/node-1 && rm -r images/sub && blixard node stop-guests node.toml").await;
    site.up(1).await;
    site.until("blixard trash ls >list && ! grep 'in use' list")
        .await;
    site.ok("blixard trash restore $(grep -v missing list | grep -oP ' \\K[0-9a-f]{12}(?= )')")
        .await;
    site.says(
        "trash restore $(grep missing list | grep -oP ' \\K[0-9a-f]{12}(?= )')",
        1,
        "nothing was changed",
    )
    .await;
    assert_eq!(
        std::fs::read(site.path("c/node-1/images/sub/data.raw")).unwrap(),
        [4; 4096]
    );
}

#[tokio::test]
async fn a_lack_of_space_names_the_purge_and_destroys_nothing() {
    let Some(site) = Site::new(1).await else {
        return;
    };
    site.ok(&format!(
        "blixard image share base base.raw && blixard {CREATE} db --image base --start"
    ))
    .await;
    site.ok("blixard vm stop db && blixard vm snapshot create db s")
        .await;
    site.ok("cd c/node-1/data && mount --options-mode ignore -o remount,size=1g $PWD")
        .await;
    site.write("c/node-1/images/new.raw", [1; 4096]);
    for command in [
        "vm snapshot rm db s",
        "vm snapshot restore db s",
        "image share new new.raw",
    ] {
        site.says(command, 1, "blixard trash purge").await;
    }
    site.until("! blixard node status >status && grep 'trash purge' status")
        .await;
    site.ok("blixard node status --allow-degraded").await;
    site.says("vm snapshot rm db s --purge", 0, "was deleted")
        .await;
}

#[tokio::test]
async fn no_guest_loses_its_power_unasked() {
    let Some(mut site) = Site::new(1).await else {
        return;
    };
    for name in ["busy", "idle"] {
        site.ok(&format!("blixard {CREATE} {name} --start")).await;
        site.until(&format!("blixard vm logs {name} | grep READY"))
            .await;
    }
    site.run("(printf s; sleep 3) | timeout 5 blixard vm console busy >/dev/null 2>&1")
        .await;
    site.says("vm stop busy", 1, "keeps running").await;
    site.says(
        "node stop-guests c/node-1/node.toml",
        1,
        "is no data folder",
    )
    .await;
    let stop = "cd c/node-1 && blixard node stop-guests node.toml --grace 10s";
    site.fails(stop, 1, "another process").await;
    site.stop(1).await;
    site.fails(stop, 1, "the guest of busy has not").await;
    assert_eq!(site.guests(1).await, ["busy"]);
    site.up(1).await;
    site.until("blixard vm stop busy --grace 1s").await;
}

#[tokio::test]
async fn a_backup_is_whole_or_fails_and_gives_no_access_back() {
    let Some(mut site) = Site::new(2).await else {
        return;
    };
    site.write("c/node-1/images/data.raw", [4; 4096]);
    site.ok(&format!("blixard image share base base.raw -n 1 && blixard {CREATE} db --image base --disk data.raw --start")).await;
    site.ok("blixard node join $(blixard node token --role admin) former && blixard node token --role admin >token").await;
    site.ok("blixard node backup whole.tar").await;
    site.says("node verify whole.tar", 0, "is complete").await;
    site.ok(&format!(
        "blixard {CREATE} web --image base --start && blixard vm snapshot create web s"
    ))
    .await;
    site.says(
        "node backup partial.tar",
        1,
        "the snapshots of the machine web",
    )
    .await;
    site.ok("[ ! -e partial.tar ] && blixard node backup partial.tar --allow-partial")
        .await;
    site.says("node verify partial.tar", 1, "--allow-partial")
        .await;

    for id in [1, 2] {
        site.power_off(id).await;
    }
    site.mount_empty(1).await;
    let restore =
        "cd c/node-1 && nsenter -n/run/netns/h1 blixard node restore ../../whole.tar node.toml";
    site.write("c/node-1/images/data.raw", [5; 4096]);
    site.fails(
        &format!("{restore} 2>&1 | grep data.raw >&2 && exit 1"),
        1,
        "in whose place is another file",
    )
    .await;
    site.ok(&format!("rm c/node-1/images/* && {restore}")).await;
    site.up(1).await;
    site.until("blixard vm start db && blixard node status -n 1")
        .await;
    assert_eq!(
        std::fs::read(site.path("c/node-1/images/data.raw")).unwrap(),
        [4; 4096]
    );
    for command in ["kv ls -C former -n 1", "node join @token late"] {
        assert_ne!(
            site.run(&format!("timeout 10 blixard {command}")).await.0,
            0,
            "{command}"
        );
    }
    site.says("member ls", 0, "in the file of roles").await;
}

#[tokio::test]
async fn stored_items_come_back() {
    let Some(site) = Site::new(1).await else {
        return;
    };
    site.write(
        "items.tar.zst",
        include_bytes!("../../../../tests/compat/stored/format-1/trash/items.tar.zst"),
    );
    site.ok("zstd -dc items.tar.zst | tar -xmC c/node-1/data")
        .await;
    // The machine brings its base image back.
    site.ok("blixard trash restore $(blixard trash ls | awk '$1 == \"db\" { print $4 }')")
        .await;
    site.says("vm snapshot ls db", 0, "monday").await;
    site.ok("blixard vm start db && [ $(blixard trash ls --json) = '[]' ]")
        .await;
    assert!(site.disk(&site.vm("db").await, "read", 7).await);
}
