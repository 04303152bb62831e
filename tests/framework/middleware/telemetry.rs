//! A call through three services, over iroh and gRPC, results in one trace with each supported version of OpenTelemetry.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_harness::net::soon;
use blixard_rpc::{
    Channel, Context, Layer as _, Result, Router, Status, connect, iroh_service, middleware::Trace,
    serve,
};
use tracing::{Instrument as _, Level, info_span};
use tracing_subscriber::{filter::Targets, layer::SubscriberExt as _};

#[iroh_service(package = "setup.v1")]
trait Chain {
    async fn pass(&self, cx: &Context) -> Result<()>;
}

struct Link(Option<ChainClient>);

impl Chain for Link {
    async fn pass(&self, cx: &Context) -> Result<()> {
        let next = self
            .0
            .as_ref()
            .ok_or_else(|| Status::not_found("the end"))?;
        match next.pass(cx).instrument(info_span!("work")).await {
            Err(status) if status.message() == "the end" => Err(Status::internal("a mistake")),
            _ => Ok(()),
        }
    }
}

async fn call_through_three_services() {
    let mut next = None;
    for uses_grpc in [false, true, false] {
        let router = Router::from(ChainServer::new(Link(next))).layer(Trace::server());
        let server = serve(router)
            .bind("127.0.0.1:0")
            .grpc("127.0.0.1:0")
            .spawn()
            .await
            .unwrap();
        let url = format!("http://{}", server.grpc_addr().unwrap());
        let channel = connect(if uses_grpc { url } else { server.ticket() })
            .await
            .unwrap();
        next = Some(ChainClient::new(Channel::new(
            Trace::client().layer(channel),
        )));
    }
    let (first, cx) = (next.unwrap(), Context::background());
    first
        .pass(&cx)
        .instrument(info_span!("main"))
        .await
        .unwrap();
}

/// Each span is the child of the previous one.
const EXPECTED: [&str; 9] = [
    "Internal main",
    "Client setup.v1.Chain/Pass OK",
    "Server setup.v1.Chain/Pass OK",
    "Internal work",
    "Client setup.v1.Chain/Pass INTERNAL INTERNAL",
    "Server setup.v1.Chain/Pass INTERNAL INTERNAL 127.0.0.1",
    "Internal work",
    "Client setup.v1.Chain/Pass NOT_FOUND NOT_FOUND",
    "Server setup.v1.Chain/Pass NOT_FOUND",
];

macro_rules! check {
    ($api:ident, $sdk:ident, $bridge:ident) => {{
        use $api::trace::{SpanId, Status, TracerProvider as _};
        use $sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};

        #[derive(Clone, Debug, Default)]
        struct Exported(Arc<Mutex<Vec<SpanData>>>);

        impl SpanExporter for Exported {
            async fn export(&self, batch: Vec<SpanData>) -> $sdk::error::OTelSdkResult {
                self.0.lock().unwrap().extend(batch);
                Ok(())
            }
        }

        let exported = Exported::default();
        let provider = SdkTracerProvider::builder()
            .with_simple_exporter(exported.clone())
            .build();
        let subscriber = tracing_subscriber::registry()
            .with($bridge::layer().with_tracer(provider.tracer("test")))
            .with(
                Targets::new()
                    .with_targets([("blixard_rpc", Level::INFO), (module_path!(), Level::INFO)]),
            );
        let _default = tracing::subscriber::set_default(subscriber);
        call_through_three_services().await;
        soon(async {
            while exported.0.lock().unwrap().len() < EXPECTED.len() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;

        let spans = exported.0.lock().unwrap();
        let (mut parent, mut lines) = (SpanId::INVALID, Vec::new());
        while let Some(span) = spans.iter().find(|it| it.parent_span_id == parent) {
            let attribute = |key: &str| {
                let found = span.attributes.iter().find(|it| it.key.as_str() == key);
                found.map(|it| format!(" {}", it.value)).unwrap_or_default()
            };
            assert_eq!(
                span.span_context.trace_id(),
                spans[0].span_context.trace_id()
            );
            assert_eq!(
                span.status == Status::Unset,
                attribute("error.type").is_empty()
            );
            if span.name.contains('/') {
                assert_eq!(
                    ["rpc.system.name", "rpc.method"].map(attribute),
                    [" blixard_rpc", " setup.v1.Chain/Pass"]
                );
            }
            let more = ["rpc.status_code", "error.type", "network.peer.address"].map(attribute);
            lines.push(format!(
                "{:?} {}{}",
                span.span_kind,
                span.name,
                more.concat()
            ));
            parent = span.span_context.span_id();
        }
        assert_eq!(lines, EXPECTED);
    }};
}

#[tokio::test]
async fn spans_form_one_trace() {
    check!(
        opentelemetry_0_32,
        opentelemetry_sdk_0_32,
        tracing_opentelemetry_0_33
    );
    check!(
        opentelemetry_0_33,
        opentelemetry_sdk_0_33,
        tracing_opentelemetry_0_34
    );
}
