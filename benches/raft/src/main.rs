//! Benchmark of a cluster with three members over gRPC with mutual TLS, over iroh, and over both. `--list` prints its parts.
//!
//! `just bench raft` takes about 25 minutes. It has these options:
//!
//! - `--only NAME` runs the parts whose names contain `NAME`, and `--list` prints the names.
//! - `--quick` only checks that all parts run.
//! - `--over iroh` measures a single transport.
//! - `--figures FILE` saves the results. Results of other parts in the file are kept.
//! - `--plot FILE` draws the results.
//!
//! All members run on one machine. Compare the ratios: absolute figures depend on the machine.

mod commits;
mod cut;
mod link;
mod messages;
mod nodes;
mod plot;
mod processes;
mod raw;
mod report;
mod snapshots;

use std::{
    env, fs,
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_bench::{Options, Outcome};
use blixard_raft_cluster::node;
use blixard_rpc::runner::Mode;

use link::Link;
use report::Report;

/// Amount of measurements.
struct Plan {
    /// Number of rounds. All transports take turns in each round.
    rounds: usize,
    /// Duration of a measurement in a round.
    time: Duration,
    /// Number of repetitions of single events, such as a leader change.
    times: usize,
    snapshot_bytes: u64,
    over: Vec<Mode>,
    /// File that keeps the figures of earlier runs.
    figures: Option<PathBuf>,
    plot: Option<PathBuf>,
}

const PARTS: [&str; 13] = [
    "memory", "client", "window", "fsync", "messages", "upload", "cut", "beside", "narrow",
    "lossy", "transfer", "switch", "kill",
];

impl Plan {
    fn new(options: &Options) -> Outcome<Self> {
        let mut plan = Self {
            rounds: 5,
            time: Duration::from_secs(2),
            times: 100,
            snapshot_bytes: 1024 * MIB,
            over: vec![Mode::Grpc, Mode::Iroh, Mode::Dual],
            figures: options.value("--figures")?,
            plot: options.value("--plot")?,
        };
        if options.has("--quick") {
            (plan.rounds, plan.time, plan.times) = (1, Duration::from_millis(200), 2);
            plan.snapshot_bytes = 16 * MIB;
        }
        if let Some(name) = options.value::<String>("--over")? {
            plan.over.retain(|mode| mode.name() == name);
        }
        Ok(plan)
    }
}

const OPTIONS: [&str; 4] = [
    "--quick",
    "--over grpc|iroh|dual",
    "--figures FILE",
    "--plot FILE",
];

const MIB: u64 = 1024 * 1024;

fn main() -> Outcome<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    // This program also runs the members that are separate processes.
    if let [what, folder, id] = &args[..]
        && what == "node"
    {
        let id = id.parse()?;
        return runtime
            .block_on(node::run(Path::new(folder), id))
            .map_err(|error| error.to_string().into());
    }
    let carried = match &args[..] {
        [what, link, ..] if what == link::CARRIED => {
            Link::ALL.into_iter().find(|it| it.name() == link)
        }
        _ => None,
    };
    let own = if carried.is_some() { 2 } else { 0 };
    let options = Options::parse(&args[own..], &PARTS, &OPTIONS)?;
    if options.has("--list") {
        return Ok(());
    }
    let plan = Plan::new(&options)?;
    if let Some(link) = carried {
        link::make(link)?;
    }
    let wants = |part: &&str| carried.map_or_else(|| options.wants(part), |it| it.name() == *part);
    let mut report = match &plan.figures {
        Some(file) => Report::load(file, &plan.over)?,
        None => Report::new(&plan.over),
    };
    // Saved once at the start to check that the file is writable, and then after each part, so that an interrupted run loses one part only.
    let save = |report: &Report| {
        plan.figures
            .as_ref()
            .map_or(Ok(()), |file| report.save(file))
    };
    save(&report)?;
    runtime.block_on(async {
        for part in PARTS.into_iter().filter(wants) {
            println!("{part} ..");
            let mut measured = Report::new(&plan.over);
            let link = Link::ALL.into_iter().find(|it| it.name() == part);
            match (part, link) {
                (_, Some(link)) if carried.is_none() => over(link, &args, &plan, &mut measured)?,
                ("memory", _) => commits::many(&plan, &mut measured).await?,
                ("client", _) => commits::one(&plan, &mut measured).await?,
                ("window", _) => commits::windows(&plan, &mut measured).await?,
                ("fsync", _) => processes::writes(&plan, &mut measured).await?,
                ("messages", _) => messages::run(&plan, &mut measured).await?,
                ("upload", _) => snapshots::upload(&plan, &mut measured).await?,
                ("cut", _) => cut::run(&plan, &mut measured).await?,
                ("beside", _) => snapshots::beside(&plan, &mut measured).await?,
                ("narrow", _) => snapshots::narrow(&plan, &mut measured).await?,
                ("lossy", _) => commits::lossy(&plan, &mut measured).await?,
                ("transfer", _) => commits::transfer(&plan, &mut measured).await?,
                ("switch", _) => processes::switch(&plan, &mut measured).await?,
                _ => processes::kill(&plan, &mut measured).await?,
            }
            report.merge(measured);
            save(&report)?;
        }
        Outcome::Ok(())
    })?;
    if carried.is_some() {
        return Ok(());
    }
    if let Some(file) = &plan.plot {
        plot::plot(&report, file)?;
    }
    print!("{}", report.table());
    Ok(())
}

/// Runs this program in a network namespace to measure a part over a link.
fn over(link: Link, args: &[String], plan: &Plan, report: &mut Report) -> Outcome<()> {
    let file = env::temp_dir().join(format!("raft-bench-{}-{}", std::process::id(), link.name()));
    let mut args = args.to_vec();
    args.extend(["--figures".to_owned(), file.to_string_lossy().into_owned()]);
    link::run(link, &args)?;
    report.merge(Report::load(&file, &plan.over)?);
    fs::remove_file(&file)?;
    Ok(())
}
