//! [`Host`]: a network namespace, and the processes in it.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    sync::{Mutex, mpsc},
    thread,
    time::Duration,
};

/// Time for which a test waits for a line.
const PATIENCE: Duration = Duration::from_secs(400);

/// Runs a shell command in the namespace of the lab.
///
/// # Panics
/// If the command fails.
pub fn run(line: &str) {
    let output = Command::new("sh").args(["-ec", line]).output();
    let output = output.expect("a shell runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}: {error}");
}

/// A network namespace. Its commands are lines for a shell, and start in the current folder.
#[derive(Clone, Debug)]
pub struct Host {
    name: String,
}

impl Host {
    pub(super) fn new(name: String) -> Self {
        run(&format!("ip netns add {name}; ip -n {name} link set lo up"));
        Self { name }
    }

    /// Returns the name of the namespace.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether a command succeeds, and all of its output.
    ///
    /// # Panics
    /// If `ip` is missing.
    #[must_use]
    pub fn attempt(&self, line: &str) -> (bool, String) {
        let output = self.command(line).output().expect("ip runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text.trim().to_owned())
    }

    /// Runs a command, and returns all of its output.
    ///
    /// # Panics
    /// If the command fails.
    pub fn run(&self, line: &str) -> String {
        let (succeeded, text) = self.attempt(line);
        assert!(succeeded, "{}: {line}: {text}", self.name);
        text
    }

    /// Starts a program. Its error output appears in that of the test.
    ///
    /// # Panics
    /// If `ip` is missing.
    #[must_use]
    pub fn start(&self, line: &str) -> Process {
        let mut command = self.command(&format!("exec env {line}"));
        let mut child = command.stdout(Stdio::piped()).spawn().expect("ip runs");
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        let name = format!("{}: {line}", self.name);
        Process {
            name,
            child,
            lines: Mutex::new(lines),
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.name, "bash", "-ec", line])
            .stdin(Stdio::null());
        command
    }
}

/// A running program. Dropping it kills the process, which then cannot close its connections.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    lines: Mutex<mpsc::Receiver<String>>,
}

impl Process {
    /// Returns the next line that the process prints.
    ///
    /// # Panics
    /// If the process has ended, or stays silent for minutes.
    #[must_use]
    pub fn line(&self) -> String {
        let lines = self.lines.lock().expect("no reader has panicked");
        let line = lines.recv_timeout(PATIENCE);
        line.unwrap_or_else(|error| panic!("{} prints no line: {error}", self.name))
    }

    /// Sends the signal with this name, for example `STOP`.
    pub fn signal(&self, name: &str) {
        run(&format!("kill -{name} {}", self.child.id()));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
