//! [`Writer`]: writes an encoded message as JSON, without decoding it into values first.
//!
//! The serializer of prost-reflect needs hundreds of bytes for each message, drops negative zero, writes `null` for a wrapped NaN, refuses
//! an empty `Any`, and knows no editions.

use std::{cell::Cell, io};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use prost_reflect::{DynamicMessage, Kind};
use serde::{
    Serialize, Serializer,
    ser::{Error, SerializeMap, SerializeSeq as _},
};
use smallvec::SmallVec;

use super::{
    cbor,
    dynamic::Dynamic,
    plan::{Field, Form, Plan, Plans},
};
use crate::proto::MAX_DEPTH;
use crate::proto::utf8;

/// The settings of one conversion.
pub(super) struct Writer<'a> {
    pub(super) plans: &'a Plans,
    pub(super) emits_defaults: bool,
    pub(super) expands_cbor: bool,
    pub(super) limit_bytes: usize,
    /// Set by a conversion that has failed at a limit.
    pub(super) is_exceeded: Cell<bool>,
}

impl Writer<'_> {
    pub(super) fn write(&self, message: &[u8], is_pretty: bool) -> serde_json::Result<Vec<u8>> {
        let whole = Span {
            field: 0,
            wire: WireType::LengthDelimited,
            bytes: message,
        };
        let json = Json {
            of: self.plans.root(),
            spans: &[whole],
            writer: self,
            depth: 1,
        };
        let room_bytes = message.len().saturating_mul(2).saturating_add(32);
        let mut out = Limited(Vec::with_capacity(room_bytes.min(self.limit_bytes)), self);
        if is_pretty {
            serde_json::to_writer_pretty(&mut out, &json)?;
        } else {
            serde_json::to_writer(&mut out, &json)?;
        }
        Ok(out.0)
    }

    #[cold]
    fn exceeded(&self) -> &'static str {
        self.is_exceeded.set(true);
        "a limit is exceeded"
    }
}

/// One occurrence of a field, without its key and its length.
#[derive(Clone, Copy)]
struct Span<'a> {
    /// Position of the field in its plan.
    field: u32,
    wire: WireType,
    bytes: &'a [u8],
}

type Spans<'a> = SmallVec<Span<'a>, 8>;

/// All occurrences of a message ([`Plan`]) or of a [`Field`]. As in protobuf, later ones extend a message and replace a scalar.
struct Json<'a, T> {
    of: &'a T,
    spans: &'a [Span<'a>],
    writer: &'a Writer<'a>,
    /// Level of the innermost message.
    depth: u32,
}

impl<'a, T> Json<'a, T> {
    /// Returns a field of this message.
    #[inline]
    const fn field<'b>(&self, of: &'b Field, spans: &'b [Span<'b>]) -> Json<'b, Field>
    where
        'a: 'b,
    {
        Json {
            of,
            spans,
            writer: self.writer,
            depth: self.depth,
        }
    }

    #[inline]
    const fn nested<'b>(&self, of: &'b Plan, spans: &'b [Span<'b>]) -> Json<'b, Plan>
    where
        'a: 'b,
    {
        Json {
            of,
            spans,
            writer: self.writer,
            depth: self.depth + 1,
        }
    }
}

impl Serialize for Json<'_, Plan> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let (plan, spans) = (self.of, self.scan::<S::Error>()?);
        match plan.form {
            _ if plan.is_cbor && self.writer.expands_cbor => {
                cbor::write(last_bytes(&spans, 0), out)
            }
            Form::Object | Form::Any => {
                let mut object = out.serialize_map(None)?;
                match plan.form {
                    Form::Any => self.any(&spans, &mut object)?,
                    _ => self.fields(&spans, &mut object)?,
                }
                object.end()
            }
            Form::Dynamic(Dynamic::Value) => match spans.last() {
                Some(span) => self.value(
                    &plan.fields[span.field as usize],
                    of_field(&spans, span.field),
                    out,
                ),
                None => out.serialize_none(),
            },
            Form::Wrapper | Form::Dynamic(_) => self
                .field(&plan.fields[0], of_field(&spans, 0))
                .serialize(out),
            Form::Time | Form::Mask => self.text(spans.len(), out),
        }
    }
}

impl<'a> Json<'a, Plan> {
    #[inline]
    fn scan<E: Error>(&self) -> Result<Spans<'a>, E> {
        if self.depth > MAX_DEPTH {
            return Err(E::custom(self.writer.exceeded()));
        }
        scan(self.of, self.spans)
    }

    fn fields<M: SerializeMap>(&self, mut spans: &[Span<'_>], out: &mut M) -> Result<(), M::Error> {
        let (fields, emits_defaults) = (&self.of.fields, self.writer.emits_defaults);
        let mut position = 0;
        // Without defaults, the time does not depend on the fields that are missing.
        while let Some(at) = if emits_defaults {
            Some(position)
        } else {
            spans.first().map(|span| span.field)
        } && let Some(field) = fields.get(at as usize)
        {
            let own;
            (own, spans) = spans.split_at(spans.iter().take_while(|span| span.field == at).count());
            position = at + 1;
            let is_written = match own.last() {
                None => !field.has_presence && !field.is_extension,
                Some(_)
                    if emits_defaults || field.has_presence || field.is_list || field.is_map =>
                {
                    true
                }
                Some(last) => !is_default(field, last.bytes),
            };
            if is_written {
                out.serialize_entry(&field.json_name, &self.field(field, own))?;
            }
        }
        Ok(())
    }

    fn any<M: SerializeMap>(&self, spans: &[Span<'_>], out: &mut M) -> Result<(), M::Error> {
        let (url, bytes) = (last_bytes(spans, 0), last_bytes(spans, 1));
        if url.is_empty() && bytes.is_empty() {
            return Ok(());
        }
        let url = str::from_utf8(url).map_err(Error::custom)?;
        let plan = self.writer.plans.of_url(url).map_err(Error::custom)?;
        out.serialize_entry("@type", url)?;
        let whole = [Span {
            field: 0,
            wire: WireType::LengthDelimited,
            bytes,
        }];
        let content = self.nested(&plan, &whole);
        match plan.form {
            Form::Object => content.fields(&content.scan::<M::Error>()?, out),
            _ => out.serialize_entry("value", &content),
        }
    }

    /// Writes the variant of a `google.protobuf.Value`. The text "NaN" would be read as a string.
    fn value<S: Serializer>(
        &self,
        variant: &Field,
        spans: &[Span<'_>],
        out: S,
    ) -> Result<S::Ok, S::Error> {
        let number = spans.last().and_then(|span| span.bytes.try_into().ok());
        if variant.kind == Kind::Double
            && number.is_some_and(|bytes| !f64::from_le_bytes(bytes).is_finite())
        {
            return Err(Error::custom(
                "cannot serialize non-finite double in google.protobuf.Value",
            ));
        }
        self.field(variant, spans).serialize(out)
    }

    /// Writes a time or a mask with this many fields, through prost-reflect.
    fn text<S: Serializer>(&self, fields: usize, out: S) -> Result<S::Ok, S::Error> {
        if fields.saturating_mul(PATH_BYTES) > self.writer.limit_bytes {
            return Err(Error::custom(self.writer.exceeded()));
        }
        let descriptor = self.of.descriptor.clone();
        // This leaves out unknown fields, which take much memory in a `DynamicMessage`.
        let known = if self.of.form == Form::Mask {
            self.merged::<prost_types::FieldMask, S::Error>()?
                .encode_to_vec()
        } else {
            let time @ prost_types::Duration { seconds, nanos } = self.merged::<_, S::Error>()?;
            let sign = if descriptor.name() == "Duration" {
                seconds.signum()
            } else {
                1
            };
            // prost-reflect would normalize such a time.
            if nanos.unsigned_abs() >= 1_000_000_000 || sign * i64::from(nanos) < 0 {
                return Err(Error::custom("the nanoseconds of a time are out of range"));
            }
            time.encode_to_vec()
        };
        DynamicMessage::decode(descriptor, &known[..])
            .map_err(Error::custom)?
            .serialize(out)
    }

    fn merged<M: Message + Default, E: Error>(&self) -> Result<M, E> {
        let mut message = M::default();
        for span in self.spans {
            message.merge(span.bytes).map_err(E::custom)?;
        }
        Ok(message)
    }
}

impl Serialize for Json<'_, Field> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let (field, spans) = (self.of, self.spans);
        match self.writer.plans.within(field) {
            Some(entry) if field.is_map => self.map(&entry, out),
            Some(plan) if field.is_list => {
                out.collect_seq(spans.chunks(1).map(|item| self.nested(&plan, item)))
            }
            Some(plan) => self.nested(&plan, spans).serialize(out),
            None if field.is_list => {
                let mut list = out.serialize_seq(None)?;
                for span in spans {
                    // A packed occurrence has several values, and is never empty.
                    let mut rest = span.bytes;
                    loop {
                        list.serialize_element(&Scalar::take::<S::Error>(&field.kind, &mut rest)?)?;
                        if rest.is_empty() {
                            break;
                        }
                    }
                }
                list.end()
            }
            None => Scalar::last::<S::Error>(field, spans)?.serialize(out),
        }
    }
}

impl Json<'_, Field> {
    /// Writes the entries in the order of their keys. Of those with the same key, the last one counts.
    fn map<S: Serializer>(&self, entry: &Plan, out: S) -> Result<S::Ok, S::Error> {
        let (keys, values) = entry.pair().map_err(Error::custom)?;
        let mut entries = Vec::with_capacity(self.spans.len());
        for whole in self.spans.chunks(1).rev() {
            let spans = scan::<S::Error>(entry, whole)?;
            entries.push((
                Scalar::last::<S::Error>(keys, of_field(&spans, 0))?.into_key::<S::Error>()?,
                whole,
            ));
        }
        entries.sort_by_key(|(key, _)| *key);
        entries.dedup_by_key(|(key, _)| *key);
        let mut object = out.serialize_map(None)?;
        for (key, whole) in entries {
            let spans = scan::<S::Error>(entry, whole)?;
            object.serialize_entry(&key, &self.field(values, of_field(&spans, 1)))?;
        }
        object.end()
    }
}

/// Finds the known fields in all occurrences of a message, and returns them in the order of the plan.
fn scan<'a, E: Error>(plan: &Plan, occurrences: &[Span<'a>]) -> Result<Spans<'a>, E> {
    let (mut spans, mut is_sorted) = (Spans::new(), true);
    // For each oneof, its last variant, and the first span from which that variant is set.
    let mut chosen: SmallVec<(u32, usize), 4> =
        std::iter::repeat_n((u32::MAX, 0), plan.oneofs).collect();
    for occurrence in occurrences {
        let mut rest = occurrence.bytes;
        while !rest.is_empty() {
            let (number, wire) = decode_key(&mut rest).map_err(E::custom)?;
            if wire == WireType::EndGroup && occurrence.wire == WireType::StartGroup {
                break;
            }
            let bytes = take_value::<E>(number, wire, &mut rest)?;
            let Some(position) = plan.numbered(number) else {
                continue;
            };
            let field = &plan.fields[position];
            if wire != field.wire {
                if !field.is_list
                    || wire != WireType::LengthDelimited
                    || field.wire == WireType::StartGroup
                {
                    let name = &field.json_name;
                    return Err(E::custom(format_args!(
                        "the field {name} has the wire type {wire:?}"
                    )));
                }
                if bytes.is_empty() {
                    continue;
                }
            }
            let position = position as u32;
            if let Some(oneof) = field.oneof.filter(|oneof| chosen[*oneof].0 != position) {
                chosen[oneof] = (position, spans.len());
            }
            is_sorted &= spans.last().is_none_or(|last| last.field <= position);
            spans.push(Span {
                field: position,
                wire,
                bytes,
            });
        }
    }
    if chosen.iter().any(|(_, first)| *first > 0) {
        let mut seen = 0;
        spans.retain(|span| {
            seen += 1;
            plan.fields[span.field as usize]
                .oneof
                .is_none_or(|oneof| seen > chosen[oneof].1)
        });
    }
    if !is_sorted {
        spans.sort_by_key(|span| span.field);
    }
    Ok(spans)
}

/// Takes the value that follows a key. A group includes its last key.
#[inline]
fn take_value<'a, E: Error>(
    number: u32,
    wire: WireType,
    rest: &mut &'a [u8],
) -> Result<&'a [u8], E> {
    if wire == WireType::LengthDelimited {
        let len = usize::try_from(decode_varint(rest).map_err(E::custom)?).unwrap_or(usize::MAX);
        return rest.split_off(..len).ok_or_else(|| E::custom(TRUNCATED));
    }
    let before = *rest;
    skip_field(wire, number, rest, DecodeContext::default()).map_err(E::custom)?;
    Ok(&before[..before.len() - rest.len()])
}

fn of_field<'a, 'b>(spans: &'a [Span<'b>], position: u32) -> &'a [Span<'b>] {
    let end = spans.partition_point(|span| span.field <= position);
    &spans[spans.partition_point(|span| span.field < position)..end]
}

fn last_bytes<'a>(spans: &[Span<'a>], position: u32) -> &'a [u8] {
    of_field(spans, position)
        .last()
        .map_or(&[], |span| span.bytes)
}

/// Returns whether a field without presence omits this value. Negative zero is a value of its own.
#[inline]
fn is_default(field: &Field, bytes: &[u8]) -> bool {
    match field.wire {
        WireType::LengthDelimited => bytes.is_empty(),
        WireType::Varint => bytes.iter().all(|byte| byte & 0x7f == 0),
        _ => bytes.iter().all(|byte| *byte == 0),
    }
}

/// A value that is no message.
enum Scalar<'a> {
    Bool(bool),
    /// An integer with 32 bits.
    Number(i64),
    /// An integer with 64 bits. JSON has it as a string.
    Signed(i64),
    Unsigned(u64),
    Float(f32),
    Double(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    Named(prost_reflect::EnumValueDescriptor),
}

/// The key of an entry. serde_json writes each of them as a string.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
enum Key<'a> {
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Text(&'a str),
}

impl<'a> Scalar<'a> {
    /// Returns the value of a field that is no list.
    #[inline]
    fn last<E: Error>(field: &Field, spans: &[Span<'a>]) -> Result<Self, E> {
        let mut bytes = match (spans.last(), &field.kind) {
            (Some(span), _) => span.bytes,
            (None, Kind::Enum(values)) => return Ok(Self::Named(values.default_value())),
            (None, Kind::String | Kind::Bytes) => &[],
            (None, _) => &[0; 8],
        };
        Self::take(&field.kind, &mut bytes)
    }

    /// Takes the next number, or all bytes as text or as bytes. As in protobuf, a number is truncated to its type.
    #[inline]
    fn take<E: Error>(kind: &Kind, rest: &mut &'a [u8]) -> Result<Self, E> {
        let bits = match kind.wire_type() {
            WireType::Varint => decode_varint(rest).map_err(E::custom)?,
            WireType::ThirtyTwoBit => u32::from_le_bytes(take_fixed::<E, 4>(rest)?).into(),
            WireType::SixtyFourBit => u64::from_le_bytes(take_fixed::<E, 8>(rest)?),
            _ => 0,
        };
        let zigzag = |bits: u64| (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();
        Ok(match kind {
            Kind::Bool => Self::Bool(bits != 0),
            Kind::Int32 | Kind::Sfixed32 => Self::Number((bits as i32).into()),
            Kind::Uint32 | Kind::Fixed32 => Self::Number((bits as u32).into()),
            Kind::Sint32 => Self::Number(zigzag((bits as u32).into())),
            Kind::Int64 | Kind::Sfixed64 => Self::Signed(bits.cast_signed()),
            Kind::Sint64 => Self::Signed(zigzag(bits)),
            Kind::Uint64 | Kind::Fixed64 => Self::Unsigned(bits),
            Kind::Float => Self::Float(f32::from_bits(bits as u32)),
            Kind::Double => Self::Double(f64::from_bits(bits)),
            Kind::Enum(values) => values
                .get_value(bits as i32)
                .map_or_else(|| Self::Number((bits as i32).into()), Self::Named),
            Kind::String => Self::Text(utf8(std::mem::take(rest)).map_err(E::custom)?),
            Kind::Bytes | Kind::Message(_) => Self::Bytes(std::mem::take(rest)),
        })
    }

    fn into_key<E: Error>(self) -> Result<Key<'a>, E> {
        Ok(match self {
            Self::Bool(key) => Key::Bool(key),
            Self::Number(key) | Self::Signed(key) => Key::Signed(key),
            Self::Unsigned(key) => Key::Unsigned(key),
            Self::Text(key) => Key::Text(key),
            _ => {
                return Err(E::custom(
                    "protobuf does not allow the type of a map's keys",
                ));
            }
        })
    }
}

impl Serialize for Scalar<'_> {
    #[inline]
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self::Bool(value) => out.serialize_bool(value),
            Self::Number(number) => out.serialize_i64(number),
            Self::Signed(number) => out.serialize_str(itoa::Buffer::new().format(number)),
            Self::Unsigned(number) => out.serialize_str(itoa::Buffer::new().format(number)),
            Self::Float(number) if number.is_finite() => out.serialize_f32(number),
            Self::Double(number) if number.is_finite() => out.serialize_f64(number),
            Self::Float(number) => out.serialize_str(not_finite(number.into())),
            Self::Double(number) => out.serialize_str(not_finite(number)),
            Self::Text(text) => out.serialize_str(text),
            Self::Bytes(bytes) => out.serialize_str(&STANDARD.encode(bytes)),
            Self::Named(ref value) if value.full_name() == "google.protobuf.NULL_VALUE" => {
                out.serialize_none()
            }
            Self::Named(ref value) => out.serialize_str(value.name()),
        }
    }
}

#[inline]
fn take_fixed<E: Error, const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], E> {
    let (bytes, after) = rest
        .split_first_chunk()
        .ok_or_else(|| E::custom(TRUNCATED))?;
    *rest = after;
    Ok(*bytes)
}

fn not_finite(number: f64) -> &'static str {
    match number {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}

/// The JSON that was written. Names and defaults can make it far larger than its message.
struct Limited<'a>(Vec<u8>, &'a Writer<'a>);

impl io::Write for Limited<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Self(json, writer) = self;
        if bytes.len() > json.capacity() - json.len()
            && json.len() + bytes.len() > writer.limit_bytes / 2
        {
            return Err(io::Error::other(writer.exceeded()));
        }
        json.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Memory that prost-reflect needs for each path of a mask.
const PATH_BYTES: usize = 192;

const TRUNCATED: &str = "the message ends in the middle of a value";
