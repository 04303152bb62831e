//! Checks that must pass for any bytes from a peer, with one function for each fuzz target. `tests/framework/message/corpus.rs` runs the same functions on the
//! checked-in corpora.

use std::fmt::Debug;

use blixard_rpc::{
    Code, Message, Metadata,
    codec::Codec,
    link,
    wire::{
        self, FrameType, Header, Hello, MethodRef, RequestHead, ResponseHead, StatusHead,
        WireError, limits::HEADER_BYTES,
    },
};
use bytes::{Bytes, BytesMut};

use super::types::{Choice, Lists, ShapesService, Tree, Wide};

// The limits of PROTOCOL.md.
const MAX_HEAD_BYTES: usize = 64 << 10;
const MAX_ENCODED_BYTES: usize = (10 << 20) + (10 << 20) / 128 + 16;
const MAX_HELLO_SERVICES: usize = 512;
const MAX_PATH_BYTES: usize = 1024;
const MAX_STATUS_MESSAGE_BYTES: usize = 4 << 10;

/// Maximum memory for decoding an outline twice and comparing it.
const MAX_OUTLINE_MEMORY_BYTES: u64 = 4 << 20;

/// Maximum memory for decoding the heads of a frame: a small multiple of the maximum size of a head.
const MAX_HEAD_MEMORY_BYTES: u64 = 8 * MAX_HEAD_BYTES as u64;

/// Checks a stream of frames. The first byte determines how the rest is split into chunks.
pub fn frame(data: &[u8]) {
    let Some((&cut, stream)) = data.split_first() else {
        return;
    };
    // The chunks are allocated before the measurement, because single-byte chunks take far more memory than the stream.
    let chunks = cut_up(stream, cut);
    let info = allocation_counter::measure(|| {
        let replay = link::replay(chunks);
        let (frames, end) = read_plainly(stream);
        assert_eq!(
            replay.frames, frames,
            "the result does not depend on the chunks"
        );
        assert_eq!(replay.end, end, "the result does not depend on the chunks");
        assert!(replay.peak_bytes <= stream.len());
        for (header, payload) in frames {
            check_payload(header, payload);
        }
    });
    // An announced payload that does not arrive costs at most one reservation.
    let limit = 16 * stream.len() as u64 + MAX_HEAD_MEMORY_BYTES;
    assert!(info.bytes_max <= limit, "{info:?}, the limit is {limit}");
}

/// Checks a head. The first byte determines the kind of the head.
pub fn head(data: &[u8]) {
    let Some((&kind, bytes)) = data.split_first() else {
        return;
    };
    if bytes.len() > MAX_HEAD_BYTES {
        return;
    }
    bounded(|| match kind % 3 {
        0 => request_head(bytes),
        1 => response_head(bytes),
        _ => status_head(bytes),
    });
}

/// Checks a hello.
pub fn hello(data: &[u8]) {
    if data.len() > MAX_HEAD_BYTES {
        return;
    }
    bounded(|| {
        let Ok(hello) = Hello::decode(data) else {
            return;
        };
        assert!(hello.services.len() <= MAX_HELLO_SERVICES);
        let sent = written(|out| hello.encode(out));
        assert!(sent.len() <= MAX_HEAD_BYTES);
        let back = Hello::decode(&sent).expect("encoded data can be decoded");
        let names: usize = hello.services.iter().map(|(name, _)| name.len() + 64).sum();
        let fits = |name: &str| name.len() <= MAX_PATH_BYTES;
        if names + 64 <= MAX_HEAD_BYTES && hello.services.iter().all(|(name, _)| fits(name)) {
            assert_eq!(back, hello);
        }
        assert_eq!(written(|out| back.encode(out)), sent);
    });
}

/// Checks the outline that a client sends, and its comparison with those of a server.
pub fn outline(data: &[u8]) {
    for method in ShapesService::descriptor().methods {
        let info = allocation_counter::measure(|| {
            for conflict in link::judge_outline(data, method) {
                assert!(conflict.len() < 2048, "{conflict}");
                assert!(!conflict.contains(char::is_control), "{conflict:?}");
            }
        });
        assert!(info.bytes_max <= MAX_OUTLINE_MEMORY_BYTES, "{info:?}");
    }
}

/// Checks a message in postcard.
pub fn message_postcard(data: &[u8]) {
    any_message(Codec::Postcard, data);
}

/// Checks a message in protobuf.
pub fn message_protobuf(data: &[u8]) {
    any_message(Codec::Protobuf, data);
}

fn request_head(bytes: &[u8]) {
    let Ok(head) = RequestHead::decode(bytes) else {
        return;
    };
    if let MethodRef::Path(path) = head.method {
        assert!(path.starts_with('/') && path.len() <= MAX_PATH_BYTES);
    }
    assert!(metadata_fits(&head.metadata));
    let sent = written(|out| {
        RequestHead::encode(
            head.method,
            head.timeout,
            head.priority,
            &head.metadata,
            out,
        );
    });
    assert!(sent.len() <= MAX_HEAD_BYTES);
    // `encode` writes only the fields that every head has.
    let plain = RequestHead {
        claim: &[],
        order: None,
        is_forwarded: false,
        ..head
    };
    assert_eq!(RequestHead::decode(&sent), Ok(plain));
}

fn response_head(bytes: &[u8]) {
    let Ok(head) = ResponseHead::decode(bytes) else {
        return;
    };
    assert!(metadata_fits(&head.metadata) && metadata_fits(&head.trailers));
    let sent = written(|out| ResponseHead::encode(&head.metadata, &head.trailers, out));
    assert!(sent.len() <= MAX_HEAD_BYTES);
    assert_eq!(ResponseHead::decode(&sent), Ok(head));
}

fn status_head(bytes: &[u8]) {
    let Ok(status) = StatusHead::decode(bytes) else {
        return;
    };
    assert_ne!(status.code(), Code::Ok);
    assert!(metadata_fits(status.metadata()));
    let sent = written(|out| StatusHead::encode(&status, out));
    assert!(sent.len() <= MAX_HEAD_BYTES);
    let back = StatusHead::decode(&sent).expect("encoded data can be decoded");
    assert_eq!(back.code(), status.code());
    assert_eq!(back.metadata(), status.metadata());
    assert_eq!(back.details(), status.details());
    assert_eq!(back.was_accepted(), status.was_accepted());
    if status.message().len() <= MAX_STATUS_MESSAGE_BYTES {
        assert_eq!(back.message(), status.message());
    } else {
        assert!(status.message().starts_with(back.message()));
    }
}

/// Decodes the payload of a frame in every way in which lanes and separate streams decode it.
fn check_payload(header: Header, payload: Bytes) {
    match header.kind {
        FrameType::Request | FrameType::Response => {
            if let Ok((head, message)) = wire::split_call(&payload) {
                assert!(head.len() + message.len() < payload.len());
                request_head(head);
                response_head(head);
            }
            request_head(&payload);
            response_head(&payload);
        }
        FrameType::Error => status_head(&payload),
        FrameType::StreamData => {
            let (mut payload, mut left) = (&payload[..], payload.len());
            while let Ok(Some(message)) = wire::take_message(&mut payload) {
                assert!(message.len() <= MAX_ENCODED_BYTES);
                assert!(
                    payload.len() + message.len() < left,
                    "each message makes the rest shorter"
                );
                left = payload.len();
            }
        }
        FrameType::StreamEnd => response_head(&payload),
        FrameType::Ping | FrameType::Pong => {
            let _ = Hello::decode(&payload);
        }
    }
}

/// Reference decoder: returns the frames of a stream without limiting memory.
fn read_plainly(mut rest: &[u8]) -> (Vec<(Header, Bytes)>, Result<(), WireError>) {
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let Some((bytes, after)) = rest.split_first_chunk::<HEADER_BYTES>() else {
            return (frames, Err(WireError::Truncated));
        };
        let header = match Header::decode(bytes) {
            Ok(header) => header,
            Err(error) => return (frames, Err(error)),
        };
        assert_eq!(
            header.encode(),
            *bytes,
            "the encoding of a header is unique"
        );
        let Some((payload, after)) = after.split_at_checked(header.payload_bytes) else {
            return (frames, Err(WireError::Truncated));
        };
        frames.push((header, Bytes::copy_from_slice(payload)));
        rest = after;
    }
    (frames, Ok(()))
}

/// Splits a stream into chunks. `seed` determines their lengths, from single bytes to the whole stream.
pub(super) fn cut_up(stream: &[u8], seed: u8) -> Vec<Bytes> {
    let largest = [1, 2, 7, 24, 25, 1200, 4096, usize::MAX][usize::from(seed % 8)];
    let mut state = u32::from(seed) | 0x100;
    let mut chunks = Vec::new();
    let mut rest = stream;
    while !rest.is_empty() {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let length = if seed & 8 == 0 {
            largest
        } else {
            state as usize >> 8 & 0xff_ffff
        };
        let length = length.clamp(1, largest).min(rest.len());
        let (chunk, after) = rest.split_at(length);
        chunks.push(Bytes::copy_from_slice(chunk));
        rest = after;
    }
    chunks
}

fn metadata_fits(metadata: &Metadata) -> bool {
    metadata.len() <= 128 && metadata.size_bytes() <= 8 << 10
}

fn written(write: impl FnOnce(&mut BytesMut)) -> BytesMut {
    let mut out = BytesMut::new();
    write(&mut out);
    out
}

fn bounded(read: impl FnOnce()) {
    let info = allocation_counter::measure(read);
    assert!(info.bytes_max <= MAX_HEAD_MEMORY_BYTES, "{info:?}");
}

/// Checks a message. The first byte determines its type.
fn any_message(codec: Codec, data: &[u8]) {
    let Some((&kind, bytes)) = data.split_first() else {
        return;
    };
    let bytes = Bytes::copy_from_slice(bytes);
    match kind % 4 {
        0 => check_message::<Wide>(codec, bytes),
        1 => check_message::<Tree>(codec, bytes),
        2 => check_message::<Choice>(codec, bytes),
        _ => check_message::<Lists>(codec, bytes),
    }
}

fn check_message<T: Message + PartialEq + Clone + Debug>(codec: Codec, bytes: Bytes) {
    let length = bytes.len();
    let mut decoded = None;
    let info = allocation_counter::measure(|| decoded = Some(T::decode(codec, bytes)));
    // The decoder charges all memory to its budget before it allocates.
    let limit = (64 << 20) + 4096;
    assert!(
        info.bytes_max <= limit,
        "{length} bytes took {} of memory, the limit is {limit}",
        info.bytes_max
    );
    let Some(Ok(value)) = decoded else {
        return;
    };
    let sent = encoded(&value, codec);
    let back = match T::decode(codec, sent.clone()) {
        Ok(back) => back,
        // The budget depends on the length of the input, so a padded input may have had a larger budget.
        Err(error) if error.code() == Code::ResourceExhausted && sent.len() < length => return,
        Err(error) => panic!("{value:?} cannot be decoded again after encoding: {error}"),
    };
    // A value that contains NaN is not equal to itself.
    if value == value.clone() {
        assert_eq!(back, value);
    }
    assert_eq!(encoded(&back, codec).len(), sent.len());
    // The other codec can also carry the value.
    let other = match codec {
        Codec::Postcard => Codec::Protobuf,
        Codec::Protobuf => Codec::Postcard,
    };
    let _ = T::decode(other, encoded(&value, other));
}

fn encoded<T: Message>(value: &T, codec: Codec) -> Bytes {
    let mut out = BytesMut::new();
    value
        .encode(codec, &mut out)
        .expect("a decoded message can be encoded");
    out.freeze()
}
