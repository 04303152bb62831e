//! Encodes the JSON of scalar values. Numbers are read from their text, so that no digit is lost.

use std::str::FromStr;

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use prost::encoding::encode_varint;
use prost_reflect::Kind;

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
