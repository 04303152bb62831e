//! [`Site`]: a cluster whose hosts have networks and disks of their own, and their faults.

use std::{
    collections::BTreeMap,
    fs,
    ops::{Deref, DerefMut},
};

use blixard_harness::{lab, tools::installed};
use serde_json::Value;

use super::Cluster;
use crate::user::User;

pub(super) const CREATE: &str = "vm create --kernel nano.elf --memory 32M";
/// Prints the key of the administrator that `node init` has created.
pub(super) const FIRST_KEY: &str =
    "$(grep -B1 '\"admin\"' c/node-1/peers.toml | grep -om1 '[0-9a-f]\\{64\\}')";

/// Host N has the address 10.42.N.2. The administrator works on the router between the hosts.
pub(super) struct Site(Cluster);

impl Site {
    /// Forms a cluster that node 1 leads. Returns `None` outside of the lab.
    pub(super) async fn new(count: u64) -> Option<Self> {
        Self::with(count, "true").await
    }

    /// Like `new`, with a script that changes the files before the nodes start.
    pub(super) async fn with(count: u64, script: &str) -> Option<Self> {
        if !installed("qemu-system-x86_64") || !lab::enter() {
            return None;
        }
        let mut user = User::new();
        let hosts =
            String::from_iter((1..=count).map(|id| format!(" --host node-{id}=10.42.{id}.2")));
        user.ok(&format!("blixard node init c{hosts} && {script}"))
            .await;
        user.set("BLIXARD_CLUSTER", "c/admin");
        lab::run(
            "nft 'table t { chain between { type filter hook forward priority 0; }; \
                  chain admin { type filter hook input priority 0; }; }'",
        );
        let mut site = Self(Cluster {
            nodes: BTreeMap::new(),
            user,
        });
        for id in 1..=count {
            lab::run(&format!(
                "ip netns add h{id}; ip link add to{id} up type veth peer eth0 netns h{id}
                 ip address add 10.42.{id}.1/24 dev to{id}
                 ip -n h{id} link set lo up; ip -n h{id} link set eth0 up"
            ));
            set_address(id, 2);
            site.write(
                &format!("c/node-{id}/images/nano.elf"),
                include_bytes!("../../../../services/guest/nano.elf"),
            );
            site.write(&format!("c/node-{id}/images/base.raw"), vec![0; 1 << 20]);
            site.mount_empty(id).await;
            site.up(id).await;
        }
        site.ok("blixard node begin c/admin").await;
        site.until("blixard member ls >list && ! grep ' -$' list && { grep '^1 *leader' list || blixard member lead 1; }").await;
        Some(site)
    }

    /// Kills the node, if it runs.
    pub(super) async fn stop(&mut self, id: u64) {
        if self.nodes.contains_key(&id) {
            self.kill(id).await;
        }
    }

    /// Kills the node, runs a script in its folder, and starts it again.
    pub(super) async fn restart(&mut self, id: u64, script: &str) {
        self.stop(id).await;
        self.ok(&format!("cd c/node-{id} && {script}")).await;
        self.up(id).await;
    }

    /// Kills a command when the nodes have logged this number of its steps.
    pub(super) async fn interrupt(&self, command: &str, mut steps: u64) {
        let logged = || {
            (1..=3)
                .filter_map(|id| Some(fs::metadata(self.path(&format!("{id}.log"))).ok()?.len()))
                .sum::<u64>()
        };
        let (mut running, mut seen) = (self.spawn(&format!("blixard {command}")), logged());
        for _ in 0..3000 {
            steps -= u64::from(std::mem::replace(&mut seen, logged()) != seen);
            if steps == 0 || running.child.try_wait().unwrap().is_some() {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }

    /// Kills the node and its machines.
    pub(super) async fn power_off(&mut self, id: u64) {
        self.stop(id).await;
        self.until(&format!("! ip netns pids h{id} | xargs kill -KILL"))
            .await;
    }

    /// Hides the data folder of a stopped node below an empty one.
    pub(super) async fn mount_empty(&self, id: u64) {
        self.ok(&format!(
            "mkdir -p c/node-{id}/data && mount -t tmpfs -o mode=700,size=2g none c/node-{id}/data"
        ))
        .await;
    }

    /// Restarts a host with an empty data folder, or with the previous one.
    pub(super) async fn swap_disk(&mut self, id: u64, is_empty: bool) {
        self.power_off(id).await;
        if is_empty {
            self.mount_empty(id).await;
        } else {
            self.until(&format!("umount c/node-{id}/data")).await;
        }
        self.up(id).await;
    }

    pub(super) async fn set_full(&self, id: u64, is_full: bool) {
        let size = if is_full {
            "$(df -k --output=used . | tail -n 1 | tr -d ' ')k"
        } else {
            "2g"
        };
        self.until(&format!(
            "cd c/node-{id}/data && mount --options-mode ignore -o remount,size={size} $PWD"
        ))
        .await;
    }

    /// Returns the names of the machines that have a process on a host.
    pub(super) async fn guests(&self, id: u64) -> Vec<String> {
        let names = self.ok(&format!("ip netns pids h{id}")).await;
        let names = names.lines().filter_map(|pid| {
            let words = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
            let name = words.split('\0').skip_while(|it| *it != "-name").nth(1)?;
            Some(
                name.trim_start_matches("guest=")
                    .split(',')
                    .next()?
                    .to_owned(),
            )
        });
        names.collect()
    }

    /// Reads or writes a pattern on the first disk of a machine, and returns whether that succeeds.
    pub(super) async fn disk(&self, vm: &Value, verb: &str, pattern: u8) -> bool {
        let file = format!(
            "{} {}",
            if file_of(vm).is_some() {
                "raw"
            } else {
                "qcow2"
            },
            path_of(vm)
        );
        let shared = if verb == "read" { "-r -U" } else { "" };
        self.run(&format!(
            "qemu-io {shared} -c '{verb} -P {pattern} 4k 512' -f {file}"
        ))
        .await
        .0 == 0
    }

    /// Creates a running machine that has a pattern on its disk.
    pub(super) async fn machine(&self, name: &str, node: u64, pattern: u8) -> Value {
        // The second copy outlives the host.
        self.ok(&format!("[ -e shared ] || for id in {node} {}; do blixard image share base base.raw -n $id >shared; done", node % 3 + 1)).await;
        self.ok(&format!(
            "blixard {CREATE} {name} -n {node} --image base --network nat --start"
        ))
        .await;
        let vm = self.json(&format!("blixard vm stop {name} --force")).await;
        assert!(self.disk(&vm, "write", pattern).await);
        self.json(&format!("blixard vm start {name}")).await
    }
}

impl Deref for Site {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.0
    }
}

/// Returns the name of the file that is the first disk of a machine.
pub(super) fn file_of(vm: &Value) -> Option<&str> {
    vm["spec"]["disks"][0]["image"]
        .as_str()
        .filter(|it| !it.is_empty())
}

/// Returns the path of the first disk of a machine.
pub(super) fn path_of(vm: &Value) -> String {
    let (node, uuid) = (&vm["node"], vm["uuid"].as_str().unwrap().replace('-', ""));
    match file_of(vm) {
        Some(file) => format!("c/node-{node}/images/{file}"),
        None => format!("c/node-{node}/data/run/{uuid}/disk0.qcow2"),
    }
}

/// Gives a host the address 10.42.ID.LAST.
pub(super) fn set_address(id: u64, last: u8) {
    lab::run(&format!(
        "ip -n h{id} address flush dev eth0; ip -n h{id} address add 10.42.{id}.{last}/24 dev eth0
         ip -n h{id} route replace default via 10.42.{id}.1"
    ));
}

/// Separates a host from the other hosts.
pub(super) fn cut(id: u64) {
    lab::run(&format!(
        "nft 'add rule t between iif to{id} drop; add rule t between oif to{id} drop'"
    ));
}

/// Separates a host from the administrator.
pub(super) fn hide(id: u64) {
    lab::run(&format!("nft add rule t admin iif to{id} drop"));
}

pub(super) fn reconnect() {
    lab::run("nft flush table t");
}
