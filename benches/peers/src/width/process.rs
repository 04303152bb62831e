//! The processes of the servers, and the processor time of both ends.

use std::{
    env, fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{self, Child, Command, Stdio},
    time::Duration,
};

use super::case::Interface;
use crate::Outcome;

/// A server in a process of its own, which ends when this value is dropped.
pub(super) struct Server {
    pub address: String,
    child: Child,
}

impl Server {
    pub(super) fn start(stack: &str, interface: Interface) -> Outcome<Self> {
        let mut command = command(stack, interface)?;
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
        let address = lines.next().ok_or("the server has failed")??;
        Ok(Self { address, child })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_file(socket_of(self.child.id()));
    }
}

/// Returns the command that runs the server of a stack.
pub(super) fn command(stack: &str, interface: Interface) -> Outcome<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args([SERVER, stack, &format!("{interface:?}")]);
    Ok(command)
}

/// Returns the path of the Unix socket of this process.
pub(super) fn socket_path() -> String {
    socket_of(process::id())
}

fn socket_of(process: u32) -> String {
    format!("{}/peers-{process}.sock", env::temp_dir().display())
}

/// Returns the processor time of the threads of this process and of its children.
pub(super) fn processor_time() -> Outcome<Duration> {
    time_of(Path::new("/proc/self"))
}

/// `schedstat` counts nanoseconds, while `stat` has steps of 10 ms.
fn time_of(process: &Path) -> Outcome<Duration> {
    let mut time = Duration::ZERO;
    for thread in fs::read_dir(process.join("task"))? {
        let thread = thread?.path();
        // A thread may have ended meanwhile.
        let read = |name| fs::read_to_string(thread.join(name)).unwrap_or_default();
        let nanos = read("schedstat")
            .split(' ')
            .next()
            .and_then(|nanos| nanos.parse().ok());
        time += Duration::from_nanos(nanos.unwrap_or(0));
        for child in read("children").split_whitespace() {
            time += time_of(&Path::new("/proc").join(child))?;
        }
    }
    Ok(time)
}

/// Internal command that runs a server.
pub(crate) const SERVER: &str = "width-server";
