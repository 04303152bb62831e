//! [`prost_bytes`]: estimates the memory of a type of prost from its encoding, before it is decoded.
//!
//! Prost has no limit of its own, and shows only the size of the outermost type. The sizes of the others follow from their descriptors and
//! from the rules by which prost generates structs. Where the descriptors leave a choice, the estimate takes the larger size.

use std::{any::TypeId, collections::HashMap, fmt::Debug, mem::needs_drop, sync::OnceLock};

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::{
    DescriptorProto, FieldDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use super::{MAX_DEPTH, schema::descriptors, table_bytes, tree_bytes};
use crate::platform::Registry;

/// Returns the most memory that decoding `encoded` as an `M` allocates, also if the message turns out to be malformed.
#[inline]
pub(crate) fn prost_bytes<M: prost::Message + Default + Debug + 'static>(encoded: &[u8]) -> usize {
    static LAYOUTS: Registry<TypeId, OnceLock<Vec<Layout>>> = Registry::new();
    if !needs_drop::<M>() {
        return 0;
    }
    let layouts = LAYOUTS.of(TypeId::of::<M>());
    scan(
        layouts.get_or_init(|| layouts_of(descriptors::<M>())),
        encoded,
    )
}

/// The fields of a message, ordered by their numbers.
type Layout = Vec<Field>;

struct Field {
    number: u32,
    content: Content,
    storage: Storage,
    /// Size of one value in its storage.
    value_bytes: usize,
}

#[derive(Clone, Copy)]
enum Content {
    Number(WireType),
    Text,
    /// The index of the layout, if the type is known.
    Message(Option<usize>),
}

#[derive(Clone, Copy, PartialEq)]
enum Storage {
    Inline,
    Boxed,
    List,
    Map,
}

fn scan(layouts: &[Layout], encoded: &[u8]) -> usize {
    if layouts.is_empty() {
        return encoded.len().saturating_mul(UNKNOWN_FACTOR);
    }
    let mut scan = Scan {
        layouts,
        rest: encoded,
        bytes: 0,
    };
    // The decoder stops where the scan stops, and reports the reason.
    let _ = scan.message(0, 0, 0);
    scan.bytes
}

struct Scan<'a> {
    layouts: &'a [Layout],
    rest: &'a [u8],
    bytes: usize,
}

impl Scan<'_> {
    /// Adds the fields until `end` bytes are left, or until a group ends.
    ///
    /// Like prost, the scan reads a field completely even if the field runs past the end of its message.
    fn message(&mut self, layout: usize, end: usize, depth: u32) -> Option<()> {
        let layout = self.layouts.get(layout).filter(|_| depth <= MAX_DEPTH)?;
        // The field of the last value, and the number of its consecutive values.
        let (mut last, mut count) = (None::<&Field>, 0);
        while self.rest.len() > end {
            let (number, wire) = decode_key(&mut self.rest).ok()?;
            if wire == WireType::EndGroup {
                return Some(());
            }
            if last.is_none_or(|field| field.number != number) {
                let found = layout.binary_search_by_key(&number, |field| field.number);
                (last, count) = (found.ok().map(|at| &layout[at]), 0);
            }
            let Some(field) = last else {
                self.skip(number, wire)?;
                continue;
            };
            let before = count;
            count += self.value(field, wire, depth)?;
            self.add(
                field
                    .storage_bytes(count)
                    .saturating_sub(field.storage_bytes(before)),
            );
        }
        (self.rest.len() == end).then_some(())
    }

    /// Adds what a value holds. Returns the number of values, which differs from one in a packed list.
    fn value(&mut self, field: &Field, wire: WireType, depth: u32) -> Option<usize> {
        match (field.content, wire) {
            (Content::Message(Some(inner)), WireType::StartGroup) => {
                self.message(inner, 0, depth + 1)?
            }
            (Content::Message(Some(inner)), WireType::LengthDelimited) => {
                let len = self.len()?;
                self.message(inner, self.rest.len() - len, depth + 1)?;
            }
            (Content::Number(each), WireType::LengthDelimited) => {
                let len = self.len()?;
                let packed = self.rest.split_off(..len)?;
                return Some(match each {
                    WireType::ThirtyTwoBit => len / 4,
                    WireType::SixtyFourBit => len / 8,
                    _ => packed.iter().filter(|byte| **byte < 0x80).count(),
                });
            }
            (Content::Text, WireType::LengthDelimited) => {
                let len = self.len()?;
                self.rest = &self.rest[len..];
                self.add(if len == 0 { 0 } else { len.max(MIN_TEXT_BYTES) });
            }
            (Content::Message(None), _) => {
                let len = self.skip(field.number, wire)?;
                self.add(len.saturating_mul(UNKNOWN_FACTOR));
            }
            _ => _ = self.skip(field.number, wire)?,
        }
        Some(1)
    }

    fn len(&mut self) -> Option<usize> {
        let len = usize::try_from(decode_varint(&mut self.rest).ok()?).ok()?;
        (len <= self.rest.len()).then_some(len)
    }

    /// Returns the length of the skipped value.
    fn skip(&mut self, number: u32, wire: WireType) -> Option<usize> {
        let before = self.rest.len();
        skip_field(wire, number, &mut self.rest, DecodeContext::default()).ok()?;
        Some(before - self.rest.len())
    }

    fn add(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

impl Field {
    /// Returns the memory in which the message stores this number of values.
    fn storage_bytes(&self, count: usize) -> usize {
        match self.storage {
            _ if count == 0 => 0,
            Storage::Inline => 0,
            Storage::Boxed => count.saturating_mul(self.value_bytes),
            Storage::List => {
                let capacity = count.next_power_of_two().max(MIN_CAPACITY);
                capacity
                    .saturating_mul(self.value_bytes)
                    .max(MIN_TEXT_BYTES)
            }
            Storage::Map => {
                // The old table exists until its entries have moved.
                let table = table_bytes(count, self.value_bytes) / 2 * 3;
                table.max(tree_bytes(count, self.value_bytes))
            }
        }
    }
}

fn layouts_of(described: &[(String, DescriptorProto)]) -> Vec<Layout> {
    let names = described
        .iter()
        .enumerate()
        .map(|(index, it)| (&*it.0, index));
    let mut sizes = Sizes {
        messages: described.iter().map(|it| &it.1).collect(),
        indexes: names.collect(),
        known: vec![None; described.len()],
    };
    let layout = |(index, (_, message)): (usize, &(String, DescriptorProto))| {
        let mut fields = Vec::from_iter(message.field.iter().map(|it| sizes.field(index, it)));
        fields.sort_by_key(|field| field.number);
        fields
    };
    described.iter().enumerate().map(layout).collect()
}

/// Computes the sizes of the structs that prost generates.
struct Sizes<'a> {
    messages: Vec<&'a DescriptorProto>,
    indexes: HashMap<&'a str, usize>,
    known: Vec<Option<usize>>,
}

impl Sizes<'_> {
    fn field(&mut self, owner: usize, field: &FieldDescriptorProto) -> Field {
        let (storage, inner) = (self.storage(owner, field), self.inner(field));
        let (content, value_bytes) = match field.r#type() {
            Type::Message | Type::Group => {
                let bytes = match inner {
                    Some(inner) => self.message_bytes(inner),
                    None => UNKNOWN_BYTES,
                };
                (Content::Message(inner), bytes)
            }
            Type::String => (Content::Text, size_of::<String>()),
            Type::Bytes => (Content::Text, size_of::<bytes::Bytes>()),
            Type::Bool => (Content::Number(WireType::Varint), 1),
            Type::Int32 | Type::Uint32 | Type::Sint32 | Type::Enum => {
                (Content::Number(WireType::Varint), 4)
            }
            Type::Int64 | Type::Uint64 | Type::Sint64 => (Content::Number(WireType::Varint), 8),
            Type::Float | Type::Fixed32 | Type::Sfixed32 => {
                (Content::Number(WireType::ThirtyTwoBit), 4)
            }
            Type::Double | Type::Fixed64 | Type::Sfixed64 => {
                (Content::Number(WireType::SixtyFourBit), 8)
            }
        };
        Field {
            number: field.number().cast_unsigned(),
            content,
            storage,
            value_bytes,
        }
    }

    fn storage(&self, owner: usize, field: &FieldDescriptorProto) -> Storage {
        match (field.label(), self.inner(field)) {
            (Label::Repeated, Some(inner)) if self.is_entry(inner) => Storage::Map,
            (Label::Repeated, _) => Storage::List,
            (_, Some(inner)) if self.contains(inner, owner) => Storage::Boxed,
            _ => Storage::Inline,
        }
    }

    /// Recurses only through inline fields, which form no cycle.
    fn message_bytes(&mut self, index: usize) -> usize {
        if let Some(bytes) = self.known[index] {
            return bytes;
        }
        let (message, is_entry) = (self.messages[index], self.is_entry(index));
        let (mut fields_bytes, mut oneof_bytes) = (0_usize, 0);
        for field in &message.field {
            let bytes = match self.storage(index, field) {
                Storage::Boxed => size_of::<usize>(),
                Storage::List => size_of::<Vec<u8>>(),
                Storage::Map => size_of::<HashMap<u8, u8>>(),
                Storage::Inline => {
                    let field = self.field(index, field);
                    // The field may be an `Option`.
                    field.value_bytes
                        + match field.content {
                            _ if is_entry => 0,
                            Content::Number(_) => field.value_bytes,
                            Content::Message(_) => TAG_BYTES,
                            Content::Text => 0,
                        }
                }
            };
            // Derived descriptors show the variants of a `oneof` only by their names.
            if field.name().starts_with(char::is_uppercase) {
                oneof_bytes = (bytes + TAG_BYTES).max(oneof_bytes);
            } else {
                fields_bytes = fields_bytes.saturating_add(bytes);
            }
        }
        let bytes = fields_bytes
            .saturating_add(oneof_bytes)
            .min(MAX_STRUCT_BYTES);
        let bytes = bytes.next_multiple_of(TAG_BYTES);
        self.known[index] = Some(bytes);
        bytes
    }

    /// Returns whether a message is another one, or holds it outside of lists and maps.
    fn contains(&self, outer: usize, wanted: usize) -> bool {
        let (mut open, mut is_seen) = (vec![outer], vec![false; self.messages.len()]);
        while let Some(index) = open.pop() {
            if !std::mem::replace(&mut is_seen[index], true) {
                let single = self.messages[index]
                    .field
                    .iter()
                    .filter(|it| it.label() != Label::Repeated);
                open.extend(single.filter_map(|it| self.inner(it)));
            }
        }
        is_seen[wanted]
    }

    fn inner(&self, field: &FieldDescriptorProto) -> Option<usize> {
        self.indexes.get(field.type_name()).copied()
    }

    fn is_entry(&self, index: usize) -> bool {
        let options = self.messages[index].options.as_ref();
        options.is_some_and(|it| it.map_entry())
    }
}

/// Size of the tag of an `Option` or a `oneof`, with its padding.
const TAG_BYTES: usize = 8;

/// Smallest allocations of a `Vec` that grows: in values, and in bytes.
const MIN_CAPACITY: usize = 4;
const MIN_TEXT_BYTES: usize = 8;

/// Assumed size of a message with a handwritten decoder, and its memory for each encoded byte.
const UNKNOWN_BYTES: usize = 256;
const UNKNOWN_FACTOR: usize = 4;

/// No larger struct fits on a stack, so its parts must be boxed.
const MAX_STRUCT_BYTES: usize = 1 << 20;
