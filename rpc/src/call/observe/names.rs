//! Names that are visible outside the process: metadata keys of traces, and names of metrics.

/// Metadata key of the trace and the caller's span.
pub(crate) const TRACEPARENT: &str = "traceparent";
/// Metadata key of data that tracing systems add to a trace.
pub(crate) const TRACESTATE: &str = "tracestate";

/// Counter of ended calls, by `side`, `service`, `method` and `code`.
pub(crate) const CALLS_TOTAL: &str = "blixard_rpc_calls_total";
/// Gauge of calls in flight.
pub(crate) const CALLS_IN_FLIGHT: &str = "blixard_rpc_calls_in_flight";
/// Histogram of call durations. A streaming call lasts until its stream ends.
pub(crate) const CALL_DURATION_SECONDS: &str = "blixard_rpc_call_duration_seconds";
/// Counter of the bytes of received messages.
pub(crate) const RECEIVED_BYTES_TOTAL: &str = "blixard_rpc_received_bytes_total";
/// Counter of the bytes of sent messages.
pub(crate) const SENT_BYTES_TOTAL: &str = "blixard_rpc_sent_bytes_total";
/// Counter of one-way calls that were dropped before they were queued.
pub(crate) const ONEWAY_DROPPED_TOTAL: &str = "blixard_rpc_oneway_dropped_total";
/// Counter of incoming calls whose client has a schema that conflicts with that of the server, refused or not.
pub(crate) const SCHEMA_CONFLICTS_TOTAL: &str = "blixard_rpc_schema_conflicts_total";

/// Counter of calls that a dual channel has sent, by `channel` and `transport`.
pub(crate) const DUAL_CALLS_TOTAL: &str = "blixard_rpc_dual_calls_total";
/// Gauge of calls of a dual channel that wait for an answer.
pub(crate) const DUAL_WAITING: &str = "blixard_rpc_dual_calls_waiting";
/// Counter of calls of a dual channel that were moved to the other transport.
pub(crate) const DUAL_MOVED_TOTAL: &str = "blixard_rpc_dual_calls_moved_total";
/// Gauge of the availability of the peer over a transport: 1 if it answers, otherwise 0.
pub(crate) const DUAL_UP: &str = "blixard_rpc_dual_up";
/// Gauge of the duration of recent health checks.
pub(crate) const DUAL_LATENCY_SECONDS: &str = "blixard_rpc_dual_latency_seconds";
/// Counter of changes of the transport that a dual channel uses, by `channel`.
pub(crate) const DUAL_SWITCHES_TOTAL: &str = "blixard_rpc_dual_switches_total";

/// Service name and method name of calls to unknown methods. A peer must not be able to create new series.
pub(crate) const UNKNOWN: &str = "unknown";
