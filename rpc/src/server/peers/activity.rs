//! [`Activity`]: the calls and the traffic on one connection of an inspected server.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use super::journal::Journal;
use crate::{
    call::{
        BoxFuture, Method, Observer, Peer, Request, Response, connection::NetworkPath,
        with_observer,
    },
    message::{Code, Result, Status},
    platform::{Instant, lock},
};

/// Exists only on servers with inspection, so that others do no bookkeeping.
pub(crate) struct Activity {
    peer: Peer,
    pub(crate) transport: &'static str,
    journal: Arc<Journal>,
    calls: Mutex<Calls>,
    meter: Mutex<Option<Box<dyn Fn() -> Traffic + Send>>>,
}

/// The measurements of a transport.
#[derive(Default)]
pub(crate) struct Traffic {
    pub(crate) path: Option<NetworkPath>,
    pub(crate) round_trip: Option<Duration>,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
}

/// The limits on calls bound the size of this table.
#[derive(Default)]
struct Calls {
    slots: Vec<Option<Running>>,
    free: Vec<usize>,
}

#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) method: Method,
    pub(crate) is_outgoing: bool,
    pub(crate) began: Instant,
    pub(crate) deadline: Option<Instant>,
}

impl Activity {
    pub(super) fn new(peer: Peer, transport: &'static str, journal: Arc<Journal>) -> Self {
        Self {
            peer,
            transport,
            journal,
            calls: Mutex::default(),
            meter: Mutex::default(),
        }
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn set_meter(&self, meter: impl Fn() -> Traffic + Send + 'static) {
        *lock(&self.meter) = Some(Box::new(meter));
    }

    pub(crate) fn traffic(&self) -> Traffic {
        lock(&self.meter).as_ref().map_or_default(|read| read())
    }

    /// Returns the calls in flight with their slots.
    pub(crate) fn calls(&self) -> Vec<(usize, Running)> {
        lock(&self.calls)
            .slots
            .iter()
            .enumerate()
            .filter_map(|(slot, it)| Some((slot, it.clone()?)))
            .collect()
    }

    /// Lists an incoming call until its response has ended. The call is entered before its first poll,
    /// so that a handler that blocks its thread is visible too.
    pub(crate) fn incoming<'a>(
        self: &Arc<Self>,
        request: Request,
        call: impl FnOnce(Request) -> BoxFuture<'a, Result<Response>>,
    ) -> BoxFuture<'a, Result<Response>> {
        let listed = self.begin(request.method.clone(), request.deadline, false);
        Box::pin(with_observer(listed, None, || call(request)))
    }

    pub(crate) fn begin(
        self: &Arc<Self>,
        method: Method,
        deadline: Option<Instant>,
        is_outgoing: bool,
    ) -> Listed {
        let call = Running {
            method,
            is_outgoing,
            began: Instant::now(),
            deadline,
        };
        let Calls { slots, free } = &mut *lock(&self.calls);
        let slot = free.pop().unwrap_or_else(|| {
            slots.push(None);
            slots.len() - 1
        });
        slots[slot] = Some(call);
        Listed {
            activity: Arc::clone(self),
            slot,
            code: Code::Ok,
        }
    }

    pub(crate) fn refused(&self, reason: &str) {
        self.journal
            .refusals
            .add(&self.peer, self.transport, reason);
    }

    /// Records the end of the connection, which was refused if `reason` is marked as not accepted.
    pub(super) fn end(&self, reason: &Status) {
        // The meter refers to the connection.
        *lock(&self.meter) = None;
        if reason.was_accepted() {
            self.journal
                .disconnects
                .add(&self.peer, self.transport, reason.message());
        } else {
            self.refused(reason.message());
        }
    }
}

/// Keeps a call in the table until it is dropped.
pub(crate) struct Listed {
    activity: Arc<Activity>,
    slot: usize,
    code: Code,
}

impl Observer for Listed {
    fn end(&mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        let mut calls = lock(&self.activity.calls);
        calls.free.push(self.slot);
        let call = calls.slots[self.slot].take();
        drop(calls);
        if matches!(
            self.code,
            Code::PermissionDenied | Code::Unauthenticated | Code::ResourceExhausted
        ) && let Some(call) = call.filter(|it| !it.is_outgoing)
        {
            // The text of a handler's status can quote a message or a token.
            self.activity
                .refused(&format!("{} for {}", self.code, call.method.path()));
        }
    }
}
