//! [`Cbor`]: a serde type as a field. In protobuf it is a message around bytes, whose name tells readers and tools the format.

use bytes::Bytes;
use prost::encoding::WireType;
use serde::{Deserializer, Serialize, Serializer, de::DeserializeOwned, ser};

use super::{
    super::{
        format::{EMBEDDED, FormatVisitor},
        meter::{Syntax, lend, measured},
        recipient::Recipient,
    },
    decode::{decode_for, unfit},
    head::{ARRAY, MAP, NULL},
    write::{Error, FIRST_BYTES, Writer},
};
use crate::encoding::{
    DecodeError, FieldInfo, FieldType, Input, Note, Output, Schema, TypeBody, TypeInfo, Value,
    encode::refuse_with,
    field::{Plain, put_nested},
    via::{ONLY_TAG, Put, Via},
};

/// Sends any serde type.
#[derive(Debug)]
pub struct Cbor;

impl<T: Serialize + ?Sized> Put<T> for Cbor {
    fn put(value: &T, tag: u32, out: &mut Output<'_>) {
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
        FieldType::Singular(
            schema
                .declare_with::<Self>(INFO, &[Note::Standard])
                .of_serde::<T>(),
        )
    }

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
        if input.is_human_readable() {
            return T::deserialize(input);
        }
        input.deserialize_newtype_struct(EMBEDDED, FormatVisitor(decode))
    }
}

pub(crate) fn to_cbor<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut writer = Writer::new(Vec::with_capacity(FIRST_BYTES), false, ());
    value.serialize(&mut writer)?;
    Ok(writer.bytes)
}

/// Decodes a value within the budget that the caller has lent.
fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let recipient = Recipient::current();
    measured(Syntax::Cbor, bytes, |bytes| {
        decode_for(recipient, bytes).map_err(unfit)
    })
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
