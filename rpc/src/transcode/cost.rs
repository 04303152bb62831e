//! [`Cost`]: estimates the memory and the depth of a conversion before it begins. Four bytes of input can take hundreds of bytes of memory.

use std::{collections::HashSet, mem};

use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value};

use crate::{
    proto::{MAX_DEPTH, memory_limit_bytes},
    status::{Result, Status},
};

pub(super) struct Cost {
    limit_bytes: usize,
    memory_bytes: usize,
    depth: u32,
}

impl Cost {
    const fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            memory_bytes: 0,
            depth: 0,
        }
    }

    /// Returns the cost of a conversion to JSON, given the setting for decoded messages.
    pub(super) fn of_writing(setting: Option<usize>) -> Self {
        Self::new(setting.unwrap_or(0).max(MIN_WRITING_BYTES))
    }

    /// Checks the conversion from JSON. It encodes each value at once, and keeps only the entries of the open objects apart.
    pub(super) fn check_json(
        json: &[u8],
        message: &MessageDescriptor,
        setting: Option<usize>,
    ) -> Result<()> {
        let mut cost = Self::new(memory_limit_bytes(setting, json.len()));
        let (mut bytes, mut is_string, mut commas) = (json.iter(), false, 0_usize);
        // Each open bracket, with the depth and the number of entries outside of it.
        let (mut open, mut depth, mut entries) = (Vec::<(u8, u32, usize)>::new(), 0, 0);
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => is_string = !is_string,
                b'\\' => _ = bytes.next(),
                b',' if is_string => commas += 1,
                _ if is_string => {}
                b'{' | b'[' => {
                    // As in protobuf, a repeated field is no level of its own.
                    let is_field = matches!((open.last(), byte), (Some((b'{', ..)), b'['));
                    open.push((*byte, depth, mem::take(&mut entries)));
                    depth += u32::from(!is_field);
                    cost.add(ENCODED_BYTES, depth);
                    cost.check()?;
                }
                b'}' | b']' => {
                    cost.check()?;
                    cost.memory_bytes -= entries * ENTRY_BYTES;
                    (_, depth, entries) = open.pop().unwrap_or_default();
                }
                b':' => {
                    entries += 1;
                    cost.add(ENTRY_BYTES, depth);
                }
                b',' => cost.add(ENCODED_BYTES, depth),
                _ => {}
            }
        }
        cost.check()?;
        // A `FieldMask` is split at each comma.
        cost.add(commas.saturating_mul(3 * VALUE_BYTES), 0);
        match cost.check() {
            Err(status) if may_contain_mask(message) => Err(status),
            _ => Ok(()),
        }
    }

    /// Decodes a message, unless the message or the contents of its `Any` fields exceed the limits.
    pub(super) fn decode(
        &mut self,
        descriptor: MessageDescriptor,
        encoded: Bytes,
        depth: u32,
    ) -> Result<DynamicMessage> {
        // The decoder reports malformed input.
        let _ = self.message(Some(&descriptor), &mut &*encoded, depth);
        self.check()?;
        let message = DynamicMessage::decode(descriptor.clone(), encoded).map_err(|error| {
            Status::internal(format!(
                "the message is not a {}: {error}",
                descriptor.full_name()
            ))
        })?;
        self.contents(&message, depth)?;
        Ok(message)
    }

    /// Adds the contents of all `Any` fields. The converter decodes each separately, so the decoder's own limit of the depth does not apply.
    fn contents(&mut self, message: &DynamicMessage, depth: u32) -> Result<()> {
        let descriptor = message.descriptor();
        if descriptor.full_name() == "google.protobuf.Any"
            && let Ok(any) = message.transcode_to::<prost_types::Any>()
            && let Some((_, name)) = any.type_url.rsplit_once('/')
            && let Some(content) = descriptor.parent_pool().get_message_by_name(name)
        {
            self.add(2 * any.value.len(), depth);
            // The converter reports malformed content. The fields after it are still measured.
            let _ = self.decode(content, any.value.into(), depth + 1);
            self.check()?;
        }
        let mut values = message
            .fields()
            .map(|it| it.1)
            .chain(message.extensions().map(|it| it.1));
        values.try_for_each(|value| self.contents_of(value, depth + 1))
    }

    fn contents_of(&mut self, value: &Value, depth: u32) -> Result<()> {
        match value {
            Value::Message(message) => self.contents(message, depth),
            Value::List(list) => list
                .iter()
                .try_for_each(|value| self.contents_of(value, depth)),
            Value::Map(map) => map
                .values()
                .try_for_each(|value| self.contents_of(value, depth)),
            _ => Ok(()),
        }
    }

    /// Adds the fields up to the end of a message or a group. Returns `None` at malformed input and at a limit.
    fn message(
        &mut self,
        message: Option<&MessageDescriptor>,
        rest: &mut &[u8],
        depth: u32,
    ) -> Option<()> {
        self.add(MESSAGE_BYTES, depth);
        self.check().ok()?;
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(rest).ok()?;
            let kind = message.and_then(|it| kind_of(it, number));
            // Each unknown field has a list of its own.
            self.add(
                if kind.is_some() {
                    VALUE_BYTES
                } else {
                    4 * VALUE_BYTES
                },
                depth,
            );
            match wire_type {
                WireType::Varint => _ = decode_varint(rest).ok()?,
                WireType::ThirtyTwoBit => _ = rest.split_off(..4)?,
                WireType::SixtyFourBit => _ = rest.split_off(..8)?,
                WireType::StartGroup => {
                    self.message(kind.as_ref().and_then(Kind::as_message), rest, depth + 1)?
                }
                WireType::EndGroup => break,
                WireType::LengthDelimited => {
                    let len = usize::try_from(decode_varint(rest).ok()?).ok()?;
                    let mut value = rest.split_off(..len)?;
                    match kind {
                        Some(Kind::Message(inner)) => {
                            self.message(Some(&inner), &mut value, depth + 1)?
                        }
                        Some(Kind::String | Kind::Bytes) | None => self.add(len, depth),
                        Some(packed) => {
                            self.add(count(&packed, value).saturating_mul(VALUE_BYTES), depth)
                        }
                    }
                }
            }
        }
        Some(())
    }

    fn add(&mut self, bytes: usize, depth: u32) {
        self.memory_bytes = self.memory_bytes.saturating_add(bytes);
        self.depth = self.depth.max(depth);
    }

    fn check(&self) -> Result<()> {
        let limit_bytes = self.limit_bytes;
        if self.depth <= MAX_DEPTH && self.memory_bytes <= limit_bytes {
            return Ok(());
        }
        Err(Status::resource_exhausted(format!(
            "as JSON, the message needs more than {MAX_DEPTH} levels (MAX_DEPTH) or {limit_bytes} bytes of memory (`max_decoded_bytes`); \
             split the message, or use protobuf"
        )))
    }
}

fn may_contain_mask(message: &MessageDescriptor) -> bool {
    let (mut open, mut seen) = (vec![Kind::Message(message.clone())], HashSet::new());
    while let Some(kind) = open.pop() {
        if let Kind::Message(message) = kind
            && seen.insert(message.full_name().to_owned())
        {
            open.extend(message.fields().map(|it| it.kind()));
            open.extend(message.extensions().map(|it| it.kind()));
        }
    }
    seen.contains("google.protobuf.FieldMask") || seen.contains("google.protobuf.Any")
}

fn kind_of(message: &MessageDescriptor, number: u32) -> Option<Kind> {
    let field = message.get_field(number).map(|field| field.kind());
    field.or_else(|| Some(message.get_extension(number)?.kind()))
}

/// Returns the number of values in a packed list.
fn count(kind: &Kind, packed: &[u8]) -> usize {
    match kind.wire_type() {
        WireType::ThirtyTwoBit => packed.len() / 4,
        WireType::SixtyFourBit => packed.len() / 8,
        _ => packed.iter().filter(|byte| **byte < 0x80).count(),
    }
}

const VALUE_BYTES: usize = size_of::<Value>();

/// The fields of a message are in a B-tree, whose smallest node has room for 11 values.
const MESSAGE_BYTES: usize = 12 * VALUE_BYTES;

/// Memory of the encoding of a short value, which the enclosing message copies.
const ENCODED_BYTES: usize = 24;

/// Memory of an entry while its object is read.
const ENTRY_BYTES: usize = 160;

/// Lowest limit for a conversion to JSON. That conversion takes far more memory than the typed value, which is often a server's own.
const MIN_WRITING_BYTES: usize = 384 << 20;
