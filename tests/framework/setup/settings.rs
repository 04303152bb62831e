//! `serve` and `connect` with gRPC alone, existing endpoints, a migration, limits and liveness.

use std::{sync::mpsc, thread, time::Duration};

use blixard_harness::{folder::Folder, net::soon};
use blixard_rpc::{
    Code, ConnectClient as _, Context, Peer, PoolConfig, Reach, Router, connect,
    middleware::{Allow, Authorize},
    runner::{Carry, Migration, MigrationStrategy, Mode, ServerConfig, ServiceRunner},
    serve,
    setup::{Serve, load_or_create_key},
    transport::{
        grpc::GrpcServer,
        iroh::{LivenessConfig, SecretKey},
    },
};
use tokio::{net::TcpListener, time::timeout};

use super::{Mirror as _, MirrorClient, MirrorServer, Plain, caller, on_loopback};
use crate::call::work::{SHAPES, Worker, call};

#[tokio::test]
async fn the_ticket_of_a_server_without_iroh_is_its_url() {
    let server = serve(MirrorServer::new(Plain)).without_iroh();
    let server = server.grpc("127.0.0.1:0").spawn().await.unwrap();
    let url = server.ticket();
    assert_eq!(url, format!("http://{}", server.grpc_addr().unwrap()));
    let peer = caller(server.connect(&url).await.unwrap()).await;
    assert!(peer.contains("127.0.0.1"), "{peer}");
    server.shutdown().await;
    assert_eq!(connect(url).await.unwrap_err().code(), Code::Unavailable);

    let status = on_loopback().without_iroh().spawn().await.unwrap_err();
    assert!(status.message().contains(".grpc("), "{status}");
}

#[tokio::test]
async fn a_grpc_address_serves_iroh_only_on_request() {
    let folder = Folder::new("transports");
    let grpc = || serve(MirrorServer::new(Plain)).grpc("127.0.0.1:0");
    for (case, (server, has_iroh)) in [
        (grpc(), false),
        (grpc().grpc_with("127.0.0.1:0", GrpcServer::new), false),
        (
            grpc().allow_everyone().max_silence(Duration::from_secs(9)),
            false,
        ),
        (grpc().bind("127.0.0.1:0").without_iroh(), false),
        (grpc().bind("127.0.0.1:0"), true),
        (grpc().key_file(folder.path().join("key")), true),
        (grpc().reach(Reach::Direct), true),
        (grpc().migration(Migration::default()), true),
    ]
    .into_iter()
    .enumerate()
    {
        let server = server.spawn().await.unwrap();
        assert_eq!(
            Some(server.ticket()) != server.grpc_url(),
            has_iroh,
            "{case}"
        );
        server.shutdown().await;
    }
}

#[tokio::test]
#[should_panic(expected = "to serve iroh beside it, add `.bind(")]
async fn the_key_of_a_grpc_server_says_what_to_add() {
    let _ = serve(Router::new())
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap()
        .id();
}

#[tokio::test]
async fn grpc_beyond_loopback_starts_only_on_request() {
    let open = || Router::from(MirrorServer::new(Plain));
    let ruled = || open().layer(Authorize::new(Allow::peers([Peer::user(0)])));
    let everywhere = |router: Router| serve(router).grpc("0.0.0.0:0");
    let of_builder = async |server: Serve| match server.spawn().await {
        Ok(server) => {
            server.shutdown().await;
            String::new()
        }
        Err(status) => status.to_string(),
    };
    let of_runner = async |runner: ServiceRunner| match runner.start() {
        Ok(running) => {
            running.shutdown(Duration::ZERO).await;
            String::new()
        }
        Err(status) => status.to_string(),
    };
    let file = async |lines: &str, router: Router| {
        let text =
            format!("mode = 'dual'\niroh.bind = '127.0.0.1:0'\ngrpc.listen = '0.0.0.0:0'\n{lines}");
        ServerConfig::parse(&text, "TEST", [])
            .unwrap()
            .runner(router)
            .await
            .unwrap()
    };
    let listener = TcpListener::bind("0.0.0.0:0").await.unwrap();
    let (plaintext, both) = (
        "grpc.plaintext = true",
        "grpc.plaintext = true\nallow_everyone = true",
    );
    let admit = async |_| Ok(());
    // Each row has the refusal, and whether it asks for `plaintext` and for `allow_everyone`.
    for (case, (refusal, asks)) in [
        (of_builder(everywhere(open())).await, [true, true]),
        (
            of_builder(everywhere(open()).plaintext()).await,
            [false, true],
        ),
        (
            of_builder(everywhere(open()).allow_everyone()).await,
            [true, false],
        ),
        (of_builder(everywhere(ruled())).await, [true, false]),
        (
            of_builder(everywhere(ruled()).plaintext()).await,
            [false, false],
        ),
        (
            of_builder(everywhere(open()).plaintext().admit(admit)).await,
            [false, false],
        ),
        (
            of_builder(everywhere(open()).plaintext().allow_everyone()).await,
            [false, false],
        ),
        (of_runner(file("", open()).await).await, [true, true]),
        (
            of_runner(file(plaintext, open()).await).await,
            [false, true],
        ),
        (
            of_runner(file("allow_everyone = true", open()).await).await,
            [true, false],
        ),
        (
            of_runner(file(plaintext, ruled()).await).await,
            [false, false],
        ),
        (
            of_runner(file(plaintext, open()).await.admit(admit)).await,
            [false, false],
        ),
        (of_runner(file(both, open()).await).await, [false, false]),
        (
            of_runner(ServiceRunner::new(open(), Mode::Grpc).grpc(listener, GrpcServer::new)).await,
            [true, true],
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let named = ["plaintext", "allow_everyone"].map(|setting| refusal.contains(setting));
        assert_eq!(named, asks, "{case}: {refusal}");
        assert_eq!(
            refusal.is_empty(),
            asks == [false, false],
            "{case}: {refusal}"
        );
    }
}

#[tokio::test]
async fn a_file_and_serve_have_the_same_ticket_for_a_key_file() {
    let folder = Folder::new("same-ticket");
    let path = folder.path().join("key");
    load_or_create_key(&path).unwrap();
    let server = serve(MirrorServer::new(Plain))
        .key_file(&path)
        .spawn()
        .await
        .unwrap();
    let ticket = server.ticket();
    server.shutdown().await;

    let text = format!("mode = 'iroh'\niroh.secret_key_file = {path:?}");
    let config = ServerConfig::parse(&text, "TEST", []).unwrap();
    let running = config
        .runner(MirrorServer::new(Plain).into())
        .await
        .unwrap()
        .start()
        .unwrap();
    assert_eq!(running.iroh_peer().unwrap().ticket(), ticket);
    running.shutdown(Duration::ZERO).await;
}

#[tokio::test]
async fn the_documented_file_starts() {
    let page = include_str!("../../../rpc/docs/runner.toml");
    // The services of the example do not exist here.
    let page = page
        .split("[migration.services")
        .next()
        .unwrap()
        .replace(":50051\" #", ":0\" #");
    let variables = [("TEST_IROH__BIND".to_owned(), "127.0.0.1:0".to_owned())];
    let config = ServerConfig::parse(&page, "TEST", variables).unwrap();
    let running = config
        .runner(MirrorServer::new(Plain).into())
        .await
        .unwrap()
        .start()
        .unwrap();
    assert!(running.grpc_addr().unwrap().ip().is_loopback());
    caller(
        connect(running.iroh_peer().unwrap().ticket())
            .await
            .unwrap(),
    )
    .await;
    running.shutdown(config.shutdown_grace).await;
}

#[tokio::test]
async fn existing_endpoints_serve_and_call() {
    let new = || async { Reach::Direct.endpoint().bind().await.unwrap() };
    let (serving, calling) = (new().await, new().await);
    let server = || serve(MirrorServer::new(Plain)).endpoint(serving.clone());
    let status = server().bind("127.0.0.1:0").spawn().await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);

    let server = server().spawn().await.unwrap();
    assert_eq!(server.id(), serving.id());
    let client = || connect(server.ticket()).endpoint(calling.clone());
    let status = client().key(SecretKey::generate()).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    let channel = client().await.unwrap();
    assert!(
        caller(channel.clone())
            .await
            .contains(&calling.id().to_string())
    );

    channel.close().await.unwrap();
    server.shutdown().await;
    assert!(serving.is_closed() && !calling.is_closed());
    calling.close().await;
}

#[tokio::test]
async fn calls_of_every_shape_follow_a_migration_and_run_once() {
    let worker = Worker::default();
    let server = serve(worker.router())
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0");
    let server = server
        .migration(Migration::default())
        .spawn()
        .await
        .unwrap();
    let (ticket, url) = (server.ticket(), server.grpc_url().unwrap());
    for id in 0..2 * SHAPES {
        // The preferred side redirects the first call of each channel.
        let (carry, first, second) = match id / SHAPES {
            0 => (Carry::Grpc, &ticket, &url),
            _ => (Carry::Iroh, &url, &ticket),
        };
        server.apply(MigrationStrategy::new(carry)).unwrap();
        let status = call(&connect(first).await.unwrap(), id).await.unwrap_err();
        assert!(status.message().contains("is not carried by"), "{status}");
        let channel = connect(first).or(second).await.unwrap();
        soon(call(&channel, id)).await.unwrap();
        assert_eq!(worker.runs(id), 1, "call {id}");
    }
}

#[tokio::test]
async fn a_migration_cannot_leave_a_service_without_a_transport() {
    let only_grpc = || MigrationStrategy::new(Carry::Grpc);
    let server = on_loopback().migration(Migration::new(only_grpc()));
    assert_eq!(
        server.spawn().await.unwrap_err().code(),
        Code::InvalidArgument
    );
    for (server, code) in [
        (
            on_loopback().migration(Migration::default()),
            Code::InvalidArgument,
        ),
        (on_loopback(), Code::FailedPrecondition),
    ] {
        let server = server.spawn().await.unwrap();
        assert_eq!(server.apply(only_grpc()).unwrap_err().code(), code);
        caller(connect(server.ticket()).await.unwrap()).await;
    }
}

#[tokio::test]
async fn one_of_two_targets_is_enough() {
    let server = on_loopback().spawn().await.unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", silent.local_addr().unwrap());
    let ticket = server.ticket();
    caller(soon(connect(&ticket).or(&url).into_future()).await.unwrap()).await;

    let status = connect(&url).or(&url).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);

    let id = server.id().to_string();
    server.shutdown().await;
    let hasty = PoolConfig {
        connect_timeout: Duration::from_millis(100),
        ..PoolConfig::default()
    };
    let status = connect(&ticket).or(&url).pool(hasty).await.unwrap_err();
    let port = silent.local_addr().unwrap().port().to_string();
    assert!(
        status.message().contains(&id[..8]) && status.message().contains(&port),
        "{status}"
    );
}

#[tokio::test]
async fn liveness_decides_when_a_silent_server_is_lost() {
    let (ticket, told) = tokio::sync::oneshot::channel();
    let (freeze, frozen) = tokio::sync::oneshot::channel::<mpsc::Receiver<()>>();
    let (stopped, has_stopped) = tokio::sync::oneshot::channel();
    let server = thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(async {
            let server = on_loopback().spawn().await.unwrap();
            ticket.send(server.ticket()).unwrap();
            let thaw = frozen.await.unwrap();
            stopped.send(()).unwrap();
            // Blocks the only thread of the server.
            thaw.recv().unwrap();
        });
    });
    let liveness = LivenessConfig {
        interval: Duration::from_millis(50),
        timeout: Duration::from_millis(100),
    };
    let client = MirrorClient::connect(told.await.unwrap()).liveness(liveness);
    let client = client.await.unwrap();
    let (thaw, thawed) = mpsc::channel();
    freeze.send(thawed).unwrap();
    has_stopped.await.unwrap();

    let cx = Context::background();
    let result = timeout(LivenessConfig::default().timeout, client.caller(&cx)).await;
    assert_eq!(result.unwrap().unwrap_err().code(), Code::Unavailable);
    thaw.send(()).unwrap();
    server.join().unwrap();
}

#[tokio::test]
async fn no_call_fails_while_a_server_restarts_that_carries_it_on_one_transport() {
    for (carry, is_iroh_first) in [
        (Carry::Iroh, true),
        (Carry::Iroh, false),
        (Carry::Grpc, true),
    ] {
        let key = SecretKey::generate();
        let start = |udp: String, tcp: String| {
            let server = serve(MirrorServer::new(Plain))
                .key(key.clone())
                .bind(udp)
                .grpc(tcp);
            server
                .migration(Migration::new(MigrationStrategy::new(carry)))
                .spawn()
        };
        let server = start("127.0.0.1:0".into(), "127.0.0.1:0".into())
            .await
            .unwrap();
        let udp = server.endpoint().bound_sockets()[0].to_string();
        let tcp = server.grpc_addr().unwrap().to_string();
        let mut targets = [server.grpc_url().unwrap(), server.ticket()];
        targets.rotate_left(is_iroh_first.into());
        let channel = connect(&targets[0]).or(&targets[1]).await.unwrap();
        caller(channel.clone()).await;

        server.shutdown().await;
        let (_, server) = tokio::join!(caller(channel.clone()), start(udp, tcp));
        caller(channel).await;
        server.unwrap().shutdown().await;
    }
}
