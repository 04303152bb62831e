//! `blixard inspect`.

use std::collections::BTreeSet;

use blixard_rpc::{
    Dispatch as _, Memory, Peer, Router, Status,
    call::{Body, Request},
    connect,
    middleware::{Allow, Caller, Next, from_fn},
    peers::ConnectedPeers,
    serve,
};
use tokio::sync::mpsc;

use crate::user::User;

#[tokio::test]
async fn inspection_is_off_by_default_and_follows_its_rule() {
    let mut user = User::with_server().await;
    user.fails("blixard inspect $TICKET", 1, "has not enabled inspection")
        .await;
    let key = blixard_rpc::setup::load_or_create_key(user.path("own.key")).unwrap();
    user.serve(serve(user.router()).inspect(Allow::peers([key.public()])))
        .await;
    for target in ["$TICKET", "$URL"] {
        user.fails(
            &format!("blixard inspect {target} --watch"),
            1,
            "PERMISSION_DENIED",
        )
        .await;
    }
    let mut watch =
        user.spawn("blixard inspect $TICKET --key-file own.key --json --watch --interval 10ms");
    for _ in 0..2 {
        assert!(watch.line().await.contains(r#""refusals":2"#));
    }
}

#[tokio::test]
async fn hung_calls_and_traffic_appear_on_both_transports_as_plain_text() {
    let (mut user, (arrived, mut arrivals)) = (User::new(), mpsc::unbounded_channel());
    let hang = from_fn(move |request: Request, next: Next| {
        let is_unknown = request.method.descriptor().is_none() && arrived.send(()).is_ok();
        async move {
            if is_unknown {
                std::future::pending().await
            } else {
                next.run(request).await
            }
        }
    });
    let server = serve(Router::new().layer(hang))
        .inspect(everyone)
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    user.set("TICKET", server.ticket());
    // iroh may move a client to any address to which it is bound.
    let on_loopback = connect(server.ticket()).endpoint(blixard_harness::net::endpoint().await);
    for (connecting, transport, path) in [
        (on_loopback, "iroh", "/a/Hang\u{1b}[2J\nforged"),
        (connect(server.grpc_url().unwrap()), "grpc", "/a/Hang"),
    ] {
        let channel = connecting.await.unwrap();
        tokio::spawn(async move {
            channel
                .dispatch(Request::by_path(
                    path,
                    Body::one("secret".repeat(1000).into()),
                ))
                .await
                .map(drop)
        });
        arrivals.recv().await;
        let command = format!(
            "blixard inspect $TICKET --peer 127.0.0.1 --method hang --transport {transport}"
        );
        let (text, json) = (user.ok(&command).await, user.json(&command).await);
        assert!(
            text.contains("calls: 1\n") && !text.contains("\nforged") && !text.contains("secret"),
            "{text}"
        );
        let connection = &json["connections"][0];
        assert_eq!(json["calls"][0]["method"], path);
        assert!(
            connection["received_bytes"].as_u64() > Some(6000)
                && connection["round_trip_ms"].is_number(),
            "{connection}"
        );
        assert!(
            connection["path"]
                .as_str()
                .unwrap()
                .starts_with("127.0.0.1:")
        );
        assert_eq!(
            user.json(&format!("{command} --older-than 1h")).await["totals"]["calls"],
            0
        );
    }
}

#[tokio::test]
async fn ten_thousand_connections_are_read_in_pages() {
    let (mut user, peers) = (User::new(), ConnectedPeers::new());
    user.serve(serve(Router::new().inspect(everyone).peers(&peers)))
        .await;
    let join = |port| {
        Memory::new(Router::new()).join(&peers, Peer::Address(([192, 0, 2, 1], port).into()))
    };
    let _agents = Vec::from_iter((10_000..20_000).map(join));
    let command = "blixard inspect $URL --transport memory";
    let all = user.json(command).await["connections"].take();
    let all = all.as_array().unwrap();
    assert_eq!(
        [
            all.len(),
            BTreeSet::from_iter(all.iter().map(|it| it["peer"].as_str())).len()
        ],
        [10_000; 2]
    );
    for (options, start) in [
        ("", "20 of 10000;"),
        ("--limit 1500", "1500 of 10000;"),
        ("--peer :1234", "10\n"),
    ] {
        assert!(
            user.ok(&format!("{command} {options}"))
                .await
                .starts_with(&format!("connections: {start}"))
        );
    }
}

fn everyone(_: &Caller<'_>) -> Result<(), Status> {
    Ok(())
}
