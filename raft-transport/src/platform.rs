//! Tasks and blocking work, on an operating system and in a simulation.

use std::time::Duration;

#[cfg(feature = "testing")]
pub(crate) use blixard_rpc::testing::{Program, spawn};
#[cfg(not(feature = "testing"))]
pub(crate) use tokio::spawn;
use tokio::{task::JoinHandle, time::sleep};

/// The program on a simulated host, which does not exist without the feature `testing`.
#[cfg(not(feature = "testing"))]
#[derive(Clone, Debug)]
pub(crate) enum Program {}

#[cfg(not(feature = "testing"))]
impl Program {
    pub(crate) const fn current() -> Option<Self> {
        None
    }

    #[cfg(feature = "openraft-0-10")]
    pub(crate) const fn has_crashed(&self) -> bool {
        match *self {}
    }

    const fn random(&self) -> u64 {
        match *self {}
    }
}

/// Returns a number that the seed of the simulation determines, or `None` outside of a simulation.
pub(crate) fn seeded() -> Option<u64> {
    Program::current().map(|it| it.random())
}

/// Runs work on the disk. A simulation has one thread, and runs the work there after a delay.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    if Program::current().is_none() {
        return tokio::task::spawn_blocking(work);
    }
    spawn(async {
        disk_delay().await;
        work()
    })
}

/// Waits as long as a simulated disk takes: usually up to 4 ms, and sometimes up to 200 ms.
pub(crate) async fn disk_delay() {
    let [kind, time, ..] = seeded().unwrap_or_default().to_le_bytes();
    let longest = if kind < 8 { 200 } else { 4 };
    sleep(Duration::from_millis(u64::from(1 + time % longest))).await;
}
