//! Benchmark of blixard-rpc, other RPC stacks, and raw network connections.
//!
//! Each folder imports only from those above it in this table. README.md describes how to run the
//! benchmark and how to read its results.
//!
//! | folder | content |
//! |---|---|
//! | `messages` | the payloads and messages that all stacks send |
//! | `net` | addresses, iroh endpoints and certificates |
//! | `driver` | processes, turns, processor time, ratios and tables |
//! | `workloads` | the calls of a turn, independent of the stack |
//! | `stacks` | blixard-rpc and its rivals, each in one place |
//! | `commands` | the command line; each command selects workloads and stacks for the driver |

mod commands;
mod driver;
mod messages;
mod net;
mod stacks;
mod workloads;

use std::{env, process::ExitCode};

use blixard_bench::Outcome;

/// Function that runs its argument and returns the number of allocations on this thread.
pub type Counter = fn(&mut dyn FnMut()) -> u64;

/// Runs the program. With a counter, it counts allocations instead of measuring the time.
pub fn main(counter: Option<Counter>) -> ExitCode {
    // Without any subscriber, `tracing` offers each span of h2 to the crate `log`. Real programs have a subscriber with a maximum
    // level. `NoSubscriber` has none, so each event and span would cost a function call.
    let subscriber =
        tracing_subscriber::fmt().with_max_level(tracing::level_filters::LevelFilter::OFF);
    let _ = tracing::subscriber::set_global_default(subscriber.finish());
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match commands::run(&args, counter) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("peers: {error}");
            ExitCode::FAILURE
        }
    }
}
