//! [`PendingConnections`]: accepted connections that are not served yet, up to a maximum number.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::sync::oneshot;

use super::group::ClientGroup;
use crate::platform::lock;

/// Accepted connections that are not served yet.
///
/// When the maximum is reached, a new connection evicts a connection of the largest group. A group that fills the queue therefore delays
/// only itself, and connections of small groups are always accepted.
#[derive(Debug)]
pub(crate) struct PendingConnections {
    max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    count: usize,
    next_ticket: u64,
    groups: HashMap<ClientGroup, GroupQueue>,
}

/// Connections of a group in the order of their arrival. On `silent` connections, no bytes of the client have arrived yet.
#[derive(Debug, Default)]
struct GroupQueue {
    silent: BTreeMap<u64, oneshot::Sender<()>>,
    speaking: BTreeMap<u64, oneshot::Sender<()>>,
}

impl GroupQueue {
    fn len(&self) -> usize {
        self.silent.len() + self.speaking.len()
    }
}

/// Maximum number of connections that wait to be served. Each connection needs about 15 KiB.
const MAX_WAITING_CONNECTIONS: usize = 8192;

impl PendingConnections {
    /// Creates the queue with a maximum of [`MAX_WAITING_CONNECTIONS`], or three quarters of the files that the process may open if that is
    /// less. The remaining files are available to the connections that are served.
    pub(crate) fn of_process() -> Arc<Self> {
        let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let most = max_open_files(&limits).map_or(usize::MAX, |files| files / 4 * 3);
        Self::new(MAX_WAITING_CONNECTIONS.min(most))
    }

    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            state: Mutex::default(),
        })
    }

    /// Returns the maximum number of waiting connections.
    pub(crate) const fn max(&self) -> usize {
        self.max
    }

    pub(crate) fn gauge(&self) -> (usize, usize) {
        (self.state().count, self.max)
    }

    /// Adds a connection on which no bytes of the client have arrived yet. The receiver gets a value if the connection is evicted.
    pub(crate) fn add(
        self: &Arc<Self>,
        group: ClientGroup,
    ) -> (PendingConnection, oneshot::Receiver<()>) {
        let mut state = self.state();
        let (evict, evicted) = oneshot::channel();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.count += 1;
        let waiting = state.groups.entry(group.clone()).or_default();
        waiting.silent.insert(ticket, evict);
        if state.count > self.max {
            state.evict();
        }
        drop(state);
        let connection = PendingConnection {
            pending: Arc::clone(self),
            group,
            ticket,
        };
        (connection, evicted)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// Parses the soft limit for open files from `/proc/self/limits`. Returns `None` if there is no limit, or if the system is not Linux.
fn max_open_files(limits: &str) -> Option<usize> {
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

impl State {
    /// Evicts the oldest silent connection of the largest group, since the first bytes normally follow immediately after the connection was
    /// opened. If there is none, it evicts the newest connection, which is the last in the queue.
    fn evict(&mut self) {
        let largest = self.groups.values_mut().max_by_key(|waiting| waiting.len());
        let evicted = largest.and_then(|waiting| {
            let oldest = waiting.silent.pop_first();
            oldest.or_else(|| waiting.speaking.pop_last())
        });
        if let Some((_, evicted)) = evicted {
            self.count -= 1;
            // Fails if the connection is ending anyway.
            let _ = evicted.send(());
        }
    }
}

/// A connection that is not served yet. Dropping it removes the connection from the queue.
#[derive(Debug)]
pub(crate) struct PendingConnection {
    pending: Arc<PendingConnections>,
    group: ClientGroup,
    ticket: u64,
}

impl PendingConnection {
    /// Records that the first bytes have arrived.
    pub(crate) fn mark_active(&self) {
        let mut state = self.pending.state();
        if let Some(waiting) = state.groups.get_mut(&self.group)
            && let Some(evict) = waiting.silent.remove(&self.ticket)
        {
            waiting.speaking.insert(self.ticket, evict);
        }
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        let mut state = self.pending.state();
        let Some(waiting) = state.groups.get_mut(&self.group) else {
            return;
        };
        let silent = waiting.silent.remove(&self.ticket);
        let was_there = silent
            .or_else(|| waiting.speaking.remove(&self.ticket))
            .is_some();
        if waiting.len() == 0 {
            state.groups.remove(&self.group);
        }
        state.count -= usize::from(was_there);
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn group(last: u8) -> ClientGroup {
        ClientGroup::Address(IpAddr::from([10, 0, 0, last]))
    }

    #[test]
    fn the_group_with_the_most_makes_room() {
        let pending = PendingConnections::new(4);
        let mut modest = pending.add(group(2));
        let mut greedy: Vec<_> = (0..4).map(|_| pending.add(group(1))).collect();
        let is_evicted = |(_, evicted): &mut (PendingConnection, oneshot::Receiver<()>)| {
            evicted.try_recv().is_ok()
        };
        assert!(is_evicted(&mut greedy[0]), "the oldest of the greedy group");
        for (connection, _) in &greedy {
            connection.mark_active();
        }
        // No connection is silent any more, so the newest is evicted.
        let mut other = pending.add(group(3));
        assert!(is_evicted(&mut greedy[3]));
        for connection in [&mut modest, &mut other] {
            assert!(!is_evicted(connection));
        }
        assert!(!is_evicted(&mut greedy[1]) && !is_evicted(&mut greedy[2]));
        drop((modest, greedy, other));
        let state = pending.state();
        assert_eq!((state.count, state.groups.len()), (0, 0));
    }

    #[test]
    fn a_process_with_few_files_lets_fewer_wait() {
        let limits = "Limit                     Soft Limit           Hard Limit           Units\n\
                      Max processes             95690                95690                processes\n\
                      Max open files            1024                 524288               files\n";
        assert_eq!(max_open_files(limits), Some(1024));
        let unlimited = limits.replace("1024  ", "unlimited");
        assert_eq!(max_open_files(&unlimited), None);
        assert!((1..=MAX_WAITING_CONNECTIONS).contains(&PendingConnections::of_process().max()));
    }

    #[test]
    fn places_come_back() {
        let pending = PendingConnections::new(1);
        for _ in 0..3 {
            let (_connection, mut evicted) = pending.add(group(1));
            assert!(evicted.try_recv().is_err());
        }
        assert_eq!(pending.state().count, 0);
    }
}
