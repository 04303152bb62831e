//! [`User`]: runs commands in a shell, with a home folder of their own.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use blixard_harness::{folder::Folder, tools::root};
use blixard_rpc::{Router, serve, setup::Serve};
use blixard_services::health::Reporter;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use crate::service::ProbeHandler;

pub(crate) struct User {
    home: Folder,
    variables: Vec<(String, String)>,
    /// Health of the servers.
    pub(crate) reporter: Reporter,
}

impl User {
    pub(crate) fn new() -> Self {
        let reporter = Reporter::new();
        reporter.set_serving("foreign.v1.Probe");
        let home = Folder::new("cli");
        fs::create_dir(home.path().join(".bin")).unwrap();
        symlink(programs().join("blixard"), home.path().join(".bin/blixard")).unwrap();
        Self {
            home,
            variables: Vec::new(),
            reporter,
        }
    }

    /// Returns a user for whom the test service runs at `$TICKET` and `$URL`.
    pub(crate) async fn with_server() -> Self {
        let mut user = Self::new();
        user.serve(serve(user.router())).await;
        user
    }

    pub(crate) fn router(&self) -> Router {
        ProbeHandler::default().router().add(self.reporter.server())
    }

    /// Starts a server at `$TICKET` and `$URL`.
    pub(crate) async fn serve(&mut self, server: Serve) {
        let server = server
            .bind("127.0.0.1:0")
            .grpc("127.0.0.1:0")
            .spawn()
            .await
            .unwrap();
        self.set("TICKET", server.ticket());
        self.set("URL", format!("http://{}", server.grpc_addr().unwrap()));
    }

    pub(crate) fn set(&mut self, name: &str, value: impl ToString) {
        self.variables.push((name.to_owned(), value.to_string()));
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    /// Returns the exit code, the output and the error output of a command.
    pub(crate) async fn run(&self, line: &str) -> (i32, String, String) {
        let output = timeout(PATIENCE, self.command(line).stdin(Stdio::null()).output())
            .await
            .expect(line)
            .unwrap();
        let [out, errors] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        for text in [&out, &errors] {
            assert!(
                !text.contains(|c: char| c.is_control() && c != '\n')
                    && !text.contains("panicked at"),
                "{line}: {text:?}"
            );
        }
        (
            output.status.code().unwrap_or(-1),
            out.trim_end().to_owned(),
            errors.trim_end().to_owned(),
        )
    }

    /// Returns the output of a command that must succeed.
    pub(crate) async fn ok(&self, line: &str) -> String {
        let (code, out, errors) = self.run(line).await;
        assert_eq!(code, 0, "{line}: {out}{errors}");
        out
    }

    pub(crate) async fn json(&self, line: &str) -> Value {
        self.ok(&format!("{line} --json")).await.parse().unwrap()
    }

    /// Checks that a command fails with this exit code and one line that contains `part`.
    pub(crate) async fn fails(&self, line: &str, exit: i32, part: &str) {
        let (code, _, errors) = self.run(line).await;
        assert!(
            code == exit && errors.lines().count() == 1 && errors.contains(part),
            "{line}: exit code {code}, {errors}"
        );
    }

    pub(crate) fn spawn(&self, line: &str) -> Running {
        let mut child = self
            .command(&format!("exec {line}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Running {
            lines: BufReader::new(child.stdout.take().unwrap()).lines(),
            child,
        }
    }

    /// Starts a server, and stores the line that it prints in a variable.
    pub(crate) async fn start(&mut self, variable: &str, line: &str) -> (Running, String) {
        let mut running = self.spawn(line);
        let address = running.line().await;
        self.set(variable, &address);
        (running, address)
    }

    fn command(&self, line: &str) -> Command {
        let tools = [
            "python/bin",
            "grpcurl/bin",
            "etcd/usr/bin",
            "node/node_modules/.bin",
        ]
        .map(|it| root().join("target/ci-tools").join(it));
        let inherited = env::var_os("PATH").unwrap();
        let path = [self.path(".bin")]
            .into_iter()
            .chain(tools)
            .chain(env::split_paths(&inherited));
        let mut command = Command::new("bash");
        command
            .args(["-o", "pipefail", "-c", line])
            .current_dir(self.home.path())
            .env("PATH", env::join_paths(path).unwrap())
            .env("HOME", self.home.path())
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("BLIXARD_LOG")
            .envs(self.variables.iter().cloned())
            .kill_on_drop(true);
        command
    }
}

/// A command in the background. Dropping it kills the process.
pub(crate) struct Running {
    pub(crate) child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Running {
    pub(crate) async fn line(&mut self) -> String {
        timeout(PATIENCE, self.lines.next_line())
            .await
            .unwrap()
            .unwrap()
            .expect("the command prints another line")
    }

    pub(crate) async fn end(mut self) -> Option<i32> {
        // `wait` would close the input.
        let _input = self.child.stdin.take();
        timeout(PATIENCE, self.child.wait())
            .await
            .unwrap()
            .unwrap()
            .code()
    }

    pub(crate) async fn signal(self, signal: Signal) -> Option<i32> {
        kill_process(
            Pid::from_raw(self.child.id().unwrap().cast_signed()).unwrap(),
            signal,
        )
        .unwrap();
        self.end().await
    }
}

/// Returns the folder of `blixard`.
pub(crate) fn programs() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_blixard")).parent().unwrap()
}

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
