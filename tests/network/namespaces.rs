//! Network namespaces for processes. The namespace of the test is the router between them.

use std::{
    env,
    process::{Command, Stdio},
};

use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout},
};

const INSIDE: &str = "NETWORK_IN_NAMESPACES";
const PATH: &str = "/usr/sbin:/sbin:/usr/bin:/bin";

/// Runs the named test again in network namespaces of its own, and returns `true` in that process. In the first process it returns `false`
/// once the test has passed in the namespaces, or was skipped for a printed reason.
///
/// # Panics
/// If the test fails in the namespaces, or if `CI` is set and the user cannot create namespaces.
pub(crate) fn enter(test: &str) -> bool {
    if env::var_os(INSIDE).is_some() {
        return true;
    }
    if !["ip", "unshare"]
        .into_iter()
        .all(blixard_harness::tools::installed)
    {
        return false;
    }
    // As root of the machine, or as root of a new user namespace.
    let ways: [&[&str]; 2] = [
        &["--net", "--mount"],
        &["--user", "--map-root-user", "--net", "--mount"],
    ];
    let is_possible = |way: &&&[&str]| {
        let script = "mount -t tmpfs none /run && ip netns add x";
        let tried = unshare(way).args(["sh", "-c", script]).output();
        tried.is_ok_and(|output| output.status.success())
    };
    let Some(way) = ways.iter().find(is_possible) else {
        blixard_harness::tools::skip("this user may make no network namespaces");
        return false;
    };
    let status = unshare(way)
        .arg(env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, "1")
        .status()
        .unwrap();
    assert!(
        status.success(),
        "{test} failed in its namespaces: {status}"
    );
    false
}

fn unshare(way: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    command.args(way).env("PATH", path());
    command
}

fn path() -> String {
    format!("{}:{PATH}", env::var("PATH").unwrap_or_default())
}

/// Runs a command line.
///
/// # Panics
/// If the command fails.
pub(crate) fn run(line: &str) {
    let mut words = line.split_whitespace();
    let output = Command::new(words.next().unwrap())
        .args(words)
        .env("PATH", path())
        .stderr(Stdio::piped())
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}: {error}");
}

/// Makes the namespace of the test a router.
pub(crate) fn route() {
    run("mount -t tmpfs none /run");
    run("ip link set lo up");
    std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
}

/// A network namespace with the link `eth0` to the router, in the network 10.99.`id`.0/24. The router has the address 10.99.`id`.1, and the
/// node 10.99.`id`.2.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node(pub(crate) u8);

impl Node {
    pub(crate) fn new(id: u8) -> Self {
        let node = Self(id);
        run(&format!("ip netns add node{id}"));
        node.ip("link set lo up");
        node.plug("eth0", id);
        node.ip(&format!("address add 10.99.{id}.2/24 dev eth0"));
        node.ip(&format!("route add default via 10.99.{id}.1"));
        node
    }

    /// Adds a link to the network with this number. The link has no address yet.
    pub(crate) fn plug(self, device: &str, network: u8) {
        let id = self.0;
        run(&format!(
            "ip link add v{network} type veth peer name {device} netns node{id}"
        ));
        run(&format!(
            "ip address add 10.99.{network}.1/24 dev v{network}"
        ));
        run(&format!("ip link set v{network} up"));
        self.ip(&format!("link set {device} up"));
    }

    /// Runs `ip` with these arguments in the namespace.
    pub(crate) fn ip(self, arguments: &str) {
        run(&format!("ip -n node{} {arguments}", self.0));
    }

    /// Starts the program `roamer` in the namespace.
    pub(crate) fn roamer(self, arguments: &[&str]) -> Roamer {
        let mut child = tokio::process::Command::new("ip")
            .args(["netns", "exec", &format!("node{}", self.0)])
            .arg(env!("CARGO_BIN_EXE_roamer"))
            .args(arguments)
            .env("PATH", path())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        Roamer { child, output }
    }
}

/// A `roamer` process in a namespace.
#[derive(Debug)]
pub(crate) struct Roamer {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Roamer {
    /// Returns the next line that the process prints.
    ///
    /// # Panics
    /// If the process has ended.
    pub(crate) async fn line(&mut self) -> String {
        let line = self.output.next_line().await.unwrap();
        line.expect("the process prints a line")
    }

    /// Kills the process, so that it cannot close its connections.
    pub(crate) async fn kill(&mut self) {
        self.child.kill().await.unwrap();
    }
}
