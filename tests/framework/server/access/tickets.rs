//! The ticket as the permission to call.

use std::time::Duration;

use blixard_harness::{
    folder::Folder,
    net::{endpoint, soon},
};
use blixard_rpc::{
    Channel, Code, Peer, Status, connect,
    middleware::{Allow, Authorize, Caller},
    serve,
    setup::replace_ticket,
    transport::{
        grpc::{GrpcServer, Listener},
        iroh::{ALPN, IrohConnector, IrohPeer, IrohServer, SecretKey},
    },
};

use super::{Safe, Vault, VaultClient, on_loopback, outcome, public_part};

/// Returns the secret of `ticket` with the current addresses of the server.
fn moved(ticket: &str, to: &IrohPeer) -> IrohPeer {
    ticket
        .parse::<IrohPeer>()
        .unwrap()
        .with_addresses(to.address().addrs.clone())
}

#[tokio::test]
async fn a_ticket_survives_a_restart_until_its_owner_replaces_it() {
    let (folder, key) = (Folder::new("access"), SecretKey::generate());
    for has_file in [true, false] {
        let start = async || {
            let server = on_loopback(Safe::default().router());
            let server = if has_file {
                server.key_file(folder.path().join("key"))
            } else {
                server.key(key.clone())
            };
            server.spawn().await.unwrap()
        };
        let server = start().await;
        let (first, id) = (server.ticket(), server.id());
        server.shutdown().await;

        let server = start().await;
        let holder = VaultClient::new(connect(moved(&first, &public_part(&server))).await.unwrap());
        let mut stream = holder.follow().await.unwrap();
        let second = server.replace_ticket().unwrap();
        soon(async { while stream.next().await.unwrap().is_ok() {} }).await;
        assert_eq!(
            outcome(connect(moved(&first, &public_part(&server)))).await,
            Code::PermissionDenied
        );
        assert_eq!(outcome(connect(&second)).await, Code::Ok);
        server.shutdown().await;

        let server = start().await;
        assert_eq!(server.id(), id);
        assert_eq!(
            outcome(connect(moved(&first, &public_part(&server)))).await,
            Code::PermissionDenied
        );
        assert_eq!(
            outcome(connect(moved(&second, &public_part(&server)))).await,
            Code::Ok
        );
        server.shutdown().await;

        if has_file {
            replace_ticket(folder.path().join("key")).unwrap();
            let server = start().await;
            assert_eq!(
                outcome(connect(moved(&second, &public_part(&server)))).await,
                Code::PermissionDenied
            );
        }
    }
}

#[tokio::test]
async fn an_empty_file_does_not_bring_back_a_replaced_ticket() {
    let folder = Folder::new("access");
    std::fs::write(folder.path().join("key.ticket"), "").unwrap();
    let server = on_loopback(Safe::default().router())
        .key_file(folder.path().join("key"))
        .spawn()
        .await;
    assert!(
        server
            .unwrap_err()
            .message()
            .contains("key.ticket: it is empty")
    );
}

#[tokio::test]
async fn the_secret_of_one_server_opens_no_other() {
    let start = || on_loopback(Safe::default().router()).spawn();
    let (own, other) = (start().await.unwrap(), start().await.unwrap());
    let target = moved(&own.ticket(), &public_part(&other));
    let dialled = IrohConnector::new(endpoint().await).connect_timeout(Duration::from_secs(1));
    assert_eq!(
        dialled.dial(target).await.unwrap_err().code(),
        Code::Unavailable
    );
}

#[tokio::test]
async fn no_text_shows_the_secret() {
    let server = on_loopback(Safe::default().router()).spawn().await.unwrap();
    let ticket = server.ticket();
    let (peer, secret) = (
        ticket.parse::<IrohPeer>().unwrap(),
        &ticket[ticket.len() - 24..][..16],
    );
    assert!(peer.has_secret());
    assert_eq!(peer.ticket(), ticket);
    let cut = ticket[..ticket.len() - 8].parse::<IrohPeer>().unwrap_err();
    let channel = connect(&ticket).await.unwrap();
    let text = format!(
        "{peer} {peer:?} {server:?} {cut} {cut:?} {:?} {:?}",
        connect(&ticket),
        channel.state()
    );
    assert!(!text.contains(secret), "{text}");
}

#[tokio::test]
async fn only_a_server_without_a_rule_has_a_secret() {
    let router = Safe::default().router().layer(Authorize::new(Allow::peers([
        SecretKey::generate().public(),
    ])));
    let server = on_loopback(router).spawn().await.unwrap();
    assert!(!server.ticket().parse::<IrohPeer>().unwrap().has_secret());
    assert_eq!(
        server.replace_ticket().unwrap_err().code(),
        Code::FailedPrecondition
    );
}

#[tokio::test]
async fn a_server_that_admits_everyone_cannot_replace_its_ticket() {
    let open = on_loopback(Safe::default().router()).allow_everyone();
    let server = open.spawn().await.unwrap();
    assert_eq!(
        server.replace_ticket().unwrap_err().code(),
        Code::FailedPrecondition
    );
}

#[tokio::test]
async fn a_server_behind_the_router_of_iroh_needs_its_ticket_too() {
    let (server, own) = (IrohServer::new(Safe::default().router()), endpoint().await);
    let _protocols = iroh::protocol::Router::builder(own.clone())
        .accept(ALPN, server.clone())
        .spawn();
    let dial = async |peer: IrohPeer| {
        IrohConnector::new(endpoint().await)
            .dial(peer)
            .await
            .map(Channel::new)
    };
    assert_eq!(outcome(dial(own.addr().into())).await, Code::Unavailable);
    let ticket = server.peer(&own);
    assert_eq!(
        outcome(dial(own.addr().into())).await,
        Code::PermissionDenied
    );
    assert_eq!(outcome(dial(ticket)).await, Code::Ok);
}

#[tokio::test]
async fn a_template_gives_each_of_its_servers_another_ticket() {
    let template = IrohServer::new(Safe::default().router());
    let start = async || {
        let server = template.clone().max_silence(Duration::from_secs(20));
        server.spawn(endpoint().await)
    };
    let (first, second) = (start().await, start().await);
    let connector = IrohConnector::new(endpoint().await);
    for server in [&first, &second] {
        let dial = async { connector.dial(server.peer()).await.map(Channel::new) };
        assert_eq!(outcome(dial).await, Code::Ok);
    }
    // A ticket ends with its secret.
    let [first, second] = [first, second].map(|server| server.peer().ticket());
    assert_ne!(first[first.len() - 24..], second[second.len() - 24..]);
}

#[tokio::test]
#[should_panic(expected = "has the ticket of another key")]
async fn a_server_does_not_share_its_secret_with_a_second_key() {
    let server = IrohServer::new(Safe::default().router());
    drop(server.peer(&endpoint().await));
    drop(server.peer(&endpoint().await));
}

/// Such a call has a stream of its own, which must not precede the hello.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_call_may_be_large() {
    let server = IrohServer::new(Safe::default().router()).spawn(endpoint().await);
    let connector = IrohConnector::new(endpoint().await);
    for _ in 0..10 {
        let vault = VaultClient::new(connector.dial(server.peer()).await.unwrap());
        assert_eq!(vault.open("a".repeat(100_000)).await.unwrap(), 100_000);
    }
}

#[tokio::test]
async fn the_stranger_of_a_grpc_server_has_an_address() {
    for (permits_addresses, starts) in [(true, false), (false, true)] {
        let rule = move |caller: &Caller<'_>| {
            if matches!(caller.peer(), Peer::Address(_)) == permits_addresses {
                return Ok(());
            }
            Err(Status::permission_denied("unknown"))
        };
        let router = Safe::default().router().layer(Authorize::new(rule));
        let server = serve(router).grpc("0.0.0.0:0").plaintext().spawn().await;
        assert_eq!(server.is_ok(), starts, "{server:?}");
    }
}

#[tokio::test]
#[should_panic(expected = "to a stranger")]
async fn the_stranger_of_a_custom_listener_may_have_no_address() {
    struct Anonymous;

    impl Listener for Anonymous {
        type Io = tokio::io::DuplexStream;

        async fn accept(&mut self) -> std::io::Result<(Self::Io, Peer)> {
            std::future::pending().await
        }

        fn local_addr(&self) -> Option<std::net::SocketAddr> {
            Some(([0, 0, 0, 0], 50051).into())
        }
    }

    let rule = |caller: &Caller<'_>| match caller.peer() {
        Peer::Address(_) => Err(Status::permission_denied("unknown")),
        _ => Ok(()),
    };
    let router = Safe::default().router().layer(Authorize::new(rule));
    let _server = GrpcServer::new(router).plaintext().spawn(Anonymous);
}

#[tokio::test]
async fn a_rule_that_refuses_only_paths_that_the_server_lacks_does_not_open_it() {
    let known_methods = |caller: &Caller<'_>| match caller.method() {
        Some(_) => Ok(()),
        None => Err(Status::permission_denied("unknown method")),
    };
    let router = Safe::default()
        .router()
        .layer(Authorize::new(known_methods));
    let on_all_addresses = serve(router.clone()).grpc("0.0.0.0:0").plaintext();
    for server in [on_loopback(router), on_all_addresses] {
        let refusal = server.spawn().await.unwrap_err();
        assert!(refusal.message().contains("to a stranger"), "{refusal}");
    }
}

#[tokio::test]
async fn a_rule_that_refuses_no_stranger_does_not_open_a_server() {
    let banned = SecretKey::generate().public();
    let router = Safe::default()
        .router()
        .layer(Authorize::new(move |caller: &Caller<'_>| {
            match caller.peer().key() {
                Some(key) if key == banned.as_bytes() => Err(Status::permission_denied("banned")),
                _ => Ok(()),
            }
        }));
    let on_all_addresses = serve(router.clone()).grpc("0.0.0.0:0").plaintext();
    for server in [on_loopback(router.clone()), on_all_addresses] {
        let refusal = server.spawn().await.unwrap_err();
        assert!(
            refusal
                .message()
                .contains("permits all methods to a stranger"),
            "{refusal}"
        );
    }

    let own = endpoint().await;
    let unopened =
        iroh::protocol::Router::builder(own.clone()).accept(ALPN, IrohServer::new(router.clone()));
    let _running = unopened.spawn();
    assert_eq!(
        outcome(connect(IrohPeer::from(own.addr()))).await,
        Code::PermissionDenied
    );

    let local = serve(router.clone())
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    assert_eq!(outcome(connect(local.grpc_url().unwrap())).await, Code::Ok);
    let public = on_loopback(router).allow_everyone().spawn().await.unwrap();
    assert_eq!(outcome(connect(public_part(&public))).await, Code::Ok);
}
