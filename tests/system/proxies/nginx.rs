//! nginx in front of our servers.

use std::{fs, net::SocketAddr, path::Path, process::Command};

use crate::proxies::{
    clients::{Client, Load, none_fails, none_fails_during},
    folder::Folder,
    page::{block, replaced},
    program::{Program, RESTART_PAUSE, Server, free_port, restart_each},
    rounds, tools,
};

struct Nginx {
    _program: Program,
    folder: Folder,
    address: SocketAddr,
}

impl Nginx {
    /// Starts nginx with a configuration of docs/PROXIES.md, or returns `None` if it is not installed.
    fn start(name: &str, servers: &[&Server]) -> Option<Self> {
        let program = program()?;
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut replacements = vec![("127.0.0.1:8080", address.to_string())];
        let ports = ["127.0.0.1:50051", "127.0.0.1:50052"];
        replacements.extend(
            ports
                .into_iter()
                .zip(servers.iter().map(|server| server.address.to_string())),
        );
        let folder = Folder::new("nginx");
        let path = folder.path();
        fs::write(path.join("site.conf"), replaced(block(name), &replacements)).unwrap();
        fs::write(path.join("nginx.conf"), main_configuration(path)).unwrap();
        let mut command = Command::new(program);
        command
            .arg("-c")
            .arg(path.join("nginx.conf"))
            .arg("-p")
            .arg(path);
        let mut program = Program::start(&mut command);
        program.wait_for(address);
        Some(Self {
            _program: program,
            folder,
            address,
        })
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.folder.path().join("error.log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            println!(
                "the last lines of {} in the error log of nginx:",
                lines.len()
            );
            lines
                .iter()
                .rev()
                .take(10)
                .for_each(|line| println!("{line}"));
        }
    }
}

/// Returns the path of nginx. Debian installs it in a folder that is not in the `PATH` of most users.
fn program() -> Option<&'static str> {
    let usual = "/usr/sbin/nginx";
    if Path::new(usual).exists() {
        Some(usual)
    } else {
        tools::installed("nginx").then_some("nginx")
    }
}

/// Returns the main configuration around a site. nginx then runs as one process, and uses only files in this folder.
fn main_configuration(folder: &Path) -> String {
    let folder = folder.display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("    {kind}_temp_path {folder}/{kind};\n"))
        .concat();
    format!(
        "daemon off;\nmaster_process off;\npid {folder}/pid;\nerror_log {folder}/error.log;\n\
         events {{ worker_connections 8192; }}\n\
         http {{\n    access_log off;\n{temporary}    include {folder}/site.conf;\n}}\n"
    )
}

#[test]
fn a_thousand_calls_at_once_through_nginx() {
    let server = Server::start();
    let Some(nginx) = Nginx::start("plain.conf", &[&server]) else {
        return;
    };
    // nginx accepts 128 concurrent calls on a connection.
    let load = Load {
        method: "Slowly",
        channels: 10,
        callers: 100,
        calls: 1,
    };
    none_fails(
        "1000 calls at once, nginx",
        &Client::ALL,
        nginx.address,
        load,
    );
}

#[test]
fn twelve_hundred_open_streams_through_nginx() {
    let server = Server::start();
    let Some(nginx) = Nginx::start("plain.conf", &[&server]) else {
        return;
    };
    let load = Load {
        method: "Listen",
        channels: 12,
        callers: 100,
        calls: 1,
    };
    none_fails(
        "1200 open streams, nginx",
        &Client::ALL,
        nginx.address,
        load,
    );
}

#[test]
fn nginx_ends_connections_after_a_thousand_calls() {
    let server = Server::start();
    for (name, servers) in [
        ("plain.conf", &[&server] as &[_]),
        ("nginx.conf", &[&server, &server]),
    ] {
        let Some(nginx) = Nginx::start(name, servers) else {
            return;
        };
        for callers in [1, 32, 200] {
            let load = Load {
                method: "Say",
                channels: 1,
                callers,
                calls: 2500 * rounds() / callers,
            };
            let case = format!("{callers} in flight, nginx with {name}");
            none_fails(&case, &[Client::Ours], nginx.address, load);
        }
    }
}

#[test]
fn servers_restart_behind_nginx() {
    let mut servers = [Server::start(), Server::start()];
    let Some(nginx) = Nginx::start("nginx.conf", &[&servers[0], &servers[1]]) else {
        return;
    };
    none_fails_during("rolling restart, nginx", 50, nginx.address, || {
        restart_each(&mut servers, RESTART_PAUSE)
    });
}

#[test]
fn long_statuses_pass_nginx() {
    let server = Server::start();
    let Some(nginx) = Nginx::start("nginx.conf", &[&server, &server]) else {
        return;
    };
    let load = Load {
        method: "Refuse",
        channels: 1,
        callers: 1,
        calls: 4,
    };
    none_fails("long statuses, nginx", &Client::ALL, nginx.address, load);
}
