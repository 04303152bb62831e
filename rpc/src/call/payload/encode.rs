//! Encodes and decodes single typed messages, and enforces their size limits. The shape of the call does not matter here.

use std::cell::Cell;

use bytes::{Buf, Bytes, BytesMut};

use crate::{
    encoding::{encoded_limit_bytes, limit_memory},
    message::{
        AnyCoding, Codec, Encode, METADATA_ADVICE, Metadata, MethodDescriptor, Result, SizeLimits,
        Status, Whole,
        length_prefix::{put_length, set_length},
        message_advice,
    },
};

/// Size of the buffer that each thread keeps for encoding small messages, in bytes.
///
/// Messages are encoded one after another into this buffer. Most messages are sent and dropped within the call; then the buffer can be
/// reused without an allocation. A message that is kept longer, for example by a handler in the same process, keeps the buffer alive.
const SCRATCH_BYTES: usize = 8 * 1024;

/// Maximum size of a message for which the buffer is reused, in bytes.
pub(super) const SMALL_BYTES: usize = SCRATCH_BYTES / 4;

thread_local! {
    static SCRATCH: Cell<BytesMut> = Cell::new(BytesMut::new());
}

/// Functions that encode and decode messages of type `T`.
///
/// Each method descriptor holds one type-erased `Coding` for its requests and one for its responses. The bound of `T` is therefore
/// checked only where the descriptor is created, and the compiler reports a type that is not a message once instead of once for the client
/// and once for the server.
pub(crate) struct Coding<T> {
    encode: fn(&T, Codec, usize, &str) -> Result<Bytes>,
    encode_owned: fn(T, Codec, usize, &str) -> Result<Bytes>,
    /// Appends a small message to `out`, preceded by its length. A message that is not small is returned instead, and `out` is left
    /// unchanged.
    ///
    /// # Errors
    /// Returns the same errors as [`encode`](Self::encode). `out` is left unchanged then.
    pub(super) append: fn(&T, Codec, usize, &str, &mut BytesMut) -> Result<Option<Bytes>>,
    decode: Decode<T>,
    /// For a response, a `fn(Status) -> E` for each error enum of the method.
    errors: [Option<&'static AnyCoding>; 2],
}

/// Decodes a message. The arguments are the encoded message, its codec, the limits of the call, and the path of the method.
pub(crate) type Decode<T> = fn(Bytes, Codec, SizeLimits, &str) -> Result<T>;

impl<T: 'static> Coding<T> {
    /// Returns the functions for messages that are sent in this way.
    pub(crate) const fn new<const WAY: u8>(errors: [Option<&'static AnyCoding>; 2]) -> Self
    where
        T: Whole<WAY>,
    {
        Self {
            encode: encode::<T, WAY>,
            encode_owned: encode_owned::<T, WAY>,
            append: append::<T, WAY>,
            decode: decode::<T, WAY>,
            errors,
        }
    }

    /// Returns the function that converts a status into the error for the caller. `From<Status>` is not sufficient: with `#[from]`,
    /// thiserror implements it without a look at the detail.
    pub(crate) fn error<E: From<Status> + 'static>(&self) -> fn(Status) -> E {
        let own = self
            .errors
            .iter()
            .flatten()
            .find_map(|it| it.downcast_ref().copied());
        own.unwrap_or(Status::returned)
    }

    /// Returns the functions for the requests of a method.
    pub(crate) fn of_requests(method: &MethodDescriptor) -> &'static Self {
        Self::of(method.request_coding)
    }

    /// Returns the functions for the responses of a method.
    pub(crate) fn of_responses(method: &MethodDescriptor) -> &'static Self {
        Self::of(method.response_coding)
    }

    fn of(erased: &'static AnyCoding) -> &'static Self {
        erased
            .downcast_ref()
            .expect("a descriptor and the calls of its methods come from the same trait")
    }

    /// Encodes `message`, whose content may have at most `limit_bytes`.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the message exceeds the limit, or the error of the encoder.
    pub(crate) fn encode(
        &self,
        message: &T,
        codec: Codec,
        limit_bytes: usize,
        path: &str,
    ) -> Result<Bytes> {
        (self.encode)(message, codec, limit_bytes, path)
    }

    /// Encodes a message that the caller no longer needs, which saves a copy for some types. See [`encode`](Self::encode).
    ///
    /// # Errors
    /// Returns the same errors as [`encode`](Self::encode).
    pub(crate) fn encode_owned(
        &self,
        message: T,
        codec: Codec,
        limit_bytes: usize,
        path: &str,
    ) -> Result<Bytes> {
        (self.encode_owned)(message, codec, limit_bytes, path)
    }

    /// Decodes a message within `sizes`.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the message exceeds the limit, or the error of the decoder.
    pub(crate) fn decode(
        &self,
        bytes: Bytes,
        codec: Codec,
        sizes: SizeLimits,
        path: &str,
    ) -> Result<T> {
        (self.decode)(bytes, codec, sizes, path)
    }

    /// Returns the function that decodes messages.
    pub(crate) const fn decoder(&self) -> Decode<T> {
        self.decode
    }
}

pub(crate) fn encode<M: Encode<WAY> + ?Sized, const WAY: u8>(
    message: &M,
    codec: Codec,
    limit_bytes: usize,
    path: &str,
) -> Result<Bytes> {
    if let Some(encoded) = message.encoded(codec) {
        check_content(encoded.len(), limit_bytes, path)?;
        return Ok(encoded.clone());
    }
    // The buffer is taken, not borrowed: an encoder that encodes another message on the same thread gets a buffer of its own.
    let mut buffer = SCRATCH.take();
    if buffer.capacity() < SMALL_BYTES {
        buffer.reserve(SCRATCH_BYTES);
    }
    let encoded = message
        .encode(codec, &mut buffer)
        .and_then(|()| check_message(message, codec, buffer.len(), limit_bytes, path));
    // A failed or large message may have grown the buffer. In both cases the buffer is not put back.
    encoded?;
    let message = buffer.split().freeze();
    if message.len() <= SMALL_BYTES && buffer.capacity() <= SCRATCH_BYTES {
        SCRATCH.set(buffer);
    }
    Ok(message)
}

fn encode_owned<M: Whole<WAY>, const WAY: u8>(
    message: M,
    codec: Codec,
    limit_bytes: usize,
    path: &str,
) -> Result<Bytes> {
    match message.into_encoded(codec) {
        Ok(encoded) => {
            check_content(encoded.len(), limit_bytes, path)?;
            Ok(encoded)
        }
        Err(message) => encode(&message, codec, limit_bytes, path),
    }
}

fn append<M: Encode<WAY> + ?Sized, const WAY: u8>(
    message: &M,
    codec: Codec,
    limit_bytes: usize,
    path: &str,
    out: &mut BytesMut,
) -> Result<Option<Bytes>> {
    if let Some(encoded) = message.encoded(codec) {
        check_content(encoded.len(), limit_bytes, path)?;
        if encoded.len() >= SMALL_BYTES {
            return Ok(Some(encoded.clone()));
        }
        put_length(encoded.len(), out);
        out.extend_from_slice(encoded);
        return Ok(None);
    }
    let at = out.len();
    out.extend_from_slice(&[0]);
    let encoded = message
        .encode(codec, out)
        .and_then(|()| check_message(message, codec, out.len() - at - 1, limit_bytes, path));
    if let Err(status) = encoded {
        out.truncate(at);
        return Err(status);
    }
    if out.len() - at > SMALL_BYTES {
        let mut message = out.split_off(at);
        message.advance(1);
        return Ok(Some(message.freeze()));
    }
    set_length(out, at);
    Ok(None)
}

fn decode<M: Whole<WAY>, const WAY: u8>(
    bytes: Bytes,
    codec: Codec,
    sizes: SizeLimits,
    path: &str,
) -> Result<M> {
    let (len_bytes, limit_bytes) = (bytes.len(), sizes.message_bytes());
    check_size(len_bytes, limit_bytes, path)?;
    let _limit = sizes.decoded_bytes().map(limit_memory);
    let message = M::decode(codec, bytes).map_err(|status| of_method(path, status))?;
    if len_bytes > limit_bytes
        && let Some(content_bytes) = message.content_bytes()
    {
        check_content(content_bytes, limit_bytes, path)?;
    }
    Ok(message)
}

#[cold]
fn of_method(path: &str, status: Status) -> Status {
    Status::new(status.code(), format!("{path}: {}", status.message())).with_source(status)
}

/// Checks the size of an encoded message whose type is not known. The limit applies to the content, so that the encoding may exceed it
/// slightly.
///
/// # Errors
/// Returns `RESOURCE_EXHAUSTED` with both sizes if the message exceeds the limit.
#[inline]
pub(crate) fn check_size(len_bytes: usize, limit_bytes: usize, path: &str) -> Result<()> {
    if len_bytes <= limit_bytes || len_bytes <= encoded_limit_bytes(limit_bytes) {
        return Ok(());
    }
    Err(too_large(len_bytes, limit_bytes, path))
}

/// Checks the size of the content of a message, without the bytes that its encoding adds.
#[inline]
fn check_content(content_bytes: usize, limit_bytes: usize, path: &str) -> Result<()> {
    if content_bytes <= limit_bytes {
        return Ok(());
    }
    Err(too_large(content_bytes, limit_bytes, path))
}

/// Checks a message that is `len_bytes` long in `codec`. A message is accepted in both codecs or in neither.
#[inline]
fn check_message<M: Encode<WAY> + ?Sized, const WAY: u8>(
    message: &M,
    codec: Codec,
    len_bytes: usize,
    limit_bytes: usize,
    path: &str,
) -> Result<()> {
    if len_bytes <= limit_bytes {
        return Ok(());
    }
    check_long_message(message, codec, len_bytes, limit_bytes, path)
}

#[cold]
fn check_long_message<M: Encode<WAY> + ?Sized, const WAY: u8>(
    message: &M,
    codec: Codec,
    len_bytes: usize,
    limit_bytes: usize,
    path: &str,
) -> Result<()> {
    if let Some(content_bytes) = message.content_bytes() {
        check_content(content_bytes, limit_bytes, path)?;
        return check_size(len_bytes, limit_bytes, path);
    }
    check_size(len_bytes, limit_bytes, path)?;
    let other_bytes = message.other_bytes(codec).unwrap_or(len_bytes);
    check_content(len_bytes.min(other_bytes), limit_bytes, path)
}

#[cold]
fn too_large(bytes: usize, limit_bytes: usize, path: &str) -> Status {
    Status::resource_exhausted(format!(
        "{path}: a message of {bytes} bytes is over the limit of {limit_bytes} bytes: {}",
        message_advice(limit_bytes)
    ))
}

/// Checks that a transport can carry `metadata`.
///
/// # Errors
/// Returns `RESOURCE_EXHAUSTED` if `metadata` exceeds the limits.
#[inline]
pub(crate) fn check_metadata(
    metadata: &Metadata,
    sizes: SizeLimits,
    path: &str,
    owner: &str,
) -> Result<()> {
    if sizes.allow(metadata) {
        return Ok(());
    }
    Err(too_much(metadata, sizes, path, owner))
}

#[cold]
fn too_much(metadata: &Metadata, sizes: SizeLimits, path: &str, owner: &str) -> Status {
    let (max_entries, max_bytes) = (sizes.metadata_entries(), sizes.metadata_bytes());
    Status::resource_exhausted(format!(
        "{path}: {} entries of {owner} metadata with {} bytes are over the limits of {max_entries} \
         entries and {max_bytes} bytes: {METADATA_ADVICE}",
        metadata.len(),
        metadata.size_bytes()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::MAX_MESSAGE_BYTES;
    use crate::message::{MESSAGE, Message};
    use crate::{call::Batch, message::Code};

    #[test]
    fn a_large_message_leaves_no_large_buffer() {
        for (bytes, limit_bytes) in [(1 << 20, 1 << 21), (1 << 20, 10)] {
            let message = Bytes::from(vec![0; bytes]);
            let _ = encode::<_, MESSAGE>(&message, Codec::Protobuf, limit_bytes, "/a/B");
            let kept = SCRATCH.take();
            assert!(kept.capacity() <= SCRATCH_BYTES, "{}", kept.capacity());
        }
        let small =
            encode::<_, MESSAGE>(&Bytes::from_static(b"x"), Codec::Protobuf, 10, "/a/B").unwrap();
        assert_eq!(small[..], [0x0a, 1, b'x']);
        assert!(SCRATCH.take().capacity() > 0, "it is kept for the next one");
    }

    #[test]
    fn a_failed_append_leaves_the_buffer_unchanged() {
        let mut out = BytesMut::new();
        let mut append = |message: &str, limit_bytes| {
            append::<_, MESSAGE>(
                &message.to_owned(),
                Codec::Protobuf,
                limit_bytes,
                "/a/B",
                &mut out,
            )
        };
        assert_eq!(append("x", 1).unwrap(), None);
        append("xy", 1).unwrap_err();
        append(&"x".repeat(SMALL_BYTES), 100).unwrap_err();
        let large = append(&"x".repeat(SMALL_BYTES), 10_000).unwrap().unwrap();
        assert_eq!(large.len(), 3 + SMALL_BYTES);
        assert_eq!(append(&"y".repeat(198), 300).unwrap(), None);
        assert_eq!(append("", 0).unwrap(), None);
        let batch = Batch::received(out.freeze()).unwrap();
        assert_eq!(batch.lengths().collect::<Vec<_>>(), [3, 201, 0]);
    }

    #[test]
    fn a_message_over_the_limit_names_both_sizes() {
        let status = check_content(11, 10, "/a/B").unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(
            status.message(),
            "/a/B: a message of 11 bytes is over the limit of 10 bytes: send it in parts, as a stream, or raise the limit on both \
             sides (`max_message` of the method, `max_message_bytes` of a server or a client)"
        );
        let status = check_content(MAX_MESSAGE_BYTES + 1, MAX_MESSAGE_BYTES, "/a/B").unwrap_err();
        assert!(
            status.message().contains("raise `max_message_bytes`"),
            "{status}"
        );
        assert!(check_content(10, 10, "/a/B").is_ok());
        check_size(encoded_limit_bytes(10), 10, "/a/B").unwrap();
        check_size(encoded_limit_bytes(10) + 1, 10, "/a/B").unwrap_err();
    }

    /// Checks that a message is accepted when it is sent and when it is received, in both codecs, or rejected when it is sent.
    #[track_caller]
    fn check<M: Message + Clone + PartialEq + std::fmt::Debug>(
        message: &M,
        limit_bytes: usize,
        passes: bool,
    ) {
        let sizes = SizeLimits::new().max_message_bytes(limit_bytes);
        for codec in [Codec::Protobuf, Codec::Postcard] {
            let encoded = encode::<_, MESSAGE>(message, codec, limit_bytes, "/a/B");
            let owned = encode_owned::<_, MESSAGE>(message.clone(), codec, limit_bytes, "/a/B");
            let mut batch = BytesMut::new();
            let appended = append::<_, MESSAGE>(message, codec, limit_bytes, "/a/B", &mut batch);
            assert_eq!(encoded.is_ok(), passes, "{codec:?}: {encoded:?}");
            assert_eq!(owned.is_ok(), passes, "{codec:?}: {owned:?}");
            assert_eq!(appended.is_ok(), passes, "{codec:?}: {appended:?}");
            if let Ok(encoded) = encoded {
                let decoded: M = decode::<_, MESSAGE>(encoded, codec, sizes, "/a/B").unwrap();
                assert!(decoded == *message);
            } else {
                // The same message from a sender with a higher limit is rejected by the receiver.
                let encoded = encode::<_, MESSAGE>(message, codec, usize::MAX, "/a/B").unwrap();
                let status = decode::<M, MESSAGE>(encoded, codec, sizes, "/a/B").unwrap_err();
                assert_eq!(status.code(), Code::ResourceExhausted);
            }
        }
    }

    #[test]
    fn the_limit_is_for_the_content_in_both_codecs() {
        for limit_bytes in [0, 1, 10, 127, 128, 1024, 2049, 16_384, MAX_MESSAGE_BYTES] {
            for (bytes, passes) in [(limit_bytes, true), (limit_bytes + 1, false)] {
                check(&Bytes::from(vec![7; bytes]), limit_bytes, passes);
                check(&vec![7_u8; bytes], limit_bytes, passes);
                check(&"x".repeat(bytes), limit_bytes, passes);
            }
        }
    }
}
