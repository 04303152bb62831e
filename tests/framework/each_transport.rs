//! Runs one check on each transport.

use blixard_harness::net::soon;
use blixard_rpc::{Channel, Memory, Router, codec::Codec, connect, serve};

/// Runs `check` in memory with both codecs, over iroh and over gRPC.
pub(crate) async fn on_each_transport(router: impl Fn() -> Router, check: impl AsyncFn(Channel)) {
    let (channels, _server) = channels(&router).await;
    for channel in channels {
        soon(check(channel)).await;
    }
}

pub(crate) async fn channels(
    router: &dyn Fn() -> Router,
) -> ([Channel; 4], Box<dyn std::any::Any>) {
    let server = serve(router())
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    let channels = [
        Channel::new(Memory::new(router())),
        Channel::new(Memory::new(router()).with_codec(Codec::Protobuf)),
        connect(server.ticket()).await.unwrap(),
        connect(format!("http://{}", server.grpc_addr().unwrap()))
            .await
            .unwrap(),
    ];
    (channels, Box::new(server))
}
