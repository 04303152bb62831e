//! Calls in flight on a connection of a server, and their limits.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::{AbortHandle, AbortRegistration};
use tokio::sync::Notify;

use crate::{
    call::Peer,
    message::{MethodDescriptor, Priority, Status},
    platform::lock,
    server::{
        admission::{Admission, Caller, CheckedCall, ClientGroup, ServerLimits, SharedLimits},
        peers::Session,
    },
    transport::link::{
        limits::{DEFAULT_MAX_CALLS, MAX_CREDIT_BYTES},
        wire::{RequestId, WireError},
    },
};

/// Limits of each connection of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of concurrent calls of a client. The default is 1024.
    ///
    /// The server announces this limit, and clients wait before they exceed it. A client that ignores the limit receives
    /// `RESOURCE_EXHAUSTED` at about twice as many calls.
    pub max_calls: u32,
    /// Maximum time between the opening of a stream and its first complete frame. It begins again while data
    /// arrives on a slow link. Time in which the client is silent does not count. The default is 10 seconds.
    pub first_frame: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_calls: DEFAULT_MAX_CALLS,
            first_frame: Duration::from_secs(10),
        }
    }
}

/// The peer whose calls a connection serves. The side of the connection that calls this peer shares the value.
#[derive(Debug)]
pub(crate) struct ServedPeer {
    pub(crate) caller: Arc<Caller>,
    /// Notified when the last call in the other direction has ended.
    pub(crate) on_own_calls_ended: Notify,
    pub(crate) session: OnceLock<Session>,
}

impl ServedPeer {
    pub(crate) fn new(caller: Arc<Caller>) -> Arc<Self> {
        Arc::new(Self {
            caller,
            on_own_calls_ended: Notify::new(),
            session: OnceLock::new(),
        })
    }

    /// Returns the bytes of requests that the peer may send before handlers read them.
    pub(crate) fn credit_bytes(&self) -> usize {
        (self.caller.memory().total().limit_bytes() / 8).clamp(1, MAX_CREDIT_BYTES)
    }

    /// Returns the only peer of a server, which has the default total of memory and no further limits.
    pub(super) fn alone(peer: Peer) -> Arc<Self> {
        let admission = Admission::new(ServerLimits::NONE, SharedLimits::default());
        Self::new(admission.caller(ClientGroup::of(&peer), peer, None))
    }
}

/// Table of the calls in flight on one connection.
///
/// # Cancellation and completion
///
/// A cancellation can arrive while the handler completes. Both remove the same entry under the lock of the table, so only one of them finds
/// it. A cancelled client may use the request id again immediately. The serial number of each entry then keeps the guard of the old call
/// from removing the new one.
pub(super) struct Calls {
    table: Mutex<Table>,
    /// Number of calls in the table. Written under its lock.
    len: AtomicUsize,
    limits: Limits,
    pub(super) peer: Arc<ServedPeer>,
}

#[derive(Default)]
struct Table {
    running: HashMap<RequestId, Running, foldhash::fast::RandomState>,
    /// Serial number of the next call.
    next_serial: u64,
    /// Whether the connection has ended. Calls that begin afterwards are aborted.
    is_closed: bool,
    /// Number of calls with `is_new`.
    new_calls: usize,
    /// Whether a lane holds a request back until one of them ends or waits.
    is_awaited: bool,
}

impl Table {
    /// Records that a call is no longer new. Returns whether the lanes must be woken.
    fn settle(&mut self) -> bool {
        self.new_calls -= 1;
        std::mem::take(&mut self.is_awaited)
    }
}

struct Running {
    /// Distinguishes this call from a later call with the same request id.
    serial: u64,
    /// Ends a call of a lane that has waited.
    abort: Option<AbortHandle>,
    /// Whether the handler has not waited yet. It runs until then, as it would on the task of the lane.
    is_new: bool,
    /// Whether the client has cancelled the call while it was new.
    is_cancelled: bool,
}

impl Calls {
    pub(super) fn new(limits: Limits, peer: Arc<ServedPeer>) -> Self {
        Self {
            table: Mutex::default(),
            len: AtomicUsize::new(0),
            limits,
            peer,
        }
    }

    /// Returns the number of calls in flight. The lock orders this with the end of a call, so that a drain cannot miss the last one.
    pub(super) fn len(&self) -> usize {
        lock(&self.table).running.len()
    }

    /// Returns the number of calls without the lock.
    pub(super) fn estimate(&self) -> usize {
        self.len.load(Ordering::Relaxed)
    }

    /// Checks the request id of a new call and returns the number of calls in flight.
    ///
    /// Returns `None` if the request must wait for new calls. Handlers that never wait thus cause no refusal,
    /// whatever the number of workers.
    ///
    /// # Errors
    /// The id is zero or in use.
    #[inline]
    pub(super) fn check_id(
        &self,
        id: RequestId,
        lane: Priority,
    ) -> Result<Option<usize>, WireError> {
        // Inline calls that do not wait never enter the table. It is empty while there are only such handlers, and then needs no lock.
        if id.0 == [0; 16] {
            return Err(WireError::RequestId);
        }
        if self.len.load(Ordering::Acquire) == 0 {
            return Ok(Some(0));
        }
        let mut table = lock(&self.table);
        let (calls, is_used) = (table.running.len(), table.running.contains_key(&id));
        if table.new_calls > 0
            && (is_used
                || self.is_full(calls)
                || !self.peer.caller.has_room(lane == Priority::Critical))
        {
            table.is_awaited = true;
            return Ok(None);
        }
        if is_used {
            Err(WireError::RequestId)
        } else {
            Ok(Some(calls))
        }
    }

    const fn is_full(&self, calls: usize) -> bool {
        calls
            >= (self.limits.max_calls as usize)
                .saturating_mul(LIMIT_TOLERANCE)
                .saturating_add(EXTRA_CALLS)
    }

    /// Returns the place and the memory of a new call while `calls` calls are in flight on this connection.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the call exceeds a limit.
    #[inline]
    pub(super) fn admit(
        &self,
        calls: usize,
        method: Option<&MethodDescriptor>,
        arrived_bytes: usize,
    ) -> Result<CheckedCall, Status> {
        let ServedPeer {
            caller, session, ..
        } = &*self.peer;
        session.get().map_or(Ok(()), Session::check_alive)?;
        let admit = || {
            let call = caller.check_call(method, arrived_bytes)?;
            if self.is_full(calls) {
                return Err(self.too_many());
            }
            Ok(call)
        };
        admit().inspect_err(|status: &Status| {
            if let Some(activity) = session.get().and_then(Session::activity) {
                activity.refused(status.message());
            }
        })
    }

    #[cold]
    fn too_many(&self) -> Status {
        Status::resource_exhausted(format!(
            "more than {} calls are in flight on this connection, its limit (`Limits::max_calls`): wait for some to end",
            self.limits.max_calls
        ))
        .with_not_accepted()
    }

    /// Adds a call and returns its serial number. The call must be removed with [`end`](Self::end).
    ///
    /// # Errors
    /// The id is in use.
    pub(super) fn begin(&self, id: RequestId, is_new: bool) -> Result<u64, WireError> {
        let mut table = lock(&self.table);
        let serial = table.next_serial;
        match table.running.entry(id) {
            Entry::Vacant(entry) => entry.insert(Running {
                serial,
                abort: None,
                is_new,
                is_cancelled: false,
            }),
            Entry::Occupied(_) => return Err(WireError::RequestId),
        };
        table.next_serial += 1;
        table.new_calls += usize::from(is_new);
        self.count(&table);

        Ok(serial)
    }

    /// Removes a call, unless it was cancelled already. Returns whether the lanes must be woken.
    pub(super) fn end(&self, id: RequestId, serial: u64) -> bool {
        let mut table = lock(&self.table);
        let call = match table.running.entry(id) {
            Entry::Occupied(call) if call.get().serial == serial => call.remove(),
            _ => return false,
        };
        self.count(&table);
        call.is_new && table.settle()
    }

    /// Records that a new call waits. Returns the signal of its cancellation, which may already be set.
    pub(super) fn on_wait(&self, id: RequestId, wake_lanes: impl FnOnce()) -> AbortRegistration {
        let (abort, cancelled) = AbortHandle::new_pair();
        let mut table = lock(&self.table);
        let is_closed = table.is_closed;
        match table.running.get_mut(&id) {
            Some(call) if !call.is_cancelled && !is_closed => {
                (call.is_new, call.abort) = (false, Some(abort));
                if table.settle() {
                    drop(table);
                    wake_lanes();
                }
            }
            _ => abort.abort(),
        }
        cancelled
    }

    /// Aborts a call, if it is still running.
    ///
    /// The call is removed immediately, because the client may already have begun another call in its place.
    pub(super) fn cancel(&self, id: RequestId) {
        let mut table = lock(&self.table);
        let Some(call) = table.running.get_mut(&id) else {
            return;
        };
        call.is_cancelled = true;
        if let Some(abort) = call.abort.take() {
            table.running.remove(&id);
            self.count(&table);
            drop(table);
            abort.abort();
        }
    }

    fn count(&self, table: &Table) {
        self.len.store(table.running.len(), Ordering::Release);
    }

    /// Aborts all calls at the end of the connection.
    pub(super) fn close(&self) {
        let mut table = lock(&self.table);
        // A lane that runs on another thread can still begin a call.
        table.is_closed = true;
        let calls = BTreeMap::from_iter(
            table
                .running
                .values_mut()
                .filter_map(|call| Some((call.serial, call.abort.take()?))),
        );
        drop(table);
        calls.values().for_each(AbortHandle::abort);
    }
}

/// Factor by which a client may exceed the announced limit before a call is refused.
///
/// A client begins another call as soon as it has the response or has cancelled the call. On the server the call ends a little later, when
/// the response is acknowledged or the handler is dropped. A client that respects its limit must not be refused because of this delay.
const LIMIT_TOLERANCE: usize = 2;

/// Number of calls that are accepted in addition, for small limits. It equals the number of streams that are reserved for lanes.
const EXTRA_CALLS: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_in_use_until_its_call_ends_or_is_cancelled() {
        let calls = Calls::new(Limits::default(), ServedPeer::alone(Peer::Memory));
        let check = |id| calls.check_id(id, Priority::Normal);
        let (id, other) = (RequestId([1; 16]), RequestId([2; 16]));
        assert_eq!(check(RequestId([0; 16])), Err(WireError::RequestId));
        for is_cancelled in [false, true] {
            let serial = calls.begin(id, true).unwrap();
            calls.on_wait(id, || {});
            assert_eq!(check(id), Err(WireError::RequestId));
            assert_eq!(check(other), Ok(Some(1)));
            if is_cancelled {
                calls.cancel(id);
            } else {
                calls.end(id, serial);
            }
            assert_eq!(check(id), Ok(Some(0)));
        }
    }
}
