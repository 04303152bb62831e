//! A node of the cluster in `main.rs`: `raft_node <FOLDER> <ID>`.

use std::{
    env,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use blixard_raft_cluster::node;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<(), blixard_node::Failure> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [folder, id] = &arguments[..] else {
        return Err("usage: raft_node <FOLDER> <ID>".into());
    };
    if let Some(path) = env::var_os("RAFT_CLOCK") {
        tokio::spawn(show_clock(path.into()));
    }
    node::run_with(Path::new(folder), id.parse()?, node::LONG_ELECTION_TIMEOUT).await
}

/// Writes the wall clock of this process to a file in seconds since 1970, again and again. A test thus sees that the clock has jumped.
async fn show_clock(path: PathBuf) {
    loop {
        if let Ok(now) = SystemTime::UNIX_EPOCH.elapsed() {
            let _ = std::fs::write(&path, now.as_secs().to_string());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
