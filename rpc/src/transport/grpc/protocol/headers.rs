//! Conversion of metadata to and from HTTP headers, and the names of headers with a special meaning.

use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, header};

use super::encoding::{Encoding, names};
use crate::message::{ENTRY_OVERHEAD_BYTES, Metadata, Priority, SizeLimits, Status};

pub(crate) const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
pub(crate) const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(crate) const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
pub(crate) const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
pub(crate) const GRPC_DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");

/// Priority of a call, if it differs from the priority of its method: `bulk`, `normal`, `high` or `critical`. Any client may send it.
pub(crate) const PRIORITY: HeaderName = HeaderName::from_static("blixard-priority");

/// Names the one-way calls of one client and priority, which a server begins in the order of their headers.
pub(crate) const LINE: HeaderName = HeaderName::from_static("blixard-line");

/// Marks a call that a program of this crate has forwarded.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("blixard-forwarded");

/// Marks a status of a call that no handler has seen. See [`Status::was_accepted`](crate::Status::was_accepted).
pub(crate) const NOT_ACCEPTED: HeaderName = HeaderName::from_static("blixard-not-accepted");

/// The claim of a client about the types of its call, in base64.
pub(crate) const SCHEMA: HeaderName = HeaderName::from_static("blixard-schema");

/// The label of a typed error, in base64.
pub(crate) const ERROR_TYPE: HeaderName = HeaderName::from_static("blixard-error-type-bin");

/// In a request: the client reads long details of a status from a message. In a response: the call has failed, and that message follows.
pub(crate) const LONG_DETAILS: HeaderName = HeaderName::from_static("blixard-long-details");

/// Content type of all gRPC messages that this crate sends.
pub(crate) const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// Headers that are not metadata, in addition to the names that [`Metadata`] reserves.
static OWN: [HeaderName; 13] = [
    GRPC_STATUS,
    GRPC_TIMEOUT,
    GRPC_ENCODING,
    GRPC_ACCEPT_ENCODING,
    GRPC_MESSAGE,
    GRPC_DETAILS,
    PRIORITY,
    LINE,
    FORWARDED,
    NOT_ACCEPTED,
    SCHEMA,
    ERROR_TYPE,
    LONG_DETAILS,
];

/// Common headers among those that [`Metadata`] reserves.
static RESERVED: [HeaderName; 3] = [header::CONTENT_TYPE, header::TE, header::USER_AGENT];

/// Base64 without padding, as the gRPC specification recommends for senders. Padding is accepted.
pub(crate) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Returns the first value of a header. For the few headers of a call, comparing the names is faster than hashing one.
#[inline]
pub(crate) fn find<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    headers
        .iter()
        .find_map(|(key, value)| (key == name).then_some(value))
}

/// The first value of each header that describes a request.
#[derive(Default)]
pub(crate) struct OfRequest<'a> {
    pub(crate) timeout: Option<&'a HeaderValue>,
    pub(crate) encoding: Option<&'a HeaderValue>,
    pub(crate) priority: Option<&'a HeaderValue>,
    pub(crate) schema: Option<&'a HeaderValue>,
    pub(crate) user_agent: Option<&'a HeaderValue>,
    pub(crate) accept_encoding: Option<&'a HeaderValue>,
    pub(crate) forwarded: Option<&'a HeaderValue>,
    pub(crate) long_details: Option<&'a HeaderValue>,
    /// Whether other headers may be metadata.
    pub(crate) has_others: bool,
}

impl<'a> OfRequest<'a> {
    /// Finds all of them in one pass.
    #[inline]
    pub(crate) fn find(headers: &'a HeaderMap) -> Self {
        let mut found = Self::default();
        for (name, value) in headers {
            let place = match name.as_str() {
                "blixard-schema" => &mut found.schema,
                "grpc-timeout" => &mut found.timeout,
                "grpc-encoding" => &mut found.encoding,
                "blixard-priority" => &mut found.priority,
                "blixard-forwarded" => &mut found.forwarded,
                "blixard-long-details" => &mut found.long_details,
                "user-agent" => &mut found.user_agent,
                "grpc-accept-encoding" => &mut found.accept_encoding,
                "content-type" | "te" => continue,
                _ => {
                    found.has_others = true;
                    continue;
                }
            };
            place.get_or_insert(value);
        }
        found
    }
}

/// Reads the metadata in a header block. Headers that cannot be metadata are ignored, as the gRPC specification requires.
///
/// # Errors
/// Returns an error if a binary value is not valid base64, or if the metadata exceeds the highest limit.
pub(crate) fn read(headers: &HeaderMap) -> Result<Metadata, MetadataError> {
    let mut metadata = Metadata::new();
    // The size is checked before a name is copied. A header can contain many joined values, and each value becomes an entry with its own
    // copy of the name.
    let mut left_bytes = MAX_READ_BYTES;
    let mut count = |key: &str, value: &[u8]| -> Result<(), MetadataError> {
        let bytes = key.len() + value.len() + ENTRY_OVERHEAD_BYTES;
        left_bytes = left_bytes
            .checked_sub(bytes)
            .ok_or(MetadataError::TooLarge)?;
        Ok(())
    };
    for (name, value) in headers {
        // Nearly every call has these reserved headers, and `Metadata` would reject them only after they were copied.
        if RESERVED.contains(name) || OWN.contains(name) {
            continue;
        }
        let key = name.as_str();
        if !key.ends_with("-bin") {
            count(key, value.as_bytes())?;
            // Fails for reserved names and for values that are not ASCII.
            let _ = metadata.append_raw(key.to_owned(), Bytes::copy_from_slice(value.as_bytes()));
            continue;
        }
        // Proxies may join several values with the same name.
        for value in value.as_bytes().split(|byte| *byte == b',') {
            let value = BASE64
                .decode(value.trim_ascii())
                .map_err(|_| MetadataError::NotBase64(name.clone()))?;
            count(key, &value)?;
            let _ = metadata.append_raw(key.to_owned(), value.into());
        }
    }
    Ok(metadata)
}

/// Reason why the metadata in a header block cannot be read.
#[derive(Debug)]
pub(crate) enum MetadataError {
    NotBase64(HeaderName),
    TooLarge,
}

impl MetadataError {
    /// Returns the status of the call. `whose` names the source of the metadata in the message.
    pub(crate) fn status(&self, whose: &str) -> Status {
        match self {
            Self::NotBase64(name) => {
                Status::internal(format!("{whose}: the metadata {name} is not base64"))
            }
            Self::TooLarge => Status::resource_exhausted(format!(
                "{whose}: the metadata is over the limit of {MAX_READ_BYTES} bytes"
            )),
        }
    }
}

/// Appends metadata to a header block.
pub(crate) fn write(metadata: &Metadata, headers: &mut HeaderMap) {
    for (key, value) in metadata.iter() {
        let value = if key.ends_with("-bin") {
            HeaderValue::from_maybe_shared(Bytes::from(BASE64.encode(value)))
        } else {
            HeaderValue::from_maybe_shared(value.clone())
        };
        // Does not fail, because [`Metadata`] has validated the names and values.
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(key.as_bytes()), value)
            && !OWN.contains(&name)
        {
            headers.append(name, value);
        }
    }
}

/// Returns the value of `grpc-accept-encoding`, or `None` if only `identity` is accepted.
pub(crate) fn encodings(accepted: &[Encoding]) -> Option<HeaderValue> {
    accepted.first().and_then(|_| names(accepted).parse().ok())
}

/// Returns whether the content type is `application/grpc`, with or without a codec. Other types with the same beginning, such as
/// `application/grpc-web`, do not match.
pub(crate) fn is_grpc(content_type: Option<&HeaderValue>) -> bool {
    content_type
        .and_then(|value| value.as_bytes().strip_prefix(b"application/grpc"))
        .is_some_and(|rest| matches!(rest, [b'+', ..]) || is_end_of_type(rest))
}

/// Returns whether the rest of a content type has only parameters, which may follow white space (RFC 9110, section 5.6.6).
pub(crate) fn is_end_of_type(rest: &[u8]) -> bool {
    matches!(rest.trim_ascii_start(), [] | [b';', ..])
}

/// Returns the codec in a content type of gRPC, unless it is protobuf.
pub(crate) fn other_codec(content_type: &HeaderValue) -> Option<&[u8]> {
    let rest = content_type.as_bytes().strip_prefix(b"application/grpc+")?;
    let codec = rest.split(|byte| *byte == b';').next()?.trim_ascii();
    (!codec.eq_ignore_ascii_case(b"proto")).then_some(codec)
}

/// Returns the name of a priority in the `blixard-priority` header.
pub(crate) const fn priority_name(priority: Priority) -> &'static str {
    match priority {
        Priority::Bulk => "bulk",
        Priority::Normal => "normal",
        Priority::High => "high",
        Priority::Critical => "critical",
    }
}

const MAX_READ_BYTES: usize = SizeLimits::HIGHEST.metadata_bytes();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_comes_back() {
        let mut metadata = Metadata::new();
        metadata.append("a", "first").unwrap();
        metadata.append("a", " !~").unwrap();
        metadata.append("empty", "").unwrap();
        let bytes: Vec<u8> = (0..=255).collect();
        metadata.append_bin("b-bin", bytes).unwrap();
        metadata.append_bin("b-bin", vec![]).unwrap();
        let mut headers = HeaderMap::new();
        write(&metadata, &mut headers);
        assert_eq!(read(&headers).unwrap(), metadata);
    }

    #[test]
    fn binary_values_may_be_padded_or_joined_and_must_be_base64() {
        let read_bin = |text: &'static str| {
            let mut headers = HeaderMap::new();
            headers.append("k-bin", HeaderValue::from_static(text));
            let metadata = read(&headers)?;
            let values: Vec<Vec<u8>> = metadata.iter().map(|(_, value)| value.to_vec()).collect();
            Ok::<_, MetadataError>(values)
        };
        assert_eq!(read_bin("AA==").unwrap(), [vec![0]]);
        assert_eq!(read_bin("AA").unwrap(), [vec![0]]);
        assert_eq!(read_bin("AA, AQ==,").unwrap(), [vec![0], vec![1], vec![]]);
        for text in ["A", "A A=", "=", "ü"] {
            if let Ok(value) = HeaderValue::from_str(text) {
                let headers = HeaderMap::from_iter([(HeaderName::from_static("k-bin"), value)]);
                assert!(read(&headers).is_err(), "{text}");
            }
        }
    }

    #[test]
    fn joined_values_are_within_the_limit_of_a_block() {
        let read_joined = |key_bytes: usize, values: usize| {
            let name = format!("{}-bin", "k".repeat(key_bytes));
            let name = HeaderName::from_bytes(name.as_bytes()).unwrap();
            let value = HeaderValue::from_str(&",".repeat(values - 1)).unwrap();
            read(&HeaderMap::from_iter([(name, value)]))
        };
        assert_eq!(read_joined(1000, 60).unwrap().len(), 60);
        for (key_bytes, values) in [(1000, 130), (1, 4000), (30_000, 30_000)] {
            let read = read_joined(key_bytes, values);
            assert!(matches!(read, Err(MetadataError::TooLarge)), "{read:?}");
        }
    }

    #[test]
    fn what_is_grpcs_own_is_no_metadata() {
        let mut headers = HeaderMap::new();
        for name in [
            "te",
            "content-type",
            "user-agent",
            "grpc-timeout",
            "grpc-encoding",
            "blixard-priority",
        ] {
            headers.append(name, HeaderValue::from_static("x"));
        }
        headers.append("not-ascii", HeaderValue::from_bytes(&[0xc3, 0xbc]).unwrap());
        headers.append("grpc-previous-rpc-attempts", HeaderValue::from_static("2"));
        let metadata = read(&headers).unwrap();
        assert_eq!(metadata.len(), 1);
        assert_eq!(metadata.get("grpc-previous-rpc-attempts"), Some("2"));
    }
}
