//! [`Trace`]: creates a span for each call and propagates the W3C trace context. No other module creates spans.

use tracing::{Span, field};

use super::telemetry;
use crate::{
    call::{
        Dispatch, Layer, Observer, Request, Response,
        observe::{Side, TraceContext, names},
        with_observer,
    },
    message::{Code, Result},
};

/// Creates a span named `call` for each call. The span lasts until the response stream ends. Its fields are `side`, `service`, `method`,
/// `peer`, `code`, `trace_id`, `span_id` and `parent_id`.
///
/// The [W3C trace context](https://www.w3.org/TR/trace-context/) is read from the metadata of the request. If the request has none, a new
/// trace begins. The handler receives the trace in its [`Context`](crate::Context), and passes it on to the calls that it makes with
/// `client.with(cx)`.
///
/// # OpenTelemetry
/// With one of these features and a layer of `tracing-opentelemetry` in the subscriber, the spans of all processes form one trace. The
/// versions must match; with other versions, each process begins a trace of its own.
///
/// | feature | `opentelemetry` | `tracing-opentelemetry` |
/// |---|---|---|
/// | `opentelemetry-0-32` | 0.32 | 0.33 |
/// | `opentelemetry-0-33` | 0.33 | 0.34 |
///
/// An exported span is named after its method (`demo.v1.Greeter/Greet`), and has the kind client or server. Its attributes are
/// `rpc.system.name` (`blixard_rpc`), `rpc.method`, `rpc.status_code`, `rpc.method_original` for unknown methods and,
/// after a failure, `error.type`. Servers add
/// `network.peer.address` and `network.peer.port` for callers without a key or a certificate. Over gRPC, they add
/// `server.address` and `server.port`, which a layer of a client does not know.
#[derive(Clone, Copy, Debug)]
pub struct Trace {
    side: Side,
}

impl Trace {
    /// Creates spans for outgoing calls.
    #[must_use]
    pub const fn client() -> Self {
        Self { side: Side::Client }
    }

    /// Creates spans for incoming calls.
    #[must_use]
    pub const fn server() -> Self {
        Self { side: Side::Server }
    }

    fn open(self, request: &mut Request) -> Span {
        let (side, method) = (self.side, request.method.descriptor());
        let span = tracing::info_span!(
            "call",
            ?side,
            service = method.map_or(names::UNKNOWN, |it| it.service().name),
            method = method.map_or(names::UNKNOWN, |it| it.name()),
            peer = field::Empty,
            code = field::Empty,
            trace_id = field::Empty,
            span_id = field::Empty,
            parent_id = field::Empty,
            otel.name = field::Empty,
            otel.kind = field::Empty,
        );
        let parent = TraceContext::extract(&request.metadata);
        let sampled = !span.is_disabled();
        let trace = sampled
            .then(|| telemetry::start(&span, side, request))
            .flatten()
            .or_else(|| parent.map(TraceContext::child))
            .unwrap_or_else(|| {
                request.metadata.remove(names::TRACESTATE);
                TraceContext::generate(sampled)
            });
        trace.inject(&mut request.metadata);
        // The trace is omitted if the metadata would exceed its limit, so that tracing never causes a call to be rejected.
        if parent.is_none() && !request.sizes.allow(&request.metadata) {
            request.metadata.remove(names::TRACEPARENT);
            request.metadata.remove(names::TRACESTATE);
        }
        if sampled {
            span.record(
                "trace_id",
                field::display(format_args!("{:032x}", trace.trace_id)),
            );
            span.record(
                "span_id",
                field::display(format_args!("{:016x}", trace.span_id)),
            );
            if let Some(parent) = parent {
                span.record(
                    "parent_id",
                    field::display(format_args!("{:016x}", parent.span_id)),
                );
            }
            // On the client, the peer is not known before the call is sent.
            if self.side == Side::Server {
                span.record("peer", field::display(&request.peer));
            }
        }
        span
    }
}

impl Layer for Trace {
    type Dispatch<D: Dispatch> = Traced<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Traced<D> {
        Traced {
            inner,
            trace: *self,
        }
    }
}

/// A dispatch that creates a span for each call. See [`Trace`].
#[derive(Clone, Debug)]
pub struct Traced<D> {
    inner: D,
    trace: Trace,
}

impl<D: Dispatch> Dispatch for Traced<D> {
    #[expect(
        clippy::manual_async_fn,
        reason = "an async fn stores the request twice"
    )]
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        async move {
            let span = self.trace.open(&mut request);
            let deadline = request.deadline;
            with_observer(InSpan(span, self.trace.side), deadline, || {
                self.inner.dispatch(request)
            })
            .await
        }
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

struct InSpan(Span, Side);

impl Observer for InSpan {
    fn step<T>(&self, step: impl FnOnce() -> T) -> T {
        self.0.in_scope(step)
    }

    fn end(&mut self, code: Code) {
        self.0.record("code", code.name());
        if !self.0.is_disabled() {
            telemetry::end(&self.0, self.1, code);
        }
    }
}
