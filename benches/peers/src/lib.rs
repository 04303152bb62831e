//! Benchmark of blixard-rpc, other RPC stacks, and raw network connections.
//!
//! `stacks` contains one file per stack, and `work` one file per kind of workload. `one` runs a single workload on a single stack. `calls`
//! and `all` run `one` in separate processes, round by round. README.md describes how to run the benchmark and how to read its results.

mod all;
mod apart;
mod calls;
mod command;
mod compare;
mod data;
mod far;
mod fleet;
mod growth;
mod heartbeats;
mod link;
mod machine;
mod net;
mod one;
mod pipe;
mod plot;
mod raw;
mod relay;
mod report;
mod sample;
mod stack;
mod stacks;
mod table;
mod tls;
mod width;
mod work;

use std::process::ExitCode;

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
    match command::run(counter) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("peers: {error}");
            ExitCode::FAILURE
        }
    }
}
