//! `peers STACK WORK` and `peers serve STACK`: the client and the server of one workload on one stack.
//!
//! `calls`, `all` and `compare` start such a client for each side of a comparison. If the workload
//! has two processes, the client starts its server.

use std::{env, path::PathBuf, process::Command, time::Duration};

use blixard_bench::Options;
use tokio::runtime::{Builder, Runtime};

use super::{TIME, WORKERS, count, time};
use crate::{
    Counter, Outcome,
    driver::{
        Process, Sample, Schedule, Series, Side, Turn, answer_turns, lab, process, run_turn, usage,
    },
    net::Net,
    stacks::Entry,
    workloads::Work,
};

/// A workload on a stack, as a row of a table.
pub(super) struct Candidate<'a> {
    pub label: &'a str,
    /// This program, or another build of it.
    pub program: PathBuf,
    pub stack: &'static Entry,
    pub work: &'static Work,
}

impl Candidate<'_> {
    pub(super) fn new(work: &'static Work, stack: &'static Entry) -> Outcome<Self> {
        Ok(Self {
            label: stack.name,
            program: env::current_exe()?,
            stack,
            work,
        })
    }

    fn side(&self, workers: usize) -> Side<'static> {
        let mut command = Command::new(&self.program);
        command.args([self.stack.name, self.work.name, IN_TURNS]);
        command.args(["--workers", &workers.to_string()]);
        Side::process(self.label, command)
    }
}

/// Measures the candidates, each in a process of its own. Returns their samples for each round.
pub(super) fn measure(
    candidates: &[Candidate<'_>],
    schedule: Schedule,
    rounds: usize,
    workers: usize,
) -> Outcome<Vec<Series>> {
    schedule.run_rounds(rounds, || {
        let sides = candidates.iter().map(|candidate| candidate.side(workers));
        sides.collect()
    })
}

/// Runs `peers STACK WORK`. With a counter, it only counts allocations, on a single thread.
pub(super) fn run(stack: &str, work: &str, args: &[&str], counter: Option<Counter>) -> Outcome<()> {
    let (stack, work) = (Entry::named(stack)?, Work::named(work)?);
    let options = Options::without_parts(args, &["--time MS", "--workers N", IN_TURNS])?;
    let schedule = work.long_turn(time(&options, TIME)?);
    let workers = count(&options, "--workers", WORKERS)?;
    if work.link {
        lab::enter_with_link()?;
    }
    let client = Client::connect(stack, work, counter.is_none().then_some(workers))?;
    let turn = |time| match counter {
        Some(counter) => client.count_allocations(counter, time),
        None => client.measure(time),
    };
    if options.has(IN_TURNS) {
        answer_turns(turn)?;
    } else {
        let series = schedule.run(vec![Side::new(stack.name, turn)])?;
        println!("{}", serde_json::to_string(&series[0].samples[0])?);
    }
    client.end();
    Ok(())
}

/// Runs `peers serve STACK`.
pub(super) fn serve(stack: &str, args: &[&str]) -> Outcome<()> {
    let options = Options::without_parts(args, &[LAYERS])?;
    let serve = Entry::named(stack)?.serve;
    let serve = serve.ok_or_else(|| format!("{stack} has no separate server"))?;
    serve(options.has(LAYERS))
}

/// A workload whose server runs and whose connections are open.
struct Client {
    work: &'static Work,
    turn: Turn,
    runtime: Runtime,
    _server: Option<Process>,
}

impl Client {
    /// Starts the stack. Without `workers`, it runs on the current thread.
    fn connect(stack: &Entry, work: &'static Work, workers: Option<usize>) -> Outcome<Self> {
        let start_server = |workers: usize| {
            Process::start_server(
                process::this_program(&["serve", stack.name])?
                    .args(work.layers.then_some(LAYERS))
                    .env("TOKIO_WORKER_THREADS", workers.to_string()),
            )
        };
        let (server, address) = match work.workers_apart {
            None => None,
            Some(1) => Some(process::on_other_core(|| start_server(1))?),
            Some(workers) => Some(start_server(workers)?),
        }
        .unzip();
        let runtime = match workers {
            None => Builder::new_current_thread().enable_all().build()?,
            Some(workers) => process::runtime(work.workers_apart.unwrap_or(workers))?,
        };
        let net = if work.link { Net::LINK } else { Net::LOOPBACK };
        Ok(Self {
            work,
            turn: runtime.block_on((stack.prepare)(net, work.kind, address))?,
            runtime,
            _server: server,
        })
    }

    fn measure(&self, time: Duration) -> Outcome<Sample> {
        let mut sample = run_turn(&self.runtime, &self.turn, time)?;
        if !self.work.is_apart() {
            sample.peak_bytes = Some(usage::memory_bytes(std::process::id(), "VmHWM")?);
        }
        if self.work.link {
            // Forwarding the packets would count as a disturbance.
            sample.others = None;
        }
        Ok(sample)
    }

    fn count_allocations(&self, counter: Counter, time: Duration) -> Outcome<Sample> {
        let mut result = Err("the workload did not run".into());
        let allocations = counter(&mut || result = run_turn(&self.runtime, &self.turn, time));
        let units = result?.units;
        Ok(Sample {
            units,
            allocations: Some(allocations as f64 / units),
            ..Sample::default()
        })
    }

    /// Drops the open connections without waiting for their end.
    fn end(self) {
        drop(self.turn);
        self.runtime.shutdown_background();
    }
}

/// Option of a client that takes its turns when its parent asks for them.
const IN_TURNS: &str = "--in-turns";
/// Option of a server with authorization and metrics.
const LAYERS: &str = "--layers";
