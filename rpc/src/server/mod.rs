//! The server side above the transports: generated servers, the shapes of calls, and the [`Router`], which combines services.

mod checked;
mod conflicts;
mod entrance;
mod guard;

mod lookup;
mod question;
mod requests;
mod router;
mod runners;
mod schedule;
mod service;
mod shape;
mod start;
mod subscription;

#[cfg(feature = "grpc")]
pub(crate) use checked::Checked;
#[cfg(feature = "grpc-connect")]
pub(crate) use router::DryRun;
pub use router::Router;

#[cfg(feature = "grpc")]
pub(crate) use runners::MAX_BATCH_TIME;
pub(crate) use schedule::{Order, Schedule};
pub use service::{Server, Service};
pub use shape::Call;
pub(crate) use start::{HandlerFuture, Started, too_many_trailers};
#[cfg(feature = "grpc")]
pub(crate) use start::{check_response, panicked};
