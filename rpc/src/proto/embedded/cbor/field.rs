//! [`Cbor`]: a serde type as a field. In protobuf it is a message around bytes, whose name tells readers and tools the format.

use bytes::{Bytes, BytesMut};
use prost::encoding::WireType;
use serde::{Deserializer, Serialize, Serializer, de::DeserializeOwned, ser};

use super::{
    super::{
        EMBEDDED,
        meter::{Metered, lend},
        wrapper::FormatVisitor,
    },
    head::{ARRAY, Extras, MAP, NULL},
    read::{LikeJson, Reader},
    write::{Error, Writer},
};
use crate::proto::{
    DecodeError, FieldInfo, FieldType, Input, Note, Schema, TypeBody, TypeInfo, Value,
    encode::refuse_with,
    field::{Plain, put_nested},
    via::{ONLY_TAG, Put, Via},
};

/// Sends any serde type.
#[derive(Debug)]
pub struct Cbor;

impl<T: Serialize + ?Sized> Put<T> for Cbor {
    fn put(value: &T, tag: u32, out: &mut BytesMut) {
        match to_cbor(value) {
            Ok(bytes) => put_nested(tag, out, |out| bytes.put_always(ONLY_TAG, out)),
            Err(error) => refuse_with(&error),
        }
    }

    fn write<S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error> {
        if out.is_human_readable() {
            return value.serialize(out);
        }
        let bytes = to_cbor(value).inspect_err(|error| refuse_with(error));
        out.serialize_bytes(&bytes.map_err(ser::Error::custom)?)
    }
}

impl<T: Serialize + DeserializeOwned> Via<T> for Cbor {
    fn take(wire: WireType, input: &mut Input<'_>) -> Result<T, DecodeError> {
        input.expect(WireType::LengthDelimited, wire)?;
        let bytes: Bytes = input.within(Plain::take_only)?;
        lend(input.budget(), || decode(&bytes))
    }

    /// As for other fields, a missing value is `None` or empty if the type allows that.
    fn absent(input: &mut Input<'_>) -> Result<T, DecodeError> {
        lend(input.budget(), || {
            let mut empty = [NULL, MAP, ARRAY].into_iter();
            empty.find_map(|it| decode(&[it]).ok()).ok_or_else(|| {
                DecodeError::malformed("the field is missing, and its type has no empty value: a peer that may omit the field needs an `Option`")
            })
        })
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        FieldType::Singular(schema.declare_with::<Self>(INFO, &[Note::Standard]))
    }

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
        if input.is_human_readable() {
            return T::deserialize(input);
        }
        input.deserialize_newtype_struct(EMBEDDED, FormatVisitor(decode))
    }
}

pub(crate) fn to_cbor<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut writer = <Writer>::default();
    writer.bytes.reserve(FIRST_BYTES);
    value.serialize(&mut writer)?;
    Ok(writer.bytes)
}

/// Decodes a value within the budget that the caller has lent.
pub(super) fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut reader = Reader::new(bytes, LikeJson::default());
    let mut value = read(&mut reader);
    if reader.is_in_doubt {
        value = confirmed(value, reader.extras, bytes);
    }
    // The error can quote a string of any length.
    value.map_err(|error| {
        DecodeError::malformed(format!(
            "a value in CBOR does not fit its type: {:.300}",
            error.to_string()
        ))
    })
}

/// Checks a value that has items which JSON lacks, because a type that was written for JSON can mistake them without an error.
///
/// For example, a field with `deserialize_with` restores `Some(None)` from a plain `null`, and an untagged enum takes bytes for its
/// variant with a string. The value is right if it writes as many such items as were read. Otherwise it is read again, like JSON.
#[cold]
fn confirmed<T: Serialize + DeserializeOwned>(
    exact: Result<T, DecodeError>,
    extras: Extras,
    bytes: &[u8],
) -> Result<T, DecodeError> {
    let written = |value: &T| {
        let mut writer = <Writer>::default();
        // A value that cannot be written again is compared as far as it was written.
        let _ = value.serialize(&mut writer);
        // The sum stands for the value, and does not depend on the order of a map.
        (
            writer.extras,
            writer
                .bytes
                .iter()
                .map(|it| u64::from(*it).pow(2))
                .sum::<u64>(),
        )
    };
    let of_exact = exact.as_ref().ok().map(written);
    if of_exact.is_some_and(|it| it.0 == extras) {
        return exact;
    }
    let mut has_other_reading = false;
    for (somes, byte_strings) in [(false, true), (true, false), (true, true)] {
        let mut reader = Reader::new(
            bytes,
            LikeJson {
                somes,
                byte_strings,
            },
        );
        let Ok(other) = read(&mut reader) else {
            continue;
        };
        let of_other = written(&other);
        // Other languages send bytes for a list of numbers, which is not written as bytes again.
        if of_other.0 == reader.extras
            || exact.is_err() && byte_strings && of_other.0.somes == reader.extras.somes
        {
            return Ok(other);
        }
        has_other_reading |= Some(of_other) != of_exact;
    }
    if has_other_reading && exact.is_ok() {
        return Err(DecodeError::malformed(
            "the type would change a `Some(None)` or a string of bytes",
        ));
    }
    // The items are in parts that this version of the type ignores.
    exact
}

/// Same as [`decode`], for a type that mistakes no items.
#[cfg(feature = "transcode")]
pub(crate) fn from_cbor<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    read(&mut Reader::new(bytes, LikeJson::default()))
}

fn read<T: DeserializeOwned>(reader: &mut Reader<'_>) -> Result<T, DecodeError> {
    let value = T::deserialize(Metered(&mut *reader))?;
    reader.finish().map(|()| value)
}

pub(crate) const CBOR_MESSAGE: &str = "CborValue";
pub(crate) const CBOR_FIELD: &str = "cbor";

const INFO: &TypeInfo = &TypeInfo::new(
    CBOR_MESSAGE,
    "A value in CBOR (RFC 8949). It has the shape of the value's JSON: structs are maps with the names of their fields.",
    TypeBody::Message(&[FieldInfo::new(
        CBOR_FIELD,
        "",
        ONLY_TAG,
        Bytes::type_as_field,
    )]),
);

/// Initial capacity for an encoded value. Allocators serve this size from a cache of the thread.
const FIRST_BYTES: usize = 1024;
