//! Folders and files that vanish, return, or are replaced by older copies, also below a running node.

use std::time::Duration;

use serde_json::Value;

use super::{
    super::site::{CREATE, path_of},
    Sequence, text,
};

impl Sequence {
    /// Hides a folder or a disk before or during a command, runs a further command, and brings the files back.
    pub(super) async fn tamper(&mut self) {
        let has_disk =
            |vm: &&Value| self.model.data.contains_key(text(vm, "uuid")) && vm["since"].is_string();
        let machines = Vec::from_iter(self.model.listed.iter().filter(has_disk).cloned());
        let Some(vm) = machines.get(self.seed.below(machines.len().max(1) as u64) as usize) else {
            return;
        };
        let (name, home, kind) = (
            text(vm, "name"),
            vm["node"].as_u64().unwrap(),
            self.seed.below(7),
        );
        let other = (home + self.seed.below(2)) % 3 + 1;
        let id = if kind < 5 && self.seed.below(2) == 0 {
            other
        } else {
            home
        };
        if !self.site.nodes.contains_key(&id) || self.faults.full.contains(&id) {
            return;
        }
        let [fault, undo] = scripts(kind, id, vm);
        let delay = Duration::from_millis(self.seed.below(2) * self.seed.below(900));
        println!("fault after {delay:?}: {fault}");
        self.faults.tampered = Some(id);
        let first = if self.seed.below(3) == 0 {
            format!("member drain {home}")
        } else {
            format!("vm move {name} {other}")
        };
        // A node keeps the copy of a machine that has moved until its folders are back, and the command waits for that.
        let line = format!("timeout 8 blixard {first}");
        let (_, (code, _, errors)) = tokio::join!(
            async {
                tokio::time::sleep(delay).await;
                self.site.run(&fault).await
            },
            self.site.run(&line)
        );
        println!("{first} -> {code}: {errors}");
        self.check().await;
        if kind == 1 && self.seed.below(2) == 0 {
            self.site.restart(id, "true").await;
        }
        match self.seed.below(4) {
            0 => self.back_up().await,
            1 => self.command(format!("vm snapshot create {name} s")).await,
            _ => self.command(format!("vm start {name}")).await,
        }
        if kind < 5 {
            self.site.ok(&format!("while blixard node status -n {id}; do [ $SECONDS -lt 30 ] || exit; sleep 1; done")).await;
        }
        self.site.until(&undo).await;
        self.faults.tampered = None;
    }

    /// Tries to retire a host that has the only copy of an image.
    pub(super) async fn retire(&self) {
        self.site.write("c/node-3/images/golden.raw", [1; 4096]);
        self.site
            .until("blixard image share golden golden.raw -n 3")
            .await;
        self.attempt("member drain 3").await;
        assert_eq!(
            self.attempt("member rm 3").await,
            None,
            "an image was given up"
        );
    }

    /// Gives a node records that lack a running machine, and then tries the commands that could double it.
    pub(super) async fn lose_records(&mut self, id: u64) {
        println!("fault: older records on {id}");
        self.site.restart(id, "cp data/machines.redb older").await;
        self.site
            .run(&format!("blixard image share base base.raw -n {id}"))
            .await;
        self.site
            .until(&format!(
                "blixard {CREATE} young -n {id} --image base --network nat --start"
            ))
            .await;
        let vm = self.site.json("blixard vm stop young --force").await;
        assert!(self.site.disk(&vm, "write", 201).await);
        self.model.add(&vm, Some(201));
        self.site.ok("blixard vm start young").await;
        self.site.restart(id, "cp older data/machines.redb").await;
        self.site
            .until("blixard vm ls | grep '^young .*unknown'")
            .await;
        self.attempt("vm recreate young --start").await;
        self.check().await;
        self.site
            .until("blixard vm adopt young | grep running")
            .await;
    }
}

/// Returns the script of a fault, and the script that ends it.
fn scripts(kind: u64, id: u64, vm: &Value) -> [String; 2] {
    let cover = |folder: &str, content: &str| {
        [
            format!(
                "cd c/node-{id} && rm -rf other && mkdir other && {content} && mount --bind other {folder}"
            ),
            format!("umount -l c/node-{id}/{folder}"),
        ]
    };
    let (disk, uuid) = (path_of(vm), text(vm, "uuid"));
    let back = format!("[ ! -e {disk}.away ] || mv {disk}.away {disk}");
    match kind {
        0 => cover("data", "true"),
        1 => cover("images", "cp images/nano.elf other"),
        2 => cover("images", "{ cp -a images/. other || true; }"),
        3 => cover("data/run", "{ cp -a data/run/. other || true; }"),
        4 => [
            format!(
                "cd c/node-{id} && cp data/machines.redb copy && mount --bind copy data/machines.redb"
            ),
            format!("umount -l c/node-{id}/data/machines.redb"),
        ],
        5 => [format!("mv {disk} {disk}.away"), back],
        _ => [
            format!("mv {disk} {disk}.away && cp old-{uuid} {disk}"),
            back,
        ],
    }
}
