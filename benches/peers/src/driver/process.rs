//! [`Process`]: a server or a client that the benchmark has started.
//!
//! All processes talk in lines. A server prints its address, and runs until its input closes. A
//! client answers each line of its input with a line of its output.

use std::{
    env, fs,
    io::{BufRead as _, BufReader, Lines, Write as _, stdin},
    process::{self, Child, ChildStdin, ChildStdout, Command, Stdio},
};

use rustix::{
    process::{Resource, Rlimit, getrlimit, setrlimit},
    thread::{CpuSet, sched_getaffinity, sched_setaffinity},
};
use tokio::runtime::{Builder, Runtime};

use crate::{
    Outcome,
    net::tls::{self, Secrets},
};

/// A child process, which is killed when this value is dropped.
pub(crate) struct Process {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    /// Starts a process, and passes it the certificates of this one.
    pub(crate) fn start(command: &mut Command) -> Outcome<Self> {
        let program = command.get_program().display().to_string();
        let mut child = command
            .env(tls::VARIABLE, serde_json::to_string(Secrets::shared()?)?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("cannot start {program}: {error}"))?;
        let input = child.stdin.take().ok_or("the process has no input")?;
        let output = child.stdout.take().ok_or("the process has no output")?;
        Ok(Self {
            child,
            input,
            output: BufReader::new(output).lines(),
        })
    }

    /// Starts a server, and returns it with its address.
    pub(crate) fn start_server(command: &mut Command) -> Outcome<(Self, String)> {
        let mut server = Self::start(command)?;
        let address = server.line();
        let address = address.map_err(|error| format!("the server has failed: {error}"))?;
        Ok((server, address))
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits for the next line of the output.
    pub(crate) fn line(&mut self) -> Outcome<String> {
        Ok(self.output.next().ok_or("the process has ended")??)
    }

    /// Writes a line to the input.
    pub(crate) fn tell(&mut self, line: &str) -> Outcome<()> {
        Ok(writeln!(self.input, "{line}")?)
    }

    /// Writes a line, and waits for the answer.
    pub(crate) fn ask(&mut self, line: &str) -> Outcome<String> {
        self.tell(line)?;
        self.line()
    }

    /// Waits until the process has ended.
    pub(crate) fn wait(&mut self) -> Outcome<()> {
        self.child.wait()?;
        Ok(())
    }

    /// Kills the process, and waits until it has ended.
    pub(crate) fn kill(&mut self) -> Outcome<()> {
        self.child.kill()?;
        self.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
        let _ = fs::remove_file(socket_path_of(self.id()));
    }
}

/// Returns a command that runs this program.
pub(crate) fn this_program(args: &[&str]) -> Outcome<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args(args);
    Ok(command)
}

/// Runs the process of a server. `start` returns the address, and the values that keep the server running.
pub(crate) fn serve<T>(start: impl Future<Output = Outcome<(String, T)>>) -> Outcome<()> {
    let runtime = Runtime::new()?;
    let (address, _server) = runtime.block_on(start)?;
    println!("{address}");
    stdin().read_line(&mut String::new())?;
    process::exit(0)
}

/// Creates a runtime with this number of worker threads.
pub(crate) fn runtime(workers: usize) -> Outcome<Runtime> {
    Ok(Builder::new_multi_thread()
        .worker_threads(workers)
        .enable_all()
        .build()?)
}

/// Returns the path for a Unix socket of this process. The parent removes the file with the [`Process`].
pub(crate) fn socket_path() -> String {
    socket_path_of(process::id())
}

/// Runs `start` on one core, and then moves this thread to another core.
///
/// Threads and processes inherit their core, so the server that `start` creates never shares one with the client.
pub(crate) fn on_other_core<T>(start: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
    let [other, own] = two_cores()?;
    sched_setaffinity(None, &other)?;
    let started = start();
    sched_setaffinity(None, &own)?;
    started
}

/// Raises the limit for open files: one thousand connections need two thousand sockets.
pub(crate) fn allow_many_sockets() -> Outcome<()> {
    let limit = getrlimit(Resource::Nofile);
    let limit = Rlimit {
        current: limit.maximum,
        ..limit
    };
    Ok(setrlimit(Resource::Nofile, limit)?)
}

fn socket_path_of(process: u32) -> String {
    format!("{}/peers-{process}.sock", env::temp_dir().display())
}

/// Returns two permitted processors that are not threads of one core.
fn two_cores() -> Outcome<[CpuSet; 2]> {
    let allowed = sched_getaffinity(None)?;
    let core = |cpu: usize| {
        let siblings = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
        fs::read_to_string(siblings).unwrap_or_else(|_| cpu.to_string())
    };
    let mut cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
    let pair = cpus
        .next()
        .and_then(|first| Some([first, cpus.find(|cpu| core(*cpu) != core(first))?]));
    Ok(pair.ok_or("this workload needs two cores")?.map(|cpu| {
        let mut set = CpuSet::new();
        set.set(cpu);
        set
    }))
}
