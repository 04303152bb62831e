//! [`Limits`]: how many programs run, and how many files are read completely, at the same time on this node.

use std::{
    io,
    process::{ExitStatus, Output, Stdio},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    sync::{OwnedSemaphorePermit, oneshot},
    task::JoinHandle,
};

use super::process::kill_group;
use crate::disk::Places;

/// Limits of the work on this node, except for the processes of machines, which the memory of the node limits.
#[derive(Debug)]
pub(crate) struct Limits {
    /// Programs that read a disk for a caller.
    pub(crate) reads: Limit,
    /// Programs that change a disk, or read a disk that is about to be changed. Callers that only read cannot delay them.
    pub(crate) changes: Limit,
    /// Programs that check whether QEMU works.
    pub(crate) checks: Limit,
    /// Programs that list the machine types of QEMU. A start waits for them, so they share no limit with slow programs.
    pub(crate) lists: Limit,
    /// Machines whose files are hashed for a migration.
    pub(crate) hashes: Limit,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            reads: Limit::new(MAX_READS),
            changes: Limit::new(MAX_CHANGES),
            checks: Limit::new(MAX_CHECKS),
            lists: Limit::new(MAX_CHECKS),
            hashes: Limit::new(MAX_HASHES),
        }
    }
}

/// A number of places. They are given away in the order of the requests. A call that runs several programs asks again for each of them, so
/// that calls take turns.
#[derive(Debug)]
pub(crate) struct Limit(Places);

impl Limit {
    fn new(places: usize) -> Self {
        Self(Places::new(places))
    }

    /// Waits for a place, which is free again when the returned value is dropped.
    pub(crate) async fn place(&self) -> OwnedSemaphorePermit {
        self.0.take().await
    }

    /// Starts a program that changes nothing.
    pub(crate) async fn start(&self, command: &mut Command) -> io::Result<Program> {
        let place = self.place().await;
        let mut child = spawn(command.kill_on_drop(true))?;
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (awaited, dropped) = oneshot::channel();
        Ok(Program {
            stdin,
            stdout,
            stderr,
            ended: tokio::spawn(until_ended(child, dropped, place)),
            awaited: Some(awaited),
        })
    }

    /// Runs a program that changes nothing, and returns its output. The program ends with this future.
    pub(crate) async fn read(&self, command: &mut Command) -> io::Result<Output> {
        self.start(command).await?.output().await
    }

    /// Runs a program that changes a disk. The program runs to its end even if the future is dropped.
    pub(crate) async fn complete(&self, command: &mut Command) -> io::Result<Output> {
        let place = self.place().await;
        let child = spawn(command)?;
        let ended = tokio::spawn(async move {
            let output = child.wait_with_output().await;
            drop(place);
            output
        });
        ended.await.map_err(io::Error::other)?
    }
}

/// A running program. Dropping this value kills the program, whose place is free when the program has ended.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    ended: JoinHandle<io::Result<ExitStatus>>,
    /// Dropping the sender kills the program.
    awaited: Option<oneshot::Sender<()>>,
}

impl Program {
    /// Waits until the program has ended, and returns its output.
    async fn output(mut self) -> io::Result<Output> {
        let (stdout, stderr) =
            tokio::try_join!(read_all(self.stdout.take()), read_all(self.stderr.take()))?;
        let status = (&mut self.ended).await.map_err(io::Error::other)??;
        Ok(Output {
            status,
            stdout,
            stderr,
        })
    }

    /// Kills the program, which may have ended already, and returns its error output.
    pub(crate) async fn kill(mut self) -> Vec<u8> {
        self.awaited = None;
        read_all(self.stderr.take()).await.unwrap_or_default()
    }
}

/// Starts a program in a process group of its own. Signals that a terminal sends to the daemon do not interrupt its work, and the programs
/// that it starts can be killed with it.
fn spawn(command: &mut Command) -> io::Result<Child> {
    command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
}

/// Waits until a program has ended, and kills it if its caller is gone. A program that waits for a disk that does not respond ends late.
/// Until then, it keeps its place.
async fn until_ended(
    mut child: Child,
    dropped: oneshot::Receiver<()>,
    _place: OwnedSemaphorePermit,
) -> io::Result<ExitStatus> {
    tokio::select! {
        ended = child.wait() => return ended,
        _ = dropped => {}
    }
    // The number exists until the program was waited for, so it cannot belong to another process.
    if let Some(pid) = child.id() {
        kill_group(pid);
    }
    child.wait().await
}

/// Reads the output of a program up to the limit. A program that writes more cannot write the rest, and ends.
async fn read_all(output: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut said = Vec::new();
    if let Some(output) = output {
        output.take(MAX_OUTPUT_BYTES).read_to_end(&mut said).await?;
    }
    Ok(said)
}

/// Maximum number of programs that read disks for callers at the same time.
const MAX_READS: usize = 4;
/// Maximum number of programs that change disks at the same time.
const MAX_CHANGES: usize = 16;
/// Maximum number of programs that check QEMU at the same time.
const MAX_CHECKS: usize = 1;
/// Maximum number of machines whose files are hashed at the same time.
const MAX_HASHES: usize = 2;
/// Maximum size of the output of a program that is read, in bytes. It is enough for the 65,536 snapshots that a qcow2 file can contain.
const MAX_OUTPUT_BYTES: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_with_endless_output_ends_and_frees_its_place() {
        let limit = Limit::new(1);
        for _ in 0..2 {
            let mut endless = Command::new("yes");
            let output = limit.read(endless.stdin(Stdio::null())).await.unwrap();
            assert_eq!(output.stdout.len() as u64, MAX_OUTPUT_BYTES);
            assert!(!output.status.success());
        }
    }
}
