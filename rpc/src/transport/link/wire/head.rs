//! Heads of calls: the data of a call other than its messages.
//!
//! Each head is a small protobuf message. Unknown fields are skipped, so that fields can be added.
//!
//! ```proto
//! message RequestHead  {
//!   oneof method { string path = 1; uint32 number = 5; }      // the number refers to the services in the server's hello
//!   optional uint64 timeout_us = 2; repeated Entry metadata = 3; uint32 priority = 4; bytes claim = 6;
//!   optional uint64 order = 7; bool forwarded = 8; uint64 line = 9; bool continues = 10; bool short_answers = 11; bool bundle = 12;
//! }
//! message ResponseHead { repeated Entry metadata = 1; repeated Entry trailers = 2; bool fails = 3;      // Response and StreamEnd
//!                        bool continues = 4; bool moved = 5; bool aborted = 6; }
//! message StatusHead   { uint32 code = 1; string message = 2; repeated Entry metadata = 3; repeated Detail details = 4; bool not_accepted = 5;
//!                        optional bytes grpc_details = 6; repeated Entry large_metadata = 7; }   // 7: above the default limit
//! message LongDetails  { repeated Detail details = 4; optional bytes grpc_details = 6; bytes label = 8; }  // if field 9 of StatusHead is set
//! message Entry        { string key = 1; bytes value = 2; }
//! message Detail       { string type_url = 1; bytes value = 2; }
//! ```

use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::{
    entries::EntryLimits,
    error::WireError,
    fields::{Value, next, put_bytes, put_nested, put_varint, text},
    limits::{CUT_MARK, MAX_STATUS_DETAILS_BYTES},
};
use crate::{
    encoding::encoded_limit_bytes,
    message::{Code, Detail, Metadata, Priority, SizeLimits, Status, limits::MAX_PATH_BYTES},
};

/// Reference to the method of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodRef<'a> {
    /// Path of the method: `/package.Service/Method`.
    Path(&'a str),
    /// Number of the method among the services in the server's hello; see `method_number`.
    ///
    /// It is only valid if both sides have the same schema of the service.
    Number(u32),
}

/// Head of a Request frame.
#[derive(Clone, Debug, PartialEq)]
pub struct RequestHead<'a> {
    /// Method to call.
    pub method: MethodRef<'a>,
    /// Remaining time until the deadline of the call, in microseconds on the wire.
    pub timeout: Option<Duration>,
    /// Priority of the call.
    pub priority: Priority,
    /// Metadata of the request.
    pub metadata: Metadata,
    /// The client's claim about its types, or nothing.
    pub claim: &'a [u8],
    /// The number of a one-way call among those of its connection and priority.
    pub order: Option<u64>,
    /// Whether the client sends the call on behalf of one of its own callers.
    pub is_forwarded: bool,
    /// Tells the callers of a relay apart, whose one-way calls must not wait for each other.
    pub line: u64,
    /// Whether a stream of requests follows on the lane, in place of the message.
    pub continues: bool,
    /// Whether the client reads a stream of responses from the lane, or for a one-way call a confirmation.
    pub takes_short_answers: bool,
    /// Whether the frame has the messages of several one-way calls, each after its length.
    pub is_bundle: bool,
}

impl<'a> RequestHead<'a> {
    const WHAT: &'static str = "request head";

    /// Appends the fields that every head has. The functions `put_*` append the others.
    #[inline]
    pub fn encode(
        method: MethodRef<'_>,
        timeout: Option<Duration>,
        priority: Priority,
        metadata: &Metadata,
        out: &mut BytesMut,
    ) {
        match method {
            MethodRef::Path(path) => put_bytes(out, 1, path.as_bytes()),
            MethodRef::Number(number) => put_varint(out, 5, u64::from(number)),
        }
        if let Some(timeout) = timeout {
            let timeout = u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX);
            put_varint(out, 2, timeout);
        }
        put_metadata(out, 3, metadata);
        if priority != Priority::default() {
            put_varint(out, 4, u64::from(priority.number()));
        }
    }

    /// Decodes a head.
    ///
    /// # Errors
    /// The head is malformed, the path or the metadata exceed their limits or contain invalid characters, or the priority is unknown.
    #[inline(always)]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, WireError> {
        Self::decode_within(bytes, SizeLimits::new())
    }

    /// Appends the client's claim about its types to an encoded head.
    pub(crate) fn put_claim(claim: &[u8], out: &mut BytesMut) {
        put_bytes(out, 6, claim);
    }

    /// Appends the number of a one-way call to an encoded head.
    pub(crate) fn put_order(number: u64, out: &mut BytesMut) {
        put_varint(out, 7, number);
    }

    /// Marks an encoded head as that of a forwarded call.
    pub(crate) fn put_forwarded(out: &mut BytesMut) {
        put_varint(out, 8, 1);
    }

    pub(crate) fn put_line(line: u64, out: &mut BytesMut) {
        put_varint(out, 9, line);
    }

    pub(crate) fn put_continues(out: &mut BytesMut) {
        put_varint(out, 10, 1);
    }

    pub(crate) fn put_bundle(out: &mut BytesMut) {
        put_varint(out, 12, 1);
    }

    pub(crate) fn put_short_answers(out: &mut BytesMut) {
        put_varint(out, 11, 1);
    }

    #[inline(always)]
    pub(crate) fn decode_within(mut bytes: &'a [u8], sizes: SizeLimits) -> Result<Self, WireError> {
        // Separate variables stay in registers.
        let (mut method, mut timeout) = (MethodRef::Path(""), None);
        let (mut priority, mut metadata) = (Priority::default(), Metadata::new());
        let (mut claim, mut order, mut is_forwarded) = (&[][..], None, false);
        let (mut line, mut continues, mut takes_short_answers, mut is_bundle) =
            (0, false, false, false);
        let mut limits = EntryLimits::new(sizes);
        while let Some((number, value)) = next(&mut bytes, Self::WHAT)? {
            match (number, value) {
                (1, Value::Bytes(path)) => {
                    if path.len() > MAX_PATH_BYTES {
                        return Err(WireError::TooLarge {
                            bytes: path.len(),
                            limit_bytes: MAX_PATH_BYTES,
                        });
                    }
                    method = MethodRef::Path(text(path, Self::WHAT)?);
                }
                (2, Value::Varint(micros)) => timeout = Some(Duration::from_micros(micros)),
                (3, Value::Bytes(entry)) => limits.add(&mut metadata, entry, Self::WHAT)?,
                (4, Value::Varint(number)) => {
                    priority = u8::try_from(number)
                        .ok()
                        .and_then(Priority::from_number)
                        .ok_or(WireError::Malformed("priority"))?;
                }
                (5, Value::Varint(number)) => {
                    let number = u32::try_from(number);
                    method = MethodRef::Number(
                        number.map_err(|_| WireError::Malformed("method number"))?,
                    );
                }
                (6, Value::Bytes(bytes)) => claim = bytes,
                (7, Value::Varint(number)) => order = Some(number),
                (8, Value::Varint(flag)) => is_forwarded = flag != 0,
                (9, Value::Varint(number)) => line = number,
                (10, Value::Varint(flag)) => continues = flag != 0,
                (11, Value::Varint(flag)) => takes_short_answers = flag != 0,
                (12, Value::Varint(flag)) => is_bundle = flag != 0,
                _ => {}
            }
        }
        match method {
            MethodRef::Path(path) if !path.starts_with('/') => {
                Err(WireError::Malformed("method path"))
            }
            _ => Ok(Self {
                method,
                timeout,
                priority,
                metadata,
                claim,
                order,
                is_forwarded,
                line,
                continues,
                takes_short_answers,
                is_bundle,
            }),
        }
    }
}

/// Head of a Response frame, and payload of a StreamEnd frame.
///
/// On a stream of its own, a call has its initial metadata in the Response frame and its trailing metadata in the StreamEnd frame. On a
/// lane the Response frame is the only frame of the response and has both.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResponseHead {
    /// Initial metadata.
    pub metadata: Metadata,
    /// Trailing metadata.
    pub trailers: Metadata,
}

impl ResponseHead {
    const WHAT: &'static str = "response head";

    /// Appends the encoded head.
    pub fn encode(metadata: &Metadata, trailers: &Metadata, out: &mut BytesMut) {
        put_metadata(out, 1, metadata);
        put_metadata(out, 2, trailers);
    }

    /// Decodes a head.
    ///
    /// # Errors
    /// The head is malformed, or the metadata exceeds its limits or contains invalid characters.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        Self::decode_within(bytes, SizeLimits::new())
    }

    #[inline]
    pub(crate) fn decode_within(bytes: &[u8], sizes: SizeLimits) -> Result<Self, WireError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        Self::decode_fields(bytes, sizes)
    }

    fn decode_fields(mut bytes: &[u8], sizes: SizeLimits) -> Result<Self, WireError> {
        let mut head = Self::default();
        let (mut metadata, mut trailers) = (EntryLimits::new(sizes), EntryLimits::new(sizes));
        while let Some((number, value)) = next(&mut bytes, Self::WHAT)? {
            match (number, value) {
                (1, Value::Bytes(entry)) => metadata.add(&mut head.metadata, entry, Self::WHAT)?,
                (2, Value::Bytes(entry)) => trailers.add(&mut head.trailers, entry, Self::WHAT)?,
                _ => {}
            }
        }
        Ok(head)
    }
}

/// A flag in a [`ResponseHead`], with the number of its field.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mark {
    /// The Response only precedes the Error frame of its call.
    Fails = 3,
    /// The messages of the Response follow on its lane.
    Continues = 4,
    /// The StreamEnd ends the part on the lane. The same frame begins the stream that has the rest.
    Moved = 5,
    /// The StreamEnd ends requests that have failed.
    Aborted = 6,
}

impl Mark {
    pub(crate) fn put(self, out: &mut BytesMut) {
        put_varint(out, self as u64, 1);
    }

    #[inline]
    pub(crate) fn is_in(self, head: &[u8]) -> bool {
        !head.is_empty() && has_flag(head, self as u64)
    }
}

/// Encoding of a [`Status`] as the payload of an Error frame.
#[derive(Debug)]
pub struct StatusHead;

impl StatusHead {
    const WHAT: &'static str = "status";

    /// Appends the encoded status.
    ///
    /// A message above its limit is truncated. Metadata and details above their limits are left out. Both are logged. The source of the
    /// status is never sent.
    pub fn encode(status: &Status, out: &mut BytesMut) {
        Self::encode_within(status, SizeLimits::new(), out);
    }

    pub(crate) fn encode_within(status: &Status, sizes: SizeLimits, out: &mut BytesMut) {
        let status = &*status.for_peer();
        put_varint(out, 1, u64::from(status.code().number()));
        let message = status.message();
        if message.len() > sizes.status_message_bytes() {
            tracing::warn!(
                code = %status.code(),
                bytes = message.len(),
                limit_bytes = sizes.status_message_bytes(),
                "the message of a status was cut: it exceeds half of max_metadata_bytes; log long texts, or send them as details or as a message"
            );
            let begin = cut(message, sizes.status_message_bytes() - CUT_MARK.len());
            put_bytes(out, 2, [begin, CUT_MARK].concat().as_bytes());
        } else if !message.is_empty() {
            put_bytes(out, 2, message.as_bytes());
        }
        if sizes.allow_in_status(status.metadata(), status.code()) {
            // Clients with the default limits reject a status that has more in field 3, but they skip field 7.
            let is_small = SizeLimits::new().allow(status.metadata());
            put_metadata(out, if is_small { 3 } else { 7 }, status.metadata());
        }
        let mut room_bytes = details_limit_bytes(sizes);
        for (sent, detail) in status.details().iter().enumerate() {
            if !has_room(detail, &mut room_bytes) {
                tracing::warn!(
                    code = %status.code(),
                    left_out = status.details().len() - sent,
                    limit_bytes = details_limit_bytes(sizes),
                    "details of a status were left out: they exceed MAX_STATUS_DETAILS_BYTES; send smaller details, or send them as a message"
                );
                break;
            }
            put_nested(out, 4, |out| put_detail(out, detail));
        }
        if !status.was_accepted() {
            put_varint(out, 5, 1);
        }
        if let Some(label) = status.label() {
            put_bytes(out, 8, label);
        }
        if let Some(raw) = status.raw_details() {
            if raw.len() <= room_bytes {
                put_bytes(out, 6, raw);
            } else {
                tracing::warn!(
                    code = %status.code(),
                    limit_bytes = details_limit_bytes(sizes),
                    "forwarded details of a status were left out: they exceed MAX_STATUS_DETAILS_BYTES"
                );
            }
        }
    }

    /// Returns whether an Error frame has no room for the details of a status.
    pub(crate) fn has_long_details(status: &Status, sizes: SizeLimits) -> bool {
        !fits(status, details_limit_bytes(sizes))
    }

    /// Returns a status without its details, and the details as a message that begins with `mark`. Returns `None` if they exceed the
    /// limit for a message.
    pub(crate) fn split_details(
        status: &Status,
        mark: &[u8],
        sizes: SizeLimits,
    ) -> Option<(Status, Bytes)> {
        let (status, mut out) = (status.for_peer(), BytesMut::from(mark));
        let limit_bytes = encoded_limit_bytes(sizes.message_bytes());
        for detail in status.details() {
            // `put_nested` has no room for such a length.
            let mut encoded = BytesMut::new();
            put_detail(&mut encoded, detail);
            put_bytes(&mut out, 4, &encoded);
        }
        if let Some(raw) = status.raw_details() {
            put_bytes(&mut out, 6, raw);
        }
        if let Some(label) = status.label() {
            put_bytes(&mut out, 8, label);
        }
        (out.len() <= limit_bytes && fits(&status, limit_bytes))
            .then(|| (status.into_owned().without_details(), out.freeze()))
    }

    /// Marks an encoded status as one whose details follow in a StreamData frame.
    pub(crate) fn announce_details(out: &mut BytesMut) {
        put_varint(out, 9, 1);
    }

    pub(crate) fn announces_details(head: &[u8]) -> bool {
        has_flag(head, 9)
    }

    /// Reverses [`split_details`](Self::split_details).
    pub(crate) fn with_details(
        mut status: Status,
        mut details: &[u8],
        sizes: SizeLimits,
    ) -> Result<Status, WireError> {
        let limit_bytes = encoded_limit_bytes(sizes.message_bytes());
        let (mut room_bytes, bytes) = (limit_bytes, details.len());
        while let Some(field) = next(&mut details, Self::WHAT)? {
            status = match field {
                (4, Value::Bytes(detail)) => {
                    let detail = decode_detail(detail)?;
                    if !has_room(&detail, &mut room_bytes) {
                        return Err(WireError::TooLarge { bytes, limit_bytes });
                    }
                    status.with_detail(detail)
                }
                (6, Value::Bytes(raw)) => {
                    status.with_raw_details(Some(Bytes::copy_from_slice(raw)))
                }
                (8, Value::Bytes(label)) => status.with_label(label),
                _ => status,
            };
        }
        Ok(status)
    }

    /// Returns whether the default limits leave nothing out of a status.
    pub(crate) fn is_small(status: &Status) -> bool {
        let sizes = SizeLimits::new();
        let status = &*status.for_peer();
        sizes.allow(status.metadata())
            && status.message().len() <= sizes.status_message_bytes()
            && fits(status, MAX_STATUS_DETAILS_BYTES)
    }

    /// Decodes a status. A message above its limit is truncated. Details and `large_metadata` above
    /// their limits are left out.
    ///
    /// # Errors
    /// The status is malformed, its metadata exceeds the limits, or its code is OK.
    pub fn decode(bytes: &[u8]) -> Result<Status, WireError> {
        Self::decode_within(bytes, SizeLimits::new())
    }

    pub(crate) fn decode_within(mut bytes: &[u8], sizes: SizeLimits) -> Result<Status, WireError> {
        let (mut code, mut message, mut not_accepted) = (0, "", false);
        let mut metadata = Metadata::new();
        let (mut details, mut raw_details, mut label) = (Vec::new(), None, &[][..]);
        let mut is_omitted = false;
        let mut room_bytes = details_limit_bytes(sizes);
        let mut limits = EntryLimits::new(sizes);
        while let Some((number, value)) = next(&mut bytes, Self::WHAT)? {
            match (number, value) {
                (1, Value::Varint(number)) => code = number,
                (2, Value::Bytes(value)) => {
                    message = cut(text(value, Self::WHAT)?, sizes.status_message_bytes());
                }
                (3, Value::Bytes(entry)) => limits.add(&mut metadata, entry, Self::WHAT)?,
                (4, Value::Bytes(detail)) => {
                    let detail = decode_detail(detail)?;
                    if has_room(&detail, &mut room_bytes) {
                        details.push(detail);
                    } else {
                        room_bytes = 0;
                    }
                }
                (5, Value::Varint(value)) => not_accepted = value != 0,
                (6, Value::Bytes(raw)) => raw_details = Some(raw),
                (7, Value::Bytes(entry)) if !is_omitted => {
                    match limits.add(&mut metadata, entry, Self::WHAT) {
                        Err(WireError::TooLarge { .. }) => {
                            (is_omitted, metadata) = (true, Metadata::new())
                        }
                        added => added?,
                    }
                }
                (8, Value::Bytes(value)) => label = value,
                _ => {}
            }
        }
        let code = Code::from_number(u32::try_from(code).unwrap_or(u32::MAX));
        if code == Code::Ok {
            return Err(WireError::Malformed("status: an Error frame with code OK"));
        }
        let mut status = Status::new(code, message)
            .with_metadata(metadata)
            .received()
            .with_label(label);
        for detail in details {
            status = status.with_detail(detail);
        }
        let raw_details = raw_details.filter(|raw| raw.len() <= room_bytes);
        let status = status.with_raw_details(raw_details.map(Bytes::copy_from_slice));
        Ok(if not_accepted {
            status.with_not_accepted()
        } else {
            status
        })
    }
}

/// Returns the limit for details. It covers those that a header of gRPC can carry in base64.
fn details_limit_bytes(sizes: SizeLimits) -> usize {
    MAX_STATUS_DETAILS_BYTES.max(sizes.of_responses().metadata_bytes() / 4 * 3)
}

fn has_flag(mut head: &[u8], flag: u64) -> bool {
    std::iter::from_fn(|| next(&mut head, "head").ok().flatten())
        .any(|field| matches!(field, (number, Value::Varint(1..)) if number == flag))
}

fn fits(status: &Status, mut room_bytes: usize) -> bool {
    status
        .details()
        .iter()
        .all(|detail| has_room(detail, &mut room_bytes))
        && status
            .raw_details()
            .is_none_or(|raw| raw.len() <= room_bytes)
}

fn put_detail(out: &mut BytesMut, detail: &Detail) {
    put_bytes(out, 1, detail.type_url.as_bytes());
    put_bytes(out, 2, &detail.value);
}

fn decode_detail(mut bytes: &[u8]) -> Result<Detail, WireError> {
    let mut detail = Detail {
        type_url: String::new(),
        value: Bytes::new(),
    };
    while let Some((number, value)) = next(&mut bytes, StatusHead::WHAT)? {
        match (number, value) {
            (1, Value::Bytes(value)) => {
                text(value, StatusHead::WHAT)?.clone_into(&mut detail.type_url)
            }
            (2, Value::Bytes(value)) => detail.value = Bytes::copy_from_slice(value),
            _ => {}
        }
    }
    Ok(detail)
}

/// Subtracts the size of a detail from `room_bytes`, if the detail fits. An empty detail also has a size.
fn has_room(detail: &Detail, room_bytes: &mut usize) -> bool {
    let size = detail.type_url.len() + detail.value.len() + super::limits::HEADER_BYTES;
    let rest = room_bytes.checked_sub(size);
    rest.map(|rest| *room_bytes = rest).is_some()
}

#[inline]
fn put_metadata(out: &mut BytesMut, number: u64, metadata: &Metadata) {
    if !metadata.is_empty() {
        put_entries(out, number, metadata);
    }
}

#[inline(never)]
fn put_entries(out: &mut BytesMut, number: u64, metadata: &Metadata) {
    for (key, value) in metadata.iter() {
        put_nested(out, number, |out| {
            put_bytes(out, 1, key.as_bytes());
            put_bytes(out, 2, value);
        });
    }
}

/// Returns the longest prefix of `text` that has at most `limit` bytes and ends at a character boundary.
fn cut(text: &str, limit: usize) -> &str {
    &text[..text.floor_char_boundary(limit)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        message::{MAX_METADATA_BYTES, limits::MAX_HEAD_BYTES},
        transport::link::wire::limits::MAX_STATUS_MESSAGE_BYTES,
    };

    fn metadata() -> Metadata {
        let mut metadata = Metadata::new();
        metadata.append("key", "value").unwrap();
        metadata.append_bin("key-bin", vec![0, 255]).unwrap();
        metadata
    }

    #[test]
    fn heads_are_read_as_written() {
        let mut out = BytesMut::new();
        let timeout = Some(Duration::from_micros(1_234_567));
        for method in [
            MethodRef::Path("/a.B/C"),
            MethodRef::Number(0),
            MethodRef::Number(u32::MAX),
        ] {
            out.clear();
            RequestHead::encode(method, timeout, Priority::High, &metadata(), &mut out);
            let expected = RequestHead {
                method,
                timeout,
                priority: Priority::High,
                metadata: metadata(),
                claim: &[],
                order: None,
                is_forwarded: false,
                line: 0,
                continues: false,
                takes_short_answers: false,
                is_bundle: false,
            };
            assert_eq!(RequestHead::decode(&out), Ok(expected));
        }

        let mut out = BytesMut::new();
        ResponseHead::encode(&Metadata::new(), &metadata(), &mut out);
        assert_eq!(ResponseHead::decode(&out).unwrap().trailers, metadata());
    }

    #[test]
    fn a_status_is_sent_without_its_source() {
        let status = Status::not_found("no such thing")
            .with_metadata(metadata())
            .with_detail(Detail {
                type_url: "type.googleapis.com/x.Y".into(),
                value: Bytes::from_static(b"detail"),
            })
            .with_source("secret")
            .with_not_accepted();
        let mut out = BytesMut::new();
        StatusHead::encode(&status, &mut out);
        let back = StatusHead::decode(&out).unwrap();
        assert_eq!(back.code(), status.code());
        assert_eq!(back.message(), status.message());
        assert_eq!(back.metadata(), status.metadata());
        assert_eq!(back.details(), status.details());
        assert!(!back.was_accepted());
        assert!(std::error::Error::source(&back).is_none());
    }

    #[test]
    fn the_largest_status_fits_a_frame() {
        let mut metadata = Metadata::new();
        metadata
            .append_bin("k-bin", vec![0; MAX_METADATA_BYTES - 64])
            .unwrap();
        let mut status = Status::internal("é".repeat(100_000)).with_metadata(metadata);
        for _ in 0..10_000 {
            status = status.with_detail(Detail {
                type_url: String::new(),
                value: Bytes::from_static(&[0; 10]),
            });
        }
        let mut out = BytesMut::new();
        StatusHead::encode(&status, &mut out);
        assert!(out.len() <= MAX_HEAD_BYTES, "{}", out.len());
        let back = StatusHead::decode(&out).unwrap();
        assert!(back.message().len() <= MAX_STATUS_MESSAGE_BYTES);
        assert!(back.message().ends_with("é... (cut)"), "{back}");
    }

    #[test]
    fn a_status_of_many_details_is_read_up_to_their_limit() {
        let mut out = BytesMut::new();
        put_varint(&mut out, 1, 5);
        put_bytes(&mut out, 2, "é".repeat(10_000).as_bytes());
        for _ in 0..20_000 {
            put_bytes(&mut out, 4, &[]);
        }
        let status = StatusHead::decode(&out).unwrap();
        assert_eq!(status.message().len(), MAX_STATUS_MESSAGE_BYTES);
        let most = MAX_STATUS_DETAILS_BYTES / crate::transport::link::wire::limits::HEADER_BYTES;
        assert_eq!(status.details().len(), most);
    }

    #[test]
    fn limits_hold_when_reading() {
        let mut out = BytesMut::new();
        for _ in 0..200 {
            put_nested(&mut out, 1, |out| put_bytes(out, 1, b"k"));
        }
        assert!(matches!(
            ResponseHead::decode(&out),
            Err(WireError::TooLarge { .. })
        ));
        let mut out = BytesMut::new();
        put_nested(&mut out, 1, |out| {
            put_bytes(out, 1, b"k-bin");
            put_bytes(out, 2, &[0; MAX_METADATA_BYTES]);
        });
        assert!(matches!(
            ResponseHead::decode(&out),
            Err(WireError::TooLarge { .. })
        ));
    }

    #[test]
    fn a_status_keeps_its_code_if_only_the_server_allows_its_metadata() {
        let raised = SizeLimits::new().max_metadata_bytes(32 << 10);
        let mut metadata = Metadata::new();
        metadata.insert("long", "a".repeat(9000)).unwrap();
        let status = Status::not_found("gone").with_metadata(metadata.clone());
        let mut out = BytesMut::new();
        StatusHead::encode_within(&status, raised, &mut out);
        for (sizes, expected) in [(raised, metadata), (SizeLimits::new(), Metadata::new())] {
            let received = StatusHead::decode_within(&out, sizes).unwrap();
            assert_eq!(received.code(), Code::NotFound);
            assert_eq!(received.metadata(), &expected);
        }
    }
}
