//! What the comparison of schemas costs, and what it shows to callers and to operators.

use blixard_rpc::{
    Channel, Code, Context, Dispatch as _, Layer as _, Router, Status,
    call::Request,
    inspect::{Inspect as _, InspectClient, Query},
    middleware::{Authorize, Caller, Measure, Next, from_fn},
    observe::Metrics,
};

use super::{
    service::{
        Handlers, assert_refused, new,
        old::{File, Note, Store as _, StoreClient},
    },
    ways::{Way, grpc, iroh, memory, relay},
};

const SCHEMA_CONFLICTS_TOTAL: &str = "blixard_rpc_schema_conflicts_total";

#[tokio::test]
async fn only_the_first_call_of_another_version_is_sent_again() {
    async fn check(way: impl AsyncFn(Router) -> Way) {
        for (version, expected) in [Handlers::of_old, Handlers::of_new, server_for_each_call]
            .into_iter()
            .zip([0, 1, 1])
        {
            let metrics = Metrics::new();
            let (channel, _server) =
                way(version(&Handlers::default()).layer(Measure::server(&metrics))).await;
            for _ in 0..5 {
                let client = StoreClient::new(channel.clone());
                client
                    .echo(&Context::background(), Note::default())
                    .await
                    .unwrap();
            }
            assert_eq!(
                value(&metrics, r#"method="Echo",code="CANCELLED"}"#),
                expected
            );
            assert_eq!(value(&metrics, r#"method="Echo",code="OK"}"#), 5);
        }
    }
    check(iroh).await;
    check(grpc).await;
}

fn server_for_each_call(handlers: &Handlers) -> Router {
    let (inner, handlers) = (handlers.of_new(), handlers.clone());
    let create = from_fn(move |request: Request, _: Next| {
        let server = new::StoreServer::new(handlers.clone());
        async move { server.dispatch(request).await }
    });
    Router::new().add_dispatch(new::StoreService::descriptor(), create.layer(inner))
}

#[tokio::test]
async fn layers_that_rewrite_errors_do_not_disturb_compatible_calls() {
    async fn check(way: impl AsyncFn(Router) -> Way) {
        let hide = || {
            from_fn(|request: Request, next: Next| async move {
                next.run(request)
                    .await
                    .map_err(|_| Status::internal("hidden"))
            })
        };
        let handlers = Handlers::default();
        let (channel, _server) = way(handlers.of_new().layer(hide())).await;
        let client = StoreClient::new(Channel::new(hide().layer(channel)));
        client
            .echo(&Context::background(), Note::default())
            .await
            .unwrap();
        let notes = client.repeat(Note::default()).await.unwrap();
        notes.collect().await.unwrap();
        assert_eq!(handlers.take(), ["echo", "repeat"]);
    }
    check(memory).await;
    check(iroh).await;
    check(grpc).await;
}

#[tokio::test]
async fn no_layer_of_a_server_or_a_relay_can_answer_the_request_for_an_outline() {
    let strict = || {
        from_fn(|request: Request, next: Next| async move {
            Ok(next.run(request).await.expect("the layer sees no refusal"))
        })
    };
    let handlers = Handlers::default();
    let last = iroh(handlers.of_new().layer(strict())).await;
    let (channel, _relay) = grpc(relay(&last).layer(strict())).await;
    StoreClient::new(channel)
        .echo(&Context::background(), Note::default())
        .await
        .unwrap();
    assert_eq!(handlers.take(), ["echo"]);
}

#[tokio::test]
async fn conflicts_are_shown_whether_they_are_refused_or_tolerated() {
    for outcome in ["refused", "tolerated"] {
        let (handlers, metrics) = (Handlers::default(), Metrics::new());
        let mut router = handlers.of_new().inspect(|_: &Caller<'_>| Ok(()));
        if outcome == "tolerated" {
            router = router.tolerate_schema_conflicts();
        }
        let (channel, _server) = iroh(router).await;
        let before = value(&metrics, SCHEMA_CONFLICTS_TOTAL);
        let answer = StoreClient::new(channel.clone()).put(File::default()).await;
        if outcome == "tolerated" {
            answer.unwrap();
            assert_eq!(handlers.take(), ["put"]);
        } else {
            assert_refused(answer);
        }
        assert!(value(&metrics, SCHEMA_CONFLICTS_TOTAL) > before);
        let overview = InspectClient::new(channel)
            .overview(Query::default())
            .await
            .unwrap();
        let [incident] = &overview.refusals[..] else {
            panic!("{overview:?}");
        };
        let parts = [outcome, "/versions.v1.Store/Put", "`File.age: uint64 = 2`"];
        assert!(
            parts.iter().all(|it| incident.reason.contains(it)),
            "{incident:?}"
        );
    }
}

#[tokio::test]
async fn a_caller_learns_nothing_about_a_method_that_it_may_not_call() {
    async fn check(way: impl AsyncFn(Router) -> Way) {
        let mut answers = Vec::<Status>::new();
        for version in [Handlers::of_old, Handlers::of_new] {
            let (channel, _server) = way(version(&Handlers::default()).layer(Authorize::new(
                |_: &Caller<'_>| Err(Status::permission_denied("no")),
            )))
            .await;
            answers.push(
                StoreClient::new(channel)
                    .put(File::default())
                    .await
                    .unwrap_err(),
            );
        }
        assert_eq!(answers[0].code(), Code::PermissionDenied);
        assert_eq!(format!("{:?}", answers[0]), format!("{:?}", answers[1]));
    }
    check(memory).await;
    check(iroh).await;
    check(grpc).await;
}

/// Returns the value of the series whose line contains `part`, or 0.
fn value(metrics: &Metrics, part: &str) -> u64 {
    let text = metrics.render();
    let line = text
        .lines()
        .find(|it| !it.starts_with('#') && it.contains(part));
    line.map_or(0, |it| it.rsplit(' ').next().unwrap().parse().unwrap())
}
