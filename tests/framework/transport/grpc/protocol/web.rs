//! gRPC-Web over HTTP/1.1 and HTTP/2, in binary and in text, and the origins that may call.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use blixard_harness::net::soon;
use blixard_rpc::{
    Context, Result, Router, iroh_service,
    transport::grpc::{GrpcHandle, GrpcServer, Origins},
};
use bytes::{Buf, Bytes};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::transport::grpc::support::{
    raw::{Raw, bytes_value, framed},
    target::{Handlers, Subject, TargetServer},
};

const PAGE: &str = "https://app.example.org";

#[iroh_service(package = "web.v1")]
trait Session {
    /// Returns the cookies of the request, and sets a cookie.
    async fn cookies(&self, cx: &Context) -> Result<String>;
}

struct Sessions;

impl Session for Sessions {
    async fn cookies(&self, cx: &Context) -> Result<String> {
        let cookies = cx.metadata().get("cookie").unwrap_or("none");
        cx.set_header("set-cookie", "seen=1; SameSite=None; Secure")?;
        Ok(cookies.to_owned())
    }
}

async fn serve() -> (GrpcHandle, Arc<Subject>) {
    let handlers = Handlers::default();
    let subject = Arc::clone(&handlers.0);
    let router = Router::new().add(TargetServer::new(handlers));
    let server = GrpcServer::new(router).web(Origins::only([PAGE]));
    (server.bind("127.0.0.1:0").await.unwrap(), subject)
}

/// Sends a request on a new HTTP/1.1 connection.
async fn send(server: &GrpcHandle, request: Request<Full<Bytes>>) -> Response<Bytes> {
    soon(async {
        let stream = TcpStream::connect(server.local_addr().unwrap())
            .await
            .unwrap();
        let (mut send, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .unwrap();
        tokio::spawn(connection);
        let response = send.send_request(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        Response::from_parts(parts, body)
    })
    .await
}

fn post(method: &str, content_type: &str) -> http::request::Builder {
    Request::post(format!("/raw.v1.Target/{method}"))
        .header("host", "localhost")
        .header("content-type", content_type)
        .header("x-grpc-web", "1")
}

/// Splits a response body into its messages and the text of its trailers.
fn read(mut body: Bytes) -> (Vec<Bytes>, String) {
    let mut messages = Vec::new();
    loop {
        let (flag, len) = (body.get_u8(), body.get_u32() as usize);
        let part = body.split_to(len);
        if flag == 0x80 {
            assert!(body.is_empty(), "the trailers end the body");
            return (messages, String::from_utf8(part.to_vec()).unwrap());
        }
        assert_eq!(flag, 0);
        messages.push(part);
    }
}

#[tokio::test]
async fn calls_over_http1_as_bytes_and_as_text() {
    let (server, _) = serve().await;
    let echo = bytes_value(b"hello");
    let request = post("Echo", "application/grpc-web+proto").header("origin", PAGE);
    let response = send(&server, request.body(framed(&echo).into()).unwrap()).await;
    assert_eq!(response.status(), 200);
    let head = response.headers();
    assert_eq!(head["content-type"], "application/grpc-web+proto");
    assert_eq!(head["access-control-allow-origin"], PAGE);
    let exposed = head["access-control-expose-headers"].to_str().unwrap();
    assert!(exposed.contains("grpc-status"), "{exposed}");
    let (messages, trailers) = read(response.into_body());
    assert_eq!(
        (messages, &*trailers),
        (vec![Bytes::from(echo.clone())], "grpc-status:0\r\n")
    );

    // In text, whose parts are padded separately. A response stream consists of several parts too.
    let request = framed(&[8, 3, 16, 4]);
    let text = STANDARD.encode(&request[..4]) + &STANDARD.encode(&request[4..]);
    let request = post("Pour", "application/grpc-web-text");
    let response = send(&server, request.body(text.into()).unwrap()).await;
    assert_eq!(
        response.headers()["content-type"],
        "application/grpc-web-text+proto"
    );
    let text = response.into_body();
    let parts = text.chunks(4).map(|group| STANDARD.decode(group).unwrap());
    let bytes: Vec<u8> = parts.flatten().collect();
    let (messages, trailers) = read(bytes.into());
    assert_eq!(messages, vec![Bytes::from(bytes_value(&[7; 4])); 3]);
    assert_eq!(trailers, "grpc-status:0\r\n");
}

#[tokio::test]
async fn calls_over_http2_beside_plain_grpc() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    raw.still_works().await;
    let echo = bytes_value(b"hello");
    let request = Request::post("http://localhost/raw.v1.Target/Echo")
        .header("content-type", "application/grpc-web")
        .body(())
        .unwrap();
    let reply = raw.send(request, &[&framed(&echo)]).await;
    assert!(
        reply.trailers.is_empty(),
        "browsers cannot read HTTP trailers"
    );
    let (messages, trailers) = read(reply.body.freeze());
    assert_eq!(
        (messages, &*trailers),
        (vec![Bytes::from(echo)], "grpc-status:0\r\n")
    );
}

#[tokio::test]
async fn errors_are_in_the_headers_or_the_last_frame() {
    let (server, _) = serve().await;
    // An error without messages is in the headers.
    let request = post("Panic", "application/grpc-web").body(framed(b"").into());
    let response = send(&server, request.unwrap()).await;
    assert_eq!(response.headers()["grpc-status"], "2");
    assert!(response.into_body().is_empty());
    // An error after a message is in the last frame.
    let request = post("Stall", "application/grpc-web").header("grpc-timeout", "100m");
    let response = send(&server, request.body(framed(b"").into()).unwrap()).await;
    let (messages, trailers) = read(response.into_body());
    assert_eq!(messages.len(), 1);
    assert!(trailers.contains("grpc-status:4\r\n"), "{trailers}");
    // An invalid base64 text.
    let request = post("Echo", "application/grpc-web-text").body(Bytes::from("!!!!").into());
    let response = send(&server, request.unwrap()).await;
    assert_eq!(response.headers()["grpc-status"], "13");
    let message = &response.headers()["grpc-message"];
    assert!(message.to_str().unwrap().contains("not base64"));
}

#[tokio::test]
async fn only_allowed_origins_may_call() {
    let (server, subject) = serve().await;
    let preflight = |origin: &str| {
        Request::options("/raw.v1.Target/Echo")
            .header("host", "localhost")
            .header("origin", origin)
            .header("access-control-request-method", "POST")
            .header(
                "access-control-request-headers",
                "content-type,x-grpc-web,authorization",
            )
            .body(Full::default())
            .unwrap()
    };
    let response = send(&server, preflight(PAGE)).await;
    assert_eq!(response.status(), 204);
    let head = response.headers();
    assert_eq!(head["access-control-allow-origin"], PAGE);
    assert_eq!(head["access-control-allow-methods"], "POST");
    let names = &head["access-control-allow-headers"];
    assert_eq!(names, "content-type,x-grpc-web,authorization");

    for request in [
        preflight("https://evil.example.org"),
        post("Wait", "application/grpc-web")
            .header("origin", "https://evil.example.org")
            .body(framed(b"").into())
            .unwrap(),
    ] {
        let response = send(&server, request).await;
        assert_eq!(response.status(), 403);
        assert!(
            !response
                .headers()
                .contains_key("access-control-allow-origin")
        );
    }
    assert_eq!(subject.begun(), 0);
}

/// Browsers show a page the response to a call with cookies only if the server allows credentials.
#[tokio::test]
async fn pages_of_listed_origins_may_send_cookies() {
    for (origins, credentials) in [
        (Origins::only([PAGE]), Some("true")),
        (Origins::any(), None),
    ] {
        let server = GrpcServer::new(Router::new().add(SessionServer::new(Sessions)));
        let server = server.web(origins).bind("127.0.0.1:0").await.unwrap();
        let check = |head: &http::HeaderMap| {
            assert_eq!(head["access-control-allow-origin"], PAGE);
            let allowed = head.get("access-control-allow-credentials");
            let allowed = allowed.map(|value| value.to_str().unwrap());
            assert_eq!(allowed, credentials);
            assert_eq!(head["vary"], "Origin");
        };
        let preflight = Request::options("/web.v1.Session/Cookies")
            .header("host", "localhost")
            .header("origin", PAGE)
            .header("access-control-request-method", "POST");
        let response = send(&server, preflight.body(Full::default()).unwrap()).await;
        assert_eq!(response.status(), 204);
        check(response.headers());

        let call = Request::post("http://localhost/web.v1.Session/Cookies")
            .header("host", "localhost")
            .header("content-type", "application/grpc-web")
            .header("origin", PAGE);
        let one = call.header("cookie", "a=1; b=2");
        let response = send(&server, one.body(framed(b"").into()).unwrap()).await;
        check(response.headers());
        assert_eq!(
            response.headers()["set-cookie"],
            "seen=1; SameSite=None; Secure"
        );
        let (messages, _) = read(response.into_body());
        assert_eq!(messages, [bytes_value(b"a=1; b=2")]);

        // Over HTTP/2 a browser may send each cookie in a header of its own.
        let call = Request::post("http://localhost/web.v1.Session/Cookies")
            .header("content-type", "application/grpc-web")
            .header("origin", PAGE)
            .header("cookie", "a=1")
            .header("cookie", "b=2");
        let raw = Raw::connect(&server).await;
        let reply = raw.send(call.body(()).unwrap(), &[&framed(b"")]).await;
        check(&reply.head);
        let (messages, _) = read(reply.body.freeze());
        assert_eq!(messages, [bytes_value(b"a=1; b=2")]);
    }
}

#[tokio::test]
async fn every_response_varies_by_origin() {
    let (server, _) = serve().await;
    let call = || post("Echo", "application/grpc-web");
    for (request, status) in [
        (call(), 200),
        (call().header("origin", "https://evil.example.org"), 403),
        (call().method("PUT"), 405),
    ] {
        let response = send(&server, request.body(framed(b"").into()).unwrap()).await;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["vary"], "Origin");
        let names = response.headers().keys().map(|name| name.as_str());
        assert!(
            !names
                .into_iter()
                .any(|name| name.starts_with("access-control"))
        );
    }
}

#[tokio::test]
async fn unsupported_requests_over_http1_get_an_http_status() {
    let (server, _) = serve().await;
    for (request, status) in [
        (
            post("Echo", "application/grpc").body(framed(b"").into()),
            505,
        ),
        (
            post("Echo", "application/grpc+proto").body(framed(b"").into()),
            505,
        ),
        (post("Echo", "application/json").body(Full::default()), 415),
        (
            Request::get("/")
                .header("host", "localhost")
                .body(Full::default()),
            415,
        ),
    ] {
        assert_eq!(send(&server, request.unwrap()).await.status(), status);
    }
    // A server without gRPC-Web does not accept HTTP/1.1.
    let (plain, _) = crate::transport::grpc::support::target::serve().await;
    let stream = TcpStream::connect(plain.local_addr().unwrap())
        .await
        .unwrap();
    let (mut send, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    let request = post("Echo", "application/grpc-web").body(Full::<Bytes>::from(framed(b"")));
    assert!(soon(send.send_request(request.unwrap())).await.is_err());
}

#[tokio::test]
async fn closing_a_page_drops_its_handler() {
    let (server, subject) = serve().await;
    let request = post("Stall", "application/grpc-web")
        .body(Full::<Bytes>::from(framed(b"")))
        .unwrap();
    let stream = TcpStream::connect(server.local_addr().unwrap())
        .await
        .unwrap();
    let (mut send, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .unwrap();
    let connection = tokio::spawn(connection);
    let response = soon(send.send_request(request)).await.unwrap();
    connection.abort();
    drop(response);
    soon(subject.ended(1)).await;
}

#[tokio::test]
async fn an_unread_response_ends_at_the_deadline() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let (server, subject) = serve().await;
    let mut stream = TcpStream::connect(server.local_addr().unwrap())
        .await
        .unwrap();
    // An endless stream of messages of 64 KiB, which the client does not read.
    let body = framed(&[0x10, 0x80, 0x80, 4]);
    let head = format!(
        "POST /raw.v1.Target/Pour HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/grpc-web\r\n\
         grpc-timeout: 200m\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&body).await.unwrap();
    soon(subject.on_start.notified()).await;
    soon(subject.ended(1)).await;
    // The server closes the connection, because it cannot send the end of the response.
    soon(async {
        while server.connections() > 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let mut read = Vec::new();
    let _ = soon(stream.read_to_end(&mut read)).await;
    assert!(!read.ends_with(b"0\r\n\r\n"), "the response is incomplete");
}

#[tokio::test]
async fn a_stream_cancelled_by_a_shutdown_ends_with_a_status() {
    let (server, subject) = serve().await;
    let address = server.local_addr().unwrap();
    let request = post("Stall", "application/grpc-web").body(Full::<Bytes>::from(framed(b"")));
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut send, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    let response = soon(send.send_request(request.unwrap())).await.unwrap();
    soon(subject.on_start.notified()).await;
    soon(server.shutdown(std::time::Duration::from_millis(50))).await;
    let body = soon(response.into_body().collect()).await.unwrap();
    let (messages, trailers) = read(body.to_bytes());
    assert_eq!(messages.len(), 1);
    assert!(trailers.contains("grpc-status:14\r\n"), "{trailers}");
}

#[tokio::test]
async fn http1_has_the_usual_limit_for_entries_of_metadata() {
    let (server, _) = serve().await;
    for (entries, refusal) in [(128, None), (129, Some("8"))] {
        // `x-grpc-web` is the first entry.
        let request = (1..entries).fold(post("Echo", "application/grpc-web"), |it, n| {
            it.header(format!("k{n}"), "v")
        });
        let response = send(&server, request.body(framed(b"").into()).unwrap()).await;
        assert_eq!(response.status(), 200);
        let status = response.headers().get("grpc-status");
        assert_eq!(status.map(|it| it.to_str().unwrap()), refusal);
    }
}
