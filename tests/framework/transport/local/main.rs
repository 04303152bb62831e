//! Calls within one machine. `.ci/parts/platform` also runs these tests under Wine.

#![cfg(test)]

mod children;
mod conformance;
#[cfg(unix)]
mod exits;
mod protocols;
mod service;
mod sockets;
mod streams;

use std::{
    fmt::Debug,
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use blixard_rpc::{Code, Result};
use tempfile::TempDir;

fn peer(steps: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_local-peer"));
    command.args(steps);
    command
}

/// Starts a process, and returns it with its first line.
fn start(command: &mut Command) -> (Killed, String) {
    let mut child = Killed(command.stdout(Stdio::piped()).spawn().unwrap());
    let line = BufReader::new(child.0.stdout.take().unwrap())
        .lines()
        .next();
    (child, line.unwrap().unwrap())
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns a free path, with characters that mean something in a list of targets or in a URL.
fn socket() -> (TempDir, PathBuf) {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("a b,c#d.sock");
    (folder, path)
}

/// Limits a wait to less than any timeout for silence.
async fn soon<F: IntoFuture>(future: F) -> F::Output {
    tokio::time::timeout(Duration::from_secs(60), future)
        .await
        .expect("the wait ends")
}

#[track_caller]
fn fails(result: Result<impl Debug>, code: Code, part: &str) {
    let status = result.unwrap_err();
    assert!(
        status.code() == code && status.message().contains(part),
        "{status}"
    );
}
