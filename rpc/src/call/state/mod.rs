//! The private parts of a request, with which the layers and transports on its way inform each other.

mod attempt;
mod call_state;
mod execution;
mod extensions;
mod rare;
mod reroute;
mod wait;

#[cfg(feature = "grpc")]
pub(crate) use self::rare::TowerId;
pub(crate) use self::{
    attempt::{Attempt, MAX_KEPT_BYTES, MAX_KEPT_TOTAL_BYTES, Origin, Retrier, Tried},
    call_state::{Arrival, CallState, Lifeline, Lineage},
    extensions::Extensions,
    rare::Purpose,
    reroute::{Reroute, RerouteSignal},
    wait::Wait,
};
