//! [`Reader`]: encodes JSON as protobuf in one pass. Each value is encoded as it was written, or is refused.
//!
//! The deserializer of prost-reflect rounds integers and times, drops negative zero and repeated
//! keys, and refuses several valid forms.

use std::{collections::HashSet, ops::Range};

use foldhash::fast::RandomState;
use jiter::{Jiter, Peek};
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use prost_reflect::{DynamicMessage, Kind};
use serde::de::value::{self, StrDeserializer};
use smallvec::SmallVec;

use super::{
    cbor,
    explain::{Mistake, given_twice, unknown_field, unknown_value},
    plan::{Field, Form, Plan, Plans},
    room::{ENTRY_BYTES, ITEM_BYTES, PATH_BYTES, Room},
    scalar,
};

type Result<T = ()> = std::result::Result<T, Mistake>;

/// The methods read a value whose first byte they were given, and append its encoding.
pub(super) struct Reader<'a> {
    pub(super) plans: &'a Plans,
    pub(super) ignores_unknown: bool,
    pub(super) expands_cbor: bool,
    pub(super) room: &'a Room,
    pub(super) text: &'a str,
    pub(super) json: Jiter<'a>,
    /// Number of enclosing messages.
    pub(super) depth: u32,
    pub(super) out: Vec<u8>,
}

/// The position of a field in its plan, and the place of its encoding.
type Written = (usize, Range<usize>);

impl<'a> Reader<'a> {
    pub(super) fn read(mut self) -> Result<Vec<u8>> {
        let (first, plan) = (self.json.peek()?, self.plans.root());
        let whole = Kind::Message(plan.descriptor.clone());
        self.message(plan, first)
            .map_err(|mistake| mistake.in_value(&whole))?;
        self.json.finish()?;
        // White space must not keep memory for as long as the call.
        self.out.shrink_to(2 * self.out.len() + 1024);
        Ok(self.out)
    }

    fn message(&mut self, plan: &Plan, first: Peek) -> Result {
        // A `Value` is no level of its own in JSON.
        let level = u32::from(plan.form != Form::Value);
        self.depth += level;
        self.room.check(self.depth, 0)?;
        self.room.charge(level as usize * ITEM_BYTES)?;
        match plan.form {
            _ if plan.is_cbor && self.expands_cbor => {
                let value = cbor::read(self.skip(first)?, self.room)?;
                prost::encoding::bytes::encode(1, &value, &mut self.out);
            }
            Form::Object | Form::Any if first != Peek::Object => return Err(self.invalid(first)),
            Form::Object => self.fields(plan, false)?,
            Form::Any => self.any()?,
            Form::Wrapper => self.values(&plan.fields[0], first)?,
            Form::Value => self.values(plan.variant_for(first)?, first)?,
            Form::Time | Form::Mask => self.spelled(plan, first)?,
        }
        self.depth -= level;
        Ok(())
    }

    /// Reads an object. The object of an `Any` also has its type.
    fn fields(&mut self, plan: &Plan, has_type: bool) -> Result {
        let (mut seen, mut oneofs) = (SmallVec::<Written, 8>::new(), SmallVec::<usize, 2>::new());
        // The position after the highest one that was seen.
        let mut next = 0;
        let mut key = self.json.known_object()?;
        while let Some(name) = key {
            if let Some((position, is_json_name)) = plan.named(name, next) {
                let (field, before) = (&plan.fields[position], self.out.len());
                let name = field.spelling(is_json_name);
                self.field(field).map_err(|it| it.below(name))?;
                if position < next && seen.iter().any(|(other, _)| *other == position) {
                    return Err(given_twice(name).into());
                }
                if let Some(oneof) = field.oneof.filter(|_| self.out.len() > before) {
                    if oneofs.contains(&oneof) {
                        let oneof = plan.descriptor.oneofs().nth(oneof);
                        let name = oneof.as_ref().map_or("", |oneof| oneof.name());
                        return Err(format!("multiple fields provided for oneof '{name}'").into());
                    }
                    oneofs.push(oneof);
                }
                seen.push((position, before..self.out.len()));
                next = next.max(position + 1);
            } else if self.ignores_unknown || has_type && name == TYPE {
                self.json.next_skip()?;
            } else {
                let known = plan.descriptor.fields().map(|it| it.json_name().to_owned());
                return Err(unknown_field(name, known).into());
            }
            key = self.json.next_key()?;
        }
        if !seen.is_sorted_by_key(|(position, _)| position) {
            self.sort(&mut seen);
        }
        Ok(())
    }

    /// Puts the last fields in the order of their numbers, so that the encoding does not depend on the order in the JSON.
    fn sort(&mut self, fields: &mut [Written]) {
        let start = fields[0].1.start;
        let unsorted = SmallVec::<u8, 256>::from(&self.out[start..]);
        self.out.truncate(start);
        fields.sort_unstable_by_key(|(position, _)| *position);
        for (_, bytes) in fields {
            self.out
                .extend_from_slice(&unsorted[bytes.start - start..bytes.end - start]);
        }
    }

    fn any(&mut self) -> Result {
        // The type may follow the fields, so a first reading notes where these values begin.
        let (mut ahead, mut starts, mut other) = (self.json.clone(), [None, None], None);
        let mut key = ahead.known_object()?;
        while let Some(name) = key {
            match [TYPE, VALUE].iter().position(|known| *known == name) {
                Some(at) if starts[at].is_some() => return Err(given_twice(name).into()),
                Some(at) => starts[at] = Some(ahead.clone()),
                None => other = other.or_else(|| Some(name.to_owned())),
            }
            ahead.next_skip()?;
            key = ahead.next_key()?;
        }
        let (mut url, value) = match starts {
            [Some(url), value] => (url, value),
            [None, None] if other.is_none() => return self.skip(Peek::Object).map(drop),
            _ => return Err("missing field `@type`".into()),
        };
        let url = url.next_str()?.to_owned();
        let content = self.plans.of_url(&url)?;
        prost::encoding::string::encode(1, &url, &mut self.out);
        let (before, start) = (self.out.len(), self.open(2, WireType::LengthDelimited));
        // Implementations disagree on whether `Empty` has a "value".
        let is_empty = content.descriptor.full_name() == "google.protobuf.Empty";
        if content.form == Form::Object && !(is_empty && value.is_some()) {
            self.fields(&content, true)?;
        } else {
            self.json = value.ok_or("missing field `value`")?;
            if let Some(name) = other.filter(|_| !self.ignores_unknown) {
                return Err(unknown_field(&name, [VALUE.to_owned()]).into());
            }
            let first = self.json.peek()?;
            let kind = Kind::Message(content.descriptor.clone());
            self.message(&content, first)
                .map_err(|mistake| mistake.in_value(&kind).below(VALUE))?;
            self.json = ahead;
        }
        self.close_unless_empty(2, before, start);
        Ok(())
    }

    /// Reads a time or a mask, through prost-reflect.
    fn spelled(&mut self, plan: &Plan, first: Peek) -> Result {
        if first != Peek::String {
            return Err(self.invalid(first));
        }
        let text = self.json.known_str()?;
        if plan.form == Form::Time {
            scalar::check_time(text)?;
        }
        self.room.check(0, text.matches(',').count() * PATH_BYTES)?;
        let text = StrDeserializer::<value::Error>::new(text);
        let message = DynamicMessage::deserialize(plan.descriptor.clone(), text);
        let message = message.map_err(|error| error.to_string())?;
        self.out.append(&mut message.encode_to_vec());
        Ok(())
    }

    /// Reads the value after the name of a field. For most types, `null` stands for no value.
    #[inline]
    fn field(&mut self, field: &Field) -> Result {
        let first = self.json.peek()?;
        if first == Peek::Null {
            let is_cbor = self.plans.within(field).is_some_and(|plan| plan.is_cbor);
            if field.is_list || !(self.expands_cbor && is_cbor || scalar::accepts_null(&field.kind))
            {
                return Ok(self.json.known_null()?);
            }
        }
        self.values(field, first)
    }

    #[inline]
    fn values(&mut self, field: &Field, first: Peek) -> Result {
        let plan = self.plans.within(field);
        match (plan.as_deref(), first) {
            (plan, _) if !field.is_list && !field.is_map => {
                return self.item(field, plan, !field.has_presence, first).map(drop);
            }
            (plan, Peek::Array) if field.is_list => self.list(field, plan),
            (Some(entry), Peek::Object) if field.is_map => self.map(field.number, entry),
            _ => Err(self.invalid(first)),
        }
        .map_err(|mistake| mistake.in_collection(field))
    }

    fn list(&mut self, field: &Field, plan: Option<&Plan>) -> Result {
        let before = self.out.len();
        let packed = field
            .is_packed
            .then(|| self.open(field.number, WireType::LengthDelimited));
        let (mut next, mut index) = (self.json.known_array()?, 0);
        while let Some(first) = next {
            self.room.charge(ITEM_BYTES)?;
            self.item(field, plan, false, first)
                .map_err(|mistake| mistake.at_index(index))?;
            (next, index) = (self.json.array_step()?, index + 1);
        }
        if let Some(start) = packed {
            self.close_unless_empty(field.number, before, start);
        }
        Ok(())
    }

    fn map(&mut self, number: u32, entry: &Plan) -> Result {
        let (keys, values) = entry.pair()?;
        let plan = self.plans.within(values);
        let mut seen = HashSet::<SmallVec<u8, 16>, RandomState>::default();
        let mut name = String::new();
        let mut key = self.json.known_object()?;
        while let Some(text) = key {
            text.clone_into(&mut name);
            self.room.charge(ENTRY_BYTES)?;
            let (before, start) = (self.out.len(), self.open(number, WireType::LengthDelimited));
            let key_start = self.open(keys.number, keys.wire);
            scalar::encode(&keys.kind, &name, keys.kind == Kind::String, &mut self.out)
                .ok_or_else(|| format!("invalid key '{name}'"))?;
            if !seen.insert(SmallVec::from(&self.out[key_start..])) {
                return Err(given_twice(&name).into());
            }
            self.close(keys.number, keys.wire, key_start);
            let first = self.json.peek()?;
            let is_known = self.item(values, plan.as_deref(), false, first);
            if is_known.map_err(|mistake| mistake.below(&name))? {
                self.close(number, WireType::LengthDelimited, start);
            } else {
                self.out.truncate(before);
            }
            key = self.json.next_key()?;
        }
        self.room.release(seen.len() * (ENTRY_BYTES - ITEM_BYTES));
        Ok(())
    }

    /// Reads one value of a field, and returns whether it is known. An unknown value of an enum can be ignored.
    #[inline(always)]
    fn item(
        &mut self,
        field: &Field,
        plan: Option<&Plan>,
        omits_default: bool,
        first: Peek,
    ) -> Result<bool> {
        let before = self.out.len();
        // The list has the key of packed values.
        let start = if field.is_packed {
            before
        } else {
            self.open(field.number, field.wire)
        };
        let is_known = match plan {
            Some(plan) => self.message(plan, first).map(|()| true),
            None => self.scalar(&field.kind, first),
        };
        let is_known = is_known.map_err(|mistake| mistake.in_value(&field.kind))?;
        if !is_known || omits_default && field.is_default(&self.out[start..]) {
            self.out.truncate(before);
        } else if !field.is_packed {
            self.close(field.number, field.wire, start);
        }
        Ok(is_known)
    }

    #[inline]
    fn scalar(&mut self, kind: &Kind, first: Peek) -> Result<bool> {
        let (start, is_string) = (self.json.current_index(), first == Peek::String);
        let text = if is_string {
            self.json.known_str()?
        } else {
            self.skip(first)?
        };
        match (scalar::encode(kind, text, is_string, &mut self.out), kind) {
            (Some(()), _) => Ok(true),
            (None, Kind::Enum(_)) if is_string && self.ignores_unknown => Ok(false),
            (None, Kind::Enum(values)) if is_string => Err(unknown_value(text, values).into()),
            (None, Kind::Enum(_)) => Err(format!("unrecognized enum value '{text}'").into()),
            _ => Err(Mistake::invalid(
                &self.text[start..self.json.current_index()],
            )),
        }
    }

    /// Checks the syntax of a value, and returns its text.
    #[inline]
    fn skip(&mut self, first: Peek) -> Result<&'a str> {
        let start = self.json.current_index();
        if first.is_num() {
            self.json.known_number_bytes(first)?;
        } else {
            self.json.known_skip(first)?;
        }
        Ok(&self.text[start..self.json.current_index()])
    }

    #[cold]
    fn invalid(&mut self, first: Peek) -> Mistake {
        self.skip(first).map_or_else(|it| it, Mistake::invalid)
    }

    /// Appends the key of a field, and returns the position of its value. One byte is reserved for a length.
    #[inline]
    fn open(&mut self, number: u32, wire: WireType) -> usize {
        encode_key(number, wire, &mut self.out);
        if wire == WireType::LengthDelimited {
            self.out.push(0);
        }
        self.out.len()
    }

    /// Completes the value that begins at `start`.
    #[inline]
    fn close(&mut self, number: u32, wire: WireType, start: usize) {
        let len = self.out.len() - start;
        match wire {
            WireType::LengthDelimited if len < 0x80 => self.out[start - 1] = len as u8,
            WireType::LengthDelimited => {
                let more = encoded_len_varint(len as u64) - 1;
                self.out.resize(start + more + len, 0);
                self.out.copy_within(start..start + len, start + more);
                encode_varint(len as u64, &mut &mut self.out[start - 1..start + more]);
            }
            WireType::StartGroup => encode_key(number, WireType::EndGroup, &mut self.out),
            _ => {}
        }
    }

    /// Completes a length-delimited field whose key is at `before`, or removes it if it is empty.
    fn close_unless_empty(&mut self, number: u32, before: usize, start: usize) {
        if self.out.len() == start {
            self.out.truncate(before);
        } else {
            self.close(number, WireType::LengthDelimited, start);
        }
    }
}

/// The keys of an `Any`.
pub(super) const TYPE: &str = "@type";
pub(super) const VALUE: &str = "value";
