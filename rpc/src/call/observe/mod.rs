//! Metrics and trace contexts. The layers in [`middleware`](crate::middleware) record them.

mod conflicts;
mod family;
mod metrics;
pub(crate) mod names;
mod oneway;
mod propagate;

pub(crate) use conflicts::schema_conflict;
pub use family::Family;
pub(crate) use metrics::MethodMetrics;
pub use metrics::{Metrics, Side};
pub(crate) use oneway::oneway_dropped;
pub(crate) use oneway::oneway_dropped_total;
pub use propagate::TraceContext;
