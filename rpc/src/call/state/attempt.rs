//! [`Attempt`]: all that the layers on the way of a call tell each other about it.

use std::sync::{Arc, Mutex};

use super::{execution::Executions, reroute::Reroute, wait::Wait};

/// The state of one attempt of a call. It never leaves the process.
///
/// Several layers of one channel can retry a call or wait for its server. Each job belongs to the outermost layer that does it. That layer
/// records its claim here, and the layers below leave the job alone.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) retrier: Retrier,
    /// The layer that waits for an unreachable server.
    pub(crate) wait: Wait,
    /// Lets a dual channel take the call back while it waits.
    pub(crate) reroute: Reroute,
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
        retrier: Retrier::Pool,
        wait: Wait::No,
        reroute: Reroute::KEPT,
        executions: Executions::UNWATCHED,
        origin: Origin::Program,
        is_measured: false,
        has_own_deadline: false,
    };
}

/// The layer that repeats a failed call.
#[derive(Clone, Debug)]
pub(crate) enum Retrier {
    Pool,
    /// A dual channel, whose other side is a better alternative than waiting.
    OtherSide,
    /// `Retry` or `CallPolicy`, with the members of a group that its earlier attempts have used.
    Rule(Arc<Tried>),
}

impl Retrier {
    pub(crate) fn tried(&self) -> Option<&Tried> {
        match self {
            Self::Rule(tried) => Some(tried),
            Self::Pool | Self::OtherSide => None,
        }
    }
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

/// Maximum number of request bytes kept for one call, so that it can be sent again. The first message is kept whatever its size.
pub(crate) const MAX_KEPT_BYTES: usize = 256 * 1024;

/// Maximum number of request bytes kept by one channel, over all its calls. A call for which there is no room is sent once.
pub(crate) const MAX_KEPT_TOTAL_BYTES: usize = 32 * 1024 * 1024;
