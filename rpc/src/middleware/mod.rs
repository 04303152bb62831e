//! Middleware for clients and servers, for calls of all shapes. Each type is a [`Layer`](crate::Layer), which wraps one
//! [`Dispatch`](crate::Dispatch) in another.
//!
//! Add a layer to a router with `router.layer(..)`, and to a client with `connect(..).layer(..)` or `Channel::new(layer.layer(channel))`.

mod authorize;
#[cfg(feature = "compression")]
mod compress;
mod deadline;
mod function;
mod layer;
mod limit;
mod measure;
mod policy;
pub(crate) mod relay;
mod retry;
mod roles;
#[cfg_attr(
    not(any(feature = "opentelemetry-0-32", feature = "opentelemetry-0-33")),
    allow(unused, reason = "no version is enabled")
)]
mod telemetry;
#[cfg(feature = "grpc")]
mod tower;
mod trace;

#[cfg(test)]
mod tests;

pub use authorize::{Allow, Authorize, Authorized, Authorizer, Caller};
pub use deadline::{Deadline, Deadlined};
pub use function::{ByFn, FromFn, Next, from_fn};
pub use layer::Stack;
pub use limit::{Limit, Limited};
pub use measure::{Measure, Measured};
pub use policy::{CallPolicy, MethodPolicy};
pub use retry::{Retried, Retry};
pub use roles::{Role, Roles};
pub use trace::{Trace, Traced};

#[cfg(feature = "grpc")]
pub use self::tower::{FromTower, from_tower};
pub use crate::message::method::WEB_ROUTES;
