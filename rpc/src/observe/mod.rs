//! Metrics and trace contexts, and their names. The layers in [`middleware`](crate::middleware) record them.

mod conflicts;
mod family;
mod log_limiter;
mod metrics;
pub mod names;
mod oneway;
mod propagate;

pub(crate) use conflicts::schema_conflict;
pub use family::Family;
// Shared with the crates of this workspace. Not part of the public interface.
#[doc(hidden)]
pub use log_limiter::LogLimiter;
pub(crate) use metrics::MethodMetrics;
pub use metrics::{Metrics, Side};
pub(crate) use oneway::oneway_dropped;
pub use oneway::oneway_dropped_total;
pub use propagate::TraceContext;
