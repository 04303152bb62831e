//! Responses that the gRPC documents specify, including details that many servers do differently.

use blixard_harness::net::soon;
use bytes::{BufMut, BytesMut};
use http::Request;

use crate::transport::grpc::support::{
    raw::{Raw, bytes_value, flagged, framed, read, request},
    target::serve,
};

const OK: u32 = 0;
const UNKNOWN: u32 = 2;
const DEADLINE_EXCEEDED: u32 = 4;
const RESOURCE_EXHAUSTED: u32 = 8;
const UNIMPLEMENTED: u32 = 12;
const INTERNAL: u32 = 13;

const LIMIT: usize = 10 * 1024 * 1024;

#[tokio::test]
async fn a_message_over_the_limit_is_resource_exhausted() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    // The server refuses the message as soon as it has read the prefix.
    let mut prefix = BytesMut::new();
    prefix.put_u8(0);
    prefix.put_u32(2 * LIMIT as u32);
    let reply = raw
        .send(request("Echo").body(()).unwrap(), &[&prefix])
        .await;
    reply.check(RESOURCE_EXHAUSTED, "20971520 bytes");
    let reply = raw.call("Small", &[&bytes_value(&[7; 2000])]).await;
    reply.check(RESOURCE_EXHAUSTED, "2003 bytes");
    raw.still_works().await;
}

#[tokio::test]
async fn a_panic_is_unknown_and_ends_no_other_call() {
    let (server, subject) = serve().await;
    let raw = Raw::connect(&server).await;
    let sibling = tokio::spawn({
        let raw = raw.clone();
        async move { raw.call("Wait", &[b""]).await }
    });
    soon(subject.on_start.notified()).await;
    for _ in 0..3 {
        let reply = raw.call("Panic", &[b""]).await;
        reply.check(UNKNOWN, "panicked");
        assert!(!reply.message().contains("as asked"), "{reply:?}");
    }
    subject.release.send_replace(true);
    sibling.await.unwrap().check(OK, "");
}

#[tokio::test]
async fn an_invalid_timeout_is_internal_and_an_expired_one_is_deadline_exceeded() {
    let (server, subject) = serve().await;
    let raw = Raw::connect(&server).await;
    let with_timeout = |timeout: &str| {
        let request = request("Wait").header("grpc-timeout", timeout);
        request.body(()).unwrap()
    };
    for timeout in [
        "",
        "1",
        "S",
        "1s",
        "-1S",
        "+1S",
        "1.5S",
        "123456789S",
        "1 S",
        "1SS",
        "x",
    ] {
        let reply = raw.send(with_timeout(timeout), &[&framed(b"")]).await;
        reply.check(INTERNAL, "grpc-timeout");
    }
    for timeout in ["0n", "0u", "0m", "0S", "0M", "0H", "00000000S"] {
        let reply = raw.send(with_timeout(timeout), &[&framed(b"")]).await;
        reply.check(DEADLINE_EXCEEDED, "deadline");
    }
    assert_eq!(subject.begun(), 0);
    for timeout in ["1n", "20m", "00000020m"] {
        let reply = raw.send(with_timeout(timeout), &[&framed(b"")]).await;
        reply.check(DEADLINE_EXCEEDED, "deadline");
    }
    subject.release.send_replace(true);
    for timeout in ["99999999H", "1M"] {
        let reply = raw.send(with_timeout(timeout), &[&framed(b"")]).await;
        reply.check(OK, "");
    }
}

#[tokio::test]
async fn requests_without_grpc_get_an_http_status() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    let post = || Request::post("http://localhost/raw.v1.Target/Echo");
    let typed = |value: &str| post().header("content-type", value).body(()).unwrap();
    let echo = framed(&bytes_value(b"a"));
    for request in [
        post().body(()).unwrap(),
        typed(""),
        typed("text/plain"),
        typed("application/json"),
        typed("application/grpcx"),
        typed("application/grpc-web+proto"),
        typed("Application/GRPC"),
    ] {
        let reply = raw.send(request, &[&echo]).await;
        assert_eq!((reply.http, reply.code()), (415, None), "{reply:?}");
        assert_eq!(reply.head["accept"], "application/grpc");
    }
    for value in [
        "application/grpc",
        "application/grpc+proto",
        "application/grpc;charset=utf-8",
        "application/grpc+proto;a=b",
    ] {
        raw.send(typed(value), &[&echo]).await.check(OK, "");
    }
    let reply = raw.send(typed("application/grpc+json"), &[&echo]).await;
    reply.check(UNIMPLEMENTED, "json");
    let get = Request::get("http://localhost/raw.v1.Target/Echo")
        .header("content-type", "application/grpc")
        .body(())
        .unwrap();
    let reply = raw.send(get, &[]).await;
    assert_eq!((reply.http, reply.code()), (405, None));
    assert_eq!(reply.head["allow"], "POST");
}

#[tokio::test]
async fn a_unary_request_without_exactly_one_message_is_unimplemented() {
    let (server, subject) = serve().await;
    let raw = Raw::connect(&server).await;
    let message = bytes_value(b"a");
    for method in ["Echo", "Wait", "Stall"] {
        let message: &[u8] = if method == "Echo" { &message } else { b"" };
        for messages in [&[message, message][..], &[message; 3], &[]] {
            raw.call(method, messages)
                .await
                .check(UNIMPLEMENTED, "exactly one");
        }
        // A request without a body.
        let reply = raw.send(request(method).body(()).unwrap(), &[]).await;
        reply.check(UNIMPLEMENTED, "exactly one");
        // The second message arrives later, in a chunk of its own.
        let reply = raw
            .send(
                request(method).body(()).unwrap(),
                &[&framed(message), b"", &framed(message)],
            )
            .await;
        reply.check(UNIMPLEMENTED, "exactly one");
    }
    assert_eq!(subject.begun(), 0);
}

#[tokio::test]
async fn unknown_methods_are_unimplemented() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    for (path, says) in [
        ("/raw.v1.Target/Nothing", "no method"),
        ("/raw.v1.Target/echo", "no method"),
        ("/raw.v1.Target/Echo/", "no method"),
        ("/raw.v1.Target/", "no method"),
        ("/raw.v1.Target/Echo?", "no method \"Echo?\""),
        ("/raw.v1.Target/Echo?a=b", "no method \"Echo?a=b\""),
        ("/raw.v1.Target?/Echo", "raw.v1.Target?"),
        ("/raw.v1.Nobody/Echo", "raw.v1.Nobody"),
        ("/raw.v1.Target", "path"),
        ("/", "path"),
    ] {
        let request = Request::post(format!("http://localhost{path}"))
            .header("content-type", "application/grpc")
            .body(())
            .unwrap();
        let reply = raw.send(request, &[&framed(&[0xff; 100])]).await;
        reply.check(UNIMPLEMENTED, says);
        assert_eq!(reply.head["blixard-not-accepted"], "1");
    }
}

#[tokio::test]
async fn invalid_messages_are_internal() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    for message in [&[0xff; 9][..], &[0x0a, 5, 1], &[0x08, 1], &[0x0b]] {
        raw.call("Echo", &[message]).await.check(INTERNAL, "Echo");
    }
    let send = |chunks: &'static [&'static [u8]]| {
        let raw = raw.clone();
        async move { raw.send(request("Echo").body(()).unwrap(), chunks).await }
    };
    // An invalid flag. The server does not wait for further bytes.
    send(&[&[2]]).await.check(INTERNAL, "flag 2");
    send(&[&[255, 0, 0, 0, 0]])
        .await
        .check(INTERNAL, "flag 255");
    // A compressed message without the header `grpc-encoding`.
    send(&[&[1, 0, 0, 0, 0]])
        .await
        .check(INTERNAL, "compressed");
    // The request ends in the middle of a message or of its prefix.
    send(&[&[0, 0, 0, 0, 5, 1, 2]])
        .await
        .check(INTERNAL, "middle of a message");
    send(&[&[0, 0, 0]])
        .await
        .check(INTERNAL, "middle of a message");
    raw.still_works().await;
}

#[tokio::test]
async fn an_unknown_encoding_is_unimplemented_and_the_response_lists_the_known_ones() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    let message = bytes_value(b"a");
    let encoded = |encoding: &str| {
        let request = request("Echo").header("grpc-encoding", encoding);
        request.body(()).unwrap()
    };
    for encoding in ["br", "snappy", "", "GZIP", "gzip,zstd"] {
        let reply = raw.send(encoded(encoding), &[&flagged(1, &message)]).await;
        reply.check(UNIMPLEMENTED, "encoding");
        assert_eq!(
            reply.head["grpc-accept-encoding"],
            "identity,zstd,gzip,deflate"
        );
    }
    raw.send(encoded("identity"), &[&framed(&message)])
        .await
        .check(OK, "");
    // A request with `grpc-encoding` may contain uncompressed messages.
    raw.send(encoded("gzip"), &[&framed(&message)])
        .await
        .check(OK, "");
    // A message that is marked as compressed but is not.
    for encoding in ["gzip", "zstd"] {
        let reply = raw.send(encoded(encoding), &[&flagged(1, &message)]).await;
        reply.check(INTERNAL, encoding);
    }
    raw.still_works().await;
}

#[tokio::test]
async fn responses_are_not_compressed_by_default() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    let asked = request("Echo").header("grpc-accept-encoding", "gzip,zstd");
    let message = bytes_value(&[7; 1000]);
    let reply = raw
        .send(asked.body(()).unwrap(), &[&framed(&message)])
        .await;
    reply.check(OK, "");
    assert_eq!(reply.body, framed(&message));
    assert!(!reply.head.contains_key("grpc-encoding"));
}

#[tokio::test]
async fn deadlines_apply_to_whole_streams() {
    let (server, subject) = serve().await;
    let raw = Raw::connect(&server).await;
    let with_timeout = |method: &str| {
        let request = request(method).header("grpc-timeout", "200m");
        request.body(()).unwrap()
    };
    // A response stream that waits, and a response stream that always has the next message ready.
    let reply = raw.send(with_timeout("Stall"), &[&framed(b"")]).await;
    reply.check(DEADLINE_EXCEEDED, "deadline");
    assert_eq!(reply.body.len(), 5, "the response has one empty item");
    let reply = raw.send(with_timeout("Pour"), &[&framed(&[0x10, 1])]).await;
    reply.check(DEADLINE_EXCEEDED, "deadline");
    assert!(!reply.body.is_empty());
    // A request stream without an end.
    let mut send = raw.0.clone();
    let (response, mut stream) = send.send_request(with_timeout("Sum"), false).unwrap();
    stream.send_data(framed(&[8, 1]), false).unwrap();
    soon(read(response))
        .await
        .check(DEADLINE_EXCEEDED, "deadline");
    // An incomplete request message.
    let (response, mut stream) = send.send_request(with_timeout("Echo"), false).unwrap();
    stream.send_data(framed(&[8, 1]).slice(..6), false).unwrap();
    soon(read(response))
        .await
        .check(DEADLINE_EXCEEDED, "deadline");
    soon(subject.ended(3)).await;
}

#[tokio::test]
async fn binary_metadata_is_base64_and_metadata_has_a_limit() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    let echo = framed(&bytes_value(b"a"));
    let with = |key: &str, value: String| request("Echo").header(key, value).body(()).unwrap();
    for value in ["A", "A===", "!!", "AA==AA=="] {
        let reply = raw.send(with("k-bin", value.to_owned()), &[&echo]).await;
        reply.check(INTERNAL, "k-bin");
    }
    for value in ["", "AA", "AA==", "AA,AQ=="] {
        raw.send(with("k-bin", value.to_owned()), &[&echo])
            .await
            .check(OK, "");
    }
    // 8 KiB, including an overhead of 32 bytes for each entry, and then one byte more.
    let fits = "x".repeat(8192 - 32 - 1);
    raw.send(with("k", fits.clone()), &[&echo])
        .await
        .check(OK, "");
    let reply = raw.send(with("k", fits + "x"), &[&echo]).await;
    reply.check(RESOURCE_EXHAUSTED, "8193 bytes");
    // More headers than the server reads: HTTP/2 refuses the request.
    let reply = raw.send(with("k", "x".repeat(17_000)), &[&echo]).await;
    assert_eq!((reply.http, reply.code()), (431, None), "{reply:?}");
    raw.still_works().await;
}
