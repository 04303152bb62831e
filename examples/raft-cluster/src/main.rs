//! Command line of the example `raft_cluster`.
//!
//! `cargo run --release --example raft_cluster` runs the demonstration, and `-- help` lists the other commands.

use std::{env, error::Error, path::Path, process::ExitCode};

use blixard_raft_cluster::{bench, node, show, watch};

const USAGE: &str = "\
usage: raft_cluster                            demonstrates a cluster that loses its leader and changes transports
       raft_cluster bench [SECONDS] [WRITERS]  measures writes over each transport
       raft_cluster init FOLDER                creates a cluster of three nodes for you to run
       raft_cluster node FOLDER ID             runs one node of this cluster
       raft_cluster watch FOLDER               displays this cluster while clients write";

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("raft_cluster: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let this = env::current_exe()?.to_string_lossy().into_owned();
    let node = vec![this.clone(), "node".to_owned()];
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [] => show::run(node).await,
            ["bench", ref options @ ..] if options.len() <= 2 => {
                let number = |place: usize, default: u32| {
                    let given = options.get(place).map_or(Ok(default), |it| it.parse());
                    given.ok().filter(|it| *it > 0).ok_or(USAGE)
                };
                bench::run(node, number(0, 5)?, number(1, 256)?).await
            }
            ["init", folder] => watch::init(&this, Path::new(folder)),
            ["node", folder, id] => {
                let id = id.parse().map_err(|_| USAGE)?;
                node::run(Path::new(folder), id)
                    .await
                    .map_err(|failure| failure as Box<dyn Error>)
            }
            ["watch", folder] => watch::run(Path::new(folder)).await,
            ["help" | "--help" | "-h"] => {
                println!("{USAGE}");
                Ok(())
            }
            _ => Err(USAGE.into()),
        }
    })
}
