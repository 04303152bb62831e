//! Limits on connections, calls and memory. A server describes them as [`ServerLimits`], and its [`Admission`] applies them.

mod accounts;
mod call_limiter;
mod caller;
mod fair_semaphore;
mod group;
mod limits;
mod memory;
mod pending;
mod quota;
mod server;

pub(crate) use self::{
    call_limiter::{CallLimiter, LimiterPermit},
    caller::{CallPermit, Caller, CheckedCall, Rank, Rules},
    fair_semaphore::{FairSemaphore, Permit},
    group::ClientGroup,
    limits::{MinReserves, ServerLimits, Setting, SharedLimits},
    memory::InboundMemory,
    pending::{PendingConnection, PendingConnections},
    server::{Admission, Full, Gauge, Open, Refusal},
};
