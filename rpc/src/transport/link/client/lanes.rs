//! The lanes of a client's connection, grouped by priority.

use std::{
    borrow::Cow,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use super::{
    lane::{self, Lane},
    state::{ReadingTask, State},
};
use crate::{
    call::oneway::Carrier,
    message::Priority,
    platform::{Handle, lock},
    transport::link::{io::Link, lane::Wake, ping::put_client_hello},
};

/// Opens lanes on demand and chooses the lane of each call.
pub(super) struct Lanes<L: Link> {
    pub(super) state: Arc<State<L>>,
    /// Runtime on which the connection was opened. The tasks of lanes run there, regardless of the runtime of a caller.
    runtime: Handle,
    pub(super) carrier: Carrier,
    by_priority: [PriorityLanes<L>; Priority::ALL.len()],
    /// Number of lanes over which the calls of one priority are spread. Never zero.
    spread: AtomicUsize,
}

/// Lanes for calls of one priority.
struct PriorityLanes<L: Link> {
    /// First lane that was opened. Until this lane ends or is replaced, all calls use it while the path loses no packets, and find it
    /// without a lock.
    first: OnceLock<Arc<Lane<L>>>,
    /// All open lanes.
    open: Mutex<Vec<Arc<Lane<L>>>>,
}

impl<L: Link> Default for PriorityLanes<L> {
    fn default() -> Self {
        Self {
            first: OnceLock::new(),
            open: Mutex::default(),
        }
    }
}

impl<L: Link> Lanes<L> {
    /// Creates the lanes of a connection. Their tasks run on the current runtime.
    pub(super) fn new(state: Arc<State<L>>) -> Self {
        Self {
            state,
            runtime: Handle::current(),
            carrier: Carrier::new(Handle::current()),
            by_priority: Default::default(),
            spread: AtomicUsize::new(1),
        }
    }

    /// Returns the lane for a call of this priority.
    pub(super) fn get(&self, priority: Priority) -> Cow<'_, Arc<Lane<L>>> {
        match self.by_priority[usize::from(priority.number())].first.get() {
            Some(lane) if self.spread.load(Ordering::Relaxed) == 1 && lane.outbox.takes_calls() => {
                Cow::Borrowed(lane)
            }
            _ => Cow::Owned(self.open(priority)),
        }
    }

    /// Opens a lane if fewer lanes are open than calls are spread over. Otherwise returns the lane with the shortest queue.
    pub(super) fn open(&self, priority: Priority) -> Arc<Lane<L>> {
        let lanes = &self.by_priority[usize::from(priority.number())];
        let mut open = lock(&lanes.open);
        open.retain(|lane| lane.outbox.takes_calls());
        let spread = self.spread.load(Ordering::Relaxed);
        if open.len() < spread {
            let lane = self.start(priority, false);
            open.push(Arc::clone(&lane));
            // This fails if an earlier lane was the first. That lane has ended, so calls continue to find their lane in `open`.
            let _ = lanes.first.set(Arc::clone(&lane));
            return lane;
        }
        open.iter()
            .take(spread)
            .min_by_key(|lane| lane.outbox.queued_bytes())
            .map(Arc::clone)
            .expect("at least one lane is open, because `spread` is not zero")
    }

    /// Tells the server that this side takes no further calls. Only a new lane can carry a hello.
    pub(super) fn withdraw_offer(&self) {
        self.start(Priority::Critical, true);
    }

    fn start(&self, priority: Priority, is_withdrawal: bool) -> Arc<Lane<L>> {
        let lane = Arc::new(Lane::new(&self.state));
        // The hello must be the first frame, so it is queued before other threads can see the lane.
        lane.outbox.put(Wake::Now, |out| {
            put_client_hello(
                priority,
                self.state.offer().zip(
                    self.state
                        .duplex
                        .as_ref()
                        .map(|it| it.served.credit_bytes()),
                ),
                is_withdrawal,
                self.state
                    .credential
                    .as_ref()
                    .map(|credential| credential.secret),
                out,
            )
        });
        self.runtime.spawn(lane::run(
            Arc::clone(&self.state),
            Arc::clone(&lane),
            priority,
            ReadingTask::new(&self.state),
        ));
        lane
    }

    /// Makes further calls use new lanes.
    ///
    /// QUIC retransmits data that was lost on a failed path, but only after several round trips. It overestimates the round-trip time if the
    /// path was unavailable for long. Until the retransmission all later data on a lane waits.
    pub(super) fn replace(&self) {
        for lanes in &self.by_priority {
            for lane in lock(&lanes.open).drain(..) {
                lane.outbox.retire();
            }
        }
        // The server announces a shutdown on a lane, so at least one lane must be open.
        self.open(Priority::Normal);
    }

    /// Sets the number of lanes over which the calls of one priority are spread.
    pub(super) fn set_spread(&self, lanes: usize) {
        self.spread.store(lanes, Ordering::Relaxed);
    }

    /// Returns the number of open lanes.
    pub(super) fn count(&self) -> usize {
        let is_open = |lane: &&Arc<Lane<L>>| !lane.outbox.is_closed();
        self.by_priority
            .iter()
            .map(|lanes| lock(&lanes.open).iter().filter(is_open).count())
            .sum()
    }
}
