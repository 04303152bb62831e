//! Conversion of a [`Status`] to and from gRPC trailers, and of HTTP and HTTP/2 errors to a [`Status`].

use std::{borrow::Cow, error::Error as StdError, fmt};

use base64::Engine;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use prost::Message as _;

use super::{
    headers::{self, BASE64, ERROR_TYPE, GRPC_DETAILS, GRPC_MESSAGE, GRPC_STATUS, NOT_ACCEPTED},
    timeout::CallDeadline,
};
use crate::{
    message::{Code, Detail, METADATA_ADVICE, Metadata, Result, SizeLimits, Status, causes},
    transport::link::wire::{StatusHead, limits::CUT_MARK},
};

/// `google.rpc.Status`, the content of `grpc-status-details-bin`.
#[derive(Clone, PartialEq, prost::Message)]
struct StatusProto {
    #[prost(int32, tag = 1)]
    code: i32,
    #[prost(string, tag = 2)]
    message: String,
    #[prost(message, repeated, tag = 3)]
    details: Vec<AnyProto>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, prost::Message)]
struct AnyProto {
    #[prost(string, tag = 1)]
    type_url: String,
    #[prost(bytes = "bytes", tag = 2)]
    value: Bytes,
}

/// Returns the trailers of a successful call.
pub(crate) fn ok(metadata: &Metadata) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1 + metadata.len());
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
    headers::write(metadata, &mut trailers);
    trailers
}

/// Returns the status of a call whose server has ended the responses without one.
pub(crate) fn missing(call: CallContext<'_>) -> Status {
    Status::unknown(format!("{call}: the responses ended without a status"))
}

/// Adds a status to a header block: the trailers of a call, or the headers of a response without messages.
///
/// The error code must always reach the client. Therefore a message over its limit is truncated, metadata and details over their limits are
/// omitted, and a warning is logged.
pub(crate) fn write(status: &Status, block: &mut HeaderMap) {
    write_within(status, SizeLimits::new(), block);
}

pub(crate) fn write_within(status: &Status, sizes: SizeLimits, block: &mut HeaderMap) {
    let status = &*status.for_peer();
    block.insert(GRPC_STATUS, HeaderValue::from(status.code().number()));
    let message = cut(status.message(), sizes);
    if !message.is_empty() {
        let mut encoded: String = percent_encode(&message).collect();
        // A value with a space at either end is malformed (RFC 9113, section 8.2.1).
        if encoded.ends_with(' ') {
            encoded.replace_range(encoded.len() - 1.., "%20");
        }
        if encoded.starts_with(' ') {
            encoded.replace_range(..1, "%20");
        }
        if let Ok(value) = HeaderValue::from_maybe_shared(Bytes::from(encoded)) {
            block.insert(GRPC_MESSAGE, value);
        }
    }
    if sizes.allow_in_status(status.metadata(), status.code()) {
        headers::write(status.metadata(), block);
    }
    let limit_bytes = sizes.of_responses().metadata_bytes();
    if let Some(raw) = status.raw_details() {
        write_details(status, raw, limit_bytes, block);
    } else if !status.details().is_empty() {
        write_details(
            status,
            &encode_details(status, &message),
            limit_bytes,
            block,
        );
    }
    if !status.was_accepted() {
        block.insert(NOT_ACCEPTED, HeaderValue::from_static("1"));
    }
}

/// Begins the message with the details that are too long for the trailers. No protobuf message begins with zero.
pub(crate) const DETAILS_MARK: &[u8] = b"\0blixard-details\0";

/// Returns whether the trailers have no room for the details of a status.
pub(crate) fn has_long_details(status: &Status, sizes: SizeLimits) -> bool {
    let room_bytes = sizes.of_responses().metadata_bytes() / 4 * 3;
    match status.raw_details() {
        Some(raw) => raw.len() > room_bytes,
        None => {
            !status.details().is_empty()
                && encode_details(status, status.for_peer().message()).len() > room_bytes
        }
    }
}

/// Adds the details that have arrived as a message.
pub(crate) fn with_long_details(status: Status, message: &[u8], limit_bytes: usize) -> Status {
    let sizes = SizeLimits::new().max_message_bytes(limit_bytes);
    StatusHead::with_details(status, &message[DETAILS_MARK.len()..], sizes).unwrap_or_else(
        |error| Status::internal(format!("the details of a status cannot be read: {error}")),
    )
}

fn encode_details(status: &Status, message: &str) -> Vec<u8> {
    let proto = StatusProto {
        code: i32::try_from(status.code().number()).unwrap_or_default(),
        message: message.to_owned(),
        details: status
            .details()
            .iter()
            .map(|detail| AnyProto {
                type_url: detail.type_url.clone(),
                value: detail.value.clone(),
            })
            .collect(),
    };
    proto.encode_to_vec()
}

fn write_details(status: &Status, details: &[u8], limit_bytes: usize, block: &mut HeaderMap) {
    let encoded = BASE64.encode(details);
    if encoded.len() > limit_bytes {
        tracing::warn!(
            code = %status.code(),
            bytes = encoded.len(),
            limit_bytes,
            "the details of a status were left out: in base64 they exceed `max_metadata_bytes`; send smaller details, or send them as a message"
        );
        return;
    }
    if let Ok(value) = HeaderValue::from_maybe_shared(Bytes::from(encoded)) {
        block.insert(GRPC_DETAILS, value);
    }
    if let Some(Ok(value)) = status.label().map(|it| BASE64.encode(it).try_into()) {
        block.insert(ERROR_TYPE, value);
    }
}

/// Reads the status in a header block. Returns `None` if the block contains no status.
///
/// # Errors
/// Returns the status with its metadata if the call has failed, and `INTERNAL` or `RESOURCE_EXHAUSTED` if the call has succeeded but its
/// metadata cannot be read.
pub(crate) fn read(block: &HeaderMap) -> Option<Result<Metadata>> {
    let code = headers::find(block, &GRPC_STATUS)?;
    // Most calls end with these trailers.
    if block.len() == 1 && code == "0" {
        return Some(Ok(Metadata::new()));
    }
    // A proxy may have added its own status. Success must not hide an error.
    let code = block
        .get_all(GRPC_STATUS)
        .iter()
        .find(|it| *it != "0")
        .unwrap_or(code);
    let code = std::str::from_utf8(code.as_bytes())
        .ok()
        .filter(|text| !text.starts_with('+'))
        .and_then(|text| text.parse().ok())
        .map_or(Code::Unknown, Code::from_number);
    let metadata = match headers::read(block) {
        Ok(metadata) => metadata,
        Err(unreadable) if code == Code::Ok => return Some(Err(unreadable.status("trailers"))),
        // The original error is more important than unreadable metadata.
        Err(_) => Metadata::new(),
    };
    if code == Code::Ok {
        return Some(Ok(metadata));
    }
    let message = block
        .get(GRPC_MESSAGE)
        .map_or_else(String::new, |value| percent_decode(value.as_bytes()));
    let mut status = Status::new(code, message)
        .with_metadata(metadata)
        .received();
    if let Some(Ok(raw)) = block.get(GRPC_DETAILS).map(|value| BASE64.decode(value)) {
        status = with_details(status, raw.into());
    }
    if let Some(Ok(label)) = block.get(ERROR_TYPE).map(|value| BASE64.decode(value)) {
        status = status.with_label(&label);
    }
    if block.contains_key(NOT_ACCEPTED) {
        status = status.with_not_accepted();
    }
    Some(Err(status))
}

/// Adds the content of `grpc-status-details-bin`. Bytes that `write` would not reproduce are kept, so
/// that a relay forwards them unchanged.
fn with_details(mut status: Status, raw: Bytes) -> Status {
    for AnyProto { type_url, value } in StatusProto::decode(raw.clone()).unwrap_or_default().details
    {
        status = status.with_detail(Detail { type_url, value });
    }
    let is_reproduced =
        !status.details().is_empty() && encode_details(&status, status.message()) == raw;
    status.with_raw_details((!is_reproduced).then_some(raw))
}

/// Converts the HTTP status of a response without a gRPC status, according to the [gRPC
/// specification](https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md).
pub(crate) fn of_http(status: StatusCode) -> Status {
    let code = match status.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        // Not in the specification. HTTP/2 servers, including this crate, respond with 431 if the headers are too large.
        431 => Code::ResourceExhausted,
        _ => Code::Unknown,
    };
    let status_of = Status::new(
        code,
        format!("the server answered with HTTP {status} and no gRPC status"),
    );
    if status.as_u16() == 431 {
        return status_of.with_advice(METADATA_ADVICE).with_not_accepted();
    }
    status_of
}

/// The properties of a call that its error status depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallContext<'a> {
    pub(crate) path: &'a str,
    pub(crate) deadline: Option<CallDeadline>,
}

impl fmt::Display for CallContext<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path)
    }
}

impl CallContext<'_> {
    /// Returns the status that the server has sent. A `CANCELLED` that was caused by the deadline becomes `DEADLINE_EXCEEDED`.
    ///
    /// The call counts as accepted, unless the caller has marked a refusal for confirmation.
    pub(crate) fn ended_with(self, status: Status) -> Status {
        let status = if status.was_accepted() {
            status
        } else {
            status.with_accepted()
        };
        let Some(deadline) = self.deadline else {
            return status;
        };
        let by_deadline = status.code() == Code::Cancelled
            && (deadline.has_passed() || status.message() == TONIC_TIMEOUT_MESSAGE);
        if by_deadline {
            self.expired().with_source(status)
        } else {
            status
        }
    }

    fn expired(self) -> Status {
        Status::deadline_exceeded(format!("{self}: the server stopped at the deadline"))
    }
}

/// Message of tonic's servers for a call that has reached its deadline. It may arrive shortly before the deadline on the client's clock.
const TONIC_TIMEOUT_MESSAGE: &str = "Timeout expired";

/// Converts an error of HTTP/2 or of the connection into a status on the client, according to the [gRPC
/// specification](https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md#errors).
///
/// `sent` is whether the request may have been sent. If it is certain that no handler has seen the call, the status is marked as not
/// accepted.
pub(crate) fn of_error(
    error: impl Into<Box<dyn StdError + Send + Sync>>,
    call: CallContext<'_>,
    sent: Sent,
) -> Status {
    let error = error.into();
    let mut accepted = sent == Sent::Maybe;
    let mut code = Code::Unavailable;
    let mut by_deadline = false;
    let mut text = error.to_string();
    for error in causes(&*error) {
        if error.is::<tonic::ConnectError>()
            || error
                .downcast_ref::<hyper::Error>()
                .is_some_and(|error| error.is_canceled() || error.is_closed())
        {
            // The request found no connection, or was still queued when its connection ended.
            accepted = false;
        }
        if error.is::<tonic::TimeoutExpired>() {
            code = Code::DeadlineExceeded;
            text = "not finished within its deadline".to_owned();
        }
        if let Some(h2) = error.downcast_ref::<h2::Error>() {
            if let Some(reason) = h2.reason() {
                // The reason for closing the connection does not describe this call.
                code = if h2.is_go_away() {
                    Code::Unavailable
                } else {
                    of_reason(reason)
                };
            }
            // If the peer's GOAWAY ends a stream, the peer has not processed that stream.
            if h2.is_remote()
                && (h2.is_go_away() || h2.reason() == Some(h2::Reason::REFUSED_STREAM))
            {
                accepted = false;
            }
            by_deadline = h2.is_remote()
                && h2.reason() == Some(h2::Reason::CANCEL)
                && call.deadline.is_some_and(CallDeadline::may_have_passed);
        }
        let says = error.to_string();
        if !text.contains(&says) {
            text = format!("{text}: {says}");
        }
    }
    if by_deadline {
        return call.expired().with_source(error);
    }
    let status = Status::new(code, format!("{call}: {text}")).with_source(error);
    if accepted {
        status
    } else {
        status.with_not_accepted()
    }
}

/// Whether a request may have been sent before an error occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sent {
    /// No part of the request was sent.
    No,
    /// The request may have reached the server.
    Maybe,
}

fn of_reason(reason: h2::Reason) -> Code {
    match reason {
        h2::Reason::REFUSED_STREAM => Code::Unavailable,
        h2::Reason::CANCEL => Code::Cancelled,
        h2::Reason::ENHANCE_YOUR_CALM => Code::ResourceExhausted,
        h2::Reason::INADEQUATE_SECURITY => Code::PermissionDenied,
        h2::Reason::NO_ERROR
        | h2::Reason::PROTOCOL_ERROR
        | h2::Reason::INTERNAL_ERROR
        | h2::Reason::FLOW_CONTROL_ERROR
        | h2::Reason::SETTINGS_TIMEOUT
        | h2::Reason::FRAME_SIZE_ERROR
        | h2::Reason::COMPRESSION_ERROR
        | h2::Reason::CONNECT_ERROR => Code::Internal,
        _ => Code::Unknown,
    }
}

/// Truncates the message to its maximum encoded size and appends [`CUT_MARK`]. Shorter messages are returned unchanged.
pub(crate) fn cut(message: &str, sizes: SizeLimits) -> Cow<'_, str> {
    let Some(end) = end_within(message, sizes.status_message_bytes()) else {
        return message.into();
    };
    tracing::warn!(
        bytes = message.len(),
        limit_bytes = sizes.status_message_bytes(),
        begins = &message[..message.floor_char_boundary(MAX_LOGGED_BYTES)],
        "the message of a status was cut: it exceeds half of max_metadata_bytes; log long texts, or send them as details or as a message"
    );
    let end = end_within(message, sizes.status_message_bytes() - CUT_MARK.len()).unwrap_or(end);
    format!("{}{CUT_MARK}", &message[..end]).into()
}

/// Maximum length of the message's beginning in the log.
const MAX_LOGGED_BYTES: usize = 128;

/// Returns the end of the longest prefix whose encoded size is at most `room` bytes, at a character boundary. Returns `None` if the whole
/// message fits.
fn end_within(message: &str, mut room: usize) -> Option<usize> {
    for (at, letter) in message.char_indices() {
        let len: usize = percent_encode(letter.encode_utf8(&mut [0; 4]))
            .map(str::len)
            .sum();
        if len > room {
            return Some(at);
        }
        room -= len;
    }
    None
}

fn percent_encode(message: &str) -> impl Iterator<Item = &str> {
    const ENCODED: &AsciiSet = &CONTROLS.add(b'%');
    utf8_percent_encode(message, ENCODED)
}

/// Decodes a percent-encoded message. Invalid sequences are kept as they are, so that a malformed message does not hide the error.
fn percent_decode(encoded: &[u8]) -> String {
    percent_encoding::percent_decode(encoded)
        .decode_utf8_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, sync::Mutex};

    use super::*;
    use crate::{
        message::MAX_METADATA_BYTES, transport::link::wire::limits::MAX_STATUS_MESSAGE_BYTES,
    };

    fn round_trip(status: &Status) -> Status {
        let mut block = HeaderMap::new();
        write(status, &mut block);
        read(&block).unwrap().unwrap_err()
    }

    #[test]
    fn a_status_comes_back() {
        for message in ["", "plain", "100 %", "zwei\nZeilen", "\u{7f}世界 🌍"] {
            for code in Code::ALL.into_iter().filter(|code| *code != Code::Ok) {
                let mut metadata = Metadata::new();
                metadata.append("k", "v").unwrap();
                let status = Status::new(code, message)
                    .with_metadata(metadata)
                    .with_detail(Detail {
                        type_url: "type.googleapis.com/a.B".into(),
                        value: Bytes::from_static(&[0, 255]),
                    });
                let back = round_trip(&status);
                assert_eq!((back.code(), back.message()), (code, message));
                assert_eq!(back.details(), status.details());
                assert_eq!(back.metadata(), status.metadata());
                assert!(back.was_accepted());
            }
        }
        assert!(!round_trip(&Status::unimplemented("x").with_not_accepted()).was_accepted());
    }

    #[test]
    fn what_is_too_long_is_cut_and_the_code_arrives() {
        let long = "ä".repeat(100_000);
        let detail = Detail {
            type_url: String::new(),
            value: vec![0; 100_000].into(),
        };
        let mut metadata = Metadata::new();
        metadata.append("k", "v".repeat(100_000)).unwrap();
        let status = Status::not_found(&*long)
            .with_detail(detail)
            .with_metadata(metadata);
        let back = round_trip(&status);
        assert_eq!(back.code(), Code::NotFound);
        let begin = back.message().strip_suffix("... (cut)").unwrap();
        assert!(long.starts_with(begin) && begin.len() > 1000);
        assert!(back.details().is_empty() && back.metadata().is_empty());
    }

    #[test]
    fn the_log_names_each_limit_that_was_passed() {
        let (mut log, writer) = std::io::pipe().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(Mutex::new(writer))
            .finish();
        let mut metadata = Metadata::new();
        metadata.append("k", "v".repeat(9_000)).unwrap();
        let status = Status::internal("m".repeat(5_000))
            .with_metadata(metadata)
            .with_detail(Detail {
                type_url: String::new(),
                value: vec![0; 9_000].into(),
            });
        tracing::subscriber::with_default(subscriber, || {
            write(&Status::internal("short"), &mut HeaderMap::new());
            write(&status, &mut HeaderMap::new());
        });
        let mut lines = String::new();
        log.read_to_string(&mut lines).unwrap();
        assert_eq!(lines.lines().count(), 3, "{lines}");
        for (limit, value) in [
            ("max_metadata_bytes", "limit_bytes=4096"),
            ("MAX_METADATA_BYTES", "limit_bytes=8192"),
            (
                "`max_metadata_bytes`; send smaller details",
                "limit_bytes=8192",
            ),
        ] {
            let line = lines.lines().find(|line| line.contains(limit));
            assert!(line.is_some_and(|line| line.contains(value)), "{lines}");
        }
    }

    #[test]
    fn a_message_is_cut_only_if_it_does_not_fit() {
        for letter in ["a", "%", "\n", "ä", "世", "🌍"] {
            let bytes = percent_encode(letter).collect::<String>().len();
            let fits = letter.repeat(MAX_STATUS_MESSAGE_BYTES / bytes);
            assert_eq!(round_trip(&Status::internal(&*fits)).message(), fits);
            let long = fits + letter;
            let cut = cut(&long, SizeLimits::new());
            assert!(cut.ends_with("... (cut)"), "{letter:?}");
            let encoded = percent_encode(&cut).collect::<String>().len();
            assert!(
                encoded <= MAX_STATUS_MESSAGE_BYTES && encoded + bytes > MAX_STATUS_MESSAGE_BYTES
            );
        }
    }

    #[test]
    fn messages_that_are_no_percent_encoding_stay() {
        for (encoded, decoded) in [
            (&b"%"[..], "%"),
            (b"%4", "%4"),
            (b"%zz", "%zz"),
            (b"%41%", "A%"),
            (b"%C3%A4", "ä"),
            (b"%c3%a4", "ä"),
            (b"%ff", "\u{fffd}"),
        ] {
            assert_eq!(percent_decode(encoded), decoded);
        }
    }

    #[test]
    fn statuses_of_others_are_read() {
        let block = |name: http::HeaderName, value: &'static [u8]| {
            HeaderMap::from_iter([(name, HeaderValue::from_bytes(value).unwrap())])
        };
        assert!(read(&HeaderMap::new()).is_none());
        for (text, code) in [
            (&b"99"[..], Code::Unknown),
            (b"x", Code::Unknown),
            (b"05", Code::NotFound),
        ] {
            let status = read(&block(GRPC_STATUS, text)).unwrap().unwrap_err();
            assert_eq!(status.code(), code);
        }
        let mut broken = block(GRPC_STATUS, b"5");
        broken.insert(GRPC_DETAILS, HeaderValue::from_static("!!"));
        let status = read(&broken).unwrap().unwrap_err();
        assert_eq!((status.code(), status.details().len()), (Code::NotFound, 0));
    }

    #[test]
    fn too_much_metadata_is_an_error_and_hides_none() {
        for (text, code) in [("0", Code::ResourceExhausted), ("5", Code::NotFound)] {
            let mut block = HeaderMap::new();
            block.insert(GRPC_STATUS, HeaderValue::from_static(text));
            let joined = HeaderValue::from_str(&",".repeat(10_000)).unwrap();
            block.insert("k-bin", joined);
            let status = read(&block).unwrap().unwrap_err();
            assert_eq!(status.code(), code);
            assert!(status.metadata().is_empty());
        }
    }

    #[test]
    fn http_says_what_the_document_has() {
        for (http, code) in [
            (400, Code::Internal),
            (401, Code::Unauthenticated),
            (403, Code::PermissionDenied),
            (404, Code::Unimplemented),
            (415, Code::Unknown),
            (429, Code::Unavailable),
            (500, Code::Unknown),
            (503, Code::Unavailable),
        ] {
            let status = of_http(StatusCode::from_u16(http).unwrap());
            assert_eq!(status.code(), code, "{http}");
            assert!(status.was_accepted(), "{http}");
        }
    }

    #[test]
    fn a_status_has_no_outer_spaces_and_no_sign() {
        let mut block = HeaderMap::new();
        write(&Status::aborted(" a b "), &mut block);
        assert_eq!(block[GRPC_MESSAGE], "%20a b%20");
        block.insert(GRPC_STATUS, HeaderValue::from_static("+0"));
        assert_eq!(read(&block).unwrap().unwrap_err().code(), Code::Unknown);
    }

    #[test]
    fn a_second_status_is_not_hidden_by_success() {
        let block = HeaderMap::from_iter([0, 5].map(|code| (GRPC_STATUS, code.into())));
        assert_eq!(read(&block).unwrap().unwrap_err().code(), Code::NotFound);
    }
}
