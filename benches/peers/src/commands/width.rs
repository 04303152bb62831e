//! `peers width`: crosses shapes of messages with kinds of calls and with interfaces, each beside the best rival.

use std::{process::Command, time::Duration};

use blixard_bench::{Options, median};
use tokio::runtime::Runtime;

use super::count;
use crate::{
    Outcome,
    driver::{Estimate, Process, Sample, Schedule, Side, process},
    stacks::{axum, blixard, irpc, tarpc, tonic},
    workloads::width::{self, Call, Caller, Case, Interface, codec, python},
};

pub(super) fn run(args: &[&str]) -> Outcome<()> {
    let names: Vec<_> = Case::all(0).iter().map(Case::to_string).collect();
    let options = Options::parse(args, &names, &["--seed N", "--turns N", "--ours"])?;
    let seed = options
        .value("--seed")?
        .unwrap_or_else(|| fastrand::u64(..10_000));
    let schedule = Schedule::warm(count(&options, "--turns", 5)?, TURN);
    let mut rows = Vec::new();
    for case in Case::all(seed) {
        if !options.wants(&case.to_string()) {
            continue;
        }
        if case.interface == Interface::Python && python::script().is_none() {
            println!("skipped {case}: run `just bench width`");
        } else {
            let row = measure(case, schedule, options.has("--ours"));
            rows.push(row.map_err(|error| format!("{case}: {error}"))?);
        }
    }
    if !rows.is_empty() {
        print(rows, seed);
    }
    Ok(())
}

/// Runs the process of a server.
pub(super) fn play(args: &[&str]) -> Outcome<()> {
    let [stack, interface] = *args else {
        return Err("expected a stack and an interface".into());
    };
    let mut interfaces = Case::all(0).into_iter().map(|case| case.interface);
    let interface = interfaces.find(|known| format!("{known:?}") == interface);
    match (stack, interface.ok_or("unknown interface")?) {
        (OURS, Interface::Child) => Runtime::new()?.block_on(blixard::width::serve_parent()),
        (OURS, interface) => process::serve(blixard::width::start(interface)),
        (_, Interface::Child) => Runtime::new()?.block_on(tarpc::width::serve_parent()),
        (_, Interface::Iroh) => process::serve(irpc::width::start()),
        (_, Interface::Grpc) => process::serve(async { Ok((tonic::width::start(false)?, ())) }),
        (_, Interface::Python) => process::serve(async { Ok((tonic::width::start(true)?, ())) }),
        (_, Interface::Unix) => process::serve(async { Ok((tarpc::width::start()?, ())) }),
        (_, Interface::Json) => process::serve(async { Ok((axum::start().await?, ())) }),
        (_, Interface::Codec) => Err("the codec has no server".into()),
    }
}

/// The result of a case.
struct Row {
    case: Case,
    /// The processor time of the rival, divided by ours.
    ratio: Estimate,
    ours_us: f64,
    rival_us: f64,
}

fn measure(case: Case, schedule: Schedule, only_ours: bool) -> Outcome<Row> {
    // Each case has a runtime of its own, whose end closes the connections.
    let (runtime, mut servers) = (Runtime::new()?, Servers::default());
    let side = |label, caller| Side::local(label, &runtime, width::turn(caller, case.in_flight));
    let mut sides = vec![side(OURS, runtime.block_on(servers.ours(&case))?)];
    if !only_ours {
        sides.push(side(case.rival(), runtime.block_on(servers.rival(&case))?));
    }
    let series = schedule.run(sides)?;
    let (ours, rival) = (&series[0], &series[series.len() - 1]);
    Ok(Row {
        case,
        ratio: rival.ratio(ours, Sample::cpu_us),
        ours_us: ours.estimate(Sample::cpu_us).median,
        rival_us: rival.estimate(Sample::cpu_us).median,
    })
}

/// The servers of a case.
#[derive(Default)]
struct Servers(Vec<Process>);

impl Servers {
    /// Starts the server of blixard-rpc, and returns its caller.
    async fn ours(&mut self, case: &Case) -> Outcome<Caller> {
        let mut command = command(OURS, case.interface)?;
        match case.interface {
            Interface::Codec => codec::ours(case),
            Interface::Child => blixard::width::prepare_child(case, command).await,
            Interface::Json => blixard::width::prepare_json(case, &self.start(&mut command)?).await,
            Interface::Python => {
                python::prepare(case, &self.start(&mut command)?, "width.message").await
            }
            Interface::Iroh | Interface::Grpc | Interface::Unix => {
                blixard::width::prepare(case, &self.start(&mut command)?).await
            }
        }
    }

    /// Starts the server of the rival, and returns its caller.
    async fn rival(&mut self, case: &Case) -> Outcome<Caller> {
        if case.call == Call::AfterLarge {
            let without_large_calls = Case {
                call: Call::Unary,
                ..*case
            };
            return self.ours(&without_large_calls).await;
        }
        let mut command = command("rival", case.interface)?;
        match case.interface {
            Interface::Codec => codec::prost(case),
            Interface::Child => tarpc::width::prepare_child(case, command),
            Interface::Json => axum::prepare(case, &self.start(&mut command)?).await,
            Interface::Python => {
                python::prepare(case, &self.start(&mut command)?, "width.v1").await
            }
            Interface::Iroh => irpc::width::prepare(case, &self.start(&mut command)?).await,
            Interface::Grpc => tonic::width::prepare(case, &self.start(&mut command)?).await,
            Interface::Unix => tarpc::width::prepare(case, &self.start(&mut command)?).await,
        }
    }

    /// Starts a server, and returns its address.
    fn start(&mut self, command: &mut Command) -> Outcome<String> {
        let (server, address) = Process::start_server(command)?;
        self.0.push(server);
        Ok(address)
    }
}

/// Returns the command that runs [`play`].
fn command(stack: &str, interface: Interface) -> Outcome<Command> {
    process::this_program(&["role", "width", stack, &format!("{interface:?}")])
}

/// Prints the worst rows first.
fn print(mut rows: Vec<Row>, seed: u64) {
    rows.sort_by(|first, second| first.ratio.median.total_cmp(&second.ratio.median));
    println!(
        "ratio spread {:<40} {:>10} {:>10}",
        "case", "ours, µs", "rival, µs"
    );
    for row in &rows {
        println!(
            "{} {:<40} {:10.1} {:10.1} {}",
            row.ratio,
            row.case,
            row.ours_us,
            row.rival_us,
            row.case.rival()
        );
    }
    println!(
        "seed {seed}: the median of {} rows is {:.2}, and {} are below 0.95",
        rows.len(),
        median(rows.iter().map(|row| row.ratio.median)),
        rows.iter().filter(|row| row.ratio.median < 0.95).count()
    );
}

const OURS: &str = "ours";
const TURN: Duration = Duration::from_millis(80);
