//! [`Surplus`]: finds the fields of a request that are set, and that the server does not know.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::field_descriptor_proto::Type;

use super::{
    compare::Pair,
    model::{Form, Member, Outline},
    rules::{Cardinality, FieldKind, Nature, ValueKind},
};
use crate::encoding::{DecodeError, MAX_DEPTH};

/// The outline of a client whose requests have fields that the server lacks and may not ignore.
#[derive(Debug)]
pub(crate) struct Surplus(pub(crate) Outline);

impl Surplus {
    /// Returns the description of the first such field that is set in a request in protobuf. Reads each byte at most once.
    ///
    /// # Errors
    /// Fails if the request is malformed or nested too deeply.
    pub(crate) fn find(
        &self,
        server: &Outline,
        request: &[u8],
    ) -> Result<Option<String>, DecodeError> {
        let outlines = [&self.0, server];
        let whole = Pair::of_request(outlines, outlines.map(|it| it.request));
        let mut open = vec![(request, Place::Shared(whole))];
        while let Some((rest, place)) = open.last_mut() {
            if rest.is_empty() {
                open.pop();
                continue;
            }
            let (number, bytes) = take_field(rest)?;
            match self.step(server, *place, number, bytes) {
                Step::Skip => {}
                Step::Refuse((pair, member)) => return Ok(Some(pair.unknown(member))),
                Step::Enter(inner) if open.len() < MAX_OPEN => open.push((bytes, inner)),
                Step::Enter(_) => {
                    return Err(DecodeError::malformed(
                        "the message is nested too deeply for a comparison with the server's types",
                    ));
                }
            }
        }
        Ok(None)
    }

    /// Decides about one field. The outline says nothing about a number that the client's type lacks too.
    fn step<'a>(
        &'a self,
        server: &'a Outline,
        place: Place<'a>,
        number: i32,
        bytes: &[u8],
    ) -> Step<'a> {
        let shared = |values: [ValueKind; 2]| {
            if values.iter().any(|it| it.proto != Type::Message) {
                return Step::Skip;
            }
            let pair = Pair::of_request([&self.0, server], values.map(|it| it.declaration));
            Step::Enter(Place::Shared(pair))
        };
        match place {
            Place::Shared(pair) => match pair.types.map(|it| it.member(number)) {
                [Some(member), None] if pair.is_surplus(member) => {
                    self.unknown((pair, member), pair.indexes[0], member, bytes)
                }
                [Some(one), Some(other)] => match one.kind.zip(other.kind) {
                    Some(kinds) if key(kinds.0).is_some() => {
                        Step::Enter(Place::Entry(kinds.into()))
                    }
                    Some((one, other)) => shared([one.value, other.value]),
                    None => Step::Skip,
                },
                _ => Step::Skip,
            },
            Place::Entry(kinds) => match (number, kinds.map(key)) {
                (1, [Some(one), Some(other)]) => shared([one, other]),
                (2, _) => shared(kinds.map(|it| it.value)),
                _ => Step::Skip,
            },
            Place::Unknown(origin, index) => match self.0.types[index].member(number) {
                Some(member) => self.unknown(origin, index, member, bytes),
                None => Step::Refuse(origin),
            },
        }
    }

    /// Decides about the unknown field `origin`, or about a `member` within it. `owner` is the index of the member's declaration.
    ///
    /// Some types are sent even if they are empty, so the mere presence of a field does not mean that it is set.
    fn unknown<'a>(
        &self,
        origin: Origin<'a>,
        owner: usize,
        member: &Member,
        bytes: &[u8],
    ) -> Step<'a> {
        let Some(FieldKind {
            cardinality: Cardinality::One,
            value,
        }) = member.kind
        else {
            return Step::Refuse(origin);
        };
        let is_empty = match (value.proto, value.nature) {
            (Type::Message, _) if self.0.types[value.declaration].form != Form::Unknown => {
                return Step::Enter(Place::Unknown(origin, value.declaration));
            }
            // Any other value in CBOR may be the content of a `Some`.
            _ if self.0.types[owner].is_cbor() => bytes == CBOR_NULL,
            (_, Nature::Required | Nature::Json) => false,
            (_, Nature::Uuid) => bytes.iter().all(|it| b"0-".contains(it)),
            (_, Nature::Digits) => bytes == b"0",
            (Type::Message | Type::String | Type::Bytes, _) => bytes.is_empty(),
            _ => bytes.iter().all(|it| *it == 0),
        };
        if is_empty {
            Step::Skip
        } else {
            Step::Refuse(origin)
        }
    }
}

/// The type of a message within a request.
#[derive(Clone, Copy)]
enum Place<'a> {
    /// Both sides declare the message.
    Shared(Pair<'a>),
    /// An entry of a map that both sides declare.
    Entry([FieldKind; 2]),
    /// The message is within an unknown field, and has this index in the client's outline.
    Unknown(Origin<'a>, usize),
}

/// A field that the server does not know, after the declarations of its message.
type Origin<'a> = (Pair<'a>, &'a Member);

enum Step<'a> {
    Skip,
    Enter(Place<'a>),
    Refuse(Origin<'a>),
}

const fn key(kind: FieldKind) -> Option<ValueKind> {
    match kind.cardinality {
        Cardinality::Map(key) => Some(key),
        _ => None,
    }
}

/// Returns the number of the next field, and the bytes of its value without a length.
fn take_field<'a>(rest: &mut &'a [u8]) -> Result<(i32, &'a [u8]), DecodeError> {
    let (tag, wire) = decode_key(rest)?;
    let start = *rest;
    skip_field(wire, tag, rest, DecodeContext::default())?;
    let mut value = &start[..start.len() - rest.len()];
    if wire == WireType::LengthDelimited {
        decode_varint(&mut value)?;
    }
    Ok((tag as i32, value))
}

const CBOR_NULL: [u8; 1] = [0xf6];

/// Maximum number of messages around a field. Entries of maps and the messages around nested containers count here, but not in `MAX_DEPTH`.
const MAX_OPEN: usize = 16 * MAX_DEPTH as usize;
