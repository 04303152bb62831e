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
    head::{ARRAY, MAP, NULL},
    read::Reader,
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
    let mut writer = Writer(Vec::with_capacity(FIRST_BYTES));
    value.serialize(&mut writer)?;
    Ok(writer.0)
}

/// Decodes a value within the budget that the caller has lent.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut reader = Reader::new(bytes, true);
    let mut value = read(&mut reader);
    if value.is_err() && reader.has_read_some() {
        // Types that are written for JSON restore `Some(None)` from a plain `null` themselves, with `deserialize_with`.
        value = read(&mut Reader::new(bytes, false)).or(value);
    }
    // The error can quote a string of any length.
    value.map_err(|error| {
        DecodeError::malformed(format!(
            "a value in CBOR does not fit its type: {:.300}",
            error.to_string()
        ))
    })
}

/// Same as [`decode`], but never takes `Some(None)` for `null`.
#[cfg(feature = "transcode")]
pub(crate) fn from_cbor<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    read(&mut Reader::new(bytes, true))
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
