//! [`Writer`]: writes an encoded message as JSON, without decoding it into values first.
//!
//! The serializer of prost-reflect needs hundreds of bytes for each message, drops negative zero, writes `null` for a wrapped NaN, refuses
//! an empty `Any`, and knows no editions.

use std::{error::Error, ops::Range};

use jiter::{JsonFormat, JsonWriter};
use prost::{
    Message,
    encoding::{DecodeContext, WireType, skip_field},
};
use prost_reflect::{DynamicMessage, Kind};
use smallvec::SmallVec;

use super::{
    cbor,
    plan::{Field, Form, Plan, Plans},
    read::{TYPE, VALUE},
    room::{PATH_BYTES, Room},
    scalar::{Key, Scalar},
};
use crate::encoding::{take_key, take_slice, take_varint, utf8};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The methods take all occurrences of a message or a field, as a range of `spans`. As in protobuf, later ones extend a message and
/// replace a scalar.
pub(super) struct Writer<'a, F> {
    pub(super) plans: &'a Plans,
    pub(super) emits_defaults: bool,
    pub(super) expands_cbor: bool,
    pub(super) room: &'a Room,
    /// The fields of the open messages.
    pub(super) spans: SmallVec<Span<'a>, 16>,
    /// Number of enclosing messages.
    pub(super) depth: u32,
    pub(super) out: JsonWriter<'a, F>,
}

/// One occurrence of a field, without its key and its length.
#[derive(Clone, Copy)]
pub(super) struct Span<'a> {
    /// Position of the field in its plan.
    field: u32,
    is_group: bool,
    bytes: &'a [u8],
}

type Spans = Range<usize>;

impl<'a, F: JsonFormat> Writer<'a, F> {
    pub(super) fn write(mut self, message: &'a [u8]) -> Result {
        let whole = self.whole(message);
        self.message(self.plans.root(), whole)?;
        self.out.finish();
        Ok(())
    }

    fn whole(&mut self, bytes: &'a [u8]) -> Spans {
        self.spans.push(Span {
            field: 0,
            is_group: false,
            bytes,
        });
        self.spans.len() - 1..self.spans.len()
    }

    /// Names and defaults can make JSON far larger than its message. A growing buffer holds it twice.
    #[inline]
    fn check_room(&self) -> Result {
        let bytes = self.out.position() + size_of_val(&self.spans[..]);
        Ok(self.room.check(self.depth, 2 * bytes)?)
    }

    fn message(&mut self, plan: &Plan, occurrences: Spans) -> Result {
        self.depth += 1;
        self.check_room()?;
        let spans = self.scan(plan, occurrences.clone())?;
        match plan.form {
            _ if plan.is_cbor && self.expands_cbor => {
                cbor::write(self.last_bytes(&spans, 0), self.room, &mut self.out)?;
            }
            Form::Object | Form::Any => {
                self.out.start_object()?;
                match plan.form {
                    Form::Any => self.any(&spans)?,
                    _ => self.fields(plan, spans.clone())?,
                }
                self.out.end_object()?;
            }
            Form::Value => self.variant(plan, &spans)?,
            Form::Wrapper => self.field(&plan.fields[0], self.of_field(&spans, 0))?,
            Form::Time | Form::Mask => self.spelled(plan, occurrences, spans.len())?,
        }
        self.spans.truncate(spans.start);
        self.depth -= 1;
        Ok(())
    }

    fn fields(&mut self, plan: &Plan, mut spans: Spans) -> Result {
        let mut position = 0;
        // Without defaults, the time does not depend on the fields that are missing.
        while let Some(at) = if self.emits_defaults {
            Some(position)
        } else {
            self.spans[spans.clone()].first().map(|span| span.field)
        } && let Some(field) = plan.fields.get(at as usize)
        {
            let own = self.spans[spans.clone()].iter();
            let own = spans.start..spans.start + own.take_while(|span| span.field == at).count();
            (spans.start, position) = (own.end, at + 1);
            let is_written = match self.spans[own.clone()].last() {
                None => !field.has_presence && !field.is_extension,
                Some(last) => {
                    let is_plain = !(field.has_presence || field.is_list || field.is_map);
                    self.emits_defaults || !(is_plain && field.is_default(last.bytes))
                }
            };
            if is_written {
                self.out.write_key(&field.json_name)?;
                self.field(field, own)?;
            }
        }
        Ok(())
    }

    fn any(&mut self, spans: &Spans) -> Result {
        let (url, bytes) = (self.last_bytes(spans, 0), self.last_bytes(spans, 1));
        if url.is_empty() && bytes.is_empty() {
            return Ok(());
        }
        let url = utf8(url)?;
        let (plan, content) = (self.plans.of_url(url)?, self.whole(bytes));
        self.out.write_key(TYPE)?;
        self.out.write_str(url)?;
        if plan.form != Form::Object {
            self.out.write_key(VALUE)?;
            return self.message(&plan, content);
        }
        let spans = self.scan(&plan, content)?;
        self.fields(&plan, spans)
    }

    /// Writes the variant of a `google.protobuf.Value`. The text "NaN" would be read as a string.
    fn variant(&mut self, plan: &Plan, spans: &Spans) -> Result {
        let Some(&last) = self.spans[spans.clone()].last() else {
            return Ok(self.out.write_null()?);
        };
        let variant = &plan.fields[last.field as usize];
        let number = last.bytes.try_into().map(f64::from_le_bytes);
        if variant.kind == Kind::Double && number.is_ok_and(|number| !number.is_finite()) {
            return Err("cannot serialize non-finite double in google.protobuf.Value".into());
        }
        self.field(variant, self.of_field(spans, last.field))
    }

    /// Writes a time or a mask with this many fields, through prost-reflect.
    fn spelled(&mut self, plan: &Plan, occurrences: Spans, fields: usize) -> Result {
        self.room.check(0, fields.saturating_mul(PATH_BYTES))?;
        let descriptor = plan.descriptor.clone();
        let bytes = self.spans[occurrences].iter().map(|span| span.bytes);
        let bytes = Vec::from_iter(bytes).concat();
        // This leaves out unknown fields, which take much memory in a `DynamicMessage`.
        let known = if plan.form == Form::Mask {
            prost_types::FieldMask::decode(&bytes[..])?.encode_to_vec()
        } else {
            let time @ prost_types::Duration { seconds, nanos } = Message::decode(&bytes[..])?;
            let sign = if descriptor.name() == "Duration" {
                seconds.signum()
            } else {
                1
            };
            // prost-reflect would normalize such a time.
            if nanos.unsigned_abs() >= 1_000_000_000 || sign * i64::from(nanos) < 0 {
                return Err("the nanoseconds of a time are out of range".into());
            }
            time.encode_to_vec()
        };
        let json = serde_json::to_string(&DynamicMessage::decode(descriptor, &known[..])?)?;
        Ok(self.out.write_raw(&json)?)
    }

    #[inline]
    fn field(&mut self, field: &Field, spans: Spans) -> Result {
        match self.plans.within(field) {
            Some(entry) if field.is_map => self.map(&entry, spans),
            plan if field.is_list => self.list(&field.kind, plan.as_deref(), spans),
            Some(plan) => self.message(&plan, spans),
            None => Ok(self
                .scalar(field, spans)?
                .write(&field.kind, &mut self.out)?),
        }
    }

    fn list(&mut self, kind: &Kind, plan: Option<&Plan>, spans: Spans) -> Result {
        self.out.start_array()?;
        for at in spans {
            if let Some(plan) = plan {
                self.message(plan, at..at + 1)?;
                continue;
            }
            // A packed occurrence has several values, and is never empty.
            let mut rest = self.spans[at].bytes;
            loop {
                self.check_room()?;
                Scalar::take(kind, &mut rest)?.write(kind, &mut self.out)?;
                if rest.is_empty() {
                    break;
                }
            }
        }
        Ok(self.out.end_array()?)
    }

    /// Writes the entries in the order of their keys. Of those with the same key, the last one counts.
    fn map(&mut self, entry: &Plan, spans: Spans) -> Result {
        let (keys, values) = entry.pair()?;
        let entries_bytes = spans.len() * size_of::<(Key<'_>, Spans)>();
        self.room.charge(entries_bytes)?;
        let mut entries = Vec::with_capacity(spans.len());
        for at in spans.rev() {
            self.check_room()?;
            let spans = self.scan(entry, at..at + 1)?;
            let key = self.scalar(keys, self.of_field(&spans, 0))?.into_key()?;
            entries.push((key, self.of_field(&spans, 1)));
        }
        // The last entry was scanned first.
        entries.sort_unstable_by_key(|(key, value)| (*key, value.start, value.end));
        entries.dedup_by_key(|(key, _)| *key);
        self.out.start_object()?;
        for (key, value) in entries {
            self.check_room()?;
            key.write(&mut self.out)?;
            self.field(values, value)?;
        }
        self.room.release(entries_bytes);
        Ok(self.out.end_object()?)
    }

    /// Returns the value of a field that is no list.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn scalar(&self, field: &Field, spans: Spans) -> Result<Scalar<'a>> {
        let mut bytes = match (self.spans[spans].last(), &field.kind) {
            (Some(span), _) => span.bytes,
            (None, Kind::Enum(values)) => {
                return Ok(Scalar::Enum(values.default_value().number()));
            }
            (None, Kind::String | Kind::Bytes) => &[],
            (None, _) => &[0; 8],
        };
        Ok(Scalar::take(&field.kind, &mut bytes)?)
    }

    /// Adds the known fields in all occurrences of a message to the spans, in the order of the plan.
    fn scan(&mut self, plan: &Plan, occurrences: Spans) -> Result<Spans> {
        let (start, mut previous, mut is_sorted) = (self.spans.len(), 0, true);
        // For each oneof, its last variant, and the first span from which that variant is set.
        let mut chosen = SmallVec::<(u32, usize), 4>::new();
        chosen.resize(plan.oneofs, (u32::MAX, start));
        let mut is_replaced = false;
        for at in occurrences {
            let occurrence = self.spans[at];
            let mut rest = occurrence.bytes;
            while !rest.is_empty() {
                let (number, wire) = take_key(&mut rest)?;
                if wire == WireType::EndGroup && occurrence.is_group {
                    break;
                }
                let bytes = take_value(number, wire, &mut rest)?;
                let Some(position) = plan.numbered(number) else {
                    continue;
                };
                let (field, position) = (&plan.fields[position], position as u32);
                let is_group = field.wire == WireType::StartGroup;
                if wire != field.wire {
                    if !field.is_list || wire != WireType::LengthDelimited || is_group {
                        let name = &field.json_name;
                        return Err(format!("the field {name} has the wire type {wire:?}").into());
                    }
                    if bytes.is_empty() {
                        continue;
                    }
                }
                if let Some(oneof) = field.oneof.filter(|oneof| chosen[*oneof].0 != position) {
                    is_replaced |= chosen[oneof].0 != u32::MAX;
                    chosen[oneof] = (position, self.spans.len());
                }
                (is_sorted, previous) = (is_sorted && previous <= position, position);
                self.spans.push(Span {
                    field: position,
                    is_group,
                    bytes,
                });
            }
        }
        if is_replaced {
            let spans = Vec::from_iter(self.spans.drain(start..).zip(start..));
            let stays = |(span, at): &(Span<'_>, usize)| {
                let oneof = plan.fields[span.field as usize].oneof;
                oneof.is_none_or(|oneof| *at >= chosen[oneof].1)
            };
            self.spans
                .extend(spans.into_iter().filter(stays).map(|(span, _)| span));
        }
        if !is_sorted {
            self.spans[start..].sort_by_key(|span| span.field);
        }
        Ok(start..self.spans.len())
    }

    #[inline]
    fn of_field(&self, spans: &Spans, position: u32) -> Spans {
        let before = |end| self.spans[spans.clone()].partition_point(|span| span.field < end);
        spans.start + before(position)..spans.start + before(position + 1)
    }

    fn last_bytes(&self, spans: &Spans, position: u32) -> &'a [u8] {
        let own = &self.spans[self.of_field(spans, position)];
        own.last().map_or(&[], |span| span.bytes)
    }
}

/// Takes the value that follows a key. A group includes its last key.
#[cfg_attr(not(debug_assertions), inline(always))]
fn take_value<'a>(number: u32, wire: WireType, rest: &mut &'a [u8]) -> Result<&'a [u8]> {
    let before = *rest;
    match wire {
        WireType::LengthDelimited => return Ok(take_slice(rest)?),
        WireType::Varint => _ = take_varint(rest)?,
        _ => skip_field(wire, number, rest, DecodeContext::default())?,
    }
    Ok(&before[..before.len() - rest.len()])
}
