//! The Connect protocol over HTTP/1.1, with the kinds of cases that its conformance suite has for servers. `tests/system/foreign` adds real clients.

use std::{io::Read as _, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{
    Code, Context, Memory, Result, Router, Status, Streaming,
    call::{Encoding, Request},
    iroh_service,
    middleware::{Authorize, Caller, Next, from_fn},
    transport::grpc::{GrpcHandle, GrpcServer},
};
use bytes::{Buf as _, Bytes};
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::transport::grpc::support::{
    raw::bytes_value,
    target::{Handlers, TargetServer},
};

#[iroh_service(package = "raw.v1")]
trait Faulty {
    #[rpc(no_side_effects)]
    async fn look(&self, text: String) -> Result<String> {
        Ok(text)
    }

    #[rpc(idempotent)]
    async fn reset(&self) -> Result<()> {
        Ok(())
    }

    async fn fail(&self, code: u32) -> Result<()> {
        Err(failure(code))
    }

    async fn fail_late(&self, cx: &Context, code: u32) -> Result<Streaming<u32>> {
        cx.set_header("x-head", "h")?;
        Ok(Streaming::new(futures_util::stream::iter([
            Ok(1),
            Err(failure(code)),
        ])))
    }
}

impl Faulty for Handlers {}

fn failure(code: u32) -> Status {
    let mut status = Status::new(Code::from_number(code), "größer 🐻");
    for value in ["a", "b"] {
        status.metadata_mut().append("x-twice", value).unwrap();
    }
    status
}

fn router() -> Router {
    Router::new()
        .add(TargetServer::new(Handlers::default()))
        .add(FaultyServer::new(Handlers::default()))
}

async fn serve(router: Router) -> GrpcHandle {
    GrpcServer::new(router.compress(Encoding::Gzip))
        .connect_protocol()
        .bind("127.0.0.1:0")
        .await
        .unwrap()
}

#[derive(Debug)]
struct Reply(http::response::Parts, Bytes);

/// Sends a request. `head` has the method, the path below `/raw.v1.`, the subtype of the content, and headers as `name:value`.
fn send(server: &GrpcHandle, head: &str, body: &[u8]) -> impl Future<Output = Reply> + use<> {
    let words: Vec<_> = head.split(' ').collect();
    let mut request = http::Request::builder()
        .method(words[0])
        .uri(format!("/raw.v1.{}", words[1]))
        .header("content-type", format!("application/{}", words[2]));
    for (name, value) in words[3..]
        .iter()
        .map(|header| header.split_once(':').unwrap())
    {
        request = request.header(name, value);
    }
    let (request, address) = (
        request
            .body(Full::new(Bytes::copy_from_slice(body)))
            .unwrap(),
        server.local_addr().unwrap(),
    );
    soon(async move {
        let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await.unwrap().into_parts();
        Reply(head, body.collect().await.unwrap().to_bytes())
    })
}

impl Reply {
    fn json(&self) -> (u16, Value) {
        assert_eq!(self.0.headers["content-type"], "application/json");
        (
            self.0.status.as_u16(),
            serde_json::from_slice(&self.1).unwrap(),
        )
    }

    /// Returns the messages, followed by the end of the stream.
    fn frames(&self) -> Vec<Value> {
        assert_eq!(self.0.status, 200);
        assert_eq!(self.0.headers["content-type"], "application/connect+json");
        let (mut rest, mut frames) = (self.1.clone(), Vec::new());
        while !rest.is_empty() {
            let (flags, len) = (rest.get_u8(), rest.get_u32());
            frames.push(serde_json::from_slice(&rest.split_to(len as usize)).unwrap());
            assert_eq!(flags, if rest.is_empty() { 2 } else { 0 });
        }
        frames
    }
}

fn frame(flags: u8, json: &str) -> Vec<u8> {
    [
        &[flags][..],
        &(json.len() as u32).to_be_bytes(),
        json.as_bytes(),
    ]
    .concat()
}

#[tokio::test]
async fn calls_succeed_with_both_codecs() {
    let server = serve(router()).await;
    let reply = send(
        &server,
        "POST Target/Echo JSON;charset=UTF-8",
        br#"{"data": "AP8="}"#,
    )
    .await;
    assert_eq!(reply.json(), (200, json!({ "value": "AP8=" })));
    for message in [Vec::new(), bytes_value(&[7; 1024]).to_vec()] {
        let Reply(head, body) = send(
            &server,
            "POST Target/Small proto connect-timeout-ms:9999999999",
            &message,
        )
        .await;
        assert_eq!((head.status.as_u16(), &body[..]), (200, &message[..]));
    }
    // An empty body is never decompressed.
    assert_eq!(
        send(&server, "POST Target/Echo proto content-encoding:gzip", b"")
            .await
            .0
            .status,
        200
    );
    for count in [0, 3] {
        let reply = send(
            &server,
            "POST Target/Drip connect+json",
            &frame(0, &json!({ "count": count }).to_string()),
        )
        .await;
        assert_eq!(reply.frames(), vec![json!({}); count + 1]);
    }
    let reply = send(
        &server,
        "POST Target/Sum connect+json",
        &frame(0, r#"{"value": 2}"#).repeat(3),
    )
    .await;
    assert_eq!(reply.frames(), [json!({ "value": "6" }), json!({})]);

    let (message, mut decoded) = (bytes_value(&[7; 5000]), Vec::new());
    let Reply(head, body) = send(
        &server,
        "POST Target/Echo proto accept-encoding:br,gzip",
        &message,
    )
    .await;
    assert_eq!(head.headers["content-encoding"], "gzip");
    flate2::read::GzDecoder::new(&body[..])
        .read_to_end(&mut decoded)
        .unwrap();
    assert_eq!(decoded, message);
}

#[tokio::test]
async fn an_unknown_field_is_refused_unless_the_server_ignores_it() {
    let json = r#"{"value": 2, "newer": 1}"#;
    let (head, stream) = ("POST Target/Sum connect+json", frame(0, json));
    let strict = serve(router()).await;
    let frames = send(&strict, head, &stream).await.frames();
    assert_eq!(frames[0]["error"]["code"], "invalid_argument");

    let lenient = GrpcServer::new(router()).ignore_unknown_json(true);
    let lenient = lenient
        .connect_protocol()
        .bind("127.0.0.1:0")
        .await
        .unwrap();
    let frames = send(&lenient, head, &stream).await.frames();
    assert_eq!(frames[0], json!({ "value": "2" }));
}

#[tokio::test]
async fn every_code_has_its_name_and_its_http_status() {
    let server = serve(router()).await;
    let codes = "canceled:499 unknown:500 invalid_argument:400 deadline_exceeded:504 not_found:404 already_exists:409 permission_denied:403 \
                 resource_exhausted:429 failed_precondition:400 aborted:409 out_of_range:400 unimplemented:501 internal:500 unavailable:503 \
                 data_loss:500 unauthenticated:401";
    for (number, (name, http)) in (1..).zip(codes.split(' ').map(|it| it.split_once(':').unwrap()))
    {
        let (request, error) = (
            json!({ "code": number }).to_string(),
            json!({ "code": name, "message": "größer 🐻" }),
        );
        let reply = send(&server, "POST Faulty/Fail json", request.as_bytes()).await;
        assert_eq!(reply.json(), (http.parse().unwrap(), error.clone()));
        assert_eq!(
            reply
                .0
                .headers
                .get_all("trailer-x-twice")
                .iter()
                .collect::<Vec<_>>(),
            ["a", "b"]
        );
        let reply = send(
            &server,
            "POST Faulty/FailLate connect+json",
            &frame(0, &request),
        )
        .await;
        assert_eq!(
            reply.frames(),
            [
                json!({ "value": 1 }),
                json!({ "error": error, "metadata": { "x-twice": ["a", "b"] } })
            ]
        );
        assert_eq!(reply.0.headers["x-head"], "h");
    }
}

#[tokio::test]
async fn unexpected_unary_requests_have_the_errors_of_the_specification() {
    let server = serve(router()).await;
    let (large, deep) = (
        json!({ "data": "A".repeat(1600) }).to_string(),
        r#"{"branches":["#.repeat(10_000),
    );
    #[rustfmt::skip]
    let cases = [
        ("PUT Target/Echo json", "{}", 405, "unknown", "POST"),
        ("GET Target/Echo?encoding=json&message=%7B%7D json", "", 405, "unknown", "POST"),
        ("GET Target/Nothing json", "", 404, "unimplemented", "no method"),
        ("POST Nothing/Echo x-www-form-urlencoded", "{}", 404, "unimplemented", "no method"),
        ("POST Target/Echo json", r#"{"data": "#, 400, "invalid_argument", "JSON"),
        ("POST Target/Nothing json", "{}", 404, "unimplemented", "no method"),
        ("POST Nothing/Echo connect+proto", "", 404, "unimplemented", "no service"),
        ("POST Target/Echo x-www-form-urlencoded", "{}", 415, "unknown", "application/json"),
        ("POST Target/Echo json;charset=latin1", "{}", 415, "unknown", "application/json"),
        ("POST Target/Echo connect+json", "", 415, "unknown", "application/json"),
        ("POST Target/Drip json", "{}", 415, "unknown", "application/connect+json"),
        ("POST Target/Echo json origin:https://other.example", "{}", 403, "permission_denied", "origin"),
        ("POST Target/Echo json connect-protocol-version:2", "{}", 400, "invalid_argument", "must be 1"),
        ("POST Target/Echo json connect-timeout-ms:12345678901", "{}", 400, "invalid_argument", "ten digits"),
        ("POST Target/Echo json connect-timeout-ms:1s", "{}", 400, "invalid_argument", "ten digits"),
        ("POST Target/Echo json connect-timeout-ms:0", "{}", 504, "deadline_exceeded", ""),
        ("POST Target/Wait json connect-timeout-ms:50", "{}", 504, "deadline_exceeded", ""),
        ("POST Target/Echo json content-encoding:br", "{}", 501, "unimplemented", "identity,zstd,gzip"),
        ("POST Target/Echo json", "", 400, "invalid_argument", "not valid JSON"),
        ("POST Target/Tree json", r#"{"branches": [{}, {"leaf": -1}]}"#, 400, "invalid_argument", "`branches[1].leaf`"),
        ("POST Target/Tree json", r#"{"branches": [{"laef": 1}]}"#, 400, "invalid_argument", "the nearest is 'leaf'"),
        ("POST Target/Tree json", &deep, 429, "resource_exhausted", "MAX_DEPTH"),
        ("POST Target/Small json", &large, 429, "resource_exhausted", "1024 bytes"),
        ("POST Target/Small proto", &large, 429, "resource_exhausted", "1024 bytes"),
        ("POST Target/Panic json", "{}", 500, "unknown", "panicked"),
    ];
    for (head, body, http, code, part) in cases {
        let (status, error) = send(&server, head, body.as_bytes()).await.json();
        assert!(
            status == http
                && error["code"] == code
                && error["message"].as_str().unwrap().contains(part),
            "{head}: {status} {error}"
        );
    }
}

#[tokio::test]
async fn unexpected_streams_end_with_an_error() {
    let server = serve(router()).await;
    let one = frame(0, "{}");
    for (head, body, code) in [
        ("Drip connect+json", vec![], "unimplemented"),
        ("Drip connect+json", one.repeat(2), "unimplemented"),
        (
            "Drip connect+json connect-content-encoding:br",
            one.clone(),
            "unimplemented",
        ),
        ("Drip connect+json", frame(1, "{}"), "internal"),
        ("Drip connect+json", frame(2, "{}"), "internal"),
        ("Sum connect+json", one[..6].to_vec(), "invalid_argument"),
        (
            "Sum connect+json",
            [one.clone(), frame(0, "[]")].concat(),
            "invalid_argument",
        ),
        (
            "Sum connect+json",
            [&one[..], &[0, 255, 0, 0, 0]].concat(),
            "resource_exhausted",
        ),
        (
            "Stall connect+json connect-timeout-ms:200",
            one.clone(),
            "deadline_exceeded",
        ),
    ] {
        let end = send(&server, &format!("POST Target/{head}"), &body)
            .await
            .frames()
            .pop()
            .unwrap();
        assert_eq!(end["error"]["code"], code, "{head}: {end}");
    }
}

#[tokio::test]
async fn refused_callers_learn_nothing_about_the_schema() {
    let server = serve(router().layer(Authorize::new(|_: &Caller<'_>| {
        Err(Status::permission_denied("no"))
    })))
    .await;
    for method in ["Tree", "Drip", "Nothing"] {
        let reply = send(&server, &format!("GET Target/{method} json"), b"").await;
        assert_eq!(reply.0.status, 405, "{method}");
        let reply = send(&server, &format!("POST Target/{method} json"), b"[]").await;
        assert_eq!(
            reply.json(),
            (403, json!({ "code": "permission_denied", "message": "no" })),
            "{method}"
        );
    }
}

#[tokio::test]
async fn a_shutdown_ends_calls_with_unavailable() {
    let handlers = Handlers::default();
    let server = serve(TargetServer::new(handlers.clone()).into()).await;
    let unary = tokio::spawn(send(&server, "POST Target/Wait json", b"{}"));
    handlers.0.on_start.notified().await;
    let stream = tokio::spawn(send(
        &server,
        "POST Target/Stall connect+json",
        &frame(0, "{}"),
    ));
    handlers.0.on_start.notified().await;
    server.shutdown(Duration::from_millis(50)).await;
    assert_eq!(unary.await.unwrap().json().0, 503);
    assert_eq!(
        stream.await.unwrap().frames()[1]["error"]["code"],
        "unavailable"
    );
}

#[tokio::test]
async fn only_methods_without_side_effects_answer_get() {
    let server = serve(router()).await;
    for (query, status, part) in [
        (
            "Look?connect=v1&encoding=json&message=%7B%22text%22:%22a+%26%22%7D",
            200,
            "a &",
        ),
        (
            "Look?encoding=proto&base64=1&message=CgQ_Pz8_&other",
            200,
            "????",
        ),
        (
            "Look?encoding=proto&base64=1&message=CgJoaQ%3D%3D",
            200,
            "hi",
        ),
        ("Look?encoding=json&message=%7B", 400, "invalid_argument"),
        ("Look?encoding=json", 400, "message"),
        ("Look?encoding=proto&message=&connect=v2", 400, "connect=v1"),
        ("Look?encoding=proto&message=&compression=br", 501, "gzip"),
        ("Look?encoding=xml&message=", 415, "encoding"),
        ("Reset?encoding=proto&message=", 405, "side effects"),
        ("Other?encoding=proto&message=", 404, "unimplemented"),
    ] {
        let Reply(head, body) = send(&server, &format!("GET Faulty/{query} none"), b"").await;
        assert!(
            head.status == status && String::from_utf8_lossy(&body).contains(part),
            "{query}: {head:?} {body:?}"
        );
    }
}

#[tokio::test]
async fn grpc_web_carries_json() {
    let server = serve(router()).await;
    for (method, request, response, code) in [
        ("Look", r#"{"text":"a"}"#, Some(r#"{"value":"a"}"#), 0),
        ("FailLate", r#"{"code":5}"#, Some(r#"{"value":1}"#), 5),
        ("Look", "{", None, 3),
        ("Other", "{}", None, 12),
    ] {
        let Reply(head, body) = send(
            &server,
            &format!("POST Faulty/{method} grpc-web+json"),
            &frame(0, request),
        )
        .await;
        assert_eq!(head.headers["content-type"], "application/grpc-web+json");
        let trailers = body
            .strip_prefix(&response.map(|it| frame(0, it)).unwrap_or_default()[..])
            .unwrap();
        assert!(
            trailers[0] == 0x80
                && trailers[5..].starts_with(format!("grpc-status:{code}\r\n").as_bytes()),
            "{body:?}"
        );
    }
}

#[tokio::test]
async fn foreign_errors_and_the_metadata_of_backends_stay_on_the_server() {
    let backend = FaultyClient::new(Memory::new(router()));
    let passing_on = from_fn(move |request: Request, _: Next| {
        let backend = backend.clone();
        async move {
            if request.metadata.get("x-ask").is_some() {
                backend.fail(5).await?;
            }
            Err(std::io::Error::other("hunter2").into())
        }
    });
    let server = serve(router().layer(passing_on)).await;
    for (head, body) in [
        ("POST Faulty/Fail json", b"{}".to_vec()),
        ("POST Faulty/FailLate connect+json", frame(0, "{}")),
        ("POST Faulty/Fail grpc-web+json", frame(0, "{}")),
    ] {
        let reply = format!("{:?}", send(&server, head, &body).await);
        assert!(
            reply.contains("logged") && !reply.contains("hunter2"),
            "{reply}"
        );
        let reply = format!(
            "{:?}",
            send(&server, &format!("{head} x-ask:1"), &body).await
        );
        assert!(
            !reply.contains("logged") && !reply.contains("x-twice"),
            "{reply}"
        );
    }
}
