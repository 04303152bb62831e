//! Compares the test vectors in `PROTOCOL.md` with the frames that this module writes and reads.

use std::{collections::BTreeMap, time::Duration};

use bytes::BytesMut;

use super::{
    FrameType, Header, Hello, MethodRef, RequestHead, RequestId, ResponseHead, StatusHead,
    limits::HEADER_BYTES, put_call, split_call,
};
use crate::message::{
    Code, Codec, Fingerprint, Metadata, Priority, Status,
    length_prefix::{put_length, take_message},
};

/// Page with the vectors. It is in the repository, but not in the published package.
const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../PROTOCOL.md");

const HELLO_ID: RequestId = RequestId(*b"hello\0\x80\0\x80\0\0\0\0\0\0\0");
const PING_ID: RequestId = RequestId(*b"ping\0\0\x80\0\x80\0\0\0\0\0\0\x01");
const CALL_ID: RequestId = RequestId([1, 2, 3, 4, 5, 6, 0x87, 8, 0x89, 10, 11, 12, 13, 14, 15, 16]);

const PATH: &str = "/demo.Greeter/Greet";
const TIMEOUT: Duration = Duration::from_secs(5);

/// `message GreetRequest { string name = 1; }` with the name `Ada`.
const REQUEST: &[u8] = b"\x0a\x03Ada";

/// `message GreetResponse { string text = 1; }` with the text `Hello, Ada!`.
const RESPONSE: &[u8] = b"\x0a\x0bHello, Ada!";

#[test]
fn the_vectors_in_the_specification_are_what_the_code_writes() {
    let Ok(page) = std::fs::read_to_string(PAGE) else {
        // The published package does not contain the page.
        return;
    };
    let mut expected = vectors();
    for (name, bytes) in read_vectors(&page) {
        let written = expected
            .remove(name)
            .unwrap_or_else(|| panic!("no frame is known for the vector `{name}`"));
        assert_eq!(hex(&bytes), hex(&written), "vector `{name}`");
    }
    let missing: Vec<_> = expected
        .iter()
        .map(|(name, bytes)| format!("{name}: {}", hex(bytes)))
        .collect();
    assert!(missing.is_empty(), "PROTOCOL.md lacks {missing:#?}");
}

#[test]
fn the_vectors_are_read_as_they_were_written() {
    let vectors = vectors();
    let read = |name: &str| {
        let (header, payload) = vectors[name].split_first_chunk::<HEADER_BYTES>().unwrap();
        let header = Header::decode(header).unwrap();
        assert_eq!(header.payload_bytes, payload.len(), "{name}");
        (header, payload)
    };
    assert_eq!(Hello::decode(read("client-hello").1), Ok(client_hello()));
    assert_eq!(Hello::decode(read("server-hello").1), Ok(server_hello()));

    let (header, payload) = read("request");
    assert_eq!((header.kind, header.id), (FrameType::Request, CALL_ID));
    let (head, message) = split_call(payload).unwrap();
    let head = RequestHead::decode(head).unwrap();
    assert_eq!(
        (head.method, head.timeout),
        (MethodRef::Path(PATH), Some(TIMEOUT))
    );
    assert_eq!(head.priority, Priority::Normal);
    assert_eq!(message, REQUEST);

    let (_, message) = split_call(read("response").1).unwrap();
    assert_eq!(message, RESPONSE);

    let status = StatusHead::decode(read("error").1).unwrap();
    assert_eq!(
        (status.code(), status.message()),
        (Code::NotFound, "no such user")
    );

    let mut payload = read("stream-data").1;
    assert_eq!(take_message(&mut payload), Ok(Some(REQUEST)));
    assert_eq!(take_message(&mut payload), Ok(Some(RESPONSE)));
    assert_eq!(take_message(&mut payload), Ok(None));

    let trailers = ResponseHead::decode(read("stream-end").1).unwrap().trailers;
    assert_eq!(trailers.get("rows"), Some("2"));
}

/// Returns the frames of all vectors by name.
fn vectors() -> BTreeMap<&'static str, Vec<u8>> {
    let protobuf = Some(Codec::Protobuf);
    BTreeMap::from([
        (
            "client-hello",
            frame(FrameType::Ping, None, HELLO_ID, |out| {
                client_hello().encode(out);
            }),
        ),
        (
            "server-hello",
            frame(FrameType::Pong, None, HELLO_ID, |out| {
                server_hello().encode(out);
            }),
        ),
        (
            "request",
            frame(FrameType::Request, protobuf, CALL_ID, |out| {
                let head = |out: &mut BytesMut| {
                    let (path, metadata) = (MethodRef::Path(PATH), Metadata::new());
                    RequestHead::encode(path, Some(TIMEOUT), Priority::Normal, &metadata, out);
                };
                put_call(out, head, REQUEST);
            }),
        ),
        (
            "response",
            frame(FrameType::Response, protobuf, CALL_ID, |out| {
                let head = |out: &mut BytesMut| {
                    ResponseHead::encode(&Metadata::new(), &Metadata::new(), out);
                };
                put_call(out, head, RESPONSE);
            }),
        ),
        (
            "error",
            frame(FrameType::Error, None, CALL_ID, |out| {
                StatusHead::encode(&Status::not_found("no such user"), out);
            }),
        ),
        ("cancel", frame(FrameType::Error, None, CALL_ID, |_| {})),
        (
            "stream-data",
            frame(FrameType::StreamData, protobuf, CALL_ID, |out| {
                for message in [REQUEST, RESPONSE] {
                    put_length(message.len(), out);
                    out.extend_from_slice(message);
                }
            }),
        ),
        (
            "stream-end",
            frame(FrameType::StreamEnd, None, CALL_ID, |out| {
                let mut trailers = Metadata::new();
                trailers.append("rows", "2").unwrap();
                ResponseHead::encode(&Metadata::new(), &trailers, out);
            }),
        ),
        ("ping", frame(FrameType::Ping, None, PING_ID, |_| {})),
        ("pong", frame(FrameType::Pong, None, PING_ID, |_| {})),
    ])
}

fn client_hello() -> Hello {
    Hello {
        version: 1,
        priority: Priority::High,
        ..Hello::default()
    }
}

fn server_hello() -> Hello {
    let fingerprint = Fingerprint([
        0xa0, 0xa1, 0xa2, 0xa3, 0xa4, 0xa5, 0x56, 0xa7, 0xa8, 0xa9, 0xaa, 0xab, 0xac, 0xad, 0xae,
        0xaf,
    ]);
    Hello {
        version: 1,
        max_calls: 1024,
        services: vec![("demo.Greeter".to_owned(), fingerprint)],
        ..Hello::default()
    }
}

fn frame(
    kind: FrameType,
    codec: Option<Codec>,
    id: RequestId,
    fill: impl FnOnce(&mut BytesMut),
) -> Vec<u8> {
    let mut payload = BytesMut::new();
    fill(&mut payload);
    let header = Header {
        kind,
        codec,
        oneway: false,
        payload_bytes: payload.len(),
        id,
    };
    [&header.encode(), &payload[..]].concat()
}

/// Returns the vectors in the blocks of the page that begin with "```hex".
///
/// A line `name:` begins a vector. The lines after it contain the bytes, and comments after `#`.
fn read_vectors(page: &str) -> Vec<(&str, Vec<u8>)> {
    let mut vectors: Vec<(&str, Vec<u8>)> = Vec::new();
    let blocks = page.split("```hex\n").skip(1);
    let lines = blocks.flat_map(|block| block.split("```").next().unwrap_or_default().lines());
    for line in lines {
        let digits = line.split('#').next().unwrap_or_default().trim();
        if let Some(name) = digits.strip_suffix(':') {
            vectors.push((name, Vec::new()));
            continue;
        }
        let (name, bytes) = vectors.last_mut().expect("a block begins with a name");
        bytes.extend(digits.split_whitespace().map(|byte| {
            u8::from_str_radix(byte, 16)
                .unwrap_or_else(|error| panic!("vector `{name}`: `{byte}`: {error}"))
        }));
    }
    vectors
}

fn hex(bytes: &[u8]) -> String {
    let bytes: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    bytes.join(" ")
}
