//! Command line interface.

use std::{path::PathBuf, time::Duration};

use crate::{
    Counter, Outcome,
    all::{self, Plan},
    apart, calls,
    compare::{self, Candidate},
    far, fleet, growth, link,
    one::{Entry, STACKS, one},
    pipe, plot, relay,
    report::Report,
    table, width,
    work::{WORKS, Work},
};

const USAGE: &str = "\
peers calls [--only NAME] [--list] [--rounds N]
    the main benchmark: `serve` and `connect` in two processes with two workers each, gRPC servers under h2load, and the codecs
peers width [--only NAME] [--list] [--seed N] [--turns N] [--ours]
    crosses shapes of messages with calls and interfaces, and prints the worst rows first. --ours leaves out the rivals, for a profile
peers all [--rounds N] [--time MS] [--workers N] [--quick] [--only PART,..]
          [--json FILE] [--more]
    runs the other workloads on all stacks, which take turns in each round, for at most 20 minutes unless --rounds is given. PART is a prefix of `WORK STACK` or
    of `STACK`. FILE (default: peers.json beside the program) is updated after each workload.
    A later run with the same --json replaces the results that it repeats, or adds its rounds with --more. A run with neither
    option overwrites the default file. --quick only checks that everything runs: its figures mean nothing
peers compare WORK [PROGRAM:]STACK.. [--rounds N] [--workers N]
    compares two or more stacks in short turns, which is more exact than `all`. PROGRAM is the path of another build of peers
peers relay [--rounds N] [--time MS]
    measures the program `blixard`, which must be in the same folder: calls and a stream through `proxy` and `expose`, and `call`
peers far [--only LINK] [--list] [--stacks STACK,..] [--seconds N] [--rounds N]
    measures one upload at 100 Mbit/s, and small calls beside it, on links with distance and loss
peers fleet [--only reverse|group|hedging|agents] [--agents N]
    measures reverse calls, a group that loses a member, and a hub with 1,000 and 10,000 agents
peers growth
    measures how the costs of nested messages and of routers grow
peers table FILE
    prints the tables of an earlier run
peers plot FILE PICTURE
    draws the same results as an SVG file
peers list
    prints all workloads and stacks
peers STACK WORK [--time MS] [--workers N]
    runs one workload on one stack in this process, and prints one line of JSON";

/// Executes the command.
pub(crate) fn run(counter: Option<Counter>) -> Outcome<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let wants_help = args.iter().any(|it| it == "--help" || it == "-h");
    let mut args = args.iter().map(String::as_str);
    let command = args.next().filter(|_| !wants_help).unwrap_or("help");
    match command {
        "calls" => calls::run(&args.map(str::to_owned).collect::<Vec<_>>()),
        "width" => width::run(&args.map(str::to_owned).collect::<Vec<_>>()),
        width::SERVER => width::serve(args.next().ok_or(USAGE)?, args.next().ok_or(USAGE)?),
        "all" => all::all(&plan(args)?),
        "far" => far::run(&args.collect::<Vec<_>>()),
        // Internal command, which `apart` runs.
        "serve" => find(STACKS, args.next().ok_or(USAGE)?, |it| it.name)?
            .serve
            .ok_or(USAGE)?(args.next() == Some(apart::LAYERS)),
        // Internal command, which `relay` runs.
        "pipe" => pipe::run(&args.collect::<Vec<_>>()),
        "fleet" => fleet::run(&args.map(str::to_owned).collect::<Vec<_>>()),
        // Internal command, which `fleet` runs.
        "fleet-role" => fleet::play(&args.collect::<Vec<_>>()),
        "compare" => comparison(args),
        "growth" => growth::run(),
        "relay" => relay::run(&plan(args)?),
        "table" => {
            let file = args.next().ok_or("expected `peers table FILE`")?;
            print!("{}", table::tables(&Report::read(file.as_ref())?));
            Ok(())
        }
        "plot" => {
            let (file, picture) = args
                .next()
                .zip(args.next())
                .ok_or("expected `peers plot FILE PICTURE`")?;
            plot::plot(&Report::read(file.as_ref())?, picture.as_ref())
        }
        "list" => {
            for stack in STACKS {
                println!("{:<18} {}", stack.name, stack.about);
            }
            println!();
            for work in WORKS {
                println!("{:<18} {}", work.name, work.about);
            }
            Ok(())
        }
        "help" => {
            println!("{USAGE}");
            Ok(())
        }
        stack => {
            let stack = find(STACKS, stack, |it: &Entry| it.name)?;
            let work = find(WORKS, args.next().ok_or(USAGE)?, |it: &Work| it.name)?;
            let (mut time, mut workers) = (TIME, WORKERS);
            let mut in_turns = false;
            let all: Vec<&str> = args.collect();
            let mut args = all.iter().copied();
            while let Some(arg) = args.next() {
                match arg {
                    "--time" => time = milliseconds(args.next())?,
                    "--workers" => workers = number(arg, args.next())?,
                    compare::IN_TURNS => in_turns = true,
                    unknown => return Err(format!("unknown argument {unknown}\n{USAGE}").into()),
                }
            }
            if in_turns {
                return compare::take_turns(stack, work, workers);
            }
            if work.link && !link::open()? {
                return link::run(&[&[stack.name, work.name], &all[..]].concat());
            }
            let sample = one(stack, work, time, workers, counter)?;
            println!("{}", serde_json::to_string(&sample)?);
            Ok(())
        }
    }
}

fn comparison<'a>(mut args: impl Iterator<Item = &'a str>) -> Outcome<()> {
    const EXPECTED: &str = "expected `peers compare WORK STACK STACK..`; see `peers list`";
    let work = args.next().filter(|it| !it.starts_with('-'));
    let work = find(WORKS, work.ok_or(USAGE)?, |it| it.name)?;
    let (mut candidates, mut rounds, mut workers) = (Vec::new(), 9, WORKERS);
    while let Some(arg) = args.next() {
        match arg {
            "--rounds" => rounds = number(arg, args.next())?,
            "--workers" => workers = number(arg, args.next())?,
            _ if arg.starts_with('-') => {
                return Err(format!("unknown argument {arg}\n{USAGE}").into());
            }
            label => {
                let (program, stack) = label.rsplit_once(':').unzip();
                candidates.push(Candidate {
                    label,
                    work: None,
                    program: program.map(PathBuf::from),
                    stack: find(STACKS, stack.unwrap_or(label), |it| it.name)?,
                });
            }
        }
    }
    if candidates.len() < 2 {
        return Err(EXPECTED.into());
    }
    compare::run(work, &candidates, rounds, workers).map(drop)
}

fn plan<'a>(mut args: impl Iterator<Item = &'a str>) -> Outcome<Plan> {
    let mut plan = Plan {
        rounds: 5,
        time: TIME,
        workers: WORKERS,
        only: Vec::new(),
        limit: Some(Duration::from_secs(19 * 60)),
        more: false,
        json: None,
    };
    while let Some(arg) = args.next() {
        match arg {
            "--quick" => (plan.rounds, plan.time) = (1, Duration::from_millis(50)),
            "--rounds" => (plan.rounds, plan.limit) = (number(arg, args.next())?, None),
            "--workers" => plan.workers = number(arg, args.next())?,
            "--time" => plan.time = milliseconds(args.next())?,
            "--only" => {
                let only = args.next().ok_or("--only needs parts of names")?;
                plan.only = only.split(',').map(str::to_owned).collect();
            }
            "--more" => plan.more = true,
            "--json" => {
                plan.json = Some(PathBuf::from(args.next().ok_or("--json needs a path")?));
            }
            unknown => return Err(format!("unknown argument {unknown}\n{USAGE}").into()),
        }
    }
    Ok(plan)
}

fn number(option: &str, value: Option<&str>) -> Outcome<usize> {
    let number = value.and_then(|it| it.parse().ok()).filter(|it| *it > 0);
    Ok(number.ok_or_else(|| format!("{option} needs a whole number above 0"))?)
}

fn milliseconds(value: Option<&str>) -> Outcome<Duration> {
    Ok(Duration::from_millis(number("--time", value)? as u64))
}

fn find<T>(all: &'static [T], name: &str, name_of: fn(&T) -> &'static str) -> Outcome<&'static T> {
    let found = all.iter().find(|it| name_of(it) == name);
    found.ok_or_else(|| {
        let names: Vec<_> = all.iter().map(name_of).collect();
        format!("unknown name {name}; available are {}", names.join(", ")).into()
    })
}

/// Default duration of a round for one workload on one stack.
const TIME: Duration = Duration::from_millis(400);
/// Default number of worker threads, which both ends share.
const WORKERS: usize = 2;
