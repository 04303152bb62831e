//! Retries of calls whose stream of responses fails before its first item.

use blixard_rpc::{
    Channel, Code, Context, Dispatch as _, Layer as _, Memory, Result, Router, Status, Streaming,
    call::{Body, Request},
    connect, iroh_service,
    middleware::{CallPolicy, MethodPolicy, Retry},
    serve,
    transport::grpc::{Grpc, GrpcServer},
};
use bytes::Bytes;
use futures_util::stream;

use crate::transport::grpc::support::raw::{Raw, framed};

#[iroh_service(package = "lazy.v1")]
trait Rows {
    async fn take(&self, cx: &Context) -> Result<Streaming<u32>>;
    #[rpc(idempotent)]
    async fn list(&self, cx: &Context) -> Result<Streaming<u32>>;
}

/// Fails the first attempt of each call.
struct Database;

impl Rows for Database {
    async fn take(&self, cx: &Context) -> Result<Streaming<u32>> {
        let attempts = cx.metadata().get("grpc-previous-rpc-attempts");
        let first = attempts
            .map(|_| 7)
            .ok_or_else(|| Status::unavailable("restarting"));
        Ok(Streaming::new(stream::iter([first, Ok(8)])))
    }

    async fn list(&self, cx: &Context) -> Result<Streaming<u32>> {
        self.take(cx).await
    }
}

fn router() -> Router {
    Router::new().add(RowsServer::new(Database))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_policies_repeat_the_call() -> Result<()> {
    let server = serve(router())
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await?;
    let policy = CallPolicy::new().all(MethodPolicy::new().retry(2, [Code::Unavailable]));
    let cx = &Context::background();
    for channel in [
        connect(server.ticket()).await?,
        connect(server.grpc_url().unwrap()).await?,
        Channel::new(Retry::new().layer(Memory::new(router()))),
    ] {
        let client = RowsClient::new(channel.clone());
        // Released programs expect this error in the stream.
        client.list(cx).await?.collect().await.unwrap_err();
        client.take(cx).await?.collect().await.unwrap_err();

        let typed = policy.layer(channel);
        let by_path = Channel::new(Grpc::new(typed.clone().into_tonic()));
        for client in [typed, by_path].map(RowsClient::new) {
            assert_eq!(client.take(cx).await?.collect().await?, [7, 8]);
        }
    }
    Ok(())
}

#[tokio::test]
async fn official_clients_get_no_headers_before_the_error() -> Result<()> {
    let server = GrpcServer::new(router()).bind("127.0.0.1:0").await?;
    let raw = Raw::connect(&server).await;
    for (agent, is_trailers_only) in [("app grpc-python/1.70", true), ("tonic/0.14", false)] {
        let request = http::Request::post("http://localhost/lazy.v1.Rows/Take")
            .header("content-type", "application/grpc")
            .header("user-agent", agent);
        let reply = raw.send(request.body(()).unwrap(), &[&framed(b"")]).await;
        assert_eq!(reply.trailers.is_empty(), is_trailers_only, "{agent}");
    }
    Ok(())
}

#[tokio::test]
async fn a_retry_stays_within_the_limit_for_metadata() -> Result<()> {
    let server = serve(router())
        .grpc("127.0.0.1:0")
        .without_iroh()
        .spawn()
        .await?;
    let channel = connect(server.grpc_url().unwrap()).await?;
    let mut request = Request::by_path("/lazy.v1.Rows/List", Body::one(Bytes::new()));
    for _ in 0..128 {
        request.metadata.append("k", "v")?;
    }
    let policy = CallPolicy::new().all(MethodPolicy::new().retry(2, [Code::Unavailable]));
    let first = async {
        policy
            .layer(channel)
            .dispatch(request)
            .await?
            .body
            .next()
            .await
            .transpose()
    };
    let status = first.await.unwrap_err();
    assert_eq!(status.message(), "restarting");
    Ok(())
}
