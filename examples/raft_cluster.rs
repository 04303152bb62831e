//! A replicated key-value store on three processes, which lose their leader and change transports under load.
//!
//! Run it with `cargo run --release --example raft_cluster`. `-- bench` measures the performance, and `-- init
//! FOLDER` creates a cluster for you to run. The source code is in the package `examples/raft-cluster/`.

use std::{error::Error, process::ExitCode};

fn main() -> Result<ExitCode, Box<dyn Error>> {
    blixard_examples::run_package("blixard-raft-cluster", "raft_cluster")
}
