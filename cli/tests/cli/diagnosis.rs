//! `ping` and `doctor`, with a fault at each step.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use blixard_harness::net::endpoint;
use blixard_rpc::{
    Router, Status,
    peers::Session,
    serve,
    transport::iroh::{ALPN, IrohPeer},
};
use blixard_services::auth::{Access, Peers, Policy};
use iroh_relay::server::{RelayConfig, Server, ServerConfig};
use serde_json::Value;

use crate::user::User;

/// Checks the exit code of `doctor`, and the result and the text of a step.
async fn check(user: &User, arguments: &str, exit: i32, result_and_step: &str, part: &str) {
    let (code, report, _) = user.run(&format!("blixard doctor {arguments}")).await;
    let mut lines = report
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    assert!(
        code == exit && lines.any(|it| it.starts_with(result_and_step) && it.contains(part)),
        "{arguments}: {code}\n{report}"
    );
}

#[tokio::test]
async fn reachable_targets_pass() {
    let user = User::with_server().await;
    for target in ["$TICKET", "$URL"] {
        check(&user, target, 0, "ok reflection", "foreign.v1.Probe").await;
        let lines = user
            .ok(&format!("blixard ping {target} -c 2 -i 1ms --json"))
            .await;
        let lines: Vec<Value> = lines.lines().map(|line| line.parse().unwrap()).collect();
        assert!(
            lines[1]["path"] == "direct" && lines[2]["answered"] == 2,
            "{lines:?}"
        );
    }
}

#[tokio::test]
async fn dead_tickets_and_wrong_keys_are_told_apart() {
    let mut user = User::with_server().await;
    let (udp, tcp) = (
        UdpSocket::bind("127.0.0.1:0").unwrap(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    user.set(
        "DEAD",
        user.ok(&format!(
            "blixard ticket new $TICKET --address {}",
            udp.local_addr().unwrap()
        ))
        .await,
    );
    user.set("SILENT", format!("http://{}", tcp.local_addr().unwrap()));
    let address = &user.json("blixard ticket show $TICKET").await["addresses"][0];
    user.set(
        "WRONG",
        user.ok(&format!(
            "blixard ticket new $(blixard key new other.key) --address {address}"
        ))
        .await,
    );

    check(&user, "${TICKET%?????}", 2, "failed target", "incomplete").await;
    check(
        &user,
        "$WRONG --key-file other.key",
        2,
        "failed key",
        "own key",
    )
    .await;
    check(
        &user,
        "$WRONG",
        3,
        "failed handshake",
        "another key answers",
    )
    .await;
    check(
        &user,
        "$DEAD --connect-timeout 0.2",
        3,
        "warning address",
        "firewall",
    )
    .await;
    check(
        &user,
        "$SILENT --connect-timeout 0.5",
        3,
        "failed handshake",
        "",
    )
    .await;
    user.fails("blixard list $WRONG", 3, "get a new ticket")
        .await;
    for target in ["$DEAD", "$SILENT"] {
        user.fails(
            &format!("blixard health {target} --max-time 0.2"),
            3,
            "blixard doctor",
        )
        .await;
        user.fails(
            &format!("blixard ping {target} --connect-timeout 0.2"),
            3,
            "is it running",
        )
        .await;
    }
}

#[tokio::test]
async fn a_refused_connection_is_a_matter_of_authorization() {
    let refuse = async |_: Session| Err(Status::permission_denied("not enrolled"));
    let server = serve(Router::new())
        .admit(refuse)
        .bind("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    check(
        &User::new(),
        &server.ticket(),
        1,
        "failed authorization",
        "not enrolled",
    )
    .await;
    for command in ["ping", "list", "health"] {
        let line = format!("blixard {command} {}", server.ticket());
        User::new().fails(&line, 1, "not enrolled").await;
    }
}

#[tokio::test]
async fn other_protocols_and_versions_are_named() {
    for (alpn, step, part) in [
        (&b"other/1"[..], "failed ALPN", "blixard-rpc/1"),
        (ALPN, "failed protocol", "version 2"),
    ] {
        let server = endpoint().await;
        server.set_alpns(vec![alpn.to_vec()]);
        let ticket = IrohPeer::from(server.addr()).ticket();
        tokio::spawn(async move {
            while let Some(incoming) = server.accept().await {
                tokio::spawn(async move {
                    let connection = incoming.await.ok()?;
                    let (mut send, _recv) = connection.accept_bi().await.ok()?;
                    // The header of a Pong of version 2.
                    send.write_all(&[&[2, 7][..], &[0; 22]].concat())
                        .await
                        .ok()?;
                    Some(connection.closed().await)
                });
            }
        });
        check(&User::new(), &ticket, 3, step, part).await;
    }
}

#[tokio::test]
async fn roles_apply_to_reflection() {
    let mut user = User::new();
    user.write(
        "peers.toml",
        format!(
            "[peers.ada]\nkey = '{}'\nroles = ['admin']",
            user.ok("blixard key new ada.key").await
        ),
    );
    let access = Access::new(Peers::load(user.path("peers.toml")).unwrap(), Policy::new());
    user.serve(serve(user.router().layer(access))).await;
    check(
        &user,
        "$TICKET",
        1,
        "failed authorization",
        "blixard key new",
    )
    .await;
    user.fails("blixard list $TICKET", 1, "--key-file").await;
    user.ok("blixard list $TICKET --key-file ada.key").await;
}

#[tokio::test]
async fn relays_are_used_and_checked() {
    let mut user = User::with_server().await;
    let mut config = ServerConfig::default();
    config.relay = Some(RelayConfig::new((Ipv4Addr::LOCALHOST, 0)));
    let relay = Server::spawn(config).await.unwrap();
    user.set("RELAY", format!("http://{}", relay.http_addr().unwrap()));
    let _expose = user
        .start(
            "EXPOSED",
            "blixard expose $URL --bind 127.0.0.1:0 --relay $RELAY --allow-everyone",
        )
        .await;
    user.ok("blixard target add far $(blixard ticket new $EXPOSED --relay $RELAY)")
        .await;
    check(&user, "far", 0, "ok relay", "reaches the peer").await;
    assert_eq!(user.ok("blixard health far").await, "SERVING");
    check(
        &user,
        "$(blixard ticket new $TICKET --relay $RELAY) --connect-timeout 2",
        3,
        "warning relay",
        "not connected to it",
    )
    .await;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    user.set("RELAY", format!("http://{}", silent.local_addr().unwrap()));
    check(
        &user,
        "$(blixard ticket new far --relay $RELAY) --connect-timeout 0.3",
        3,
        "warning relay",
        "does not answer",
    )
    .await;
}

#[tokio::test]
async fn errors_repeat_no_secret_of_a_url() {
    let user = User::new();
    for url in [
        "http://u:hid den@localhost",
        "http://localhost/x?token=hidden",
        "localhost:1?token=hidden",
    ] {
        for command in ["", "health", "health a b", "expose a --relay"] {
            let (code, _, errors) = user.run(&format!("blixard {command} '{url}'")).await;
            assert!(code == 2 && !errors.contains("hid"), "{command}: {errors}");
        }
    }
}
