//! [`Attempt`]: all that the layers on the way of a call tell each other about it.

use std::sync::{Arc, Mutex};

use super::{Executions, Unsent, Wait};

/// The state of one attempt of a call. It never leaves the process.
///
/// Several layers of one channel can send a call again: `Retry` or `CallPolicy`, a dual channel, and a pool. Each job belongs to the
/// outermost layer that does it. That layer records its claim here, and the layers below leave the job alone.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    /// Whether a layer above retries the call. A pool then sends only refused calls again.
    pub(crate) is_retried: bool,
    /// The members of a group that earlier attempts have used. A `CallPolicy` sets it, and nothing below repeats an accepted call then.
    pub(crate) tried: Option<Arc<Tried>>,
    /// The layer that waits for an unreachable server.
    pub(crate) wait: Wait,
    /// Lets a dual channel take the call back while it waits.
    pub(crate) unsent: Unsent,
    /// Counts the attempts that may have reached a handler.
    pub(crate) executions: Executions,
    pub(crate) origin: Origin,
    /// Whether a layer above counts the call as outgoing.
    pub(crate) is_measured: bool,
    /// Whether the deadline comes from the method because the caller sent none.
    pub(crate) has_own_deadline: bool,
}

impl Attempt {
    pub(crate) const FIRST: Self = Self {
        is_retried: false,
        tried: None,
        wait: Wait::No,
        unsent: Unsent::KEPT,
        executions: Executions::UNWATCHED,
        origin: Origin::Program,
        is_measured: false,
        has_own_deadline: false,
    };
}

/// The code that makes a call. Other calls may hold places in a limit while they wait for that code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Program,
    Handler,
    /// The login or the health check of a connection.
    Hook,
}

/// Identifies members by the addresses of their entries in a pool.
pub(crate) type Tried = Mutex<Vec<usize>>;
