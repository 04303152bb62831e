//! Runs nodes as processes, which can be started, killed, paused and resumed.

use std::{collections::BTreeMap, io, process::Stdio, time::Duration};

use blixard_node::READY;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    time::{sleep, timeout},
};

use blixard_node::layout::Layout;

/// Processes of a cluster. Dropping this value kills them.
#[derive(Debug)]
pub struct Processes {
    /// Command that runs a node. The folder and the id of the node are appended.
    command: Vec<String>,
    running: BTreeMap<u64, Child>,
}

impl Processes {
    /// Creates an empty set of processes. Each node is started with this command, followed by the folder and the id.
    #[must_use]
    pub fn new(command: Vec<String>) -> Self {
        Self {
            command,
            running: BTreeMap::new(),
        }
    }

    /// Sets the command for nodes that are started from now on. Running nodes stay as they are.
    pub fn set_command(&mut self, command: Vec<String>) {
        self.command = command;
    }

    /// Starts a node and waits until it is ready.
    ///
    /// # Errors
    ///
    /// Returns an error if the node does not become ready.
    pub async fn start(&mut self, layout: &Layout, id: u64) -> io::Result<()> {
        let mut child = Command::new(&self.command[0])
            .args(&self.command[1..])
            .arg(layout.folder())
            .arg(id.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let output = child
            .stdout
            .take()
            .ok_or_else(|| io::Error::other("the output is piped"))?;
        let mut lines = BufReader::new(output).lines();
        let first = timeout(START, lines.next_line())
            .await
            .map_err(|_| io::Error::other(format!("node {id} does not start")))??;
        if first.as_deref() != Some(READY) {
            return Err(io::Error::other(format!(
                "node {id} did not start: {first:?}"
            )));
        }
        self.running.insert(id, child);
        Ok(())
    }

    /// Kills a node without giving it time to shut down.
    ///
    /// # Errors
    ///
    /// Returns an error if the node is not running.
    pub async fn kill(&mut self, id: u64) -> io::Result<()> {
        let mut child = self
            .running
            .remove(&id)
            .ok_or_else(|| io::Error::other(format!("node {id} does not run")))?;
        // On Unix this is SIGKILL.
        child.kill().await
    }

    /// Shuts a node down with SIGTERM, and waits until the process has ended.
    ///
    /// # Errors
    ///
    /// Returns an error if the node is not running.
    pub async fn terminate(&mut self, id: u64) -> io::Result<()> {
        self.signal(id, "TERM").await?;
        if let Some(mut child) = self.running.remove(&id) {
            child.wait().await?;
        }
        Ok(())
    }

    /// Pauses a node with SIGSTOP, and waits until the process has stopped.
    ///
    /// # Errors
    ///
    /// Returns an error if the node is not running.
    pub async fn stop(&self, id: u64) -> io::Result<()> {
        self.signal(id, "STOP").await?;
        for _ in 0..STOP_POLLS {
            if self.state(id)? == 'T' {
                return Ok(());
            }
            sleep(Duration::from_millis(1)).await;
        }
        Err(io::Error::other(format!("node {id} does not stand still")))
    }

    /// Resumes a paused node with SIGCONT.
    ///
    /// # Errors
    ///
    /// Returns an error if the node is not running.
    pub async fn go_on(&self, id: u64) -> io::Result<()> {
        self.signal(id, "CONT").await
    }

    /// Makes a node reload its configuration file, with SIGHUP.
    ///
    /// # Errors
    ///
    /// Returns an error if the node is not running.
    pub async fn hang_up(&self, id: u64) -> io::Result<()> {
        self.signal(id, "HUP").await
    }

    async fn signal(&self, id: u64, signal: &str) -> io::Result<()> {
        let process = self.id(id)?;
        // Minimal systems have `kill` only in their shell.
        let status = Command::new("sh")
            .args(["-c", &format!("kill -{signal} {process}")])
            .status()
            .await?;
        if status.success() {
            Ok(())
        } else {
            Err(io::Error::other(format!("kill -{signal}: {status}")))
        }
    }

    fn id(&self, id: u64) -> io::Result<u32> {
        self.running
            .get(&id)
            .and_then(Child::id)
            .ok_or_else(|| io::Error::other(format!("node {id} does not run")))
    }

    /// Returns the state of a node's process as reported by Linux: `T` if it is stopped.
    ///
    /// # Errors
    ///
    /// Returns an error if the node is not running, or if the operating system is not Linux.
    pub fn state(&self, id: u64) -> io::Result<char> {
        let process = self.id(id)?;
        let text = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
        // The state follows the name of the process, which is in parentheses and may contain any character.
        text.rsplit_once(") ")
            .and_then(|(_, rest)| rest.chars().next())
            .ok_or_else(|| io::Error::other(format!("not a state: {text}")))
    }

    /// Returns the ids of the running nodes.
    #[must_use]
    pub fn running(&self) -> Vec<u64> {
        self.running.keys().copied().collect()
    }
}
const STOP_POLLS: u32 = 10_000;
const START: Duration = Duration::from_secs(30);
