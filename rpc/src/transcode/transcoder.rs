//! [`Transcoder`]: converts the messages of one type.

use bytes::Bytes;
use prost_reflect::MessageDescriptor;
use serde_json::Deserializer;
use serde_path_to_error::Track;

use super::{cost::Cost, explain::mismatch, read::Reader, write::Json};
use crate::{
    call::check_size,
    method::MAX_MESSAGE_BYTES,
    status::{Result, Status},
};

/// Maximum size of the JSON of a message that servers and tools read by default: twice the limit for messages.
/// Names and base64 make JSON larger than protobuf.
pub const MAX_JSON_BYTES: usize = 2 * MAX_MESSAGE_BYTES;

/// Converts the messages of one type between protobuf and JSON.
///
/// The input may come from untrusted peers. A conversion fails with `RESOURCE_EXHAUSTED` before it exceeds
/// 100 levels or its [limit for memory](Self::max_decoded_bytes).
#[derive(Clone, Debug)]
pub struct Transcoder {
    message: MessageDescriptor,
    ignores_unknown: bool,
    emits_defaults: bool,
    expands_cbor: bool,
    is_pretty: bool,
    max_message_bytes: usize,
    max_decoded_bytes: Option<usize>,
}

impl Transcoder {
    /// Creates a transcoder that rejects unknown fields, and writes one line without the fields that have their default value.
    #[must_use]
    pub const fn new(message: MessageDescriptor) -> Self {
        Self {
            message,
            ignores_unknown: false,
            emits_defaults: false,
            expands_cbor: false,
            is_pretty: false,
            max_message_bytes: MAX_MESSAGE_BYTES,
            max_decoded_bytes: None,
        }
    }

    /// Sets whether unknown fields and enum values in JSON are ignored. A misspelt name then becomes a default value.
    #[must_use]
    pub fn ignore_unknown(mut self, ignore: bool) -> Self {
        self.ignores_unknown = ignore;
        self
    }

    /// Sets whether JSON contains the fields that have their default value.
    #[must_use]
    pub fn emit_defaults(mut self, emit: bool) -> Self {
        self.emits_defaults = emit;
        self
    }

    /// Sets whether the value of a serde type appears as its own JSON. The default is the canonical form, `{"cbor": "BASE64"}`, which
    /// clients that were generated from the `.proto` file expect.
    ///
    /// A value that JSON cannot represent then appears as `{"@cbor": "BASE64"}`.
    #[must_use]
    pub const fn expand_cbor(mut self, expand: bool) -> Self {
        self.expands_cbor = expand;
        self
    }

    /// Sets whether JSON has one indented line for each field.
    #[must_use]
    pub const fn pretty(mut self, is_pretty: bool) -> Self {
        self.is_pretty = is_pretty;
        self
    }

    /// Sets the limit for the messages that [`to_protobuf`](Self::to_protobuf) returns. The default is 10 MiB.
    #[must_use]
    pub const fn max_message_bytes(mut self, max: usize) -> Self {
        self.max_message_bytes = max;
        self
    }

    /// Sets the limit for the memory of a conversion. `None` selects the default of
    /// [`SizeLimits::max_decoded_bytes`](crate::SizeLimits::max_decoded_bytes). A conversion to JSON may use at least 384 MiB.
    #[must_use]
    pub const fn max_decoded_bytes(mut self, max: Option<usize>) -> Self {
        self.max_decoded_bytes = max;
        self
    }

    /// Encodes a message that is given as JSON.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the path of the field and its allowed values, or `RESOURCE_EXHAUSTED` if the message is too large.
    pub fn to_protobuf(&self, json: &[u8]) -> Result<Bytes> {
        Cost::check_json(json, &self.message, self.max_decoded_bytes)?;
        let (mut reader, mut track) = (Deserializer::from_slice(json), Track::new());
        let tracked = serde_path_to_error::Deserializer::new(&mut reader, &mut track);
        let root = Reader {
            of: &self.message,
            depth: 0,
            ignores_unknown: self.ignores_unknown,
            expands_cbor: self.expands_cbor,
        };
        let encoded = root
            .message(tracked)
            .and_then(|message| reader.end().map(|()| message))
            .map_err(|error| {
                Status::invalid_argument(mismatch(&self.message, &track.path(), &error))
            })?;
        check_size(
            encoded.len(),
            self.max_message_bytes,
            self.message.full_name(),
        )?;
        Ok(encoded.into())
    }

    /// Returns the JSON of an encoded message. Unknown fields are left out.
    ///
    /// # Errors
    /// Returns `INTERNAL` if the message is malformed, or contains an `Any` of a type that the descriptors lack.
    pub fn to_json(&self, message: Bytes) -> Result<String> {
        let failed = |error: &dyn std::error::Error| {
            Status::internal(format!(
                "cannot convert {} to JSON: {error}",
                self.message.full_name()
            ))
        };
        let message =
            Cost::of_writing(self.max_decoded_bytes).decode(self.message.clone(), message, 1)?;
        let json = Json {
            of: &message,
            emits_defaults: self.emits_defaults,
            expands_cbor: self.expands_cbor,
        };
        let written = if self.is_pretty {
            serde_json::to_string_pretty(&json)
        } else {
            serde_json::to_string(&json)
        };
        written.map_err(|error| failed(&error))
    }
}
