//! Runs the server of a stack in a process of its own.

use std::{
    env, fs,
    io::{BufRead as _, BufReader, stdin},
    process::{Child, Command, Stdio},
    sync::OnceLock,
    time::Duration,
};

use crate::{Outcome, net::Net, stack::Stack};

/// The server of this process. It ends when its standard input closes.
static SERVER: OnceLock<Child> = OnceLock::new();

/// Starts the server, and returns its address.
pub(crate) fn start(stack: &str, workers: usize) -> Outcome<String> {
    let mut child = Command::new(env::current_exe()?)
        .args(["serve", stack])
        .env("TOKIO_WORKER_THREADS", workers.to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
    SERVER.set(child).map_err(|_| "a server runs already")?;
    Ok(lines.next().ok_or("the server has failed")??)
}

/// Runs the server process.
pub(crate) fn serve<S: Stack>() -> Outcome<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let stack = runtime.block_on(S::start(Net::LOOPBACK))?;
    println!("{}", stack.address()?);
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
