//! Fields with the attribute `#[convert]`, whose types are converted to values that can be sent.

use std::{fmt::Display, marker::PhantomData, str::FromStr};

use bytes::BytesMut;
use prost::encoding::WireType;
use serde::{Deserialize, Deserializer, Serializer, de};

use super::{
    DecodeError, Field, FieldType, Input, Schema, Value,
    collection::{Part, deserialize_list},
    record::{record_functions, via},
};

/// Converts `T` to a value that can be sent, and back.
#[diagnostic::on_unimplemented(
    message = "`{T}` cannot be converted in this way",
    label = "a conversion is missing",
    note = "`#[convert(text)]` needs `Display` and `FromStr`; `#[convert(Sent)]` needs `Clone`, `Into<Sent>` and `TryFrom<Sent>`, where `Sent` can be a single value of a message"
)]
pub trait Convert<T> {
    /// Value that is sent.
    type Sent: Value;

    /// Converts a value that is sent.
    fn to(value: &T) -> Self::Sent;

    /// Converts a received value.
    ///
    /// # Errors
    /// Returns the reason why the value is invalid.
    fn from(sent: Self::Sent) -> Result<T, String>;
}

/// Sends the text of a type.
#[derive(Debug)]
pub struct Text;

#[diagnostic::do_not_recommend]
impl<T> Convert<T> for Text
where
    T: Display + FromStr<Err: Display>,
{
    type Sent = String;

    fn to(value: &T) -> String {
        value.to_string()
    }

    fn from(text: String) -> Result<T, String> {
        text.parse().map_err(|error: T::Err| error.to_string())
    }
}

/// Sends a type as another type.
#[derive(Debug)]
pub struct As<V>(PhantomData<V>);

#[diagnostic::do_not_recommend]
impl<T, V> Convert<T> for As<V>
where
    T: Clone + Into<V> + TryFrom<V, Error: Display>,
    V: Value,
{
    type Sent = V;

    fn to(value: &T) -> V {
        value.clone().into()
    }

    fn from(sent: V) -> Result<T, String> {
        sent.try_into().map_err(|error: T::Error| error.to_string())
    }
}

/// A type that a field with `#[convert]` can have. The compiler infers `Shape`, which prevents the implementations from overlapping.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be converted in this way",
    label = "a conversion is missing",
    note = "`#[convert(text)]` needs `Display` and `FromStr`; `#[convert(Sent)]` needs `Clone`, `Into<Sent>` and `TryFrom<Sent>`, where `Sent` can be a single value of a message",
    note = "the field can also be an `Option` or a `Vec` of such a type"
)]
pub trait ConvertedField<C, Shape>: Sized {
    record_functions!(ViaConversion<C, Shape>);

    /// Type that is sent instead.
    type Sent: Field;

    /// Converts the field.
    fn to(&self) -> Self::Sent;

    /// Converts a received field.
    ///
    /// # Errors
    /// Returns the reason why the field is invalid.
    fn from(sent: Self::Sent) -> Result<Self, String>;

    #[doc(hidden)]
    fn put(&self, tag: u32, out: &mut BytesMut) {
        Field::put(&self.to(), tag, out);
    }

    /// Reads one occurrence of the field, which replaces the previous one.
    #[doc(hidden)]
    fn take(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        let mut sent = None;
        Field::take(&mut sent, wire, input)?;
        *slot = sent
            .map(Self::from)
            .transpose()
            .map_err(DecodeError::malformed)?;
        Ok(())
    }

    #[doc(hidden)]
    fn finish(slot: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError> {
        match slot {
            Some(value) => Ok(value),
            None => Self::from(Field::finish(None, input)?).map_err(DecodeError::malformed),
        }
    }

    #[doc(hidden)]
    fn field_type(schema: &mut Schema) -> FieldType {
        <Self::Sent as Field>::field_type(schema)
    }

    #[doc(hidden)]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Field::serialize(&self.to(), serializer)
    }

    #[doc(hidden)]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from(Field::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

via!(ViaConversion<C, Shape>: ConvertedField<C, Shape>);

/// Shape of a single value.
#[derive(Debug)]
pub struct One;

/// Shape of an `Option`.
#[derive(Debug)]
pub struct Maybe;

/// Shape of a `Vec`.
#[derive(Debug)]
pub struct Many;

#[diagnostic::do_not_recommend]
impl<T, C: Convert<T>> ConvertedField<C, One> for T {
    type Sent = C::Sent;

    fn to(&self) -> C::Sent {
        C::to(self)
    }

    fn from(sent: C::Sent) -> Result<Self, String> {
        C::from(sent)
    }

    // A list is sent as one value, not as a repeated field, because its parts cannot be converted.
    fn put(&self, tag: u32, out: &mut BytesMut) {
        let sent = C::to(self);
        if !sent.is_default() {
            sent.put_always(tag, out);
        }
    }

    fn take(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        input.expect(C::Sent::WIRE, wire)?;
        *slot = Some(C::from(Value::take(None, input)?).map_err(DecodeError::malformed)?);
        Ok(())
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        FieldType::Singular(C::Sent::value_type(schema))
    }
}

#[diagnostic::do_not_recommend]
impl<T, C: Convert<T>> ConvertedField<C, Maybe> for Option<T> {
    type Sent = Option<C::Sent>;

    fn to(&self) -> Self::Sent {
        self.as_ref().map(C::to)
    }

    fn from(sent: Self::Sent) -> Result<Self, String> {
        sent.map(C::from).transpose()
    }
}

#[diagnostic::do_not_recommend]
impl<T, C: Convert<T>> ConvertedField<C, Many> for Vec<T> {
    type Sent = Vec<C::Sent>;

    fn to(&self) -> Self::Sent {
        self.iter().map(C::to).collect()
    }

    fn from(sent: Self::Sent) -> Result<Self, String> {
        sent.into_iter().map(C::from).collect()
    }

    fn take(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        let values = slot.get_or_insert_default();
        if wire == C::Sent::WIRE {
            input.make_room(values)?;
            let sent = Value::take(None, input)?;
            values.push(C::from(sent).map_err(DecodeError::malformed)?);
            return Ok(());
        }
        // Packed numbers.
        let mut sent = None;
        <Self::Sent as Field>::take(&mut sent, wire, input)?;
        let sent = sent.unwrap_or_default();
        input.budget().make_room(values, sent.len())?;
        for sent in sent {
            values.push(C::from(sent).map_err(DecodeError::malformed)?);
        }
        Ok(())
    }

    /// Converts the values while they are read, because the deserializer charges for the size of the elements.
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize_list::<Converted<T, C>, _>(deserializer)
    }
}

/// Element of a list, converted.
struct Converted<T, C>(T, PhantomData<C>);

impl<'de, T, C: Convert<T>> Deserialize<'de> for Converted<T, C> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = C::from(Value::deserialize(deserializer)?).map_err(de::Error::custom)?;
        Ok(Self(value, PhantomData))
    }
}

impl<'de, T, C: Convert<T>> Part<'de> for Converted<T, C> {
    type Value = T;

    fn into_value(self) -> T {
        self.0
    }
}
