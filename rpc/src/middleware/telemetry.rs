//! Joins the span of a call to an OpenTelemetry trace, according to the
//! [semantic conventions for RPC](https://opentelemetry.io/docs/specs/semconv/rpc/rpc-spans/).

use tracing::Span;

use crate::{
    call::{
        Peer, Request,
        observe::{Side, TraceContext, names::TRACESTATE},
    },
    message::Code,
};

/// Starts the exported span, and returns its ids. Returns `None` if no OpenTelemetry layer records the span.
pub(super) fn start(span: &Span, side: Side, request: &mut Request) -> Option<TraceContext> {
    VERSIONS
        .iter()
        .find_map(|version| (version.start)(span, side, request))
}

/// Records the result of the call.
pub(super) fn end(span: &Span, side: Side, code: Code) {
    for version in VERSIONS {
        (version.end)(span, side, code);
    }
}

/// Returns whether the span has failed. On a server, mistakes of the caller do not count.
fn is_error(side: Side, code: Code) -> bool {
    match code {
        Code::Ok => false,
        Code::Unknown
        | Code::DeadlineExceeded
        | Code::Unimplemented
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss => true,
        _ => side == Side::Client,
    }
}

/// Returns the host and the port that the caller has named.
#[cfg(feature = "grpc")]
fn server(request: &Request) -> Option<(String, Option<u16>)> {
    let caller = request.extension::<crate::call::HttpCaller>()?;
    let authority: http::uri::Authority = caller.authority.as_ref()?.parse().ok()?;
    Some((
        authority.host().trim_matches(['[', ']']).to_owned(),
        authority.port_u16(),
    ))
}

/// Functions for one version of OpenTelemetry. They do nothing if the subscriber has no layer of this version.
struct Version {
    start: fn(&Span, Side, &mut Request) -> Option<TraceContext>,
    end: fn(&Span, Side, Code),
}

macro_rules! version {
    ($api:ident, $bridge:ident) => {{
        use $api::trace::{SpanContext, Status, TraceContextExt as _, TraceFlags};
        use $bridge::OpenTelemetrySpanExt as _;

        fn start(span: &Span, side: Side, request: &mut Request) -> Option<TraceContext> {
            let mut parent = Span::current().context();
            if let Some(sent) = TraceContext::extract(&request.metadata) {
                // A handler passes its trace on with its context. Its current span in this trace is the more precise parent.
                let is_current = parent.span().span_context().trace_id() == sent.trace_id.into();
                if side == Side::Server || !is_current {
                    let state = request.metadata.get(TRACESTATE).and_then(|it| it.parse().ok());
                    parent = parent.with_remote_span_context(SpanContext::new(
                        sent.trace_id.into(),
                        sent.span_id.into(),
                        TraceFlags::new(sent.flags),
                        side == Side::Server,
                        state.unwrap_or_default(),
                    ));
                }
            }
            span.set_parent(parent).ok()?;
            // Peers must not be able to choose the names of spans.
            let method = request.method.descriptor().map(|it| it.path.trim_start_matches('/'));
            span.record("otel.name", method.unwrap_or(SYSTEM));
            span.record("otel.kind", if side == Side::Server { "server" } else { "client" });
            span.set_attribute("rpc.system.name", SYSTEM);
            span.set_attribute("rpc.method", method.unwrap_or("_OTHER"));
            if method.is_none() {
                let path = request.method.path().trim_start_matches('/');
                let path = &path[..path.floor_char_boundary(MAX_ORIGINAL_BYTES)];
                span.set_attribute("rpc.method_original", path.to_owned());
            }
            #[cfg(feature = "grpc")]
            if let Some((host, port)) = server(request).filter(|_| side == Side::Server) {
                span.set_attribute("server.address", host);
                if let Some(port) = port {
                    span.set_attribute("server.port", i64::from(port));
                }
            }
            if let (Side::Server, Peer::Address(address)) = (side, &request.peer) {
                span.set_attribute("network.peer.address", address.ip().to_string());
                span.set_attribute("network.peer.port", i64::from(address.port()));
            }
            // This starts the span. Its parent and its kind cannot change afterwards.
            let own = span.context().span().span_context().clone();
            if !own.is_valid() {
                return None;
            }
            request.metadata.remove(TRACESTATE);
            let state = own.trace_state().header();
            if !state.is_empty() {
                // A state that is not valid metadata is omitted.
                let _ = request.metadata.insert(TRACESTATE, state);
            }
            Some(TraceContext {
                trace_id: u128::from_be_bytes(own.trace_id().to_bytes()),
                span_id: u64::from_be_bytes(own.span_id().to_bytes()),
                flags: own.trace_flags().to_u8(),
            })
        }

        fn end(span: &Span, side: Side, code: Code) {
            span.set_attribute("rpc.status_code", code.name());
            if is_error(side, code) {
                span.set_attribute("error.type", code.name());
                span.set_status(Status::error(""));
            }
        }

        Version { start, end }
    }};
}

const VERSIONS: &[Version] = &[
    #[cfg(feature = "opentelemetry-0-32")]
    version!(opentelemetry_0_32, tracing_opentelemetry_0_33),
    #[cfg(feature = "opentelemetry-0-33")]
    version!(opentelemetry_0_33, tracing_opentelemetry_0_34),
];

/// Value of `rpc.system.name`, on all transports.
const SYSTEM: &str = "blixard_rpc";

/// Maximum length of the path of an unknown method in a span.
const MAX_ORIGINAL_BYTES: usize = 256;
