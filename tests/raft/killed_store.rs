//! Kills a process that writes to a member's stores with `kill -9`. Whenever the kill happens, the acknowledged data is
//! there when the files are opened again, and the files are consistent. The other process is `store.rs`. Tests beside
//! the log store simulate a power loss.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{
    fs,
    io::{BufRead, BufReader, Lines},
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
};

use blixard_harness::seed::Seed;

/// The other process.
const STORE: &str = env!("CARGO_BIN_EXE_raft_store");
/// Number of kills.
const ROUNDS: usize = 12;

/// The state that the other process has reported as durable.
#[derive(Debug, Default)]
struct Promised {
    entries: u64,
    term: u64,
    purged: u64,
}

impl Promised {
    fn note(&mut self, line: &str) {
        // The kill may have cut the last line short, so that its number is incomplete.
        let Some((what, number)) = line.split_once(' ') else {
            return;
        };
        let number = number.parse().unwrap();
        match what {
            "entries" => self.entries = number,
            "term" => self.term = number,
            "purged" => self.purged = number,
            _ => panic!("unexpected line {line:?}"),
        }
    }

    /// Compares the durable state with what the next process found.
    fn check(&self, line: &str) {
        let found: Vec<u64> = line
            .split(' ')
            .skip(1)
            .map(|it| it.parse().unwrap())
            .collect();
        let [entries, term, first, applied] = found[..] else {
            panic!("found {line:?}");
        };
        assert!(entries >= self.entries, "{self:?}, found {line:?}");
        assert!(term >= self.term, "{self:?}, found {line:?}");
        assert!(first >= self.purged, "{self:?}, found {line:?}");
        assert!(applied >= first, "{self:?}, found {line:?}");
    }
}

#[test]
fn acknowledged_data_survives_every_kill() {
    let mut seed = Seed::of_this_run();
    let folder = std::env::temp_dir().join(format!("blixard-killed-{}", std::process::id()));
    let mut promised = Promised::default();
    for _ in 0..ROUNDS {
        let (mut child, mut lines) = run("write", &folder);
        promised.check(&lines.next().unwrap().unwrap());
        for _ in 0..seed.within(1..120) {
            promised.note(&lines.next().unwrap().unwrap());
        }
        // On Unix this is SIGKILL: the process closes and flushes nothing.
        child.kill().unwrap();
        child.wait().unwrap();
        // Complete lines that the process wrote before the kill count too.
        let rest: Vec<String> = lines.map(Result::unwrap).collect();
        for line in rest.iter().rev().skip(1).rev() {
            promised.note(line);
        }
    }
    let (mut child, mut lines) = run("check", &folder);
    promised.check(&lines.next().unwrap().unwrap());
    assert!(child.wait().unwrap().success());
    assert!(promised.entries > 100, "{promised:?}");
    fs::remove_dir_all(folder).unwrap();
}

/// A limit for the size of files has the same effect as a full disk, and can be changed while the other process runs.
#[cfg(target_os = "linux")]
#[test]
fn writes_wait_while_the_disk_is_full() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};

    let folder = std::env::temp_dir().join(format!("blixard-full-{}", std::process::id()));
    // The shell makes the process ignore the signal that ends a process when a file exceeds the limit.
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' XFSZ; exec \"$0\" \"$@\"", STORE, "append"]);
    let (mut child, mut lines) = start(shell.arg(&folder));
    let limit = |bytes| {
        let limit = Rlimit {
            current: bytes,
            maximum: None,
        };
        prlimit(Some(Pid::from_child(&child)), Resource::Fsize, limit).unwrap();
    };
    let mut promised = Promised::default();
    promised.check(&lines.next().unwrap().unwrap());
    promised.note(&lines.next().unwrap().unwrap());
    limit(Some(4096));
    let blocked = loop {
        let line = lines.next().unwrap().unwrap();
        if line.starts_with("blocked") {
            break line;
        }
        promised.note(&line);
    };
    assert!(blocked.contains("make room on this disk"), "{blocked}");
    limit(None);
    for _ in 0..50 {
        promised.note(&lines.next().unwrap().unwrap());
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let (mut child, mut lines) = run("check", &folder);
    promised.check(&lines.next().unwrap().unwrap());
    assert!(child.wait().unwrap().success());
    fs::remove_dir_all(folder).unwrap();
}

fn run(command: &str, folder: &Path) -> (Child, Lines<BufReader<ChildStdout>>) {
    start(Command::new(STORE).arg(command).arg(folder))
}

fn start(command: &mut Command) -> (Child, Lines<BufReader<ChildStdout>>) {
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let output = BufReader::new(child.stdout.take().unwrap());
    (child, output.lines())
}
