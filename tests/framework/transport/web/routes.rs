//! Web routes on the port of the calls, and calls on the port of another server.

use std::{convert::Infallible, future::pending, net::SocketAddr, time::Duration};

use axum::{
    Extension,
    body::Body,
    extract::ws::{Message, WebSocket, WebSocketUpgrade},
    response::{Sse, sse::Event},
    routing::{get, post},
};
use blixard_harness::{folder::Folder, net::soon, secrets::Authority, tools::installed};
use blixard_rpc::{
    Code, Peer, Result, Router, Status, Streaming, iroh_service,
    middleware::{Authorize, Caller, Roles, WEB_ROUTES},
    peers::Session,
    runner::{Carry, Migration, MigrationStrategy},
    serve,
    setup::{Serve, Serving},
    transport::grpc::{GrpcConfig, GrpcServer, Origins, ServerTls},
};
use futures_util::{SinkExt as _, StreamExt as _, stream};
use http::Version;
use http_body_util::BodyExt as _;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::{net::TcpListener, time::sleep};
use tokio_tungstenite::{WebSocketStream, tungstenite};

use crate::transport::web::client::{self, VERSIONS, fetch, request, send};

#[iroh_service]
trait Board {
    async fn count(&self) -> Result<u32> {
        Ok(7)
    }

    async fn watch(&self) -> Result<Streaming<u32>> {
        let items = stream::iter([Ok(1)]).chain(stream::pending());
        Ok(Streaming::new(items).until_shutdown())
    }
}

impl Board for () {}

fn router() -> Router {
    Router::new().add(BoardServer::new(()))
}

fn pages() -> axum::Router {
    async fn echo(mut socket: WebSocket) {
        while let Some(Ok(message @ Message::Text(_))) = socket.recv().await {
            socket.send(message).await.unwrap();
        }
    }
    async fn broken() -> &'static str {
        panic!("a secret")
    }
    fn one<T>(item: T) -> impl futures_util::Stream<Item = Result<T, Infallible>> {
        stream::iter([Ok(item)]).chain(stream::pending())
    }
    let who = async |Extension(peer): Extension<Peer>, Extension(session): Extension<Session>| {
        format!(
            "{}",
            matches!(peer, Peer::Address(_)) && peer == *session.peer()
        )
    };
    let late = async || {
        let end = stream::once(async {
            sleep(Duration::from_millis(500)).await;
            Ok::<_, Infallible>("end")
        });
        Body::from_stream(stream::iter([Ok("start ")]).chain(end))
    };
    axum::Router::new()
        .route("/", get(async || "a page"))
        .route("/who", get(who))
        .route("/echo", post(async |body: String| body))
        .route("/broken", get(broken))
        .route("/late", get(late))
        .route("/endless", get(async || Body::from_stream(one("start"))))
        .route(
            "/events",
            get(async || Sse::new(one(Event::default().data("first")))),
        )
        .route(
            "/socket",
            get(async |asked: WebSocketUpgrade| asked.on_upgrade(echo)),
        )
}

async fn start(server: Serve) -> (SocketAddr, Serving) {
    let server = server.grpc("127.0.0.1:0").routes(pages());
    let server = server.spawn().await.unwrap();
    (server.grpc_addr().unwrap(), server)
}

async fn websocket(address: SocketAddr, version: Version) -> WebSocketStream<TokioIo<Upgraded>> {
    let mut headers = vec![("sec-websocket-version", "13")];
    let asked = if version == Version::HTTP_2 {
        let mut asked = request("CONNECT /socket", &headers, "");
        let protocol = hyper::ext::Protocol::from_static("websocket");
        asked.extensions_mut().insert(protocol);
        asked
    } else {
        let key = ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
        headers.extend([("connection", "upgrade"), ("upgrade", "websocket"), key]);
        request("GET /socket", &headers, "")
    };
    let upgraded = hyper::upgrade::on(send(address, version, asked).await).await;
    let role = tungstenite::protocol::Role::Client;
    let mut socket =
        WebSocketStream::from_raw_socket(TokioIo::new(upgraded.unwrap()), role, None).await;
    for text in ["hello".to_owned(), "long".repeat(100_000)] {
        socket.send(text.as_str().into()).await.unwrap();
        assert_eq!(
            socket.next().await.unwrap().unwrap().to_text().unwrap(),
            text
        );
    }
    socket
}

#[tokio::test]
async fn pages_and_calls_share_a_port() {
    let (address, server) = start(serve(router())).await;
    let json = [("content-type", "application/json")];
    for version in VERSIONS {
        for (line, headers, body, status, part) in [
            ("GET /", &[][..], "", 200, "a page"),
            ("GET /who", &[], "", 200, "true"),
            (
                "GET /who",
                &[("x-forwarded-for", "192.0.2.1")],
                "",
                500,
                "Session",
            ),
            ("POST /echo", &[], "no type", 200, "no type"),
            ("POST /echo", &json, "{}", 200, "{}"),
            ("GET /missing", &[], "", 404, ""),
            ("GET /broken", &[], "", 500, "panicked"),
            ("POST /Board/Count", &json, "{}", 200, "7"),
            ("POST /Board/Cuont", &json, "{}", 404, "unimplemented"),
        ] {
            let answer = soon(fetch(address, version, request(line, headers, body))).await;
            assert!(
                answer.0 == status && answer.1.contains(part),
                "{version:?} {line}: {answer:?}"
            );
        }
        assert_eq!(
            fetch(address, version, request("HEAD /", &[], "")).await,
            (200, String::new())
        );
    }
    let board = BoardClient::connect(server.grpc_url().unwrap())
        .await
        .unwrap();
    assert_eq!(board.count().await.unwrap(), 7);
}

#[tokio::test]
async fn each_kind_of_rule_decides_about_the_routes() {
    let token = |caller: &Caller<'_>| match caller.metadata().get("cookie") {
        Some("user=ada") => Ok(()),
        _ => Err(Status::invalid_argument("no valid cookie")),
    };
    let only_calls = Roles::new().open([BoardService::COUNT]);
    let refuse = async |_| Err(Status::permission_denied("closed"));
    for (server, statuses) in [
        (serve(router().layer(Authorize::new(token))), [400, 200]),
        (
            serve(router().layer(Authorize::new(only_calls.clone()))),
            [403, 403],
        ),
        (
            serve(router().layer(Authorize::new(only_calls.open([WEB_ROUTES])))),
            [200, 200],
        ),
        (serve(router()).admit(refuse), [403, 403]),
    ] {
        let (address, _server) = start(server).await;
        for version in VERSIONS {
            for (cookie, status) in ["user=eve", "user=ada; name=Zoë"].into_iter().zip(statuses) {
                let asked = request("GET /", &[("cookie", cookie), ("x-trash-bin", "a b!")], "");
                let answer = soon(fetch(address, version, asked)).await;
                assert_eq!((answer.0, answer.1 == "a page"), (status, status == 200));
            }
        }
    }
}

#[tokio::test]
async fn routes_need_an_address_that_is_safe() {
    let without = serve(router()).bind("127.0.0.1:0").routes(pages()).spawn();
    assert!(without.await.unwrap_err().message().contains(".grpc("));
    let exposed = serve(router())
        .grpc("0.0.0.0:0")
        .plaintext()
        .routes(pages());
    assert!(
        exposed
            .spawn()
            .await
            .unwrap_err()
            .message()
            .contains("who may call")
    );
}

#[tokio::test]
async fn a_rule_that_protects_only_the_routes_does_not_open_the_methods() {
    let rule = |caller: &Caller<'_>| match caller.path() {
        WEB_ROUTES => Err(Status::permission_denied("no valid cookie")),
        _ => Ok(()),
    };
    let exposed = || {
        let server = serve(router().layer(Authorize::new(rule)));
        server.grpc("0.0.0.0:0").plaintext().routes(pages())
    };
    let refusal = exposed().spawn().await.unwrap_err();
    assert!(refusal.message().contains("to a stranger"), "{refusal}");

    let server = exposed().allow_everyone().spawn().await.unwrap();
    let address = ([127, 0, 0, 1], server.grpc_addr().unwrap().port()).into();
    assert_eq!(client::get(address, "/").await.0, 403);
}

#[tokio::test]
async fn routes_stay_when_the_services_move_to_iroh() {
    let server = serve(router())
        .bind("127.0.0.1:0")
        .migration(Migration::default());
    let (address, server) = start(server).await;
    server.apply(MigrationStrategy::new(Carry::Iroh)).unwrap();
    assert_eq!(client::get(address, "/").await.0, 200);
}

#[tokio::test]
async fn only_own_and_listed_pages_use_the_server() {
    let listed = |router| GrpcServer::new(router).web(Origins::only(["https://app.example.org"]));
    let (address, _server) = start(serve(router()).grpc_server(listed)).await;
    let (own, json) = (
        format!("http://{address}"),
        ("content-type", "application/json"),
    );
    let cross_site = ("sec-fetch-site", "cross-site");
    for version in VERSIONS {
        for (line, headers, status) in [
            ("POST /echo", &[("origin", &*own)][..], 200),
            ("POST /Board/Count", &[("origin", &own), json], 200),
            ("POST /echo", &[("origin", "https://app.example.org")], 200),
            ("GET /", &[("host", "app.example.org")], 200),
            ("GET /", &[cross_site, ("sec-fetch-dest", "document")], 200),
            ("GET /", &[cross_site, ("sec-fetch-dest", "script")], 403),
            ("POST /echo", &[("origin", "http://example.com")], 403),
            (
                "POST /echo",
                &[("origin", "null"), ("sec-fetch-site", "same-origin")],
                200,
            ),
            (
                "GET /socket",
                &[("origin", "null"), ("sec-websocket-version", "13")],
                403,
            ),
            // The owner of a page has pointed its name at this server.
            ("GET /", &[("host", "example.com")], 403),
            (
                "POST /Board/Count",
                &[
                    ("host", "example.com"),
                    ("origin", "http://example.com"),
                    json,
                ],
                403,
            ),
        ] {
            let body = if line.starts_with("POST") { "{}" } else { "" };
            let answer = fetch(address, version, request(line, headers, body)).await;
            assert_eq!(
                answer.0, status,
                "{version:?} {line} {headers:?}: {}",
                answer.1
            );
        }
    }
}

#[tokio::test]
async fn a_shutdown_ends_events_and_websockets_and_completes_pages() {
    for version in VERSIONS {
        let (address, server) = start(serve(router()).grace(Duration::from_secs(3600))).await;
        let mut socket = soon(websocket(address, version)).await;
        let events = send(address, version, request("GET /events", &[], "")).await;
        let late = send(address, version, request("GET /late", &[], "")).await;
        soon(server.shutdown()).await;
        assert_eq!(
            events.collect().await.unwrap().to_bytes(),
            "data: first\n\n"
        );
        assert_eq!(late.collect().await.unwrap().to_bytes(), "start end");
        assert!(!matches!(soon(socket.next()).await, Some(Ok(_))));
    }
}

#[tokio::test]
async fn a_page_that_outlasts_the_grace_period_fails() {
    for version in VERSIONS {
        let (address, server) = start(serve(router()).grace(Duration::from_millis(50))).await;
        let endless = send(address, version, request("GET /endless", &[], "")).await;
        soon(server.shutdown()).await;
        assert!(soon(endless.collect()).await.is_err(), "{version:?}");
    }
}

#[tokio::test]
async fn a_websocket_keeps_its_place_until_its_session_is_closed() {
    for version in VERSIONS {
        let config = GrpcConfig {
            max_connections: 1,
            ..GrpcConfig::default()
        };
        let limited = move |router| GrpcServer::with_config(router, config);
        let (address, server) = start(serve(router()).grpc_server(limited)).await;
        let mut socket = soon(websocket(address, version)).await;
        let mut second = tokio::spawn(client::get(address, "/"));
        tokio::select! {
            answer = &mut second => panic!("the limit has not applied: {answer:?}"),
            () = sleep(Duration::from_millis(300)) => {}
        }
        server.peers().sessions()[0].close("logged out");
        assert!(!matches!(soon(socket.next()).await, Some(Ok(_))));
        drop(socket);
        assert_eq!(soon(client::get(address, "/")).await.0, 200);
    }
}

#[tokio::test]
async fn a_mounted_server_ends_its_streams_and_leaves_missing_pages_missing() {
    let rule = Authorize::new(Roles::new().open([BoardService::WATCH]));
    let calls = GrpcServer::new(router().layer(rule))
        .connect_protocol()
        .into_service();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let web = axum::serve(listener, pages().fallback_service(calls.clone()));
    let web = web.with_graceful_shutdown(async move {
        match stopped.await {
            Ok(()) => calls.shut_down(),
            Err(_) => pending().await,
        }
    });
    let web = tokio::spawn(web.into_future());
    for (path, status) in [
        ("/favicon.ico", 404),
        ("/Board/Count", 404),
        ("/Board/Count?encoding=json&message={}", 403),
    ] {
        assert_eq!(
            client::get(address, &path.replace("{}", "%7B%7D")).await.0,
            status,
            "{path}"
        );
    }

    let board = BoardClient::connect(format!("http://{address}"))
        .await
        .unwrap();
    let mut items = board.watch().await.unwrap();
    assert_eq!(items.next().await.unwrap().unwrap(), 1);
    stop.send(()).unwrap();
    assert_eq!(
        soon(items.next()).await.unwrap().unwrap_err().code(),
        Code::Unavailable
    );
    soon(web).await.unwrap().unwrap();
}

#[tokio::test]
async fn routes_share_the_tls_of_the_port() {
    let (authority, folder) = (Authority::new(), Folder::new("routes"));
    let (signed, roots) = (authority.sign("app.test"), folder.path().join("roots.pem"));
    std::fs::write(&roots, authority.pem()).unwrap();
    let tls = ServerTls::new(signed.certificate(), signed.key()).unwrap();
    let (address, _server) =
        start(serve(router()).grpc_server(|router| GrpcServer::new(router).tls(tls))).await;
    let host = format!("app.test:{}", address.port());
    if !installed("curl") {
        return;
    }
    for version in ["--http1.1", "--http2"] {
        for (path, scheme, body, expected) in [
            ("/echo", "https", "{}", "200"),
            ("/Board/Count", "https", "{}", "200"),
            // Against RFC 9113, section 8.1, curl 7 discards a response that ends before its request.
            ("/echo", "http", "", "403"),
        ] {
            let mut curl = tokio::process::Command::new("curl");
            let method = if body.is_empty() { "-XPOST" } else { "--json" };
            curl.args([version, "-sv", "--noproxy", "*", "-w", "%{http_code}"]);
            curl.arg(method)
                .args(Some(body).filter(|it| !it.is_empty()));
            curl.arg("--cacert").arg(&roots);
            curl.args(["--resolve", &format!("{host}:127.0.0.1")]);
            curl.args(["-H", &format!("origin: {scheme}://{host}")]);
            let output = curl
                .arg(format!("https://{host}{path}"))
                .output()
                .await
                .unwrap();
            let printed = String::from_utf8(output.stdout).unwrap();
            let log = String::from_utf8_lossy(&output.stderr);
            assert!(printed.ends_with(expected), "{printed}\n{log}");
        }
    }
}
