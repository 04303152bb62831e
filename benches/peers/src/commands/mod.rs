//! The command line, with one file for each command.

mod all;
mod calls;
mod compare;
mod far;
mod fleet;
mod growth;
mod one;
mod relay;
mod width;

use std::{num::NonZero, time::Duration};

use blixard_bench::Options;

use crate::{
    Counter, Outcome,
    driver::process,
    stacks::{STACKS, raw::pipe},
    workloads::WORKS,
};

/// Executes the command.
pub(crate) fn run(args: &[&str], counter: Option<Counter>) -> Outcome<()> {
    if matches!(args, [] | ["help", ..]) || args.iter().any(|arg| matches!(*arg, "--help" | "-h")) {
        println!("{USAGE}");
        return Ok(());
    }
    process::allow_many_sockets()?;
    match args {
        ["calls", args @ ..] => calls::run(args),
        ["width", args @ ..] => width::run(args),
        ["all", args @ ..] => all::run(args),
        ["compare", work, args @ ..] => compare::run(work, args),
        ["far", args @ ..] => far::run(args),
        ["fleet", args @ ..] => fleet::run(args),
        ["relay", args @ ..] => relay::run(args),
        ["growth"] => growth::run(),
        ["list"] => {
            list();
            Ok(())
        }
        ["serve", stack, args @ ..] => one::serve(stack, args),
        // The commands above start these processes.
        ["role", "width", args @ ..] => width::play(args),
        ["role", "far", args @ ..] => far::play(args),
        ["role", "fleet", args @ ..] => fleet::play(args),
        ["role", "pipe", args @ ..] => pipe::run(args),
        [stack, work, args @ ..] => one::run(stack, work, args, counter),
        _ => Err(format!("unknown or incomplete command\n{USAGE}").into()),
    }
}

fn list() {
    for stack in STACKS {
        println!("{:<18} {}", stack.name, stack.about);
    }
    println!();
    for work in WORKS {
        println!("{:<18} {}", work.name, work.about);
    }
}

/// Returns the value of an option that must be above zero.
fn count(options: &Options, name: &str, default: usize) -> Outcome<usize> {
    Ok(options.value(name)?.map_or(default, NonZero::get))
}

/// Returns the duration of a turn, which `--time` gives in milliseconds.
fn time(options: &Options, default: Duration) -> Outcome<Duration> {
    let millis = options.value("--time")?.map(NonZero::<u64>::get);
    Ok(millis.map_or(default, Duration::from_millis))
}

/// Default of `--time`.
const TIME: Duration = Duration::from_millis(400);
/// Default of `--workers`: the number of worker threads that both ends share.
const WORKERS: usize = 2;

const USAGE: &str = "\
peers calls [--only NAME,..] [--list] [--rounds N]
    the main benchmark: `serve` and `connect` in two processes with two workers each, gRPC servers under h2load, and the codecs
peers width [--only NAME,..] [--list] [--seed N] [--turns N] [--ours]
    crosses shapes of messages with calls and interfaces, and prints the worst rows first. --ours leaves out the rivals, for a profile
peers all [--only NAME,..] [--list] [--rounds N] [--time MS] [--workers N] [--quick]
    runs the other workloads on all stacks. --quick only checks that everything runs: its figures mean nothing
peers compare WORK [PROGRAM:]STACK.. [--rounds N] [--workers N]
    compares two or more stacks in short turns, which is more exact than `all`. PROGRAM is the path of another build of peers
peers far [--only NAME,..] [--list] [--stacks STACK,..] [--seconds N] [--rounds N]
    measures one upload at 100 Mbit/s, and small calls beside it, on links with distance and loss
peers fleet [--only NAME,..] [--list] [--agents N]
    measures reverse calls, a group that loses a member, and a hub with 1,000 and 10,000 agents
peers relay [--only NAME,..] [--list] [--rounds N] [--time MS] [--workers N]
    measures the program `blixard`, which must be in the same folder: calls and a stream through `proxy` and `expose`, and `call`
peers growth
    measures how the costs of nested messages and of routers grow
peers list
    prints all stacks and workloads
peers STACK WORK [--time MS] [--workers N]
    runs one workload on one stack, and prints one line of JSON
peers serve STACK [--layers]
    prints the address of a server, which runs until the standard input closes

--list prints the names of a command's parts, and --only selects the parts whose names contain a NAME.";
