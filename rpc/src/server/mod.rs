//! The server side above the transports: generated servers, the shapes of calls, and the [`Router`], which combines services.

#[cfg_attr(
    not(all(feature = "iroh", feature = "grpc")),
    allow(unused, unreachable_pub, reason = "each transport uses a part")
)]
pub(crate) mod admission;
mod checked;
mod conflicts;
mod execution;
mod guard;
mod limits;
pub(crate) mod peers;
mod precheck;

mod lookup;
pub(crate) mod oneway;
mod outline_request;
mod requests;
pub(crate) mod router;
mod runners;
mod schedule;
mod service;
pub(crate) mod shape;

mod subscription;

#[cfg(feature = "grpc")]
pub(crate) use checked::Checked;

pub(crate) use router::Router;

#[cfg(feature = "grpc")]
pub(crate) use execution::panicked;
pub(crate) use execution::{Execution, Started, execute, too_many_trailers};
#[cfg(feature = "grpc")]
pub(crate) use runners::MAX_BATCH_TIME;
pub(crate) use schedule::{Order, Schedule};
pub use service::{Server, Service};
