//! Starts the four clients with a load, and counts the outcomes of their calls.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use crate::proxies::{
    program::{Program, peer},
    tools::find,
};

/// A client with its default settings.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Client {
    /// A pooled channel of blixard-rpc.
    Ours,
    /// Unmodified tonic.
    Tonic,
    /// Python's grpcio, which uses gRPC's C core like the Ruby, PHP and C++ clients.
    Grpcio,
    /// Node's grpc-js.
    GrpcJs,
}

impl Client {
    pub(crate) const ALL: [Self; 4] = [Self::Ours, Self::Tonic, Self::Grpcio, Self::GrpcJs];

    /// Returns the program of the client, or `None` if it is not installed.
    fn command(self) -> Option<Command> {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/proxies/clients");
        let mut command = match self {
            Self::Ours | Self::Tonic => peer(),
            Self::Grpcio => Command::new(find("PYTHON_WITH_GRPC", "python/bin/python")?),
            Self::GrpcJs => Command::new("node"),
        };
        match self {
            Self::Ours => command.arg("ours"),
            Self::Tonic => command.arg("tonic"),
            Self::Grpcio => command.arg(format!("{folder}/load.py")),
            Self::GrpcJs => command
                .arg(format!("{folder}/load.js"))
                .env("NODE_PACKAGES", find("NODE_PACKAGES", "node")?),
        };
        Some(command)
    }

    /// Starts a load, or returns `None` if the client is not installed.
    fn start(self, target: &Target, load: Load) -> Option<Running> {
        let Load {
            method,
            channels,
            callers,
            calls,
        } = load;
        let mut command = self.command()?;
        command.args([method, &target.address]);
        command.args([channels, callers, calls].map(|number| number.to_string()));
        if let Some(hosts) = &target.hosts {
            command = with_hosts(&command, hosts);
        }
        let program = Program::start(&mut command);
        Some(Running {
            client: self,
            program,
            total: channels * callers * calls,
        })
    }
}

/// Address of a server.
pub(crate) struct Target {
    address: String,
    /// File that replaces `/etc/hosts` for the clients.
    hosts: Option<PathBuf>,
}

impl Target {
    /// Returns a target with a name, whose addresses are in the file `hosts`.
    pub(crate) fn named(name: &str, port: u16, hosts: &Path) -> Self {
        Self {
            address: format!("{name}:{port}"),
            hosts: Some(hosts.to_owned()),
        }
    }
}

impl From<String> for Target {
    fn from(address: String) -> Self {
        Self {
            address,
            hosts: None,
        }
    }
}

impl From<SocketAddr> for Target {
    fn from(address: SocketAddr) -> Self {
        address.to_string().into()
    }
}

/// Returns the same command in a new mount namespace, where `hosts` replaces `/etc/hosts`.
pub(crate) fn with_hosts(command: &Command, hosts: &Path) -> Command {
    let mut within = Command::new("unshare");
    let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
    within.args(["--map-root-user", "--mount", "--", "sh", "-c", script]);
    within.arg(hosts).arg(command.get_program());
    within.args(command.get_args());
    within.envs(
        command
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    within
}

/// Calls that a client makes.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// `Say`, `Slowly`, `Listen` or `Refuse`.
    pub(crate) method: &'static str,
    /// Number of channels. Each channel has a connection of its own.
    pub(crate) channels: usize,
    /// Number of callers on each channel.
    pub(crate) callers: usize,
    /// Number of consecutive calls of each caller, or 0 for calls until [`Running::end`].
    pub(crate) calls: usize,
}

impl Load {
    /// Returns an endless load of this many clients, each with its own channel.
    pub(crate) const fn busy(clients: usize) -> Self {
        Self {
            method: "Say",
            channels: clients,
            callers: 1,
            calls: 0,
        }
    }
}

/// A client that is making its calls.
pub(crate) struct Running {
    client: Client,
    program: Program,
    /// Total number of calls, or 0 if the load is endless.
    total: usize,
}

impl Running {
    /// Waits until every caller has made a call.
    pub(crate) fn begun(&mut self) {
        self.program.expect("begun");
    }

    /// Waits for the last call, and returns the outcomes. An endless load is told to stop. Call [`Self::begun`] first.
    pub(crate) fn end(mut self) -> Outcomes {
        self.program.end_input();
        let mut counts = BTreeMap::new();
        while let Some(line) = self.program.line() {
            let (count, outcome) = line.split_once(' ').unwrap();
            *counts.entry(without_numbers(outcome)).or_default() += count.parse::<usize>().unwrap();
        }
        let status = self.program.wait();
        assert!(status.success(), "{:?} ended with {status}", self.client);
        let ended: usize = counts.values().sum();
        assert!(
            ended == self.total || self.total == 0,
            "{ended} calls ended"
        );
        Outcomes {
            client: self.client,
            answered: counts.remove("ok").unwrap_or_default(),
            failed: counts,
        }
    }
}

/// Returns a status without its ports, addresses and times, so that equal failures are counted together.
fn without_numbers(outcome: &str) -> String {
    let mut without_numbers = String::new();
    for letter in outcome.chars() {
        match letter {
            '0'..='9' if without_numbers.ends_with('#') => {}
            '0'..='9' => without_numbers.push('#'),
            letter => without_numbers.push(letter),
        }
    }
    without_numbers
}

/// Outcomes of the calls of a client.
pub(crate) struct Outcomes {
    client: Client,
    answered: usize,
    /// Number of failed calls for each status.
    failed: BTreeMap<String, usize>,
}

/// Runs the same load with each client, one client after the other, and checks that no call fails.
pub(crate) fn none_fails(case: &str, clients: &[Client], target: impl Into<Target>, load: Load) {
    let target = target.into();
    let run = |client: &Client| {
        let mut running = client.start(&target, load)?;
        running.begun();
        Some(running.end())
    };
    none_failed(case, clients.iter().filter_map(run));
}

/// Runs `disturb` once for each client program while `clients` channels of this program make calls, and checks that no call fails.
pub(crate) fn none_fails_during(
    case: &str,
    clients: usize,
    target: impl Into<Target>,
    mut disturb: impl FnMut(),
) {
    let target = target.into();
    let run = |client: Client| {
        let mut running = client.start(&target, Load::busy(clients))?;
        running.begun();
        disturb();
        Some(running.end())
    };
    none_failed(case, Client::ALL.into_iter().filter_map(run));
}

/// Prints the outcomes, and panics if a call has failed.
fn none_failed(case: &str, all: impl Iterator<Item = Outcomes>) {
    let mut failures = String::new();
    for Outcomes {
        client,
        answered,
        failed,
    } in all
    {
        let count: usize = failed.values().sum();
        println!("{case}: {client:?}: {answered} answered, {count} failed");
        for (status, count) in failed {
            let _ = writeln!(failures, "{client:?}: {count} calls: {status}");
        }
        assert!(
            answered > 0 || !failures.is_empty(),
            "{client:?} made no call"
        );
    }
    assert!(failures.is_empty(), "{case}:\n{failures}");
}
