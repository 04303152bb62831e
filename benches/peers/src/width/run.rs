//! Measures each case beside its rival, and prints the worst rows first.

use std::time::{Duration, Instant};

use blixard_bench::{Options, median, spread};
use tokio::{runtime::Runtime, task::JoinSet};

use super::{
    case::{Call, Caller, Case, Interface},
    codec, irpc, json, ours,
    process::{Server, processor_time},
    python, tarpc, tonic,
};
use crate::{Outcome, apart};

pub(crate) fn run(args: &[String]) -> Outcome<()> {
    let names = Vec::from_iter(Case::all(0).iter().map(Case::to_string));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let options = Options::parse(args, &names, &["--seed N", "--turns N", "--ours"])?;
    let seed = options
        .value("--seed")?
        .unwrap_or_else(|| fastrand::u64(..10_000));
    let turns = options.value("--turns")?.map_or(5, std::num::NonZero::get);
    let mut rows = Vec::new();
    for case in Case::all(seed) {
        if !options.wants(&case.to_string()) {
            continue;
        }
        if case.interface == Interface::Python && python::script().is_none() {
            println!("skipped {case}: run `just bench-width`");
        } else {
            // Each case has a runtime of its own, whose end closes the connections.
            let measured = Runtime::new()?.block_on(measure(&case, turns, options.has("--ours")));
            rows.push((case, measured.map_err(|error| format!("{case}: {error}"))?));
        }
    }
    if !rows.is_empty() {
        print(rows, seed);
    }
    Ok(())
}

/// Runs the process of a server.
pub(crate) fn serve(stack: &str, interface: &str) -> Outcome<()> {
    let mut interfaces = Case::all(0).into_iter().map(|case| case.interface);
    let interface = interfaces.find(|known| format!("{known:?}") == interface);
    match (stack, interface.ok_or("unknown interface")?) {
        ("ours", Interface::Child) => Runtime::new()?.block_on(ours::serve_parent()),
        ("ours", interface) => apart::run(ours::start(interface)),
        (_, Interface::Child) => Runtime::new()?.block_on(tarpc::serve_parent()),
        (_, Interface::Iroh) => apart::run(irpc::start()),
        (_, Interface::Grpc) => apart::run(async { Ok((tonic::start(false)?, ())) }),
        (_, Interface::Python) => apart::run(async { Ok((tonic::start(true)?, ())) }),
        (_, Interface::Unix) => apart::run(async { Ok((tarpc::start()?, ())) }),
        (_, _) => apart::run(async { Ok((json::start_axum().await?, ())) }),
    }
}

/// Returns the microseconds of processor time for one call in each turn: ours, and those of the rival.
async fn measure(case: &Case, turns: usize, only_ours: bool) -> Outcome<Vec<[f64; 2]>> {
    let ([ours, rival], _servers) = prepare(case).await?;
    let mut times = Vec::new();
    for _ in 0..=turns {
        let ours = turn(&ours, case.in_flight).await?;
        let rival = if only_ours {
            ours
        } else {
            turn(&rival, case.in_flight).await?
        };
        times.push([ours, rival]);
    }
    // The first turn is the warm-up.
    Ok(times.split_off(1))
}

async fn prepare(case: &Case) -> Outcome<([Caller; 2], [Option<Server>; 2])> {
    let (ours, our_server) = match case.interface {
        Interface::Codec => return Ok((codec::prepare(case)?, [None, None])),
        Interface::Json => {
            let server = Server::start("ours", case.interface)?;
            (
                json::prepare(case, &server.address, true).await?,
                Some(server),
            )
        }
        Interface::Python => {
            let server = Server::start("ours", case.interface)?;
            let ours = python::prepare(case, &server.address, "width.message").await?;
            (ours, Some(server))
        }
        _ => ours::prepare(case).await?,
    };
    let (rival, server) = if case.call == Call::AfterLarge {
        ours::prepare(&Case {
            call: Call::Unary,
            ..*case
        })
        .await?
    } else if case.interface == Interface::Child {
        (tarpc::prepare_child(case)?, None)
    } else {
        let server = Server::start("rival", case.interface)?;
        let rival = match case.interface {
            Interface::Iroh => irpc::prepare(case, &server.address).await,
            Interface::Grpc => tonic::prepare(case, &server.address).await,
            Interface::Unix => tarpc::prepare(case, &server.address).await,
            Interface::Python => python::prepare(case, &server.address, "width.v1").await,
            _ => json::prepare(case, &server.address, false).await,
        };
        (rival?, Some(server))
    };
    Ok(([ours, rival], [our_server, server]))
}

async fn turn(caller: &Caller, in_flight: usize) -> Outcome<f64> {
    let (before, end, mut callers) = (processor_time()?, Instant::now() + TURN, JoinSet::new());
    for _ in 0..in_flight {
        let call = Caller::clone(caller);
        callers.spawn(async move {
            let mut calls = 0_u32;
            while calls == 0 || Instant::now() < end {
                call().await?;
                calls += 1;
            }
            Outcome::Ok(calls)
        });
    }
    let calls = callers.join_all().await.into_iter().sum::<Outcome<u32>>()?;
    // Acknowledgements and closing connections belong to this turn.
    tokio::time::sleep(TURN / 20).await;
    let used = processor_time()?.saturating_sub(before);
    Ok(used.as_secs_f64() * 1e6 / f64::from(calls))
}

fn print(rows: Vec<(Case, Vec<[f64; 2]>)>, seed: u64) {
    let mut rows = Vec::from_iter(rows.into_iter().map(|(case, times)| {
        let ratios = Vec::from_iter(times.iter().map(|[ours, rival]| rival / ours));
        (median(ratios.clone()), 100.0 * spread(&ratios), case, times)
    }));
    rows.sort_by(|first, second| first.0.total_cmp(&second.0));
    println!(
        "ratio spread {:<40} {:>10} {:>10}",
        "case", "ours, µs", "rival, µs"
    );
    for (ratio, spread, case, times) in &rows {
        let [ours, rival] = [0, 1].map(|side| median(times.iter().map(|turn| turn[side])));
        println!(
            "{ratio:5.2} ±{spread:3.0} % {case:<40} {ours:10.1} {rival:10.1} {}",
            case.rival()
        );
    }
    println!(
        "seed {seed}: the median of {} rows is {:.2}, and {} are below 0.95",
        rows.len(),
        median(rows.iter().map(|row| row.0)),
        rows.iter().filter(|row| row.0 < 0.95).count()
    );
}

const TURN: Duration = Duration::from_millis(80);
