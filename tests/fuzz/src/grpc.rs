//! Checks that must pass for any bytes from a gRPC peer, with one function for each fuzz target.

use std::time::Duration;

use blixard_rpc::{
    Code, Result, Router, Streaming,
    call::Encoding,
    internal::encoded_limit_bytes,
    iroh_service,
    transport::grpc::replay::{self, Block},
};
use bytes::{Bytes, BytesMut};

use super::checks::cut_up;

/// Maximum size of a message. The limit is small so that fuzzers find messages above the limit quickly.
const MAX_MESSAGE_BYTES: usize = 4096;

/// Maximum memory of a connection in addition to the received data: HTTP/2 tables and buffers, and a few messages.
const CONNECTION_BYTES: u64 = 4 * 1024 * 1024;

/// Length of the prefix of a message: a compression flag and the length of the message.
const PREFIX_BYTES: usize = 5;

/// First bytes from a client on an HTTP/2 connection.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Checks the body of a call. The first byte determines the chunks, and the second byte the compression.
pub fn messages(data: &[u8]) {
    let [cut, encoding, body @ ..] = data else {
        return;
    };
    let encoding = [None, Some(Encoding::Gzip), Some(Encoding::Zstd)][usize::from(encoding % 3)];
    let chunks = cut_up(body, *cut);
    let mut read = None;
    let info = allocation_counter::measure(|| {
        let alone = replay::requests(chunks.clone(), encoding, MAX_MESSAGE_BYTES, false);
        let together = replay::requests(chunks.clone(), encoding, MAX_MESSAGE_BYTES, true);
        assert_eq!(
            alone.0, together.0,
            "reading several messages at once gives the same result"
        );
        assert_eq!(code(&alone.1), code(&together.1));
        read = Some(alone);
    });
    let (read, end) = read.expect("the closure has run");
    // Decompressed messages are in memory twice. An announced message that does not arrive costs at most one reservation.
    let made: usize = read.iter().map(Bytes::len).sum();
    let limit = (8 * (body.len() + made) + 1024 * 1024) as u64;
    assert!(info.bytes_max <= limit, "{info:?}, the limit is {limit}");
    assert!(
        read.iter()
            .all(|message| message.len() <= encoded_limit_bytes(MAX_MESSAGE_BYTES))
    );
    if encoding.is_none() {
        let (plain, ends) = read_plainly(body);
        assert_eq!(read, plain, "the result does not depend on the chunks");
        assert_eq!(code(&end), ends);
    }
}

/// Checks a block of headers or trailers. Each name and each value follows its length.
pub fn headers(data: &[u8]) {
    let mut pairs = Vec::new();
    let mut rest = data;
    while let Some((name, after)) = take(rest)
        && let Some((value, after)) = take(after)
    {
        pairs.push((name, value));
        rest = after;
    }
    let block = Block::new(&pairs);
    if let Some(metadata) = block.metadata() {
        let written = Block::of_metadata(&metadata);
        assert_eq!(written.metadata(), Some(metadata));
    }
    match block.status() {
        None | Some(Ok(_)) => {}
        Some(Err(status)) => {
            assert_ne!(status.code(), Code::Ok);
            let written = Block::of_status(&status);
            let Some(Err(back)) = written.status() else {
                panic!("{status:?} became {written:?}");
            };
            assert_eq!(back.code(), status.code());
            assert_eq!(back.was_accepted(), status.was_accepted());
            // Long values are truncated or left out. Encoding the decoded status again must give the same result.
            assert!(status.message().starts_with(back.message()));
            assert_eq!(Block::of_status(&back), written);
        }
    }
    for (_, value) in pairs {
        if let Some((timeout, written)) = replay::read_timeout(value) {
            let written = written.expect("a decoded timeout can be encoded");
            let (back, _) = replay::read_timeout(written.as_bytes())
                .expect("an encoded timeout can be decoded");
            assert!(back >= timeout, "{timeout:?} became {back:?}");
            assert!(back - timeout <= timeout / 10_000 + Duration::from_nanos(1));
        }
    }
}

/// Checks a connection. The first byte determines the chunks and the format of the rest: raw bytes, or HTTP/2 frames, each with a type, flags,
/// a stream, a length in two bytes, and the payload.
pub fn connection(data: &[u8]) {
    let Some((&cut, rest)) = data.split_first() else {
        return;
    };
    let mut stream = BytesMut::from(PREFACE);
    if cut & 16 == 0 {
        stream.extend_from_slice(rest);
    } else {
        frames(rest, &mut stream);
    }
    let chunks = cut_up(&stream, cut);
    let info = allocation_counter::measure(|| {
        drop(replay::serve(router(), chunks.clone(), MAX_MESSAGE_BYTES));
    });
    let limit = CONNECTION_BYTES + 64 * stream.len() as u64;
    assert!(info.bytes_max <= limit, "{info:?}, the limit is {limit}");
}

/// Returns the router of all targets that serve a connection.
pub fn router() -> Router {
    Router::new().add(FuzzServer::new(Echo))
}

/// Service that the connections call.
#[iroh_service(package = "fuzz.v1")]
pub trait Fuzz {
    // Connect accepts `GET` only for such methods.
    #[rpc(no_side_effects)]
    async fn put(&self, text: String) -> Result<String>;
    async fn list(&self, count: u32) -> Result<Streaming<u32>>;
    async fn gather(&self, texts: Streaming<String>) -> Result<u64>;
    async fn chat(&self, texts: Streaming<String>) -> Result<Streaming<String>>;
    #[rpc(oneway)]
    async fn note(&self, text: String);
}

struct Echo;

impl Fuzz for Echo {
    async fn put(&self, text: String) -> Result<String> {
        Ok(text)
    }

    async fn list(&self, count: u32) -> Result<Streaming<u32>> {
        Ok(Streaming::from_iter(0..count % 1000))
    }

    async fn gather(&self, mut texts: Streaming<String>) -> Result<u64> {
        let mut bytes = 0;
        while let Some(text) = texts.next().await {
            bytes += text?.len() as u64;
        }
        Ok(bytes)
    }

    async fn chat(&self, texts: Streaming<String>) -> Result<Streaming<String>> {
        Ok(texts)
    }

    async fn note(&self, _: String) {}
}

/// Writes frames with correct lengths.
fn frames(mut rest: &[u8], out: &mut BytesMut) {
    while let [kind, flags, stream, high, low, after @ ..] = rest {
        let length = usize::from(u16::from_be_bytes([*high, *low])).min(after.len());
        let (payload, after) = after.split_at(length);
        put_frame(*kind, *flags, *stream, payload, out);
        rest = after;
    }
}

/// Writes an HTTP/2 frame.
pub(super) fn put_frame(kind: u8, flags: u8, stream: u8, payload: &[u8], out: &mut BytesMut) {
    let [_, length @ ..] = (payload.len() as u32).to_be_bytes();
    out.extend_from_slice(&length);
    out.extend_from_slice(&[kind, flags, 0, 0, 0, stream]);
    out.extend_from_slice(payload);
}

/// Reference decoder: returns the messages of an uncompressed body, and the status code at its end.
fn read_plainly(mut rest: &[u8]) -> (Vec<Bytes>, Code) {
    let mut messages = Vec::new();
    loop {
        match rest {
            [] => return (messages, Code::Ok),
            [2..=255, ..] => return (messages, Code::Internal),
            _ => {}
        }
        let Some((prefix, after)) = rest.split_first_chunk::<PREFIX_BYTES>() else {
            return (messages, Code::Internal);
        };
        let [flag, length @ ..] = *prefix;
        let length = u32::from_be_bytes(length) as usize;
        if length > encoded_limit_bytes(MAX_MESSAGE_BYTES) {
            return (messages, Code::ResourceExhausted);
        }
        let Some((message, after)) = after.split_at_checked(length).filter(|_| flag == 0) else {
            return (messages, Code::Internal);
        };
        messages.push(Bytes::copy_from_slice(message));
        rest = after;
    }
}

fn code(end: &Result<()>) -> Code {
    end.as_ref().err().map_or(Code::Ok, |status| status.code())
}

/// Splits off a byte string that follows its length, which is one byte.
fn take(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*length))
}
