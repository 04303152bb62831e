//! Runs every example to its end, and checks the output that its page promises. The quickstart also runs as two
//! processes. `tests/system/examples.rs` runs the examples that need Python or the hosts of a node.
//!
//! Cargo builds the examples together with the tests of their package: `cargo test -p blixard-examples`.

use std::{
    io::{BufRead, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

#[test]
fn quickstart() {
    check(
        "quickstart",
        &[
            "unary:            Greeting { text: \"Good day, Ada!\", letters: 3 }",
            "server streaming: [5, 4, 3, 2, 1, 0]",
            "client streaming: 5050",
            "bidirectional:    [\"over\", \"and\", \"out\"]",
            "one-way:          the server notes \"no answer is needed\"",
        ],
    );
}

#[test]
fn streaming() {
    check("streaming", &["22.0 °C", "Some(68.0) °F"]);
}

#[test]
fn deadlines_and_cancel() {
    check(
        "deadlines_and_cancel",
        &[
            "in time:            worked for 20 ms",
            "too late:           DEADLINE_EXCEEDED",
            "by the trait:       DEADLINE_EXCEEDED",
            "inherited:          DEADLINE_EXCEEDED",
            "work was stopped after",
            "ticks was stopped after",
        ],
    );
}

#[test]
fn middleware() {
    check(
        "middleware",
        &[
            "PERMISSION_DENIED: /middleware.v1.Vault/Open needs the token",
            "open at try 3",
            "method=\"Open\",code=\"UNAVAILABLE\"} 2",
        ],
    );
}

#[test]
fn errors() {
    check(
        "errors",
        &[
            "70 are left",
            "bring 930 more, then again",
            "there is no account Bob",
            "FAILED_PRECONDITION \"5 are missing\"",
            "UNAVAILABLE: ",
            "safe to send again: true",
        ],
    );
}

#[cfg(feature = "gossip")]
#[test]
fn daemon() {
    check(
        "daemon",
        &[
            r#"birch, by a call: ["early"]"#,
            r#"ash, by gossip: ["early", "late"]"#,
            "a remote peer: PERMISSION_DENIED",
        ],
    );
}

#[test]
fn fleet() {
    check(
        "fleet",
        &["hub: agents [\"ash\", \"birch\", \"cedar\"], 3 answers"],
    );
}

/// `cli/tests/cli/tutorial.rs` runs the hub and its agents, which need the command line.
#[cfg(feature = "testing")]
#[test]
fn tutorial_prints_its_usage() {
    let output = example("tutorial").output().expect("the example starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("hub ADDRESS ADMIN_KEY"), "{errors}");
}

/// `.ci/parts/browser` tests the chat, which needs WebAssembly and Chromium.
#[test]
fn browser_prints_its_usage() {
    let output = run(example("browser").arg("--help"));
    assert!(output.contains("RELAY_PORT"), "{output}");
}

#[test]
fn protocol() {
    check(
        "protocol",
        &[
            "-> Ping",
            "-> Request",
            "Path(\"/protocol.v1.Greeter/Greet\")",
            "<- Pong",
            "<- Response",
            "\"Hello, Ada!\"",
        ],
    );
}

#[cfg(feature = "grpc")]
#[test]
fn migration() {
    check(
        "migration",
        &[
            // The first phase uses gRPC alone, and the second phase uses iroh alone.
            "        0 over iroh     0 errors",
            "        0 calls over gRPC",
            "and 0 failed",
        ],
    );
}

#[test]
fn quickstart_over_two_processes() {
    let mut server = Killed(
        example("quickstart")
            .arg("serve")
            .stdout(Stdio::piped())
            .spawn()
            .expect("the server starts"),
    );
    let mut ticket = String::new();
    BufReader::new(server.0.stdout.take().expect("stdout is piped"))
        .read_line(&mut ticket)
        .expect("the server prints its ticket");
    let ticket = ticket.trim();
    assert!(ticket.starts_with("endpoint"), "not a ticket: {ticket:?}");
    for name in ["Ada", "Grace"] {
        let output = run(example("quickstart").args(["call", ticket, name]));
        assert_eq!(output.trim(), format!("Hi, {name}!"));
    }
}

#[cfg(feature = "grpc")]
#[test]
fn grpc_bridge() {
    check(
        "grpc_bridge",
        &[
            "rpc Forecast(WeatherForecastRequest) returns (stream Report);",
            "over iroh: sunny in Berlin, 3 days to come",
            "over gRPC: sunny in Berlin, 3 days to come",
            "stock gRPC: day 2 in Berlin: sunny, 23 °C",
        ],
    );
}

/// Runs an example, and checks that its output contains the expected lines.
fn check(name: &str, expected: &[&str]) {
    let output = run(&mut example(name));
    for line in expected {
        assert!(
            output.contains(line),
            "{name} did not print {line:?}, but:\n{output}"
        );
    }
}

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> String {
    let output = command.output().expect("the example can be run");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{command:?} ended with {}\n{stdout}\n{stderr}",
        output.status
    );
    stdout
}

/// Returns a command for the example, which Cargo builds into a folder beside the tests.
fn example(name: &str) -> Command {
    let test = std::env::current_exe().expect("a test is a file");
    // The test is in PROFILE/build/PACKAGE/HASH/out.
    let profile = test.ancestors().nth(5).expect("cargo has built the test");
    let mut path: PathBuf = profile.join("examples");
    path.push(format!("{name}{}", std::env::consts::EXE_SUFFIX));
    assert!(
        path.is_file(),
        "{} is not built: run `cargo test -p blixard-examples`, or `cargo build --examples` first",
        path.display()
    );
    Command::new(path)
}

/// A process that is killed when the value is dropped.
struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
