//! [`Transcoder`]: converts the messages of one type.

use std::sync::Arc;

use bytes::Bytes;
use jiter::{Jiter, JsonFormat, JsonWriter};
use prost_reflect::MessageDescriptor;
use smallvec::SmallVec;

use super::{plan::Plans, read::Reader, room::Room, write::Writer};
use crate::{
    call::check_size,
    encoding::memory_limit_bytes,
    message::{MAX_MESSAGE_BYTES, Result, Status},
};

/// Maximum size of the JSON of a message that servers and tools read by default: twice the limit for messages.
/// Names and base64 make JSON larger than protobuf.
pub const MAX_JSON_BYTES: usize = 2 * MAX_MESSAGE_BYTES;

/// Converts the messages of one type between protobuf and JSON.
///
/// The input may come from untrusted peers. A conversion fails with `RESOURCE_EXHAUSTED` before it exceeds
/// 100 levels or its [limit for memory](Self::max_decoded_bytes).
///
/// The first conversion studies the type. Keep the transcoder or a clone of it for further messages.
#[derive(Clone, Debug)]
pub struct Transcoder {
    plans: Arc<Plans>,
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
    pub fn new(message: MessageDescriptor) -> Self {
        Self {
            plans: Arc::new(Plans::new(message)),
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
        let message = &self.plans.root;
        let room = Room::new(memory_limit_bytes(self.max_decoded_bytes, json.len()));
        let text = simdutf8::compat::from_utf8(json).map_err(|error| {
            Status::invalid_argument(format!("the message is not valid JSON: {error}"))
        })?;
        let reader = Reader {
            plans: &self.plans,
            ignores_unknown: self.ignores_unknown,
            expands_cbor: self.expands_cbor,
            room: &room,
            text,
            json: Jiter::new(json),
            depth: 0,
            out: Vec::with_capacity(json.len()),
        };
        let encoded = reader.read();
        let encoded = encoded.map_err(|mistake| mistake.into_status(json, message, &room))?;
        check_size(encoded.len(), self.max_message_bytes, message.full_name())?;
        Ok(encoded.into())
    }

    /// Returns the JSON of an encoded message. Unknown fields are left out.
    ///
    /// # Errors
    /// Returns `INTERNAL` if the message is malformed, or contains an `Any` of a type that the descriptors lack.
    pub fn to_json(&self, message: Bytes) -> Result<String> {
        let json = self.to_json_bytes(&message)?;
        Ok(String::from_utf8(json).expect("the writer takes only UTF-8"))
    }

    /// Same as [`to_json`](Self::to_json), without another check of the text.
    pub(crate) fn to_json_bytes(&self, message: &[u8]) -> Result<Vec<u8>> {
        let mut json = Vec::with_capacity(2 * message.len() + 128);
        if self.is_pretty {
            self.write(message, JsonWriter::pretty(&mut json, 2))?;
        } else {
            self.write(message, JsonWriter::new(&mut json))?;
        }
        Ok(json)
    }

    fn write(&self, message: &[u8], out: JsonWriter<'_, impl JsonFormat>) -> Result<()> {
        let room = Room::new(self.max_decoded_bytes.unwrap_or(0).max(MIN_WRITING_BYTES));
        let writer = Writer {
            plans: &self.plans,
            emits_defaults: self.emits_defaults,
            expands_cbor: self.expands_cbor,
            room: &room,
            spans: SmallVec::new(),
            depth: 0,
            out,
        };
        writer.write(message).map_err(|error| {
            let name = self.plans.root.full_name();
            let invalid = || Status::internal(format!("cannot convert {name} to JSON: {error}"));
            room.status().unwrap_or_else(invalid)
        })
    }
}

/// Lowest limit for a conversion to JSON. The message is often a server's own, and names make it many times larger.
const MIN_WRITING_BYTES: usize = 384 << 20;
