//! Forwarded calls never share a session.

use blixard_rpc::{
    CallOptions, Channel, Code, Context, Dispatch as _, Memory, Relay, Router,
    call::Request,
    connect,
    middleware::{Next, from_fn},
    peers::Session,
};

use super::{Safe, Vault, VaultClient, VaultServer, VaultService, on_loopback};

#[tokio::test]
async fn no_gateway_lends_the_session_of_its_connection() {
    let cx = Context::background();
    let router = Safe::default().router();
    let bank = on_loopback(router.clone())
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    for upstream in [
        connect(bank.ticket()).await.unwrap(),
        connect(bank.grpc_url().unwrap()).await.unwrap(),
        Channel::new(Memory::new(router)),
    ] {
        let own = VaultClient::new(upstream.clone());
        own.login(&cx, "the gateway".into()).await.unwrap();
        let channel = upstream.clone();
        let by_layer = from_fn(move |request: Request, _: Next| {
            let channel = channel.clone();
            async move { channel.dispatch(request).await }
        });
        for gateway in [
            Router::new().fallback(Relay::new(upstream.clone())),
            Router::new().fallback(upstream.clone()),
            Router::new().add_dispatch(VaultService::descriptor(), upstream.clone()),
            Router::new().layer(by_layer),
            Router::new().add(VaultServer::new(own.clone())),
        ] {
            let gateway = on_loopback(gateway).spawn().await.unwrap();
            let client = VaultClient::new(connect(gateway.ticket()).await.unwrap());
            assert_eq!(client.open("a".into()).await.unwrap(), 1);
            for status in [
                client.user(&cx).await.unwrap_err(),
                client.login(&cx, "Eve".into()).await.unwrap_err(),
            ] {
                assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
                assert!(status.message().contains("send a token"), "{status}");
            }
        }
        assert_eq!(own.user(&cx).await.unwrap(), "the gateway");
    }
}

#[tokio::test]
async fn the_headers_of_a_proxy_hide_the_session_also_if_a_layer_removes_them() {
    for header in ["x-forwarded-for", "forwarded", "via"] {
        let strip = from_fn(move |mut request: Request, next: Next| {
            assert_eq!(
                request.extension::<Session>().is_none(),
                request.metadata.remove(header)
            );
            next.run(request)
        });
        let bank = on_loopback(Safe::default().router().layer(strip))
            .grpc("127.0.0.1:0")
            .spawn()
            .await
            .unwrap();
        let client = VaultClient::new(connect(bank.grpc_url().unwrap()).await.unwrap());
        client
            .login(&Context::background(), "Ada".into())
            .await
            .unwrap();
        let proxied = client.with(CallOptions::new().metadata(header, "192.0.2.1"));
        assert_eq!(
            proxied
                .user(&Context::background())
                .await
                .unwrap_err()
                .code(),
            Code::FailedPrecondition
        );
    }
}
