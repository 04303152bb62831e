//! [`Journal`]: the latest disconnects and refusals of an inspected server, and its limits.

use std::{collections::VecDeque, sync::Mutex};

use crate::{
    call::Peer,
    platform::{Instant, lock},
};

/// The facts of an inspected server that outlast a connection.
#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) disconnects: Incidents,
    /// A list of its own, so that strangers cannot displace the disconnects.
    pub(crate) refusals: Incidents,
    gauges: Mutex<Vec<Gauges>>,
}

/// Returns the name, the use and the value of each limit of a transport, or `None` after its shutdown.
type Gauges = Box<dyn Fn() -> Option<Vec<Gauge>> + Send>;

pub(crate) type Gauge = (&'static str, (usize, usize));

impl Journal {
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn add_gauges(&self, read: impl Fn() -> Option<Vec<Gauge>> + Send + 'static) {
        let mut gauges = lock(&self.gauges);
        gauges.retain(|read| read().is_some());
        gauges.push(Box::new(read));
    }

    pub(crate) fn gauges(&self) -> Vec<Gauge> {
        lock(&self.gauges)
            .iter()
            .filter_map(|read| read())
            .flatten()
            .collect()
    }
}

/// The latest incidents of one kind, newest first.
#[derive(Default)]
pub(crate) struct Incidents(Mutex<VecDeque<Incident>>);

#[derive(Clone)]
pub(crate) struct Incident {
    pub(crate) peer: Peer,
    pub(crate) transport: &'static str,
    pub(crate) reason: String,
    pub(crate) at: Instant,
    pub(crate) count: u64,
}

impl Incidents {
    /// Adds an incident. Repetitions are counted, so that a peer in a loop takes one place.
    pub(crate) fn add(&self, peer: &Peer, transport: &'static str, reason: &str) {
        let (reason, mut all) = (shortened(reason), lock(&self.0));
        let is_same = |other: &Peer| match (peer, other) {
            // Each connection has another port.
            (Peer::Address(one), Peer::Address(other)) => one.ip() == other.ip(),
            _ => peer == other,
        };
        let earlier = all
            .iter()
            .position(|it| is_same(&it.peer) && it.transport == transport && it.reason == reason);
        let count = earlier
            .and_then(|at| all.remove(at))
            .map_or(1, |it| it.count + 1);
        all.truncate(MAX_INCIDENTS - 1);
        all.push_front(Incident {
            peer: peer.clone(),
            transport,
            reason: reason.to_owned(),
            at: Instant::now(),
            count,
        });
    }

    pub(crate) fn latest(&self) -> VecDeque<Incident> {
        lock(&self.0).clone()
    }
}

pub(crate) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}

/// Number of disconnects, and of refusals, that a server remembers.
pub(super) const MAX_INCIDENTS: usize = 256;

/// Length at which a reason, a method or the name of a peer is cut.
const MAX_TEXT_BYTES: usize = 512;
