//! The daily tasks of an operator, with real nodes and QEMU.

use blixard_harness::tools::installed;
use blixard_node::{
    admin::status::Admin,
    store::kv::{Kv as _, KvClient, Operation},
};
use blixard_rpc::{Code, Context, Status};
use futures_util::future::join_all;
use serde_json::json;

use crate::user::{Running, User};

async fn cluster(count: u64) -> (User, Vec<Running>) {
    let (mut user, mut nodes) = (User::new(), Vec::new());
    assert!(
        user.ok(&format!("blixard node init demo {count}"))
            .await
            .contains("blixard node begin demo")
    );
    for id in 1..=count {
        nodes.push(
            user.start(
                "READY",
                &format!("blixard node run demo/node-{id}.toml 2>{id}.log"),
            )
            .await
            .0,
        );
    }
    user.ok("blixard node begin demo").await;
    user.fails("blixard vm ls", 2, "BLIXARD_CLUSTER").await;
    user.set("BLIXARD_CLUSTER", "demo");
    (user, nodes)
}

#[tokio::test]
async fn commands_tell_a_stopped_cluster_from_a_new_one_and_a_refused_key() {
    let mut user = User::new();
    user.ok("blixard node init demo 1").await;
    user.set("BLIXARD_CLUSTER", "demo");
    let commands = [
        "member ls",
        "node token --role viewer",
        "node backup demo all.tar",
        "node begin demo",
        "node inspect",
        "kv ls",
    ];
    let lines = commands.map(|it| format!("blixard {it}"));
    join_all(lines.iter().map(|it| user.fails(it, 3, "UNAVAILABLE"))).await;

    let _node = user
        .start("READY", "blixard node run demo/node-1.toml 2>1.log")
        .await;
    user.fails("blixard node status", 1, "blixard node begin")
        .await;
    user.ok("blixard node begin demo").await;
    user.ok("blixard node join $(blixard node token --role viewer) viewer")
        .await;
    user.ok("blixard member rm demo $(blixard key show viewer/client/secret)")
        .await;
    user.fails("blixard member ls viewer", 1, "accepts the call")
        .await;
}

#[tokio::test]
async fn the_store_works_on_every_member() {
    let (user, mut nodes) = cluster(3).await;
    // Two of these values do not fit into a page of keys.
    user.write("large", "x\n".repeat(1_100_000));
    for id in 1..=3 {
        user.ok(&format!(
            "blixard kv put a/{id} -n {id} <large && blixard kv get a/{id} -n {} | cmp large",
            id % 3 + 1
        ))
        .await;
    }
    user.ok(
        "blixard kv put b -1 && blixard node join $(blixard node token demo --role viewer) viewer",
    )
    .await;
    assert_eq!(
        user.json("blixard kv ls a/").await,
        json!(["a/1", "a/2", "a/3"])
    );
    assert_eq!(user.json("blixard kv rm a/2").await["changed"], true);
    assert_eq!(user.json("blixard kv rm a/2").await["changed"], false);
    assert_eq!(user.ok("blixard kv ls -C viewer").await, "a/1\na/3\nb");
    user.fails("blixard kv get a/2", 1, "NOT_FOUND").await;
    assert!(
        user.ok("blixard node inspect -n 2 --show calls")
            .await
            .contains("/blixard.raft.v1.")
    );
    user.fails(
        "blixard node inspect -n 2 -C viewer",
        1,
        "PERMISSION_DENIED",
    )
    .await;
    user.fails("blixard kv rm b -C viewer", 1, "PERMISSION_DENIED")
        .await;
    user.fails("blixard kv put b 1 -C viewer", 1, "PERMISSION_DENIED")
        .await;

    let admin = Admin::of(&user.path("demo")).await.unwrap();
    let (kv, cx) = (
        KvClient::new(admin.channels[&2].clone()),
        Context::with_deadline(std::time::Duration::from_secs(30)),
    );
    let reserved = || "\0blixard/roles".to_owned();
    for status in [
        kv.get(&cx, reserved()).await.unwrap_err(),
        kv.put(&cx, reserved(), String::new()).await.unwrap_err(),
        kv.remove(&cx, reserved()).await.unwrap_err(),
        Status::from(
            kv.forward(Operation::Get { key: "b".into() })
                .await
                .unwrap_err(),
        ),
    ] {
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    }

    for (command, result) in [("add 2", "already"), ("replace 2", "nothing was changed")] {
        user.ok("blixard member lead 1").await;
        let printed = user.ok(&format!("blixard member {command}")).await;
        assert!(printed.contains(result), "{printed}");
    }
    for (command, result) in [
        ("member lead 2", "node 2 is the leader"),
        ("member add demo --json 2 -C missing", "already"),
        ("member replace demo 2", "nothing was changed"),
        ("member -C demo ls", "leader"),
    ] {
        let printed = user.ok(&format!("blixard {command}")).await;
        assert!(printed.contains(result), "{command}: {printed}");
    }
    for wrong in ["lead demo", "lead demo 1 2", "rm"] {
        assert_eq!(user.run(&format!("blixard member {wrong}")).await.0, 2);
    }
    let version = &user.json("blixard node status").await[0]["version"];
    assert_eq!(version, blixard_node::VERSION);
    assert_eq!(
        user.ok("blixard --version").await,
        format!("blixard {}", blixard_node::VERSION)
    );
    let (release, commit) = blixard_node::VERSION.split_once('+').unwrap();
    assert!(release == env!("CARGO_PKG_VERSION") && !commit.is_empty());
    user.json("blixard member lead 3").await;
    nodes[2].child.kill().await.unwrap();
    assert_eq!(user.ok("blixard kv get b").await, "-1");
    let (code, table, errors) = user.run("blixard node status").await;
    assert!(
        code == 3 && table.lines().count() == 3 && errors.contains("node 3"),
        "{code} {table} {errors}"
    );
    user.fails("blixard member rm 3", 1, "cannot be listed")
        .await;
    user.ok("blixard member rm 3 --force").await;
    assert_eq!(
        user.json("blixard member ls").await["members"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(user.json("blixard node status").await[1]["node"], 2);
}

#[tokio::test]
async fn the_commands_in_the_manual_operate_a_machine() {
    if !installed("qemu-system-x86_64") {
        return;
    }
    let manual = include_str!("../../../docs/OPERATING.md");
    let (mut user, mut nodes) = (User::new(), Vec::new());
    let block = manual.split_once("```sh demo\n").unwrap().1;
    for line in block.lines().take_while(|it| *it != "```") {
        let line = line.split('#').next().unwrap().trim();
        if let Some(folder) = line.strip_prefix("export BLIXARD_CLUSTER=") {
            user.set("BLIXARD_CLUSTER", folder);
        } else if let Some(command) = line.strip_suffix('&') {
            nodes.push(user.start("READY", &format!("{command} 2>>log")).await);
        } else {
            user.ok(line).await;
        }
    }
    user.write(
        "demo/images/nano.elf",
        include_bytes!("../../../services/guest/nano.elf"),
    );
    user.write("demo/images/disk.raw", vec![1; 1 << 20]);
    user.write("terminal.py", include_str!("terminal.py"));
    let steps = manual
        .split("```console")
        .skip(1)
        .flat_map(|block| block.split("```").next().unwrap().split("\n$ ").skip(1));
    for step in steps {
        let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
        let printed = user
            .ok(&command.replace("blixard vm console web", "python3 terminal.py"))
            .await;
        assert!(
            printed.starts_with(expected.trim_end()),
            "{command}: {printed}"
        );
    }

    assert_eq!(user.json("blixard vm ls").await[0]["node"], 2);
    assert!(
        user.ok("blixard vm ls")
            .await
            .contains("web   2     stopped")
    );
    assert_eq!(
        user.json("blixard vm snapshot ls web").await[0]["name"],
        "fresh"
    );
    user.ok("blixard vm snapshot rm web fresh").await;
    assert_eq!(user.json("blixard vm snapshot ls web").await, json!([]));
    let mut watch = user.spawn("blixard vm watch");
    assert!(watch.line().await.starts_with("web on node 2: stopped"));
    let first = user.json("blixard vm start web").await;
    assert!(watch.line().await.starts_with("web on node 2: st"));
    assert_eq!(
        user.json("blixard vm pause web").await["state"],
        "VM_STATE_PAUSED"
    );
    assert_eq!(
        user.json("blixard vm resume web").await["process"],
        first["process"]
    );
    assert_ne!(
        user.json("blixard vm restart web --force").await["process"],
        first["process"]
    );
    user.write("demo/images/broken.elf", "\x7fELF truncated");
    user.ok("blixard vm create idle --kernel nano.elf -n 1")
        .await;
    for (command, exit, part) in [
        (
            "vm create web --kernel nano.elf -n 1",
            1,
            "node 2 has a machine web",
        ),
        ("vm show wbe", 1, "blixard vm ls"),
        ("vm ls -n 9", 2, "no node 9"),
        ("vm delete web -n 2", 1, "FAILED_PRECONDITION"),
        ("vm edit web -n 2 --memory 96M", 1, "stop it first"),
        ("vm create x --kernel disk.raw", 1, "kernel"),
        ("vm console idle", 1, "blixard vm start"),
        ("vm create ../x --kernel nano.elf", 1, "INVALID_ARGUMENT"),
        ("vm create x --kernel nano.elf --memory 0M", 1, "memory"),
        ("vm create x --image missing", 1, "blixard image share"),
        ("vm create x --kernel broken.elf --start", 1, "failed"),
        ("image rm base -n 2", 1, "FAILED_PRECONDITION"),
    ] {
        user.fails(&format!("blixard {command}"), exit, part).await;
    }
    user.ok("blixard vm delete web -n 2 --force").await;

    // An image that a machine has used stays reserved for a minute, so this test removes another one.
    user.write("demo/images/spare.raw", [2; 4096]);
    user.ok("blixard image share spare spare.raw -n 1").await;
    assert!(user.ok("blixard image ls").await.contains("spare"));
    user.ok("blixard image rm spare -n 1 --force").await;
    assert!(!user.ok("blixard image ls").await.contains("spare"));
}

#[tokio::test]
async fn a_backup_has_or_names_all_that_its_machines_need() {
    if !installed("qemu-system-x86_64") {
        return;
    }
    let (mut user, mut nodes) = cluster(1).await;
    let check = async |arguments: &str, missing: &[&str]| {
        let backup = format!(
            "rm -f b.tar && blixard node backup demo b.tar {arguments} --allow-partial 2>&1"
        );
        let (made, verified) = (
            user.ok(&backup).await,
            user.ok("blixard node verify b.tar --allow-partial").await,
        );
        assert_eq!(
            user.run("blixard node verify b.tar").await.0 == 0,
            missing.is_empty()
        );
        assert_eq!(
            verified.contains("complete"),
            missing.is_empty(),
            "{verified}"
        );
        for said in [made, verified] {
            assert_eq!(
                said.matches("\n  node 1: ").count(),
                missing.len(),
                "{said}"
            );
            assert!(missing.iter().all(|it| said.contains(it)), "{said}");
        }
    };
    check("", &[]).await;
    check("--nodes none", &["all machines"]).await;

    user.write(
        "demo/images/nano.elf",
        include_bytes!("../../../services/guest/nano.elf"),
    );
    for name in ["base.raw", "db.raw", "cd.raw", "ram.img"] {
        user.write(&format!("demo/images/{name}"), vec![1; 1 << 20]);
    }
    for command in [
        "image share base base.raw",
        "vm create db --memory 32M --kernel nano.elf --initrd ram.img --disk db.raw --disk cd.raw,ro",
        "vm create web --memory 32M --kernel nano.elf --image base --start",
        "vm snapshot create web fresh",
    ] {
        user.ok(&format!("blixard {command}")).await;
    }
    check("", &["the snapshots of the machine web"]).await;
    user.ok("blixard vm stop web --force").await;
    check("", &[]).await;
    user.ok("mv b.tar kept.tar && rm demo/1/data/run/*/disk0.qcow2 demo/images/*")
        .await;
    let files = [
        "kernel nano.elf of the machine db",
        "initrd ram.img",
        "writable disk db.raw",
        "real disk db.raw",
        "read-only disk cd.raw",
        "kernel nano.elf of the machine web",
        "a lost disk",
    ];
    check("", &files).await;

    // The archive is enough to start the machines.
    nodes.pop().unwrap().child.kill().await.unwrap();
    user.ok("blixard node init new 1 && blixard node restore kept.tar new/node-1.toml")
        .await;
    let _node = user
        .start("READY", "blixard node run new/node-1.toml 2>new.log")
        .await;
    user.set("BLIXARD_CLUSTER", "new");
    for name in ["db", "web"] {
        user.ok(&format!(
            "blixard vm start {name} && blixard vm stop {name} --force"
        ))
        .await;
    }
}

#[tokio::test]
async fn the_omissions_of_a_released_backup_are_named() {
    if !installed("zstd") {
        return;
    }
    let user = User::new();
    user.write(
        "b.tar.zst",
        include_bytes!("../../../tests/compat/stored/format-1/node/backup.tar.zst"),
    );
    let said = user
        .ok("zstd -qd b.tar.zst && blixard node verify b.tar --allow-partial")
        .await;
    assert!(
        said.contains("the kernel nano.elf of the machine web"),
        "{said}"
    );
    assert!(
        said.contains("did not record") && !said.contains("complete"),
        "{said}"
    );
}

#[tokio::test]
async fn tokens_are_listed_revoked_and_read_from_files() {
    let (user, _nodes) = cluster(1).await;
    for name in ["a", "b", "c", "d"] {
        user.ok(&format!("blixard node token --role viewer >{name}.txt"))
            .await;
    }
    let token = user.ok("cat a.txt").await;
    let saved = format!("\u{feff}{token}\r\n");
    let utf16: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
    user.write("a.txt", utf16);
    user.ok("blixard node join @a.txt a && blixard node join - b <b.txt")
        .await;
    // An attempt that was interrupted after the admission continues with the same keys.
    user.ok("mv a/client a/joining && blixard node join @a.txt a && blixard kv ls -C a")
        .await;

    let list = user.ok("blixard node token --list").await;
    assert_eq!(
        (list.lines().count(), list.matches("viewer-").count()),
        (5, 2),
        "{list}"
    );
    assert!(!list.contains(&token[10..26]), "{list}");
    let last = &list.lines().last().unwrap()[..16];
    for token in [last, "@c.txt"] {
        user.ok(&format!("blixard node token --revoke {token}"))
            .await;
    }
    for (command, exit, part) in [
        ("join @c.txt c", 1, "revoked"),
        ("join @d.txt d", 1, "revoked"),
        ("join @b.txt e", 1, "has used the token"),
        ("join @missing e", 1, "missing: "),
        ("join b.txt e", 1, "@FILE"),
        ("join - e </dev/zero", 1, "not a token"),
        ("token --revoke @c.txt", 1, "no such token"),
        ("token a --list", 1, "PERMISSION_DENIED"),
        ("token a --revoke @b.txt", 1, "PERMISSION_DENIED"),
    ] {
        user.fails(&format!("blixard node {command}"), exit, part)
            .await;
    }
    for arguments in ["", "--list --role admin", "--list --revoke 00"] {
        let (code, _, errors) = user.run(&format!("blixard node token {arguments}")).await;
        assert!(code == 2 && errors.contains("Usage:"), "{errors}");
    }
}
