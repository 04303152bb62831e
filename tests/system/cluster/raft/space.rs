//! A network for a cluster: one namespace for each node, and this namespace as the router between them. The router
//! drops packets as configured, and counts them.

use std::{
    env,
    io::Write as _,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{Command, Stdio},
};

use blixard_harness::tools::skip;

/// Runs the test with this name again in separate namespaces. Returns `true` in that second run. Otherwise returns
/// `false`: the second run has passed, or it was skipped, which the function prints.
///
/// # Panics
/// Panics if the second run fails. If `CI` is set, it also panics if there are no namespaces, because a test must not
/// be skipped there.
pub(crate) fn enter() -> bool {
    let thread = std::thread::current();
    let test = thread.name().unwrap();
    if env::var_os(INSIDE).is_some() {
        return true;
    }
    // Both root and an unprivileged user in a new user namespace can create the other namespaces.
    let ways: [&[&str]; 2] = [
        &["--net", "--mount"],
        &["--user", "--map-root-user", "--net", "--mount"],
    ];
    let works = |way: &&&[&str]| {
        let script = "mount -t tmpfs none /run && ip netns add x && nft list tables";
        tool("unshare")
            .args(**way)
            .args(["sh", "-c", script])
            .stdout(Stdio::null())
            .output()
    };
    let mut why = String::new();
    let way = ways.iter().find(|way| match works(way) {
        Ok(output) if output.status.success() => true,
        Ok(output) => {
            why = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            false
        }
        Err(error) => {
            why = error.to_string();
            false
        }
    });
    let Some(way) = way else {
        skip(&format!(
            "network namespaces with iproute2 and nftables are not available: {why}"
        ));
        return false;
    };
    let status = tool("unshare")
        .args(*way)
        .arg(env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture", "--include-ignored"])
        .env(INSIDE, "1")
        .status()
        .unwrap();
    assert!(
        status.success(),
        "the test failed in its namespaces: {status}"
    );
    false
}

/// The network of a cluster. It disappears when the process ends.
#[derive(Debug)]
pub(crate) struct Space {
    nodes: u64,
}

/// Packets that are dropped between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Drop {
    /// Packets from the first node to the second.
    From(u64, u64),
    /// All UDP packets.
    Udp,
    /// This percentage of all packets.
    Share(u64),
}

impl Space {
    /// Creates namespaces for `nodes` nodes, each with its own address.
    ///
    /// # Panics
    /// Panics if this process is not in separate namespaces.
    pub(crate) fn new(nodes: u64) -> Self {
        assert!(
            env::var_os(INSIDE).is_some(),
            "the process is in the network namespace of the machine"
        );
        run("mount", "-t tmpfs none /run");
        run("ip", "link set lo up");
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
        for id in 1..=nodes {
            let (name, here, there) = (name(id), address(id, 1), address(id, 2));
            run("ip", &format!("netns add {name}"));
            run(
                "ip",
                &format!("link add v{id} type veth peer name eth0 netns {name}"),
            );
            run("ip", &format!("address add {here}/24 dev v{id}"));
            run("ip", &format!("link set v{id} up"));
            run("ip", &format!("-n {name} address add {there}/24 dev eth0"));
            run("ip", &format!("-n {name} link set lo up"));
            run("ip", &format!("-n {name} link set eth0 up"));
            run("ip", &format!("-n {name} route add default via {here}"));
        }
        run("nft", "add table inet faults");
        run(
            "nft",
            "add chain inet faults forward { type filter hook forward priority 0 ; policy accept ; }",
        );
        Self { nodes }
    }

    /// Returns the addresses on which each node listens for iroh and for gRPC.
    pub(crate) fn addresses(&self) -> Vec<(SocketAddr, SocketAddr)> {
        let at = |id, port| SocketAddr::from((address(id, 2), port));
        (1..=self.nodes)
            .map(|id| (at(id, 7001), at(id, 7002)))
            .collect()
    }

    /// Replaces the set of packets that are dropped.
    pub(crate) fn set(&self, drops: &[Drop]) {
        let mut script = "flush chain inet faults forward\n".to_owned();
        for dropped in drops {
            let what = match dropped {
                Drop::From(from, to) => format!(
                    "ip saddr {} ip daddr {}",
                    address(*from, 2),
                    address(*to, 2)
                ),
                Drop::Udp => "meta l4proto udp".to_owned(),
                Drop::Share(percent) => format!("numgen random mod 100 < {percent}"),
            };
            script += &format!("add rule inet faults forward {what} counter drop\n");
        }
        let mut nft = tool("nft")
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        nft.stdin
            .take()
            .unwrap()
            .write_all(script.as_bytes())
            .unwrap();
        assert!(nft.wait().unwrap().success(), "{script}");
    }

    /// Limits the packets to a node to 40 Mbit/s, or removes the limit.
    pub(crate) fn narrow(&self, node: u64, is_narrow: bool) {
        let how = if is_narrow {
            "add dev {} root tbf rate 40mbit burst 64kb latency 50ms"
        } else {
            "del dev {} root"
        };
        run(
            "tc",
            &format!("qdisc {}", how.replace("{}", &format!("v{node}"))),
        );
    }

    /// Returns the number of packets that were dropped since the last [`set`](Self::set).
    pub(crate) fn dropped(&self) -> u64 {
        let rules = run("nft", "list chain inet faults forward");
        let counts = rules.split("counter packets ").skip(1);
        counts
            .map(|rest| rest.split(' ').next().unwrap().parse::<u64>().unwrap())
            .sum()
    }

    /// Stops dropping packets, and returns the number of dropped packets.
    pub(crate) fn heal(&self) -> u64 {
        let dropped = self.dropped();
        self.set(&[]);
        dropped
    }
}

fn name(id: u64) -> String {
    format!("node{id}")
}

fn address(node: u64, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 99, u8::try_from(node).unwrap(), host)
}

/// Returns a command for a tool that may be installed in a folder for root.
pub(crate) fn tool(name: &str) -> Command {
    let found = SBIN
        .split(':')
        .map(|folder| Path::new(folder).join(name))
        .find(|it| it.exists());
    let mut command = Command::new(found.unwrap_or_else(|| name.into()));
    command.env(
        "PATH",
        format!("{}:{SBIN}", env::var("PATH").unwrap_or_default()),
    );
    command
}

/// Runs a tool that must succeed, and returns its standard output.
pub(crate) fn run(name: &str, arguments: &str) -> String {
    let output = tool(name).args(arguments.split(' ')).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} {arguments}: {error}");
    String::from_utf8(output.stdout).unwrap()
}

const INSIDE: &str = "RAFT_IN_NAMESPACES";
pub(crate) const SBIN: &str = "/usr/sbin:/sbin";
