//! Random commands, kills, silent nodes and changes of files from outside, which must lose no marker.
//!
//! Any command may fail. After each step, each marker must be in some file of the hosts. In the end,
//! the trash must bring back those that are not in use. Only `--purge` and `trash purge` give markers
//! up, and so does the destruction of a file that nothing uses, which `node status` must name.

use std::{env, path::Path, time::Duration};

use blixard_harness::seed::Seed;
use serde_json::Value;

use super::{
    super::site::{CREATE, Site, cut, hide, reconnect},
    markers::{self, Markers, Set},
    text,
};

#[tokio::test]
async fn random_commands_lose_no_marker_1() {
    run(env::var_os("BLIXARD_SEED").map_or_else(|| Seed::new(1), |_| Seed::of_this_run())).await;
}

#[tokio::test]
async fn random_commands_lose_no_marker_2() {
    run(Seed::new(2)).await;
}

async fn run(seed: Seed) {
    // The cache has room for two images.
    let Some(site) = Site::with(
        3,
        "sed -i '/^\\[images\\]/a max_cached_bytes = 2500000' c/node-*/node.toml",
    )
    .await
    else {
        return;
    };
    let mut run = Inventory {
        site,
        seed,
        files: Markers::default(),
        needed: Set::new(),
        accepted: Set::new(),
        count: 0,
        silent: None,
        listed: Vec::new(),
    };
    run.share("x", 1).await;
    run.create("a", 1, "--image x", false).await;
    run.create("b", 2, "", true).await;
    for _ in 0..STEPS {
        run.step().await;
        let lost = run.lost().await;
        assert!(lost.is_empty(), "the markers {lost:?} are in no file");
    }
    run.bring_all_back().await;
}

struct Inventory {
    site: Site,
    seed: Seed,
    files: Markers,
    /// The markers that were written, and not given up.
    needed: Set,
    /// The markers that a flag has let go to the trash. They may leave the cluster with their node.
    accepted: Set,
    /// The last number that was used for a marker or a name.
    count: u8,
    silent: Option<u64>,
    listed: Vec<Value>,
}

impl Inventory {
    async fn step(&mut self) {
        self.listed = self.list("vm ls").await;
        let vm = self
            .listed
            .get(self.seed.below(self.listed.len().max(1) as u64) as usize)
            .cloned()
            .unwrap_or_default();
        let (name, home) = (
            vm["name"].as_str().unwrap_or("a"),
            vm["node"].as_u64().unwrap_or(1),
        );
        let (node, other) = (self.seed.within(1..4), (home + self.seed.below(2)) % 3 + 1);
        let image = ["x", "y", "z"][self.seed.below(3) as usize];
        let command = match self.seed.below(30) {
            0 => return self.share(image, node).await,
            1 => {
                let (name, has_file) = (format!("m{}", self.next()), self.seed.below(2) == 0);
                return self.create(&name, 1, "--image x", has_file).await;
            }
            2 | 3 => return self.snapshot(&vm).await,
            4..9 => return self.tamper(&vm).await,
            9 | 10 => return self.fault(home).await,
            11 => return self.leave(node).await,
            12 => return self.purge(name).await,
            13 | 14 => return self.bring_one_back().await,
            15 => format!("image get {image} -n {node}"),
            16 => format!("image rm {image} -n {node}"),
            17 => format!("image rm {image} -n {node} --force"),
            18 => format!("vm start {name}"),
            19 => format!("vm stop {name} --force"),
            20 => format!("vm restart {name} --grace 100ms"),
            21 => format!("vm delete {name}"),
            22 => format!("vm delete {name} --force"),
            23 | 24 => format!("vm snapshot restore {name} s --yes"),
            25 => format!("vm snapshot rm {name} s"),
            26 => format!("member drain {home} && blixard member resume {home}"),
            _ => format!("vm move {name} {other}"),
        };
        if command.ends_with("--force") && !command.starts_with("vm stop") {
            // The flag covers what the command then sets aside.
            let before = self.in_use();
            self.attempt(&command).await;
            let after = self.in_use();
            self.accepted.extend(before.difference(&after));
        } else if self.silent.is_none() && self.seed.below(4) == 0 {
            let (delay, victim) = (
                Duration::from_millis(self.seed.below(500)),
                [home, other][self.seed.below(2) as usize],
            );
            println!("fault: kill {victim} after {delay:?} of {command}");
            let _running = self.site.spawn(&format!("blixard {command}"));
            tokio::time::sleep(delay).await;
            self.site.restart(victim, "true").await;
            self.settle().await;
        } else {
            self.attempt(&command).await;
        }
    }

    fn next(&mut self) -> u8 {
        self.count += 1;
        self.count
    }

    async fn attempt(&self, command: &str) -> bool {
        let (code, out, errors) = self
            .site
            .run(&format!("timeout 20 blixard {command}"))
            .await;
        println!("{command} -> {code}: {out:.100} {errors:.400}");
        code == 0
    }

    /// Returns what the nodes list that answer.
    async fn list(&self, command: &str) -> Vec<Value> {
        let scopes = match self.silent {
            None => vec![String::new()],
            Some(silent) => (1..=3)
                .filter(|it| *it != silent)
                .map(|it| format!("-n {it}"))
                .collect(),
        };
        let mut all = Vec::new();
        for scope in scopes {
            let (_, out, _) = self
                .site
                .run(&format!("blixard {command} --json {scope}"))
                .await;
            all.extend(serde_json::from_str::<Vec<Value>>(&out).unwrap_or_default());
        }
        all
    }

    /// Shares a new image. All images of a host come from one path, which is overwritten at once.
    async fn share(&mut self, name: &str, node: u64) {
        let (marker, source) = (self.next(), format!("c/node-{node}/images/{SOURCE}"));
        self.site.write(&source, markers::image(marker));
        if self
            .attempt(&format!(
                "image share {name} {SOURCE} -n {node} --allow-partial"
            ))
            .await
        {
            self.needed.insert(marker);
        }
        self.site
            .ok(&format!(
                "dd if=/dev/zero of={source} bs=1M count=1 conv=notrunc status=none"
            ))
            .await;
    }

    async fn create(&mut self, name: &str, node: u64, base: &str, has_file: bool) {
        let mut command = format!("{CREATE} {name} -n {node} {base} --start");
        if has_file {
            self.site
                .ok(&format!(
                    "qemu-img create -qf qcow2 c/node-{node}/images/{name}.qcow2 1M"
                ))
                .await;
            command += &format!(" --disk {name}.qcow2");
        }
        if self.attempt(&command).await {
            let vm = self
                .site
                .json(&format!("blixard vm stop {name} -n {node} --force"))
                .await;
            self.mark(&vm).await;
            self.attempt(&format!("vm start {name}")).await;
        }
    }

    /// Writes a new marker to each disk of a stopped machine.
    async fn mark(&mut self, vm: &Value) -> Vec<(String, u8)> {
        let mut written = Vec::new();
        for disk in disks(vm) {
            let marker = self.next();
            if self
                .site
                .run(&markers::write(&disk, marker, marker))
                .await
                .0
                == 0
            {
                println!("marker {marker} in {disk}");
                self.needed.insert(marker);
                written.push((disk, marker));
            }
        }
        written
    }

    /// Leaves markers that only a snapshot has, and others that it lacks.
    async fn snapshot(&mut self, vm: &Value) {
        let name = text(vm, "name");
        if !self.attempt(&format!("vm stop {name} --force")).await {
            return;
        }
        let written = self.mark(vm).await;
        if self
            .attempt(&format!("vm snapshot create {name} s | grep 'was created'"))
            .await
        {
            for (disk, marker) in written {
                self.site.ok(&markers::write(&disk, marker, 0)).await;
            }
            self.mark(vm).await;
        }
        if self.seed.below(2) == 0 {
            self.attempt(&format!("vm start {name}")).await;
        }
    }

    /// Deletes, replaces or renames a disk of a machine, or the node's copy of its base image.
    async fn tamper(&mut self, vm: &Value) {
        let (Some(node), hash) = (vm["node"].as_u64(), text(&vm["spec"]["disks"][0], "base"))
        else {
            return;
        };
        let mut files = disks(vm);
        files.extend(
            (!hash.is_empty())
                .then(|| format!("c/node-{node}/data/cache/contents/data/{hash}.data")),
        );
        let file = &files[self.seed.below(files.len() as u64) as usize];
        if !self.site.path(file).exists() {
            return;
        }
        let is_open = format!(
            "for pid in $(ip netns pids h{node}); do grep -qs -- -uuid /proc/$pid/cmdline && find -L /proc/$pid/fd -maxdepth 1 -samefile {file}; done | grep ."
        );
        let is_used = self.site.run(&is_open).await.0 == 0;
        let script = match self.seed.below(3) {
            0 => format!("rm {file}"),
            1 => format!("qemu-img create -qf qcow2 {file}.other 1M && mv {file}.other {file}"),
            _ => format!("mv {file} {file}.away{}", self.next()),
        };
        println!("fault: {script}, used: {is_used}");
        self.site.ok(&script).await;
        let lost = if is_used {
            Set::new()
        } else {
            self.lost().await
        };
        if !lost.is_empty() {
            self.heal().await;
            let named = if file.ends_with(".data") {
                "the image"
            } else {
                file.rsplit('/').next().unwrap()
            };
            self.site
                .until(&format!(
                    "! blixard node status -n {node} >status && grep -F '{named}' status"
                ))
                .await;
            self.needed.retain(|it| !lost.contains(it));
        }
    }

    /// Silences a node, or lets the silent one answer again.
    async fn fault(&mut self, node: u64) {
        if self.silent.is_some() {
            return self.heal().await;
        }
        let kind = ["kill", "power", "isolate"][self.seed.below(3) as usize];
        println!("fault: {kind} {node}");
        self.silent = Some(node);
        match kind {
            "kill" => self.site.stop(node).await,
            "power" => self.site.power_off(node).await,
            _ => (cut(node), hide(node)).0,
        }
    }

    async fn heal(&mut self) {
        println!("heal");
        reconnect();
        if let Some(node) = self
            .silent
            .take()
            .filter(|it| !self.site.nodes.contains_key(it))
        {
            self.site.up(node).await;
        }
        self.settle().await;
    }

    /// Waits until all nodes answer, and no machine changes its state.
    async fn settle(&self) {
        self.site.until("blixard member ls >list && blixard vm ls >list && ! grep -E ' (migrating|starting|stopping|deleting) ' list").await;
    }

    /// Tries to take a node out of the cluster without a flag. That must leave every needed marker in the cluster.
    async fn leave(&mut self, node: u64) {
        let node = self.silent.unwrap_or(node);
        let command = ["member rm", "member lost"][self.seed.below(2) as usize];
        if !self.attempt(&format!("{command} {node}")).await {
            return;
        }
        let data = self.site.path(&format!("c/node-{node}/data"));
        let staying = self.scan(&|it| it != data || it.to_string_lossy().contains(".away"));
        let renamed = self.scan(&|it| it.is_dir() || it.to_string_lossy().contains(".away"));
        let gone = Vec::from_iter(self.needed.iter().filter(|it| {
            ![&staying, &renamed, &self.accepted]
                .iter()
                .any(|set| set.contains(it))
        }));
        assert!(
            gone.is_empty(),
            "the markers {gone:?} have left the cluster"
        );
        self.site.restart(node, "true").await;
        reconnect();
        self.site.until(&format!("blixard member add {node}")).await;
        self.heal().await;
    }

    /// Gives up a snapshot or an item with the flag for that.
    async fn purge(&mut self, name: &str) {
        let command = match self.list("trash ls").await.first() {
            Some(item) => format!("trash purge {} -n {}", text(item, "id"), item["node"]),
            None => format!("vm snapshot rm {name} s --purge"),
        };
        if command.starts_with("trash") {
            assert!(!self.attempt(&command).await);
            self.attempt(&format!("{command} --yes")).await;
        } else {
            self.attempt(&command).await;
        }
        let lost = self.lost().await;
        self.needed.retain(|it| !lost.contains(it));
    }

    async fn bring_one_back(&mut self) {
        if let Some(item) = self.list("trash ls").await.pop() {
            let command = self.restore_command(&item);
            self.attempt(&command).await;
        }
    }

    fn restore_command(&mut self, item: &Value) -> String {
        let name = if text(item, "kind").ends_with("FILE") {
            String::new()
        } else {
            format!("--as r{}", self.next())
        };
        format!(
            "trash restore {} -n {} {name}",
            text(item, "id"),
            item["node"]
        )
    }

    /// Checks that each marker is in use, or comes back from the trash.
    async fn bring_all_back(&mut self) {
        self.heal().await;
        for node in 1..=3 {
            self.site
                .until(&format!("blixard member resume {node}"))
                .await;
        }
        for vm in self.list("vm ls").await {
            self.site
                .until(&format!(
                    "blixard vm stop {} -n {} --force",
                    text(&vm, "name"),
                    vm["node"]
                ))
                .await;
        }
        let mut found = self.in_use();
        for item in self.list("trash ls").await {
            let command = self.restore_command(&item);
            // An image returns by itself with a machine that needs it.
            let is_gone = format!(
                "{{ blixard trash ls >list && ! grep {} list; }}",
                text(&item, "id")
            );
            println!("{command}: {item}");
            self.site
                .until(&format!("blixard {command} || {is_gone}"))
                .await;
            found.extend(self.in_use());
        }
        let lost = Vec::from_iter(self.needed.difference(&found));
        assert!(
            lost.is_empty(),
            "the markers {lost:?} cannot be brought back"
        );
    }

    /// Returns the needed markers that no file has. One pass can miss a file that a node is moving.
    async fn lost(&mut self) -> Set {
        let mut lost = self.needed.clone();
        for _ in 0..3 {
            let found = self.scan(&|_| true);
            lost.retain(|it| !found.contains(it));
            if !lost.is_empty() {
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
        }
        lost
    }

    /// Returns the markers outside of the trash and of temporary files.
    fn in_use(&mut self) -> Set {
        self.scan(&|it| {
            !it.ends_with("trash") && !it.file_name().unwrap().as_encoded_bytes().starts_with(b".")
        })
    }

    fn scan(&mut self, counts: &dyn Fn(&Path) -> bool) -> Set {
        self.files.below(&self.site.path("c"), &|it| {
            !it.ends_with(SOURCE) && counts(it)
        })
    }
}

/// Returns the paths of a machine's disks.
fn disks(vm: &Value) -> Vec<String> {
    let (node, uuid) = (&vm["node"], text(vm, "uuid").replace('-', ""));
    let disks = vm["spec"]["disks"]
        .as_array()
        .into_iter()
        .flatten()
        .enumerate();
    let path = |(index, disk)| match text(disk, "image") {
        "" => format!("c/node-{node}/data/run/{uuid}/disk{index}.qcow2"),
        file => format!("c/node-{node}/images/{file}"),
    };
    disks.map(path).collect()
}

const SOURCE: &str = "new.raw";
const STEPS: u64 = 16;
