//! A revocation ends the calls of its peer on every path, and outlasts a restart.

use blixard_harness::{folder::Folder, net::soon, secrets::Authority};
use blixard_rpc::{
    Channel, Code, Memory, Peer, connect,
    peers::ConnectedPeers,
    runner::ServerConfig,
    transport::{
        grpc::{GrpcServer, GrpcService, ServerTls},
        iroh::SecretKey,
    },
};

use super::{Safe, Vault, VaultClient, on_loopback, outcome, paths::in_axum, ticks, until};

#[tokio::test]
async fn calls_in_flight_end_on_every_path() {
    for path in [
        "iroh",
        "gRPC",
        "axum",
        "tonic",
        "memory",
        "to an offer in memory",
    ] {
        let (safe, peers, key) = (
            Safe::default(),
            ConnectedPeers::new(),
            SecretKey::generate(),
        );
        let router = safe.router().peers(&peers);
        let server = on_loopback(router.clone())
            .grpc("127.0.0.1:0")
            .spawn()
            .await
            .unwrap();
        let (device, host) = (
            Peer::from(key.public()),
            Peer::Address(([127, 0, 0, 1], 0).into()),
        );
        let mut agent = None;
        let (channel, peer) = match path {
            "iroh" => (connect(server.ticket()).key(key).await.unwrap(), device),
            "gRPC" => (connect(server.grpc_url().unwrap()).await.unwrap(), host),
            "axum" => (connect(in_axum(router).await).await.unwrap(), Peer::Unknown),
            "tonic" => {
                let incoming =
                    tonic::transport::server::TcpIncoming::bind(([127, 0, 0, 1], 0).into())
                        .unwrap();
                let url = format!("http://{}", incoming.local_addr().unwrap());
                tokio::spawn(
                    tonic::transport::Server::builder()
                        .serve_with_incoming(GrpcService::new(router), incoming),
                );
                (connect(url).await.unwrap(), host)
            }
            "memory" => (
                Channel::new(Memory::new(safe.router()).join(&peers, &device)),
                device,
            ),
            _ => {
                agent = Some(
                    Memory::new(router)
                        .offer(safe.router())
                        .join(&peers, &device),
                );
                (peers.channel(&device), device)
            }
        };
        let vault = VaultClient::new(channel.clone());
        let (waiter, uploader) = (vault.clone(), vault.clone());
        let waiting = tokio::spawn(async move { waiter.open("wait".into()).await });
        until(|| safe.count() == 1).await;
        let mut download = vault.follow().await.unwrap();
        let upload = tokio::spawn(async move { uploader.upload(ticks()).await });
        until(|| safe.count() > 2).await;

        peers.revoke(&peer, "stolen");
        soon(waiting).await.unwrap().unwrap_err();
        soon(upload).await.unwrap().unwrap_err();
        soon(async { while download.next().await.unwrap().is_ok() {} }).await;
        let before = safe.count();
        assert_ne!(outcome(async { Ok(channel) }).await, Code::Ok, "{path}");
        assert_eq!(safe.count(), before, "{path}");
        drop(agent);
    }
}

#[tokio::test]
async fn a_revocation_lasts_as_long_as_the_key_of_the_server() {
    let (folder, own) = (Folder::new("access"), SecretKey::generate());
    for has_file in [true, false] {
        let start = async || {
            let server = on_loopback(Safe::default().router());
            let server = if has_file {
                server.key_file(folder.path().join("key"))
            } else {
                server.key(own.clone())
            };
            server.spawn().await.unwrap()
        };
        let [stolen, found, other] = [(); 3].map(|()| SecretKey::generate());
        let server = start().await;
        server.peers().revoke(found.public(), "lost");
        server
            .peers()
            .revoke(stolen.public(), "stolen\nat the station");
        server.shutdown().await;
        let server = start().await;
        assert!(server.peers().reinstate(found.public()));
        server.shutdown().await;

        let server = start().await;
        for (key, code) in [
            (stolen, Code::PermissionDenied),
            (found, Code::Ok),
            (other, Code::Ok),
        ] {
            assert_eq!(outcome(connect(server.ticket()).key(key)).await, code);
        }
    }
}

#[tokio::test]
async fn a_revocation_outlasts_a_renewal_of_the_certificate_with_a_new_key() {
    let (folder, authority) = (Folder::new("access"), Authority::new());
    let renew_and_start = async |name: &str| {
        let (own, peers) = (authority.sign("localhost"), ConnectedPeers::new());
        let [certificate, key] =
            ["pem", "key"].map(|it| folder.path().join(name).with_extension(it));
        std::fs::write(&certificate, own.certificate()).unwrap();
        std::fs::write(&key, own.key()).unwrap();
        let tls = ServerTls::mutual(own.certificate(), own.key(), authority.pem().as_bytes());
        let tls = tls.unwrap().certificate_files(certificate, key).unwrap();
        let server = GrpcServer::new(Safe::default().router().peers(&peers)).tls(tls);
        server.bind("127.0.0.1:0").await.unwrap();
        peers
    };
    let stolen = Peer::Key([7; 32]);
    renew_and_start("hub").await.revoke(&stolen, "stolen");
    assert!(!renew_and_start("other").await.reinstate(&stolen));
    assert!(renew_and_start("hub").await.reinstate(&stolen));
    assert!(!renew_and_start("hub").await.reinstate(&stolen));
}

#[cfg(unix)]
#[tokio::test]
async fn a_server_without_a_key_finds_its_revocations_by_its_address() {
    use std::time::Duration;

    let folder = Folder::new("access");
    // Linux gives these ports to no other socket by itself.
    let mut ports = (21_000..22_000).map(|port| format!("127.0.0.1:{port}"));
    let mut free = || {
        ports
            .find(|it| std::net::TcpListener::bind(it).is_ok())
            .unwrap()
    };
    let path = |name| folder.path().join(name).display().to_string();
    let stolen = Peer::Key([7; 32]);
    for (way, place, is_stored) in [
        ("serve", free(), true),
        ("serve", "127.0.0.1:0".to_owned(), false),
        ("bind", free(), true),
        ("bind", "127.0.0.1:0".to_owned(), false),
        ("local", path("local"), true),
        ("listener", path("listener"), true),
    ] {
        let run = async |change: &dyn Fn(&ConnectedPeers) -> bool| {
            let peers = ConnectedPeers::new();
            let router = Safe::default().router().peers(&peers);
            match way {
                "serve" | "local" => {
                    let server = blixard_rpc::serve(router);
                    let server = match way {
                        "serve" => server.grpc(&*place),
                        _ => server.local(&place),
                    };
                    server.spawn().await.unwrap().shutdown().await;
                }
                "bind" => {
                    let server = GrpcServer::new(router).bind(&place).await.unwrap();
                    server.shutdown(Duration::ZERO).await;
                }
                _ => {
                    let listener = tokio::net::UnixListener::bind(&place).unwrap();
                    let server = GrpcServer::new(router).spawn(listener);
                    server.shutdown(Duration::ZERO).await;
                    std::fs::remove_file(&place).unwrap();
                }
            }
            change(&peers)
        };
        assert!(run(&|peers| peers.revoke(&stolen, "stolen") == 0).await);
        let reinstate = |peers: &ConnectedPeers| peers.reinstate(&stolen);
        assert_eq!(run(&reinstate).await, is_stored, "{way} {place}");
        assert!(!run(&reinstate).await, "{way} {place}");
    }
}

#[cfg(unix)]
#[tokio::test]
async fn revocations_stay_when_their_server_gets_a_key() {
    let (folder, stolen) = (Folder::new("access"), Peer::Key([7; 32]));
    let run = async |has_key: bool, socket: &str| {
        let peers = ConnectedPeers::new();
        let mut server = blixard_rpc::serve(Safe::default().router().peers(&peers))
            .local(folder.path().join(socket));
        if has_key {
            server = server
                .bind("127.0.0.1:0")
                .key_file(folder.path().join("key"));
        }
        server.spawn().await.unwrap().shutdown().await;
        peers
    };
    run(false, "first").await.revoke(&stolen, "stolen");
    run(true, "first").await;
    assert!(run(true, "second").await.reinstate(&stolen));
}

#[tokio::test]
async fn a_revocation_ends_what_the_server_offers_to_a_peer_that_it_has_dialled() {
    let safe = Safe::default();
    let hub = on_loopback(safe.router()).spawn().await.unwrap();
    let device = on_loopback(safe.router()).spawn().await.unwrap();
    let to_device = hub
        .connect(device.ticket())
        .offer(safe.router())
        .await
        .unwrap();
    VaultClient::new(to_device.clone())
        .open("a".into())
        .await
        .unwrap();
    let to_hub = VaultClient::new(device.peers().channel(hub.id()));
    let mut stream = to_hub.follow().await.unwrap();

    hub.peers().revoke(device.id(), "stolen");
    soon(async { while stream.next().await.unwrap().is_ok() {} }).await;
    let before = safe.count();
    assert!(soon(to_hub.open("a".into())).await.is_err());
    assert_eq!(safe.count(), before);
}

#[cfg(unix)]
#[tokio::test]
async fn the_state_of_a_key_file_applies_if_the_program_reads_the_key_itself() {
    let (folder, stolen) = (Folder::new("access"), SecretKey::generate());
    let file = folder.path().join("key");
    let server = on_loopback(Safe::default().router())
        .key_file(&file)
        .spawn()
        .await
        .unwrap();
    let old: blixard_rpc::transport::iroh::IrohPeer = server.ticket().parse().unwrap();
    server.replace_ticket().unwrap();
    server.peers().revoke(stolen.public(), "stolen");
    server.shutdown().await;

    let key = blixard_rpc::setup::load_or_create_key(&file).unwrap();
    let server = on_loopback(Safe::default().router())
        .key(key)
        .spawn()
        .await
        .unwrap();
    let old = old.with_addresses(server.endpoint().addr().addrs);
    assert_eq!(outcome(connect(old)).await, Code::PermissionDenied);
    assert_eq!(
        outcome(connect(server.ticket()).key(stolen)).await,
        Code::PermissionDenied
    );
    assert_eq!(outcome(connect(server.ticket())).await, Code::Ok);
}

#[tokio::test]
async fn a_server_of_a_configuration_file_reads_its_revocations() {
    let (folder, stolen) = (Folder::new("access"), SecretKey::generate());
    let config = format!(
        "[iroh]\nbind = '127.0.0.1:0'\nsecret_key_file = '{}'\n",
        folder.path().join("key").display()
    );
    std::fs::write(
        folder.path().join("server.toml"),
        format!("mode = 'iroh'\n{config}"),
    )
    .unwrap();
    blixard_rpc::setup::load_or_create_key(folder.path().join("key")).unwrap();
    // As an editor on Windows saves it.
    let list = format!(
        "\u{feff}# devices\r\n\r\nkey:{}\tstolen\r\n",
        stolen.public().to_string().to_uppercase()
    );
    std::fs::write(folder.path().join("key.revoked"), list).unwrap();
    let start = async || {
        let config =
            ServerConfig::load(Some(&folder.path().join("server.toml")), "ACCESS_TEST", &[])
                .unwrap();
        config
            .runner(Safe::default().router())
            .await
            .unwrap()
            .start()
    };
    let peer = start().await.unwrap().iroh_peer().unwrap();
    assert_eq!(
        outcome(connect(&peer).key(stolen)).await,
        Code::PermissionDenied
    );
    assert_eq!(outcome(connect(&peer)).await, Code::Ok);

    std::fs::write(folder.path().join("key.revoked"), "key:12ab stolen").unwrap();
    assert!(
        start()
            .await
            .unwrap_err()
            .message()
            .contains("key.revoked: line 1 names no peer")
    );
}

#[test]
fn a_list_stores_each_kind_of_peer_that_outlasts_a_restart() {
    let (folder, before, after) = (
        Folder::new("access"),
        ConnectedPeers::new(),
        ConnectedPeers::new(),
    );
    let certificate =
        blixard_rpc::call::Certificate::new(vec![1, 2, 3], vec!["device".to_owned()], None);
    let peers = [
        (Peer::Key([7; 32]), true),
        (Peer::Certificate(certificate), true),
        (Peer::Address("[2001:db8::1]:4000".parse().unwrap()), true),
        (Peer::user(1000), true),
        (Peer::process(1000), false),
    ];
    before.revoke(&peers[0].0, "revoked before the file was named");
    before
        .store_revocations(folder.path().join("revoked"))
        .unwrap();
    for (peer, _) in &peers[1..] {
        before.revoke(peer, "stolen");
    }
    after
        .store_revocations(folder.path().join("revoked"))
        .unwrap();
    for (peer, is_stored) in peers {
        assert_eq!(after.reinstate(&peer), is_stored, "{peer}");
    }
}
