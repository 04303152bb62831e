//! Sends calls again. As in [gRFC A6](https://github.com/grpc/proposal/blob/master/A6-client-retries.md), that covers two jobs:
//!
//! - **Rerouting** sends a call again that no handler has seen. Pools, dual channels and channels to connected peers do that.
//! - **Retrying** repeats a call that a handler may have seen. A [`RetryRule`] says when. The default of a pool, `Retry` and
//!   `MethodPolicy` are three values of it, and only the outermost rule on the way of a call applies.
//!
//! Both use the one loop [`send`], and share the buffer of a request stream.

mod attempts;
mod first_item;
mod replay;
mod replayable;
mod resend;
mod rule;
mod throttle;

pub(crate) use attempts::Retrying;
pub(crate) use first_item::respond_early;
pub(crate) use replayable::Replayable;
pub(crate) use resend::{Policy, send};
pub(crate) use rule::{Codes, Repeats, RetryRule};
pub(crate) use throttle::Throttle;
