//! The programs that run in the lab: `roamer`, `blixard` and `iroh-relay`.

use std::{
    os::unix::fs::symlink,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use blixard_harness::{
    lab::{self, Host, Process, Site},
    tools,
};

/// Runs the current test in a lab. Skips the test unless the build folder has the `programs`.
pub(crate) fn in_lab(programs: &[&str], test: impl FnOnce()) {
    let built = Path::new(env!("CARGO_BIN_EXE_roamer")).parent().unwrap();
    if let Some(missing) = programs.iter().find(|it| !built.join(it).exists()) {
        return tools::skip(&format!(
            "there is no {missing}; `just check network` builds it"
        ));
    }
    if lab::enter() {
        for program in programs.iter().chain(&["roamer"]) {
            let name = Path::new(program).file_name().unwrap();
            symlink(built.join(program), Path::new(lab::PROGRAMS).join(name)).unwrap();
        }
        test();
    }
}

/// Starts a server with these relays, and returns its ticket. It keeps its key across restarts.
pub(crate) fn serve(site: &Site, relays: &str) -> (Process, String) {
    let server = site.start(&format!("roamer serve {}.key {relays}", site.network));
    let ticket = server.line();
    (server, ticket)
}

/// Runs calls of every shape for `time`, and starts `fault` once they are in flight. Returns the longest pause of the download.
pub(crate) fn survive(
    client: &Host,
    ticket: &str,
    time: Duration,
    fault: impl FnOnce(&Process),
) -> Duration {
    let calls = client.start(&format!("roamer last {ticket} {}", time.as_millis()));
    assert_eq!(calls.line(), "calling");
    fault(&calls);
    assert_eq!(calls.line(), "over");
    Duration::from_millis(calls.line().parse().unwrap())
}

/// Returns the commands in the named block of the manual.
pub(crate) fn manual(block: &str) -> &'static str {
    let page = include_str!("../../../docs/NETWORKS.md");
    let (_, rest) = page.split_once(&format!("```sh {block}\n")).unwrap();
    rest.split_once("\n```").unwrap().0
}

/// Repeats a command until its output contains `part`, and returns that output.
pub(crate) fn until(host: &Host, line: &str, part: &str) -> String {
    let began = Instant::now();
    loop {
        let (_, text) = host.attempt(line);
        if text.contains(part) {
            return text;
        }
        assert!(began.elapsed().as_secs() < 90, "{line}: {text}");
        sleep(Duration::from_millis(200));
    }
}

/// Options of `blixard` for a [`Relay::of_the_manual`].
pub(crate) const TRUST: &str =
    "--relay-ca relay-ca.pem --relay-token-file relay-token --relay-token-for $(cat relay-url)";

/// `iroh-relay` at a public site.
pub(crate) struct Relay {
    pub(crate) site: Site,
    pub(crate) url: String,
    command: &'static str,
    process: Option<Process>,
}

impl Relay {
    /// Starts a relay with TLS and a token, whose files are in the current folder.
    pub(crate) fn of_the_manual() -> Self {
        let (site, (prepare, command)) =
            (Site::public(), manual("relay").rsplit_once('\n').unwrap());
        site.run(&format!("ADDRESS={}\n{prepare}", site.address()));
        let url = format!("https://{}", site.address());
        site.run(&format!("echo {url} >relay-url"));
        Self::new(url, site, command)
    }

    /// Starts a relay without TLS.
    pub(crate) fn plain(site: Site) -> Self {
        Self::new(
            format!("http://{}:3340", site.address()),
            site,
            "iroh-relay --dev",
        )
    }

    fn new(url: String, site: Site, command: &'static str) -> Self {
        let mut relay = Self {
            site,
            url,
            command,
            process: None,
        };
        relay.start();
        relay
    }

    pub(crate) fn start(&mut self) {
        self.process = Some(self.site.start(&format!("RUST_LOG=off {}", self.command)));
        until(
            &self.site,
            "ss -Htln '( sport = 443 or sport = 3340 )'",
            "LISTEN",
        );
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
    }
}
