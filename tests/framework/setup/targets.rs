//! Every kind of target can be reached.

use std::{net::Ipv4Addr, time::Duration};

use blixard_harness::{folder::Folder, net::soon, secrets::Secrets};
use blixard_rpc::{
    Code, ConnectClient, Context, Group, Pool, Reach, connect, serve,
    setup::load_or_create_key,
    transport::{
        grpc::{ClientTls, GrpcConnector, GrpcServer, ServerTls},
        iroh::{IrohPeer, SecretKey},
    },
};
use iroh_relay::server::{RelayConfig, Server, ServerConfig};

use super::{Mirror as _, MirrorClient, MirrorServer, Plain, caller, on_loopback};

#[tokio::test]
async fn servers_see_the_key_of_their_caller() {
    let (one, other) = (
        on_loopback().spawn().await.unwrap(),
        on_loopback().allow_everyone().spawn().await.unwrap(),
    );
    let folder = Folder::new("setup");
    let file = folder.path().join("client.key");
    let channel = connect(format!(" {}\r\n", one.ticket()))
        .key_file(&file)
        .await
        .unwrap();
    assert_eq!(
        caller(channel).await,
        load_or_create_key(file).unwrap().public().to_string()
    );
    assert_eq!(
        caller(other.connect(one.ticket()).await.unwrap()).await,
        other.id().to_string()
    );
    // The first server has learned the address of the second one.
    assert_eq!(
        caller(one.connect(other.id()).await.unwrap()).await,
        one.id().to_string()
    );
    for own in [one.ticket(), one.id().to_string()] {
        assert_eq!(
            caller(one.connect(own).await.unwrap()).await,
            one.id().to_string()
        );
    }
    let own = MirrorClient::new(one.connect(one.id()).await.unwrap());
    one.shutdown().await;
    assert!(
        !own.caller(&Context::background())
            .await
            .unwrap_err()
            .was_accepted()
    );
}

#[tokio::test]
async fn a_parsed_ticket_keeps_its_addresses() {
    let server = on_loopback().spawn().await.unwrap();
    let peer: IrohPeer = server.ticket().parse().unwrap();
    assert_eq!(peer.to_string(), server.id().to_string());

    // Without a lookup, only the addresses lead to the server.
    let other = on_loopback().spawn().await.unwrap();
    caller(other.connect(&peer).await.unwrap()).await;
    caller(connect(&peer).reach(Reach::Direct).await.unwrap()).await;
    let group = Group::connect([&peer]).reach(Reach::Direct).await.unwrap();
    let next: IrohPeer = other.ticket().parse().unwrap();
    group.set([next]).unwrap();
    caller(group.members().remove(0).1).await;
}

#[tokio::test]
async fn urls_use_grpc() {
    let plain = on_loopback().grpc("localhost:0").spawn().await.unwrap();
    let channel = connect(format!("http://{}", plain.grpc_addr().unwrap()))
        .await
        .unwrap();
    assert!(caller(channel).await.starts_with("127.0.0.1:"));

    let secrets = Secrets::new();
    let tls = ServerTls::new(secrets.server.certificate(), secrets.server.key()).unwrap();
    let secure = on_loopback().grpc_with("127.0.0.1:0", |router| GrpcServer::new(router).tls(tls));
    let url = format!(
        "https://localhost:{}",
        secure.spawn().await.unwrap().grpc_addr().unwrap().port()
    );
    connect(&url).await.unwrap_err();
    let channel = connect(url)
        .tls(ClientTls::new(secrets.authority()).unwrap())
        .await
        .unwrap();
    assert!(caller(channel).await.starts_with("127.0.0.1:"));
}

#[tokio::test]
async fn the_first_ticket_works_through_the_relay() {
    let mut config = ServerConfig::default();
    config.relay = Some(RelayConfig::new((Ipv4Addr::LOCALHOST, 0)));
    let relay = Server::spawn(config).await.unwrap();
    let url = format!("http://{}", relay.http_addr().unwrap())
        .parse()
        .unwrap();
    let server = on_loopback()
        .reach(Reach::Relays(vec![url]))
        .spawn()
        .await
        .unwrap();
    let peer: IrohPeer = server.ticket().parse().unwrap();
    let mut addresses = peer.address().addrs.clone();
    addresses.retain(|it| it.is_relay());
    assert_eq!(addresses.len(), 1);
    let channel = connect(peer.with_addresses(addresses).ticket())
        .await
        .unwrap();
    assert_eq!(caller(channel).await.len(), 64);
}

#[tokio::test]
async fn a_stream_outlives_its_client() {
    let server = on_loopback().spawn().await.unwrap();
    let client = MirrorClient::connect(server.ticket()).await.unwrap();
    let numbers = client.count(Duration::from_secs(2)).await.unwrap();
    drop(client);
    assert_eq!(numbers.collect().await.unwrap(), [1, 2]);
}

#[tokio::test]
async fn clients_continue_after_a_restart() {
    let key = SecretKey::generate();
    let start = || serve(MirrorServer::new(Plain)).key(key.clone()).spawn();
    let server = start().await.unwrap();
    let ticket = server.ticket();
    let before = MirrorClient::connect(&ticket).await.unwrap();
    server.shutdown().await;
    let meanwhile = MirrorClient::connect(&ticket).lazy().await.unwrap();
    assert_eq!(start().await.unwrap().ticket(), ticket);
    for client in [before, meanwhile] {
        soon(client.caller(&Context::background())).await.unwrap();
    }
}

#[tokio::test]
async fn a_client_with_tls_sends_no_plain_text() {
    let tls = || ClientTls::new(Secrets::new().authority()).unwrap();
    let server = on_loopback().spawn().await.unwrap();
    let plain = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", plain.local_addr().unwrap());
    let connector = GrpcConnector::new().tls(tls());
    let group = Group::connect([server.ticket()]).tls(tls()).await.unwrap();
    let pooled = Pool::new(connector.clone()).channel(url.parse().unwrap());
    for refusal in [
        connect(&url).tls(tls()).await.err(),
        connect(&url).tls(tls()).lazy().await.err(),
        connect(&url).grpc(connector.clone()).await.err(),
        connect(server.ticket()).or(&url).tls(tls()).await.err(),
        Group::connect([&server.ticket(), &url])
            .tls(tls())
            .await
            .err(),
        group.set([&url]).err(),
        connector.dial(&url.parse().unwrap()).await.err(),
        pooled.ready().await.err(),
        connect("local:missing").tls(tls()).await.err(),
        connect("a stream")
            .stream(tokio::io::duplex(1).0)
            .tls(tls())
            .await
            .err(),
    ] {
        let refusal = refusal.unwrap();
        assert_eq!(refusal.code(), Code::InvalidArgument, "{refusal}");
        assert!(refusal.message().contains("remove `.tls(..)`"), "{refusal}");
    }
    plain.set_nonblocking(true).unwrap();
    plain.accept().unwrap_err();
}

#[tokio::test]
async fn a_key_needs_a_named_way_to_find_it() {
    let server = on_loopback().spawn().await.unwrap();
    let group = Group::connect([server.ticket()]).await.unwrap();
    for refusal in [
        connect(server.id()).await.err(),
        connect(server.id()).lazy().await.err(),
        Group::connect([server.id()]).await.err(),
        group.set([server.id()]).err(),
    ] {
        let refusal = refusal.unwrap();
        assert_eq!(refusal.code(), Code::InvalidArgument, "{refusal}");
        assert!(refusal.message().contains("Reach::Internet"), "{refusal}");
    }
}

#[tokio::test]
async fn no_text_of_a_client_shows_its_ticket() {
    let server = on_loopback().spawn().await.unwrap();
    let ticket = server.ticket();
    let (start, end) = ticket.split_at(ticket.len() - 20);
    let group = Group::connect([&ticket]).await.unwrap();
    let channel = connect(&ticket).await.unwrap();
    let mut texts = vec![
        format!(
            "{group:?} {:?} {channel:?} {:?}",
            group.members(),
            channel.state()
        ),
        format!("{:?}", connect("http://localhost:1").or(&ticket)),
        format!("{:?}", group.set([&ticket, &ticket])),
        format!(
            "{:?}",
            connect(&ticket).stream(tokio::io::duplex(1).0).await
        ),
    ];
    for damaged in [
        ticket[1..].to_owned(),
        ticket[..ticket.len() - 1].to_owned(),
        format!("{start}\n{end}"),
        format!("{start}!{end}"),
        format!("\"{ticket}\""),
        format!("ticket: {ticket}"),
        format!("http://{ticket}"),
        format!("iroh://{ticket}"),
    ] {
        let connecting = connect(damaged);
        texts.push(format!("{connecting:?}"));
        texts.push(format!("{:?}", connecting.await.unwrap_err()));
    }
    for text in texts {
        assert!(
            !text.contains(&end[..16]) && !text.contains(&start[20..40]),
            "{text}"
        );
    }
}
