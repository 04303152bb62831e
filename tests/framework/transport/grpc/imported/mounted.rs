//! A router inside an axum application, and the values that layers and interceptors pass to handlers.

use std::net::SocketAddr;

use axum::{
    extract::{ConnectInfo, Request},
    middleware::map_request,
    routing::get,
};
use blixard_harness::net::soon;
use blixard_rpc::{
    Code, Context, Result, Router, iroh_service,
    transport::grpc::{GrpcConnector, GrpcServer},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tonic::{service::interceptor::InterceptedService, transport::server::TcpIncoming};

#[derive(Clone)]
struct User(String);

#[iroh_service]
trait Who {
    async fn caller(&self, cx: &Context) -> Result<String> {
        Ok(format!("{:?}", cx.http_caller().unwrap()))
    }

    async fn name(&self, cx: &Context) -> Result<String> {
        Ok(cx.http_extension::<User>().unwrap().0.clone())
    }

    async fn is_local(&self, cx: &Context) -> Result<bool> {
        let address = cx.http_extension::<ConnectInfo<SocketAddr>>().unwrap();
        Ok(address.ip().is_loopback())
    }
}

impl Who for () {}

async fn listen() -> (SocketAddr, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (listener.local_addr().unwrap(), listener)
}

/// Serves the calls below `/rpc`. The user is named after the user agent and the authority.
async fn application() -> SocketAddr {
    async fn login(mut request: Request) -> Request {
        let agent = request.headers()["user-agent"].to_str().unwrap();
        let user = User(format!("{agent}@{}", request.uri().host().unwrap_or("")));
        request.extensions_mut().insert(user);
        request
    }
    let calls = GrpcServer::new(Router::new().add(WhoServer::new(()))).connect_protocol();
    let app = axum::Router::new()
        .route("/", get(async || "a page"))
        .nest_service("/rpc", calls.into_service())
        .fallback_service(GrpcServer::new(Router::new()).into_service())
        .layer(map_request(login))
        .into_make_service_with_connect_info::<SocketAddr>();
    let (address, listener) = listen().await;
    tokio::spawn(axum::serve(listener, app).into_future());
    address
}

#[tokio::test]
async fn pages_connect_and_grpc_web_share_a_port() {
    let address = application().await;
    for (line, subtype, body, status, part) in [
        ("GET /", "json", "", 200, "a page"),
        ("GET /missing", "json", "", 404, ""),
        ("GET /rpc/favicon.ico", "json", "", 404, "unimplemented"),
        (
            "POST /rpc/Who/Name",
            "json",
            "{}",
            200,
            r#"{"value":"ada@"}"#,
        ),
        (
            "POST /rpc/Who/Name",
            "grpc-web",
            "\0\0\0\0\0",
            200,
            "\n\x04ada@",
        ),
    ] {
        let request = format!(
            "{line} HTTP/1.1\r\nhost: a\r\nuser-agent: ada\r\nconnection: close\r\n\
             content-type: application/{subtype}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let (mut stream, mut reply) = (TcpStream::connect(address).await.unwrap(), Vec::new());
        stream.write_all(request.as_bytes()).await.unwrap();
        soon(stream.read_to_end(&mut reply)).await.unwrap();
        let reply = String::from_utf8_lossy(&reply);
        assert!(
            reply.starts_with(&format!("HTTP/1.1 {status}")) && reply.contains(part),
            "{line}: {reply}"
        );
    }
}

#[tokio::test]
async fn a_client_sets_its_authority_user_agent_and_prefix() -> Result<()> {
    let (peer, cx) = (application().await.into(), Context::background());
    for prefix in ["/rpc", "/rpc/", "rpc"] {
        let connector = GrpcConnector::new()
            .authority("shop.test:8")?
            .user_agent("till/2")?
            .path_prefix(prefix)?;
        let client = WhoClient::new(connector.dial(&peer).await?);
        let name = client.name(&cx).await?;
        assert!(
            name.starts_with("till/2 grpc-rust") && name.ends_with("@shop.test"),
            "{name}"
        );
        assert!(client.is_local(&cx).await?);
    }
    for refused in [
        GrpcConnector::new().authority(""),
        GrpcConnector::new().authority("ada:secret@host"),
        GrpcConnector::new().user_agent("a\r\nb: c"),
        GrpcConnector::new().path_prefix("/a?b"),
        GrpcConnector::new().path_prefix("/a#b"),
    ] {
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    }
    Ok(())
}

#[tokio::test]
async fn an_interceptor_of_tonic_passes_its_user() -> Result<()> {
    let service = InterceptedService::new(WhoServer::new(()), |mut request: tonic::Request<()>| {
        request.extensions_mut().insert(User("ada".into()));
        Ok(request)
    });
    let (address, listener) = listen().await;
    let server = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    let client = WhoClient::connect(format!("http://{address}")).await?;
    assert_eq!(client.name(&Context::background()).await?, "ada");
    Ok(())
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn handlers_see_address_authority_user_agent_and_credentials() -> Result<()> {
    let server = || GrpcServer::new(Router::new().add(WhoServer::new(())));
    let folder = blixard_harness::folder::Folder::new("caller");
    let path = folder.path().join("socket");
    let _unix = server().spawn(tokio::net::UnixListener::bind(&path)?);
    let tcp = server().bind("127.0.0.1:0").await?.local_addr().unwrap();
    for (target, socket) in [
        (
            format!("http://{tcp}"),
            "address: Some(127.0.0.1:".to_owned(),
        ),
        (
            format!("unix:{}", path.display()),
            format!("pid: Some({})", std::process::id()),
        ),
    ] {
        let connector = GrpcConnector::new()
            .authority("shop.test:8")?
            .user_agent("till/2")?;
        let client = WhoClient::new(connector.dial(&target.parse()?).await?);
        let seen = client.caller(&Context::background()).await?;
        assert!(
            [&socket, "shop.test:8", "till/2"]
                .iter()
                .all(|it| seen.contains(it)),
            "{seen}"
        );
    }
    Ok(())
}
