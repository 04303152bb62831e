//! Runs the server of a stack in a process of its own.

use std::{
    env, fs,
    io::{BufRead as _, BufReader, stdin},
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::OnceLock,
    time::Duration,
};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::{
    Outcome,
    net::Net,
    stack::Stack,
    tls::{self, Secrets},
};

/// The server of this process. It ends when its standard input closes.
static SERVER: OnceLock<Child> = OnceLock::new();

/// Starts the server, and returns its address. With one worker, the server gets a core of its own,
/// and this thread and all that it starts later get another one.
pub(crate) fn start(stack: &str, workers: usize, layers: bool) -> Outcome<String> {
    let cores = (workers == 1).then(two_cores).transpose()?;
    let pin = |end: usize| {
        cores
            .as_ref()
            .map_or(Ok(()), |it| sched_setaffinity(None, &it[end]))
    };
    pin(0)?;
    let mut child = Command::new(env::current_exe()?)
        .args(["serve", stack])
        .args(layers.then_some(LAYERS))
        .env("TOKIO_WORKER_THREADS", workers.to_string())
        .env(tls::VARIABLE, serde_json::to_string(Secrets::shared()?)?)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    pin(1)?;
    let mut lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
    SERVER.set(child).map_err(|_| "a server runs already")?;
    Ok(lines.next().ok_or("the server has failed")??)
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
        .and_then(|first| Some([first, cpus.find(|it| core(*it) != core(first))?]));
    Ok(pair.ok_or("this workload needs two cores")?.map(|cpu| {
        let mut set = CpuSet::new();
        set.set(cpu);
        set
    }))
}

/// Internal option of the server process, for authorization and metrics.
pub(crate) const LAYERS: &str = "--layers";

/// Returns the path of a server that `benches/rivals/build` creates.
pub(crate) fn rival(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../../target/rivals/bin", name]
        .iter()
        .collect()
}

/// Replaces the server process with such a server.
pub(crate) fn serve_rival(name: &str) -> Outcome<()> {
    let error = Command::new(rival(name)).exec();
    Err(format!("cannot start {name}: {error}; run benches/rivals/build").into())
}

/// Runs the server process.
pub(crate) fn serve<S: Stack>(layers: bool) -> Outcome<()> {
    run(async {
        let stack = if layers {
            S::start_layered(Net::LOOPBACK).await?
        } else {
            S::start(Net::LOOPBACK).await?
        };
        Ok((stack.address()?, stack))
    })
}

/// Starts a server, prints its address, and runs it until the standard input closes.
pub(crate) fn run<T>(start: impl Future<Output = Outcome<(String, T)>>) -> Outcome<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let (address, _server) = runtime.block_on(start)?;
    println!("{address}");
    stdin().read_line(&mut String::new())?;
    std::process::exit(0)
}

/// Returns the CPU time of the server process, if there is one.
pub(crate) fn cpu() -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", SERVER.get()?.id())).ok()?;
    // `utime` and `stime` of proc_pid_stat(5), in hundredths of a second.
    let ticks = stat.rsplit(')').next()?.split_whitespace().skip(11).take(2);
    let ticks: Option<u64> = ticks.map(|it| it.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(ticks? * 10))
}
