//! Converts scalar values in both directions. Numbers are read from their text, so that no digit is lost.

use std::{collections::TryReserveError, str::FromStr};

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig, general_purpose::STANDARD},
};
use jiter::{JsonFormat, JsonWriter};
use prost::encoding::{WireType, encode_varint};
use prost_reflect::Kind;

use crate::encoding::{DecodeError, take_fixed, take_varint, utf8};

/// Appends a value without its key and its length. `text` is a string without its quotes, or any
/// other JSON value. Returns `None` if the value does not match `kind`.
#[inline]
pub(super) fn encode(kind: &Kind, text: &str, is_string: bool, out: &mut Vec<u8>) -> Option<()> {
    let mut signed = |number: i64| encode_varint(number.cast_unsigned(), out);
    let zigzag = |number: i64| (number << 1) ^ (number >> 63);
    match kind {
        Kind::String if is_string => out.extend_from_slice(text.as_bytes()),
        Kind::Bytes if is_string => out.extend(base64(text)?),
        Kind::Bool if !is_string => out.push(text.parse::<bool>().ok()?.into()),
        Kind::Enum(values) if is_string => signed(values.get_value_by_name(text)?.number().into()),
        Kind::Enum(_) if text == "null" && accepts_null(kind) => signed(0),
        Kind::Int32 | Kind::Enum(_) => signed(integer::<i32>(text)?.into()),
        Kind::Int64 => signed(integer(text)?),
        Kind::Sint32 => signed(zigzag(integer::<i32>(text)?.into())),
        Kind::Sint64 => signed(zigzag(integer(text)?)),
        Kind::Uint32 => signed(integer::<u32>(text)?.into()),
        Kind::Uint64 => signed(integer::<u64>(text)?.cast_signed()),
        Kind::Fixed32 => out.extend(integer::<u32>(text)?.to_le_bytes()),
        Kind::Fixed64 => out.extend(integer::<u64>(text)?.to_le_bytes()),
        Kind::Sfixed32 => out.extend(integer::<i32>(text)?.to_le_bytes()),
        Kind::Sfixed64 => out.extend(integer::<i64>(text)?.to_le_bytes()),
        Kind::Float => out.extend(float::<f32>(text)?.to_le_bytes()),
        Kind::Double => out.extend(float::<f64>(text)?.to_le_bytes()),
        Kind::String | Kind::Bytes | Kind::Bool | Kind::Message(_) => return None,
    }
    Some(())
}

/// A value that is no message.
#[derive(Clone, Copy)]
pub(super) enum Scalar<'a> {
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
    Enum(i32),
}

/// The key of an entry of a map.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key<'a> {
    Signed(i64),
    Unsigned(u64),
    /// The first bytes of the text decide most comparisons.
    Text(u64, &'a str),
}

impl<'a> Scalar<'a> {
    /// Takes the next number, or all bytes as text or as bytes. As in protobuf, a number is truncated to its type.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn take(kind: &Kind, rest: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let bits = match kind.wire_type() {
            WireType::Varint => take_varint(rest)?,
            WireType::ThirtyTwoBit => u32::from_le_bytes(take_fixed(rest)?).into(),
            WireType::SixtyFourBit => u64::from_le_bytes(take_fixed(rest)?),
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
            Kind::Enum(_) => Self::Enum(bits as i32),
            Kind::String => Self::Text(utf8(std::mem::take(rest))?),
            Kind::Bytes | Kind::Message(_) => Self::Bytes(std::mem::take(rest)),
        })
    }

    // Without optimizations, the inlined code of jiter would take 20 KiB of the stack at each level.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn write(
        self,
        kind: &Kind,
        out: &mut JsonWriter<'_, impl JsonFormat>,
    ) -> Result<(), TryReserveError> {
        let not_finite = |number| match number {
            f64::INFINITY => "Infinity",
            f64::NEG_INFINITY => "-Infinity",
            _ => "NaN",
        };
        match self {
            Self::Bool(value) => out.write_bool(value),
            Self::Number(number) => out.write_i64(number),
            Self::Signed(number) => out.write_str(itoa::Buffer::new().format(number)),
            Self::Unsigned(number) => out.write_str(itoa::Buffer::new().format(number)),
            Self::Float(number) if number.is_finite() => out.write_f32(number),
            Self::Double(number) if number.is_finite() => out.write_f64(number),
            Self::Float(number) => out.write_str(not_finite(number.into())),
            Self::Double(number) => out.write_str(not_finite(number)),
            Self::Text(text) => out.write_str(text),
            Self::Bytes(bytes) => out.write_str(&STANDARD.encode(bytes)),
            Self::Enum(number) => match kind.as_enum().and_then(|it| it.get_value(number)) {
                Some(value) if value.full_name() == "google.protobuf.NULL_VALUE" => {
                    out.write_null()
                }
                Some(value) => out.write_str(value.name()),
                None => out.write_i64(number.into()),
            },
        }
    }

    #[inline]
    pub(super) fn into_key(self) -> Result<Key<'a>, &'static str> {
        let text = match self {
            Self::Number(key) | Self::Signed(key) => return Ok(Key::Signed(key)),
            Self::Unsigned(key) => return Ok(Key::Unsigned(key)),
            Self::Bool(key) => ["false", "true"][usize::from(key)],
            Self::Text(key) => key,
            _ => return Err("protobuf does not allow the type of a map's keys"),
        };
        let first = std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(0));
        Ok(Key::Text(u64::from_be_bytes(first), text))
    }
}

impl Key<'_> {
    #[inline]
    pub(super) fn write(
        self,
        out: &mut JsonWriter<'_, impl JsonFormat>,
    ) -> Result<(), TryReserveError> {
        match self {
            Self::Signed(key) => out.write_key_i64(key),
            Self::Unsigned(key) => out.write_key_u64(key),
            Self::Text(_, key) => out.write_key(key),
        }
    }
}

/// Returns whether `null` is a value of this type, rather than the absence of a value.
pub(super) fn accepts_null(kind: &Kind) -> bool {
    match kind {
        Kind::Message(message) => message.full_name() == "google.protobuf.Value",
        Kind::Enum(values) => values.full_name() == "google.protobuf.NullValue",
        _ => false,
    }
}

/// Refuses the text of a time or a duration that prost would replace with a nearby value.
pub(super) fn check_time(text: &str) -> Result<(), &'static str> {
    if text
        .split(':')
        .nth(2)
        .is_some_and(|it| it.starts_with("60"))
    {
        return Err("protobuf has no leap seconds, so the second cannot be 60");
    }
    let (_, fraction) = text.split_once('.').unwrap_or_default();
    let digits = fraction.bytes().take_while(u8::is_ascii_digit);
    if digits.skip(9).any(|digit| digit != b'0') {
        return Err("protobuf has nanoseconds, so at most 9 digits can follow the point");
    }
    Ok(())
}

/// Parses a whole number, which may have a point and an exponent.
fn integer<T: FromStr + TryFrom<i128>>(text: &str) -> Option<T> {
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    // Checks the syntax.
    text.parse::<f64>().ok()?;
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let digits = digits.trim_end_matches('0');
    if matches!(digits, "" | "-" | "+") {
        return 0.try_into().ok();
    }
    let zeros = i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - digits.len() as i64;
    let factor = 10_i128.checked_pow(zeros.try_into().ok()?)?;
    factor.checked_mul(digits.parse().ok()?)?.try_into().ok()
}

/// Parses a number, `NaN` or `Infinity`. A number that is too large does not become infinite.
fn float<T: FromStr + Into<f64> + Copy>(text: &str) -> Option<T> {
    let number: T = text.parse().ok()?;
    (number.into().is_finite() || !text.contains(|it: char| it.is_ascii_digit())).then_some(number)
}

/// Decodes either alphabet, with or without padding.
fn base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true);
    static ENGINES: [GeneralPurpose; 2] = [
        GeneralPurpose::new(&alphabet::STANDARD, LENIENT),
        GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT),
    ];
    ENGINES.iter().find_map(|engine| engine.decode(text).ok())
}
