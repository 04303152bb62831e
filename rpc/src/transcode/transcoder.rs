//! [`Transcoder`]: converts the messages of one type.

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::{Deserializer, Serializer};
use serde_path_to_error::Track;

use super::{cost::Cost, explain::mismatch};
use crate::{
    call::check_size,
    method::MAX_MESSAGE_BYTES,
    status::{Result, Status},
};

/// Maximum size of the JSON of a message that servers and tools read: 20 MiB. Names and base64 make JSON larger than protobuf.
pub const MAX_JSON_BYTES: usize = 2 * MAX_MESSAGE_BYTES;

/// Converts the messages of one type between protobuf and JSON.
///
/// The input may come from untrusted peers. A conversion fails with `RESOURCE_EXHAUSTED` before it exceeds
/// [`MAX_DEPTH`](crate::method::MAX_DEPTH) or [`MAX_MEMORY_BYTES`](crate::method::MAX_MEMORY_BYTES).
#[derive(Clone, Debug)]
pub struct Transcoder {
    message: MessageDescriptor,
    read: DeserializeOptions,
    write: SerializeOptions,
    is_pretty: bool,
}

impl Transcoder {
    /// Creates a transcoder that rejects unknown fields, and writes one line without the fields that have their default value.
    #[must_use]
    pub const fn new(message: MessageDescriptor) -> Self {
        Self {
            message,
            read: DeserializeOptions::new(),
            write: SerializeOptions::new(),
            is_pretty: false,
        }
    }

    /// Sets whether unknown fields and enum values in JSON are ignored. Servers ignore them to accept calls of newer clients.
    #[must_use]
    pub fn ignore_unknown(mut self, ignore: bool) -> Self {
        self.read = self.read.deny_unknown_fields(!ignore);
        self
    }

    /// Sets whether JSON contains the fields that have their default value.
    #[must_use]
    pub fn emit_defaults(mut self, emit: bool) -> Self {
        self.write = self.write.skip_default_fields(!emit);
        self
    }

    /// Sets whether JSON has one indented line for each field.
    #[must_use]
    pub const fn pretty(mut self, is_pretty: bool) -> Self {
        self.is_pretty = is_pretty;
        self
    }

    /// Encodes a message that is given as JSON.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the path of the field and its allowed values, or `RESOURCE_EXHAUSTED` if the message is too large.
    pub fn to_protobuf(&self, json: &[u8]) -> Result<Bytes> {
        Cost::check_json(json)?;
        let (mut reader, mut track) = (Deserializer::from_slice(json), Track::new());
        let tracked = serde_path_to_error::Deserializer::new(&mut reader, &mut track);
        let message =
            DynamicMessage::deserialize_with_options(self.message.clone(), tracked, &self.read)
                .and_then(|message| reader.end().map(|()| message))
                .map_err(|error| {
                    Status::invalid_argument(mismatch(&self.message, &track.path(), &error))
                })?;
        let encoded = message.encode_to_vec();
        check_size(encoded.len(), MAX_MESSAGE_BYTES, self.message.full_name())?;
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
        let message = Cost::default().decode(self.message.clone(), message, 1)?;
        let mut json = Vec::new();
        let written = if self.is_pretty {
            message.serialize_with_options(&mut Serializer::pretty(&mut json), &self.write)
        } else {
            message.serialize_with_options(&mut Serializer::new(&mut json), &self.write)
        };
        written.map_err(|error| failed(&error))?;
        String::from_utf8(json).map_err(|error| failed(&error))
    }
}
