//! Envoy in front of our servers, as a proxy of calls and as a proxy of TCP connections.

use std::{fs, net::SocketAddr, process::Command, thread::sleep, time::Duration};

use crate::proxies::{
    clients::none_fails_during,
    folder::Folder,
    page::{block, replaced},
    program::{Program, RESTART_PAUSE, Server, free_port, restart_each},
    rounds,
    tools::find,
};

struct Envoy {
    _program: Program,
    _folder: Folder,
    address: SocketAddr,
}

impl Envoy {
    /// Starts Envoy with this configuration and these changes, or returns `None` if it is not installed.
    fn start(
        configuration: String,
        servers: &[Server; 2],
        changes: &[(&str, &str)],
    ) -> Option<Self> {
        let program = find("ENVOY", "python/bin/envoy")?;
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let port = |address: SocketAddr| format!("port_value: {}", address.port());
        let mut replacements = vec![
            ("port_value: 8080", port(address)),
            ("port_value: 50051", port(servers[0].address)),
            ("port_value: 50052", port(servers[1].address)),
        ];
        replacements.extend(changes.iter().map(|(from, to)| (*from, (*to).to_owned())));
        let folder = Folder::new("envoy");
        let path = folder.path().join("envoy.yaml");
        fs::write(&path, replaced(configuration, &replacements)).unwrap();
        let mut command = Command::new(program);
        command.arg("-c").arg(path).args([
            "--disable-hot-restart",
            "--concurrency",
            "2",
            "--log-level",
            "error",
        ]);
        let mut program = Program::start(&mut command);
        program.wait_for(address);
        Some(Self {
            _program: program,
            _folder: folder,
            address,
        })
    }
}

#[test]
fn servers_restart_behind_envoy() {
    let mut servers = [Server::start(), Server::start()];
    let Some(envoy) = Envoy::start(block("envoy.yaml"), &servers, &[]) else {
        return;
    };
    none_fails_during("rolling restart, Envoy", 50, envoy.address, || {
        restart_each(&mut servers, RESTART_PAUSE)
    });
}

#[test]
fn envoy_ends_connections_of_clients() {
    let servers = [Server::start(), Server::start()];
    let max_requests = "max_requests_per_connection: ";
    let max_duration = "max_connection_duration: ";
    for (limit, from, to) in [
        (max_requests, "100000", "50"),
        (max_duration, "3600s", "1s"),
    ] {
        let (from, to) = (format!("{limit}{from}"), format!("{limit}{to}"));
        let changes = [(&*from, &*to), ("drain_timeout: 5s", "drain_timeout: 1s")];
        let Some(envoy) = Envoy::start(block("envoy.yaml"), &servers, &changes) else {
            return;
        };
        let case = format!("Envoy with {to}");
        none_fails_during(&case, 10, envoy.address, || {
            sleep(Duration::from_secs(3) * u32::try_from(rounds()).unwrap());
        });
    }
}

#[test]
fn servers_restart_behind_a_balancer_of_connections() {
    let mut servers = [Server::start(), Server::start()];
    let Some(envoy) = Envoy::start(include_str!("tcp.yaml").to_owned(), &servers, &[]) else {
        return;
    };
    none_fails_during("rolling restart, TCP balancer", 50, envoy.address, || {
        restart_each(&mut servers, RESTART_PAUSE)
    });
}
