//! Wall clocks that jump. The library libfaketime changes the clock of a single process, and leaves the monotonic clock as it is.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use blixard_harness::{seed::Seed, tools};
use blixard_node::replica::api::Node as _;

use super::POLL;
use crate::raft::Cluster;

/// Returns whether libfaketime is installed.
pub(super) fn is_possible() -> bool {
    tools::installed("faketime")
}

impl Cluster<'_> {
    /// Restarts a node with a clock that can be changed, and lets the clock jump.
    pub(super) async fn jump(&mut self, leader: u64, node: u64, seed: &mut Seed) {
        let file = |name| self.layout.folder().join(name);
        let [offset, clock] = ["offset", "clock"].map(file);
        set(&offset, 0);
        let variables = format!(
            "export LD_PRELOAD={} FAKETIME_TIMESTAMP_FILE={} FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 RAFT_CLOCK={};",
            library().display(),
            offset.display(),
            clock.display()
        );
        self.processes.kill(node).await.unwrap();
        let started = self
            .start_with(node, &variables, crate::raft::PROGRAM)
            .await;
        started.unwrap();
        if seed.below(2) == 0 {
            // If this fails, another node leads, and the clock of a follower jumps.
            let _ = self.client.node(leader).unwrap().transfer(node).await;
        }
        let (forwards, backwards) = (seed.within(2..100), seed.within(2..100));
        for hours in [forwards as i64, -(backwards as i64), 0] {
            set(&offset, hours);
            while !shows(&clock, hours) {
                tokio::time::sleep(POLL).await;
            }
            self.client.put(&format!("at/{hours}"), "1").await;
        }
        self.processes.kill(node).await.unwrap();
        self.start_all(&[node]).await;
    }
}

/// Sets the difference between the clock of the node and the clock of the machine.
fn set(offset: &Path, hours: i64) {
    let new = offset.with_extension("new");
    fs::write(&new, format!("{hours:+}h")).unwrap();
    // The node never reads an incomplete file.
    fs::rename(new, offset).unwrap();
}

/// Returns whether the node has written a time to the file that differs from the clock of the machine by these hours.
fn shows(clock: &Path, hours: i64) -> bool {
    let text = fs::read_to_string(clock).unwrap_or_default();
    let Ok(shown) = text.parse::<i64>() else {
        return false;
    };
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
    (shown - now - hours * 3600).unsigned_abs() < HALF_HOUR.as_secs()
}

/// Returns the path of the library in Debian's package `libfaketime`.
fn library() -> PathBuf {
    let folders = fs::read_dir("/usr/lib").unwrap();
    let mut paths = folders.map(|it| it.unwrap().path().join("faketime/libfaketimeMT.so.1"));
    let found = paths.find(|path| path.exists());
    found.expect("/usr/lib contains faketime/libfaketimeMT.so.1")
}

const HALF_HOUR: Duration = Duration::from_secs(1800);
