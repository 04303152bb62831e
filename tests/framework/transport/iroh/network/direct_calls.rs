//! Small calls of methods without a context, which reach their handlers without a `Request` if the router has no layers.

use std::{future::pending, time::Duration};

use blixard_harness::limits::MAX_HEAD_BYTES;
use blixard_harness::net::{dial, serve};
use blixard_rpc::{
    Code, Context, Dispatch as _, Result, Router, Status, Streaming,
    call::{Body, Request},
    iroh_service,
    middleware::{Authorize, Caller},
};
use bytes::Bytes;
use tokio::{task::yield_now, time::timeout};

#[iroh_service(package = "direct.v1")]
trait Actor {
    #[rpc(deadline = "2s")]
    async fn act(&self, action: String) -> Result<String>;
    #[cfg(any())]
    async fn absent(&self, cx: &Context) -> Result<()>;
    async fn knows_caller(&self, cx: &Context) -> Result<bool>;
    async fn double(&self, number: u64) -> Result<u64>;
    async fn fill(&self, bytes: u64) -> Result<Bytes>;
    async fn count(&self, to: u64) -> Result<Streaming<u64>>;
}

struct Acts;

impl Actor for Acts {
    async fn act(&self, action: String) -> Result<String> {
        match &*action {
            "" => pending().await,
            "wait" => yield_now().await,
            "fail" => return Err(Status::aborted("as requested")),
            "panic" => panic!("as requested"),
            "large" => return Ok(action.repeat(100_000)),
            _ => {}
        }
        Ok(action)
    }

    async fn knows_caller(&self, cx: &Context) -> Result<bool> {
        Ok(cx.peer().key().is_some())
    }

    async fn double(&self, number: u64) -> Result<u64> {
        Ok(2 * number)
    }

    async fn fill(&self, bytes: u64) -> Result<Bytes> {
        Ok((0..bytes).map(|it| it as u8).collect())
    }

    async fn count(&self, to: u64) -> Result<Streaming<u64>> {
        Ok(Streaming::from_iter(1..=to))
    }
}

fn router() -> Router {
    ActorServer::new(Acts).into()
}

#[tokio::test]
async fn no_outcome_affects_the_next_call() {
    let server = serve(router()).await;
    let client = ActorClient::new(dial(&server).await);
    let cases = [
        ("now", Ok(3)),
        ("wait", Ok(4)),
        ("large", Ok(500_000)),
        ("fail", Err(Code::Aborted)),
        ("panic", Err(Code::Unknown)),
    ];
    for first in cases {
        for second in cases {
            for (action, expected) in [first, second] {
                let result = client.with(PATIENCE).act(action.into()).await;
                assert_eq!(result.map(|it| it.len()).map_err(|it| it.code()), expected);
            }
            assert!(
                client
                    .knows_caller(&Context::with_deadline(PATIENCE))
                    .await
                    .unwrap()
            );
            assert_eq!(client.double(21).await.unwrap(), 42);
        }
    }
}

#[tokio::test]
async fn responses_around_the_limit_of_a_frame_arrive() {
    let server = serve(router()).await;
    let client = ActorClient::new(dial(&server).await).with(PATIENCE);
    let limit = MAX_HEAD_BYTES as u64;
    for bytes in limit - 70..limit + 2 {
        let expected = Acts.fill(bytes).await.unwrap();
        assert!(client.fill(bytes).await.unwrap() == expected, "{bytes}");
    }
}

#[tokio::test]
async fn a_stream_answers_a_call_by_path_on_a_lane() {
    let server = serve(router()).await;
    let connection = dial(&server).await;
    let number = |number| Bytes::from(vec![8, number]);
    let request = Request::by_path("/direct.v1.Actor/Count", Body::one(number(2)));
    let response = timeout(PATIENCE, connection.dispatch(request)).await;
    let mut body = response.unwrap().unwrap().body;
    for expected in [Some(number(1)), Some(number(2)), None] {
        let next = timeout(PATIENCE, body.next()).await.unwrap();
        assert_eq!(next.transpose().unwrap(), expected);
    }
}

#[tokio::test]
async fn the_server_enforces_both_kinds_of_deadlines() {
    let server = serve(router()).await;
    // A connection has no timer of its own, unlike a generated client.
    let connection = dial(&server).await;
    for after in [None, Some(Duration::from_millis(500))] {
        let mut request = Request::by_path("/direct.v1.Actor/Act", Body::one(Default::default()));
        request.deadline = after.map(|after| tokio::time::Instant::now() + after);
        let status = timeout(PATIENCE, connection.dispatch(request))
            .await
            .unwrap()
            .unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert_eq!(
            status.message().contains("#[rpc(deadline"),
            after.is_none(),
            "{status}"
        );
    }
}

#[tokio::test]
async fn layers_are_never_bypassed() {
    use blixard_rpc::Layer as _;

    let deny = || Authorize::new(|_: &Caller<'_>| Err(Status::permission_denied("closed")));
    let service = ActorService::descriptor();
    for router in [
        router().layer(deny()),
        Router::new().layer(deny()).add(ActorServer::new(Acts)),
        Router::new().add_dispatch(service, deny().layer(ActorServer::new(Acts))),
        Router::new().add_dispatch(service, router().layer(deny())),
    ] {
        let server = serve(router).await;
        let result = ActorClient::new(dial(&server).await).double(1).await;
        assert_eq!(result.unwrap_err().code(), Code::PermissionDenied);
    }
}

#[tokio::test]
async fn a_caller_that_stops_polling_does_not_block_the_lane() {
    let server = serve(router()).await;
    let client = ActorClient::new(dial(&server).await);
    let mut parked = std::pin::pin!(client.double(1));
    tokio::select! {
        biased;
        _ = &mut parked => unreachable!("the server has not run yet"),
        () = async {} => {}
    }
    for number in 0..10 {
        assert_eq!(
            client.with(PATIENCE).double(number).await.unwrap(),
            2 * number
        );
    }
    assert_eq!(parked.await.unwrap(), 2);
}

const PATIENCE: Duration = Duration::from_secs(30);
