//! Random commands of an operator, mixed with faults. The script `run` in this folder runs many seeds.
//!
//! Any command may fail. The test follows the results, and checks after each step that no machine and
//! no data was lost. A seed fixes the steps, unless the timing of the nodes changes a result.

mod inventory;
mod markers;
mod offline;
mod storage;

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    time::{Duration, Instant},
};

use blixard_harness::seed::Seed;
use serde_json::Value;

use super::site::{CREATE, Site, cut, file_of, hide, path_of, reconnect};

#[tokio::test]
async fn random_repairs_lose_nothing() {
    let Some(site) = Site::new(3).await else {
        return;
    };
    let seed = if env::var_os("BLIXARD_SEED").is_some() {
        Seed::of_this_run()
    } else {
        Seed::new(2)
    };
    let mut run = Sequence {
        site,
        seed,
        model: Model::default(),
        faults: Faults::default(),
    };
    run.prepare().await;
    let disaster = run.seed.below(STEPS / 2);
    for step in 0..STEPS {
        if step == disaster {
            run.disaster().await;
        } else if run.seed.below(6) == 0 {
            run.tamper().await;
        } else {
            run.step().await;
        }
        run.check().await;
    }
    run.heal().await;
    run.follow_advice().await;
    run.retire().await;
    run.check().await;
}

struct Sequence {
    site: Site,
    seed: Seed,
    model: Model,
    faults: Faults,
}

/// The knowledge of the operator.
#[derive(Default)]
struct Model {
    /// Names of the machines that must be listed, by their UUIDs.
    machines: BTreeMap<String, String>,
    /// Patterns on the disks, by the UUIDs of their machines.
    data: BTreeMap<String, u8>,
    last_pattern: u8,
    /// UUIDs of the machines whose hardware was checked.
    complete: BTreeSet<String>,
    /// Patterns in the latest backup, by the names of their machines.
    saved: BTreeMap<String, u8>,
    listed: Vec<Value>,
    last_command: String,
    /// Names of the administrators that repairs have created, and of their folders.
    administrators: Vec<String>,
    /// Printed commands that the operator has not run yet.
    advice: Vec<String>,
    /// Nodes without which `node recover` has continued.
    abandoned: BTreeSet<u64>,
}

#[derive(Default)]
struct Faults {
    count: usize,
    /// The host of the latest fault, at which operators aim most repairs.
    latest: Option<u64>,
    cut: BTreeSet<u64>,
    full: BTreeSet<u64>,
    /// The host on which the paths lead to other files at the moment.
    tampered: Option<u64>,
    /// Hosts without their disks, with the folder that each had noted before.
    unmounted: BTreeMap<u64, String>,
}

impl Sequence {
    /// Begins with a machine on a base image, and two whose files have the same name.
    async fn prepare(&mut self) {
        self.site
            .ok("truncate -s 1M c/node-{1,2}/images/disk.raw")
            .await;
        let vm = self.site.machine("a", 3, 200).await;
        self.model.add(&vm, Some(200));
        for machine in ["b -n 1", "c -n 2"] {
            self.command(format!("{CREATE} {machine} --network nat --disk disk.raw"))
                .await;
        }
        self.check().await;
        self.back_up().await;
    }

    async fn step(&mut self) {
        let [node, other] = [(); 2].map(|()| self.seed.within(1..4));
        let [name, new] =
            [3, 5].map(|count| ["a", "b", "c", "d", "e"][self.seed.below(count) as usize]);
        let is_aimed = self.seed.below(4) > 0;
        let sick = self.faults.latest.filter(|_| is_aimed).unwrap_or(node);
        // Most steps happen with one fault, because few commands have an effect without a majority.
        let choices = match (self.faults.count, self.seed.below(4)) {
            (0 | 2.., 0..3) => 33..34,
            (_, 2) if self.model.lost().is_some() => 8..11,
            (1, 3) if self.model.lost().is_none() => 16..23,
            _ => 0..34,
        };
        let choice = self.seed.within(choices);
        let command = match choice {
            0 => format!("{CREATE} {new} --network nat --image base --start"),
            1 => format!("{CREATE} {new} --network nat --disk disk.raw -n {sick}"),
            2 | 3 => format!("vm start {name}"),
            4 => format!("vm stop {name} --force"),
            5 | 6 => format!("vm move {name} {node}"),
            7 => format!("vm delete {new} --force"),
            8 | 9 => self.recreate(name, node, "--start").await,
            10 => self.recreate(name, node, "--backup backup.tar").await,
            11 => format!("vm restore a --backup backup.tar --as {new} --start"),
            12 => format!(
                "vm restore {name} --backup backup.tar --as {new} -n {node} --disk disk.raw"
            ),
            13 => format!("member drain {sick}"),
            14 => format!("member drain {other}"),
            15 => format!("member resume {node}"),
            16..19 => format!("member lost {sick} --yes"),
            19 => format!(
                "member rm {sick}{}",
                if other == 1 { " --force" } else { "" }
            ),
            20 => format!("member add {sick}"),
            21 | 22 => format!("member replace {sick} --yes"),
            23 => format!("member lead {node}"),
            24 => format!("member address {node} --host 10.42.{other}.2"),
            25 => format!(
                "transport move {} --observe 10ms",
                if other == 1 { "grpc" } else { "iroh" }
            ),
            26 => self.model.last_command.clone(),
            27 => return self.back_up().await,
            28 => return self.interrupt_move(name, node, other).await,
            29 => return self.add_administrator(node).await,
            30 => return self.remove_administrator().await,
            33 if self.faults.count < 2 => return self.fault(node).await,
            _ => return self.heal().await,
        };
        if self.seed.below(3) == 0 {
            self.interrupt(&command).await;
        }
        self.command(command).await;
    }

    /// Kills a command at one of its steps.
    async fn interrupt(&mut self, command: &str) {
        let steps = self.seed.within(1..5);
        println!("fault: kill {command} at step {steps}");
        self.site.interrupt(command, steps).await;
        self.follow(command.to_owned(), None);
        self.check().await;
    }

    /// Returns the command for a lost machine, or else for `name`.
    async fn recreate(&self, name: &str, node: u64, option: &str) -> String {
        let Some(lost) = self.model.lost() else {
            return format!("vm recreate {name} {option}");
        };
        let (command, uuid) = (
            format!("vm recreate {} {option}", text(lost, "name")),
            text(lost, "uuid"),
        );
        if file_of(lost).is_none() || lost["node"] == node {
            return command;
        }
        self.site
            .ok(&format!("truncate -s 1M c/node-{node}/images/new{uuid}"))
            .await;
        format!("{command} -n {node} --disk new{uuid}")
    }

    async fn attempt(&self, command: &str) -> Option<String> {
        let began = Instant::now();
        let (code, out, errors) = self
            .site
            .run(&format!("timeout 40 blixard {command}"))
            .await;
        println!(
            "{command} -> {code} after {:.0?}: {out:.80} {errors}",
            began.elapsed()
        );
        (code == 0).then_some(out)
    }

    async fn command(&mut self, command: String) {
        let out = self.attempt(&format!("{command} --json")).await;
        self.follow(command, out);
    }

    /// Notes the effect of a command.
    fn follow(&mut self, command: String, out: Option<String>) {
        let words = Vec::from_iter(command.split(' '));
        let vm = out.and_then(|it| it.lines().last()?.parse::<Value>().ok());
        // A command that fails may still have its effect.
        match words[..] {
            ["vm", "delete", name, ..] => self.model.machines.retain(|_, it| it != name),
            ["vm", "restore", name, _, _, _, new, ..] => {
                let pattern = self.model.saved.get(name).copied();
                self.model.create(new, vm, pattern);
            }
            ["vm", "recreate", name, "--backup", _] => {
                let pattern = self.model.saved.get(name).copied();
                self.model.create(name, vm, pattern);
            }
            ["vm", "recreate", name, ..] | ["vm", "create", _, _, _, _, name, ..] => {
                self.model.create(name, vm, None)
            }
            _ => {}
        }
        self.model.last_command = command;
    }

    async fn back_up(&mut self) {
        if self
            .attempt("node backup c/admin - --allow-partial >new.tar && mv new.tar backup.tar")
            .await
            .is_none()
        {
            return;
        }
        let report = self
            .site
            .ok("blixard node verify backup.tar --allow-partial")
            .await;
        let records = self.site.ok("tar -xOf backup.tar --wildcards '*/machines.redb' | grep -aoE '[0-9a-f-]{36}' || true").await;
        self.model.saved.clear();
        for (uuid, name) in &self.model.machines {
            let is_named = report.lines().any(|it| {
                it.split(',')
                    .next()
                    .unwrap()
                    .ends_with(&format!("the machine {name}"))
            });
            assert!(
                records.contains(uuid) || is_named && report.contains("but partial"),
                "{name}: {report}"
            );
            if let Some(pattern) = self
                .model
                .data
                .get(uuid)
                .filter(|_| report.contains(&uuid.replace('-', "")))
            {
                self.model.saved.insert(name.clone(), *pattern);
            }
        }
    }

    async fn fault(&mut self, id: u64) {
        let kind = ["kill", "power", "cut", "isolate", "hide", "fill", "unmount"]
            [self.seed.below(7) as usize];
        println!("fault: {kind} {id}");
        (self.faults.count, self.faults.latest) = (self.faults.count + 1, Some(id));
        match kind {
            "kill" if self.site.nodes.contains_key(&id) => self.site.kill(id).await,
            "cut" | "isolate" => {
                cut(id);
                self.faults.cut.insert(id);
                if kind == "isolate" {
                    hide(id);
                }
            }
            "hide" => hide(id),
            "fill" => {
                self.site.set_full(id, true).await;
                self.faults.full.insert(id);
                self.attempt("kv put filler $(printf %0100000d 0)").await;
            }
            "unmount" if !self.faults.unmounted.contains_key(&id) => {
                self.site.set_full(id, false).await;
                self.site.swap_disk(id, true).await;
                self.faults.unmounted.insert(id, self.noted_folder(id));
            }
            _ => self.site.power_off(id).await,
        }
    }

    async fn interrupt_move(&mut self, name: &str, to: u64, victim: u64) {
        let delay = Duration::from_millis(self.seed.within(100..900));
        println!("fault: kill {victim} after {delay:?} of vm move {name} {to}");
        let _moving = self.site.spawn(&format!("blixard vm move {name} {to}"));
        tokio::time::sleep(delay).await;
        if self.site.nodes.contains_key(&victim) {
            self.site.kill(victim).await;
            (self.faults.count, self.faults.latest) = (self.faults.count + 1, Some(victim));
        }
    }

    fn noted_folder(&self, id: u64) -> String {
        fs::read_to_string(self.site.path(&format!("c/node-{id}/secret.folder"))).unwrap()
    }

    /// Ends all faults. A host that the cluster has accepted with its empty folder keeps that folder.
    async fn heal(&mut self) {
        println!("heal");
        let faults = std::mem::take(&mut self.faults);
        self.faults.latest = faults.latest;
        for id in faults.full {
            self.site.set_full(id, false).await;
        }
        for (id, noted) in faults.unmounted {
            if self.noted_folder(id) == noted {
                self.site.swap_disk(id, false).await;
            }
        }
        reconnect();
        for id in 1..=3 {
            if !self.site.nodes.contains_key(&id) {
                self.site.up(id).await;
            }
        }
    }

    /// Takes back all removals and drains, and checks that the cluster can be administered.
    async fn follow_advice(&mut self) {
        self.site
            .until("blixard member ls --allow-partial >list && grep leader list")
            .await;
        for id in 1..=3 {
            if self.model.abandoned.remove(&id)
                && self
                    .site
                    .run(&format!("grep -E '^{id} +(voter|leader)' list"))
                    .await
                    .0
                    != 0
            {
                self.rejoin(id).await;
                continue;
            }
            let folder = self.noted_folder(id);
            self.site
                .until(&format!(
                    "{{ grep -E '^{id} +(voter|leader)' list || blixard member add {id}; }} &&
                 {{ grep {} list || blixard member replace {id} --yes; }} &&
                 {{ grep -E '^{id} .*[0-9a-f]{{32}}$' list || blixard member resume {id}; }}",
                    folder.trim()
                ))
                .await;
        }
        for command in std::mem::take(&mut self.model.advice) {
            self.site.until(&command).await;
        }
        self.site
            .until("blixard node status >list && [ $(grep -c . list) = 4 ]")
            .await;
        // Nodes publish a deletion after they have answered it. A recovery can lose that entry, and must then report the machine as lost.
        self.site
            .until("blixard vm ls >list && { ! grep '^last .* lost with' list || blixard vm delete last --yes; }")
            .await;
        self.site.until(&format!("blixard {CREATE} last && blixard vm delete last && blixard vm ls >list && ! grep ' migrating \\|not answer$' list")).await;
    }

    async fn check(&mut self) {
        let (code, out, errors) = self.site.run("blixard vm ls --json").await;
        self.model.listed = serde_json::from_str(&out).unwrap_or_default();
        let (model, site) = (&mut self.model, &self.site);
        for (uuid, name) in &model.machines {
            let is_it = |it: &Value| it["name"] == **name && ["", uuid].contains(&text(it, "uuid"));
            if !model.listed.iter().any(is_it) {
                // The copies of a minority may be behind. The exit code then marks the list as incomplete.
                let is_minority = code != 0
                    && site
                        .run("blixard member ls --allow-partial | grep leader")
                        .await
                        .0
                        != 0;
                assert!(is_minority, "{name} ({uuid}) is not listed: {out} {errors}");
            }
        }
        let mut files = BTreeSet::new();
        for vm in &model.listed {
            let (uuid, node) = (text(vm, "uuid"), vm["node"].as_u64().unwrap());
            let rests = ["STOPPED", "CREATED", "FAILED"]
                .iter()
                .any(|it| text(vm, "state").ends_with(it));
            if !rests && !text(vm, "state").ends_with("RUNNING") {
                continue;
            }
            assert!(
                file_of(vm).is_none_or(|it| files.insert((node, it))),
                "a disk is shared: {out}"
            );
            if model.complete.insert(uuid.to_owned()) {
                let (code, shown, _) = site
                    .run(&format!("blixard vm show {} -n {node}", text(vm, "name")))
                    .await;
                assert!(
                    code != 0 || shown.contains(" nat\n"),
                    "a machine is half made: {shown}"
                );
            }
            if !model.machines.contains_key(uuid) || self.faults.tampered == Some(node) {
                continue;
            }
            if let Some(pattern) = model.data.get(uuid) {
                // A killed command may have left a move that has ended since the list.
                let is_there = format!(
                    "! blixard vm ls -n {node} --json >again || <again grep -F '\"version\":{}'",
                    vm["version"]
                );
                assert!(
                    site.disk(vm, "read", *pattern).await || site.run(&is_there).await.0 != 0,
                    "the data is lost: {vm}"
                );
            }
            model.last_pattern = model.last_pattern % 199 + 1;
            let copy = format!("old-{uuid}");
            if !site.path(&copy).exists() {
                site.run(&format!("cp -a {} {copy}", path_of(vm))).await;
            }
            if rests
                && !self.faults.full.contains(&node)
                && site.disk(vm, "write", model.last_pattern).await
            {
                model.data.insert(uuid.to_owned(), model.last_pattern);
            }
        }
        self.check_processes().await;
    }

    /// A machine runs once. A lost host needs a running node, contact and a leader to stop its copy.
    async fn check_processes(&self) {
        let began = Instant::now();
        loop {
            let mut guests = Vec::new();
            for id in self
                .site
                .nodes
                .keys()
                .filter(|id| !self.faults.cut.contains(id))
            {
                guests.extend(self.site.guests(*id).await);
            }
            // The second process of a migration is paused.
            guests.retain(|name| {
                !self
                    .model
                    .listed
                    .iter()
                    .any(|it| it["name"] == **name && it["migration"].is_object())
            });
            if BTreeSet::from_iter(&guests).len() == guests.len() {
                return;
            }
            assert!(
                began.elapsed().as_secs() < 30,
                "a machine runs twice: {guests:?}"
            );
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

impl Model {
    fn add(&mut self, vm: &Value, pattern: Option<u8>) {
        let uuid = text(vm, "uuid").to_owned();
        // A repeated command leaves the disk as it is.
        if let Some(pattern) = pattern {
            self.data.entry(uuid.clone()).or_insert(pattern);
        }
        self.machines.insert(uuid, text(vm, "name").to_owned());
    }

    /// Notes an attempt to create a machine, which replaces the lost machines with its name.
    fn create(&mut self, name: &str, vm: Option<Value>, pattern: Option<u8>) {
        if self
            .listed
            .iter()
            .any(|it| it["name"] == name && is_lost(it))
        {
            self.machines.retain(|_, it| it != name);
        }
        if let Some(vm) = vm {
            let is_other = |(uuid, it): (&String, &String)| it == name && vm["uuid"] != **uuid;
            assert!(
                !self.machines.iter().any(is_other),
                "the name {name} was given out twice"
            );
            self.add(&vm, pattern);
        }
    }

    fn lost(&self) -> Option<&Value> {
        self.listed.iter().find(|it| is_lost(it))
    }
}

fn is_lost(vm: &Value) -> bool {
    text(&vm["reason"], "message").starts_with("lost with")
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

const STEPS: u64 = 12;
