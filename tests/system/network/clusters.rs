//! Clusters and their clients work behind NAT and at a distance.

use std::{
    fs,
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use blixard_harness::{
    lab::{Host, Nat, Process, Site, wire::Link},
    tools,
};

use crate::network::programs::{Relay, in_lab, manual, until};

/// Starts the node whose configuration is in this file.
fn node(site: &Host, folder: &str, file: &str) -> Process {
    let node = site.start(&format!(
        "-C {folder} blixard node run {file} 2>>{folder}/log"
    ));
    assert!(node.line().contains("ready"));
    node
}

/// Three nodes at public sites, and an administrator.
struct Cluster {
    folder: String,
    sites: [Site; 3],
    admin: Site,
    _nodes: Vec<Process>,
}

impl Cluster {
    fn new(carry: &str, link: Link) -> Self {
        let (sites, admin) = ([(); 3].map(|()| Site::new(Nat::None, link)), Site::public());
        let folder = admin.network.clone();
        let hosts = (1..)
            .zip(&sites)
            .map(|(id, it)| format!(" --host node-{id}={}", it.address()));
        admin.run(&format!(
            "blixard node init {folder} {}; sed -i 's/^carry = \"grpc\"/carry = \"{carry}\"/' {folder}/node-*/node.toml",
            hosts.collect::<String>()
        ));
        let start =
            |(id, site): (u8, &Site)| node(site, &format!("{folder}/node-{id}"), "node.toml");
        let _nodes = (1..).zip(&sites).map(start).collect();
        admin.run(&format!("blixard node begin {folder}/admin"));
        Self {
            folder,
            sites,
            admin,
            _nodes,
        }
    }

    fn line(&self, command: &str) -> String {
        format!("BLIXARD_CLUSTER={}/admin blixard {command}", self.folder)
    }

    fn run(&self, command: &str) -> String {
        self.admin.run(&self.line(command))
    }
}

fn on_each_transport(test: impl Fn(&str) + Sync) {
    scope(|scope| {
        for carry in ["grpc", "iroh", "both"] {
            let thread = std::thread::Builder::new().name(carry.to_owned());
            thread.spawn_scoped(scope, || test(carry)).unwrap();
        }
    });
}

#[test]
fn members_write_at_a_round_trip_of_400_ms() {
    in_lab(&["blixard"], || {
        on_each_transport(|carry| {
            let cluster = Cluster::new(carry, Link::of_millis(200));
            for id in 1..=3 {
                assert_eq!(cluster.run(&format!("kv put a {id} -n {id}")), "a is set");
            }
            assert_eq!(cluster.run("kv get a"), "3");
        });
    });
}

#[test]
#[ignore = "takes minutes; `just check network` runs it"]
fn a_leader_that_cannot_commit_yields() {
    in_lab(&["blixard"], || {
        on_each_transport(|carry| {
            let cluster = Cluster::new(carry, Link::default());
            let [leader, second, _] = &cluster.sites;
            let members = format!(
                "{{ {} }}",
                cluster.sites.each_ref().map(Site::address).join(", ")
            );
            let metrics = format!(
                "curl -s $(grep '^metrics' {}/node-1/node.toml | cut -d'\"' -f2)/metrics",
                cluster.folder
            );
            let faults: [(&str, &dyn Fn()); 5] = [
                ("slow", &|| leader.set_link(Link::of_millis(300))),
                ("too slow", &|| leader.set_link(Link::of_millis(2500))),
                ("deaf", &|| {
                    leader.block(&format!("iif wan ip saddr {members}"))
                }),
                ("mute", &|| {
                    leader.block(&format!("iif lan ip daddr {members}"))
                }),
                ("partial", &|| {
                    leader.block(&format!("ip daddr {}", second.address()))
                }),
            ];
            for (name, fault) in faults {
                until(
                    &cluster.admin,
                    &cluster.line("member lead 1"),
                    "is the leader",
                );
                fault();
                let since = Instant::now();
                if !["slow", "partial"].contains(&name) {
                    until(leader, &metrics, "\nblixard_raft_has_leader 0");
                    println!("{carry}, {name}: yielded after {:?}", since.elapsed());
                    assert!(since.elapsed() < Duration::from_secs(3), "{name}");
                }
                // A write during the change of the leader can fail, because its outcome is unknown.
                until(&cluster.admin, &cluster.line("kv put a b -n 3"), "a is set");
                println!("{carry}, {name}: written after {:?}", since.elapsed());
                assert!(since.elapsed() < Duration::from_secs(20), "{name}");
                sleep(Duration::from_secs(6));
                assert_eq!(cluster.run("kv put a c -n 3"), "a is set", "{name}");
                leader.heal();
                leader.set_link(Link::default());
                sleep(Duration::from_secs(8));
            }
        });
    });
}

#[test]
#[ignore = "takes minutes; `just check network` runs it"]
fn a_node_reports_a_timeout_that_is_too_short() {
    in_lab(&["blixard"], || {
        on_each_transport(|carry| {
            let cluster = Cluster::new(carry, Link::default());
            for site in &cluster.sites {
                site.set_link(Link::of_millis(600));
            }
            until(
                &cluster.admin,
                &cluster.line("node status"),
                "election_timeout_ms",
            );
        });
    });
}

#[test]
#[ignore = "takes minutes; `just check network` runs it"]
fn commands_work_at_every_distance() {
    in_lab(&["blixard"], || {
        on_each_transport(|carry| {
            let cluster = Cluster::new(carry, Link::default());
            for millis in [0, 50, 100, 150, 200, 250, 300, 400, 500, 700, 1000] {
                cluster.admin.set_link(Link::of_millis(millis));
                for command in [
                    "kv put a b",
                    "vm ls",
                    "image ls",
                    "member ls",
                    "node status",
                ] {
                    cluster.run(command);
                }
            }
        });
    });
}

#[test]
fn nodes_behind_nat_join_write_and_move_a_machine() {
    if !tools::installed("qemu-system-x86_64") {
        return;
    }
    in_lab(&["blixard", "iroh-relay"], || {
        let relay = Relay::of_the_manual();
        let [first, second, third, admin] = [Nat::Cone, Nat::Cone, Nat::Symmetric, Nat::Cone]
            .map(|nat| Site::new(nat, Link::of_millis(10)));
        let init = manual("cluster").replace("192.168.1.2", &first.address());
        first.run(&format!("ADDRESS={}\n{init}", relay.site.address()));
        first.run("rm relay-ca.pem relay-token");
        let mut nodes = vec![node(&first, "demo/node-1", "node.toml")];
        first.run("blixard node begin demo/admin");
        let token = |role| {
            first.run(&format!(
                "blixard node token demo/admin --role {role} 2>/dev/null"
            ))
        };
        admin.run(&format!("blixard node join {} admin", token("admin")));
        for (id, site) in [(2, &second), (3, &third)] {
            site.run(&format!("blixard node join {} home-{id}", token("node")));
            nodes.push(node(
                site,
                &format!("home-{id}"),
                &format!("node-{id}.toml"),
            ));
        }
        let line = |command| format!("BLIXARD_CLUSTER=admin blixard {command}");
        until(&admin, &line("member ls | grep -Ec 'voter|leader'"), "3");

        fs::write("demo/node-1/images/disk.raw", vec![1; 1 << 20]).unwrap();
        for folder in ["demo/node-1", "home-2", "home-3"] {
            fs::write(
                format!("{folder}/images/nano.elf"),
                include_bytes!("../../../services/guest/nano.elf"),
            )
            .unwrap();
        }
        for command in [
            "kv put a b -n 3",
            "image share base disk.raw -n 1",
            "image get base -n 2",
            "vm create web --image base --kernel nano.elf --memory 32M --start -n 2",
            "vm move web 3",
            "member lead 3",
            "kv put a c -n 1",
        ] {
            admin.run(&line(command));
        }
        assert!(admin.run(&line("vm ls")).contains("web   3     running"));

        drop(nodes.remove(0));
        let (recovered, text) =
            first.attempt("cd demo/node-1; blixard node recover node.toml --force");
        assert!(!recovered && text.contains("majority"), "{text}");
    });
}

#[test]
fn join_refuses_a_node_that_the_members_cannot_reach() {
    in_lab(&["blixard"], || {
        let cluster = Cluster::new("grpc", Link::default());
        let token = cluster.run("node token --role node 2>/dev/null");
        let join = |folder| format!("blixard node join {token} {folder}");
        let (joined, text) = Site::new(Nat::Cone, Link::default()).attempt(&join("hidden"));
        assert!(!joined && text.contains("behind NAT"), "{text}");
        Site::public().run(&join("public"));
    });
}
