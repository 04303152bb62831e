//! Raised limits on all transports, and further connections for streams.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_harness::{folder::Folder, net::soon};
use blixard_rpc::{
    CallOptions, Channel, Code, Context, Dispatch, Group, Memory, ResponseMetadata, Result, Router,
    SizeLimits, Status, Streaming,
    call::{Body, Request, Response},
    connect, iroh_service,
    runner::ServerConfig,
    serve,
    setup::Serving,
    transport::{
        grpc::{GrpcConfig, GrpcServer},
        iroh::{AcceptConfig, IrohServer},
    },
};
use bytes::Bytes;
use futures_util::{future::try_join_all, stream};

#[iroh_service]
trait Bulk {
    async fn take(&self, data: Bytes) -> Result<u64> {
        Ok(data.len() as u64)
    }

    async fn give(&self, bytes: u32) -> Result<Bytes> {
        Ok(vec![0; bytes as usize].into())
    }

    async fn echo(&self, parts: Streaming<Bytes>) -> Result<Streaming<Bytes>> {
        Ok(parts)
    }

    async fn token(&self, cx: &Context, fails: bool) -> Result<()> {
        let token = cx.metadata().get("token").unwrap();
        cx.set_trailer("token", token)?;
        if fails {
            return Err(Status::not_found("gone"));
        }
        Ok(cx.set_header("token", token)?)
    }

    async fn idle(&self) -> Result<Streaming<()>> {
        Ok(Streaming::new(stream::pending()))
    }
}

impl Bulk for () {}

const DEFAULT: SizeLimits = SizeLimits::new();
const RAISED: SizeLimits = DEFAULT
    .max_message_bytes(256 << 20)
    .max_metadata_bytes(64 << 10);
const LARGE: u32 = 11 << 20;

fn targets(server: &Serving) -> [String; 2] {
    [
        server.ticket(),
        format!("http://{}", server.grpc_addr().unwrap()),
    ]
}

async fn clients(of_server: SizeLimits, of_client: SizeLimits) -> Result<[BulkClient; 3]> {
    let router = Router::from(BulkServer::new(())).limits(of_server);
    let server = serve(router.clone())
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0");
    let [iroh, grpc] = targets(&server.spawn().await?).map(|it| connect(it).limits(of_client));
    let memory = Channel::new(Memory::new(router)).limits(of_client);
    Ok([iroh.await?, grpc.await?, memory].map(BulkClient::new))
}

async fn echo(client: &BulkClient) -> Result<u64> {
    let mut parts = client.echo(Streaming::from_iter([large()])).await?;
    Ok(parts.next().await.unwrap()?.len() as u64)
}

fn large() -> Bytes {
    vec![1; LARGE as usize].into()
}

/// Returns a value with which the metadata has exactly 64 KiB.
fn token() -> String {
    "t".repeat((64 << 10) - 32 - "token".len())
}

#[tokio::test(flavor = "multi_thread")]
async fn large_messages_pass_if_both_sides_allow_them() -> Result<()> {
    for client in clients(RAISED, RAISED).await? {
        let (given, taken, echoed) =
            tokio::try_join!(client.give(256 << 20), client.take(large()), echo(&client))?;
        assert_eq!(
            [given.len() as u64, taken, echoed],
            [256 << 20, LARGE.into(), LARGE.into()]
        );
    }
    for client in clients(RAISED, DEFAULT).await? {
        client
            .with(CallOptions::new().max_message_bytes(64 << 20))
            .give(LARGE)
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn long_metadata_passes_if_both_sides_allow_it() -> Result<()> {
    let (seen, cx) = (ResponseMetadata::new(), Context::background());
    for client in clients(RAISED, RAISED).await? {
        for token in [token(), "t".repeat(9000)] {
            let client = client.with(CallOptions::new().metadata("token", &token).capture(&seen));
            client.token(&cx, false).await?;
            let (headers, trailers) = (seen.headers(), seen.trailers());
            let status = client.token(&cx, true).await.unwrap_err();
            assert_eq!(status.code(), Code::NotFound, "{status}");
            for block in [&headers, &trailers, status.metadata()] {
                assert!(block.get("token") == Some(&token));
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_lower_side_names_its_setting_and_other_calls_continue() -> Result<()> {
    for (of_server, of_client) in [(RAISED, DEFAULT), (DEFAULT, RAISED)] {
        for client in clients(of_server, of_client).await? {
            let mut other = client.idle().await?;
            let long = async |token| {
                client
                    .with(CallOptions::new().metadata("token", token))
                    .give(0)
                    .await
                    .map(drop)
            };
            for (result, setting) in [
                (client.take(large()).await.map(drop), "max_message_bytes"),
                (client.give(LARGE).await.map(drop), "max_message_bytes"),
                (echo(&client).await.map(drop), "max_message_bytes"),
                (long("t".repeat(9000)).await, "max_metadata_bytes"),
                (long(token()).await, "max_metadata_bytes"),
            ] {
                let status = result.unwrap_err();
                assert!(
                    status.code() == Code::ResourceExhausted && status.message().contains(setting),
                    "{status}"
                );
            }
            tokio::time::timeout(Duration::from_millis(20), other.next())
                .await
                .unwrap_err();
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_file_replaces_only_the_limits_that_it_names() -> Result<()> {
    for (line, accepts) in [
        ("", [true, true]),
        ("limits.max_metadata_bytes = 16384", [true, true]),
        ("limits.max_message_bytes = 10485760", [false, false]),
        ("grpc.limits.max_message_bytes = 10485760", [true, false]),
        ("limits.max_inbound_bytes = 4194304", [false, false]),
    ] {
        let text = format!(
            "mode = 'dual'\niroh.bind = '127.0.0.1:0'\ngrpc.listen = '127.0.0.1:0'\n{line}"
        );
        let config = ServerConfig::parse(&text, "SIZES", []).unwrap();
        let router = Router::from(BulkServer::new(())).limits(RAISED);
        let running = config.runner(router).await.unwrap().start()?;
        let targets = [
            running.iroh_peer().unwrap().ticket(),
            format!("http://{}", running.grpc_addr().unwrap()),
        ];
        for (target, accepts) in targets.into_iter().zip(accepts) {
            let client = BulkClient::new(connect(target).limits(RAISED).await?);
            let taken = client.take(vec![0; LARGE as usize].into()).await;
            assert_eq!(
                taken.err().map(|status| status.code()),
                (!accepts).then_some(Code::ResourceExhausted),
                "{line}"
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_file_raises_the_limits() -> Result<()> {
    let folder = Folder::new("limits");
    let file = folder.path().join("server.toml");
    let load = |line: &str| {
        std::fs::write(
            &file,
            format!("mode = 'grpc'\ngrpc.listen = '127.0.0.1:0'\n{line}"),
        )
        .unwrap();
        ServerConfig::load(Some(&file), "SIZES", &[])
    };
    for section in ["limits", "grpc.limits"] {
        let config = load(&format!("{section}.max_message_bytes = 67_108_864")).unwrap();
        let running = config
            .runner(BulkServer::new(()).into())
            .await
            .unwrap()
            .start()?;
        let channel = connect(format!("http://{}", running.grpc_addr().unwrap())).limits(RAISED);
        assert_eq!(
            echo(&BulkClient::new(channel.await?)).await?,
            u64::from(LARGE)
        );
    }
    assert_eq!(
        load("limits.max_metadata_bytes = 65536")
            .unwrap()
            .limits()
            .metadata_bytes(),
        65536
    );
    let error = load("limits.max_metadata_bytes = 1")
        .unwrap_err()
        .to_string();
    assert!(error.contains("from 8192 to 131072"), "{error}");
    Ok(())
}

#[tokio::test]
async fn streams_overflow_to_further_connections_and_unary_calls_do_not() -> Result<()> {
    for transport in 0..2 {
        let (mut iroh, mut grpc) = (AcceptConfig::default(), GrpcConfig::default());
        (iroh.connection.max_calls, grpc.max_calls_per_connection) = (8, 8);
        let server = serve(BulkServer::new(()))
            .bind("127.0.0.1:0")
            .iroh_with(move |it| IrohServer::with_config(it, iroh))
            .grpc_with("127.0.0.1:0", move |it| GrpcServer::with_config(it, grpc))
            .spawn()
            .await?;
        let client = BulkClient::new(connect(&targets(&server)[transport]).await?);
        client.give(0).await?;
        try_join_all((0..100).map(|_| client.give(0))).await?;
        assert_eq!(server.peers().sessions().len(), 1);
        for _ in 0..2 {
            let _streams = soon(try_join_all((0..40).map(|_| client.idle()))).await?;
            soon(client.give(0)).await?;
            assert_eq!(server.peers().sessions().len(), 6);
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_removed_member_loses_its_further_connections() -> Result<()> {
    let mut config = AcceptConfig::default();
    config.connection.max_calls = 8;
    let server = serve(BulkServer::new(()))
        .bind("127.0.0.1:0")
        .iroh_with(move |it| IrohServer::with_config(it, config))
        .spawn()
        .await?;
    let group = Group::connect([server.ticket()]).await?;
    let client = BulkClient::new(group.channel());
    // The hello tells the client the limit.
    client.give(0).await?;
    let streams = soon(try_join_all((0..20).map(|_| client.idle()))).await?;
    soon(client.give(0)).await?;
    assert!(server.peers().sessions().len() > 1);
    drop(streams);
    group.set([""; 0])?;
    soon(async {
        while !server.peers().sessions().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    Ok(())
}

/// Keeps requests, as the queue of a slow upstream does.
#[derive(Clone, Default)]
struct Queue(Arc<Mutex<Vec<Bytes>>>);

impl Dispatch for Queue {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        while let Some(message) = request.body.next().await {
            self.0.lock().unwrap().push(message?);
        }
        Ok(Response::new(Body::one(Bytes::new())))
    }
}

#[tokio::test]
async fn forwarded_requests_count_until_they_are_sent() -> Result<()> {
    let (queue, mut grpc) = (Queue::default(), GrpcConfig::default());
    grpc.max_inbound_bytes = 4 << 20;
    let server = serve(Router::new().fallback(queue.clone()))
        .bind("127.0.0.1:0")
        .iroh_with(|it| IrohServer::new(it).max_inbound_bytes(4 << 20))
        .grpc_with("127.0.0.1:0", move |it| GrpcServer::with_config(it, grpc))
        .spawn()
        .await?;
    for target in targets(&server) {
        let channel = connect(target).await?;
        let call = async || {
            let request = Request::by_path("/t.S/Put", Body::one(vec![0; 1 << 20].into()));
            channel.dispatch(request).await.map(drop)
        };
        call().await?;
        call().await?;
        let status = call().await.unwrap_err();
        assert!(status.message().contains("max_inbound_bytes"), "{status}");
        queue.0.lock().unwrap().clear();
        call().await?;
        queue.0.lock().unwrap().clear();
    }
    Ok(())
}
