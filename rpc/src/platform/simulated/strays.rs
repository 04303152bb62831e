//! [`Strays`]: notices tasks of `tokio::spawn`, which belong to no simulated host.
//!
//! tokio has no stable hook for new tasks. The simulation only sees that the runtime has more tasks after a poll than it has started itself.
//! It then knows the host that has started a stray task, but not which task that is. All stray tasks use the network of the host `test`. That
//! is harmless until such a host has a fault, which the task would escape.

use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Strays {
    /// Number of tasks whose origin is known.
    pub(super) explained: usize,
    /// The hosts that have started a stray task.
    pub(super) parents: BTreeSet<usize>,
    /// The hosts that have crashed, were frozen, or had a blocked route.
    pub(crate) faulty: BTreeSet<usize>,
    /// Whether a stray task has opened a connection or a port.
    pub(super) has_socket: bool,
}

impl Strays {
    /// Returns a host whose fault a stray task may have escaped. The tasks of the host `test`, which is the first, are where they belong.
    pub(crate) fn escaped(&self) -> Option<usize> {
        self.has_socket.then(|| {
            self.parents
                .intersection(&self.faulty)
                .copied()
                .find(|it| *it > 0)
        })?
    }
}
