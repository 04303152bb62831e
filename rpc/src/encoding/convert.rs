//! Fields with the attribute `#[convert]`, whose types are converted to values that can be sent.

use std::{
    collections::VecDeque,
    fmt::Display,
    marker::PhantomData,
    ops::{Index, RangeFull},
    str::FromStr,
};

use prost::encoding::WireType;
use serde::{Deserializer, Serializer, de};

use super::{
    DecodeError, FieldType, Input, Optional, Output, Schema, Value,
    collection::deserialize_list,
    field::Present,
    sendable::Sendable,
    via::{Put, Sent, Via},
};

/// Converts `T` to a value that can be sent, and back.
#[diagnostic::on_unimplemented(
    message = "`{T}` cannot be converted in this way",
    label = "a conversion is missing",
    note = "`#[convert(text)]` needs `Display` and `FromStr`; `#[convert(Sent)]` needs `Clone`, `Into<Sent>` and `TryFrom<Sent>`, where `Sent` is a type that a message can contain",
    note = "the field can also be an `Option` or a `Vec` of such a type"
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

/// The marker of a field with the conversion `C`. The compiler infers `Shape`, which prevents the implementations from overlapping.
#[derive(Debug)]
pub struct Converted<C, Shape>(PhantomData<(C, Shape)>);

impl<T, C: Convert<T>> Sendable<Converted<C, ()>> for T {
    type Via = One<C, true>;
}

#[diagnostic::do_not_recommend]
impl<T, C: Convert<T>> Sendable<Converted<C, Option<()>>> for Option<T> {
    type Via = Optional<One<C>>;
}

#[diagnostic::do_not_recommend]
impl<T, C: Convert<T>> Sendable<Converted<C, Vec<()>>> for Vec<T> {
    type Via = Many<C>;
}

/// Sends one converted value. A list that results is not a repeated field, because its parts cannot be converted.
#[derive(Debug)]
pub struct One<C, const OMITS_DEFAULT: bool = false>(PhantomData<C>);

impl<T, C: Convert<T>, const OMITS_DEFAULT: bool> Put<T> for One<C, OMITS_DEFAULT> {
    fn put(value: &T, tag: u32, out: &mut Output<'_>) {
        let sent = C::to(value);
        if !(OMITS_DEFAULT && sent.is_default()) {
            sent.put_always(tag, out);
        }
    }

    fn write<S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error> {
        C::to(value).serialize(out)
    }
}

impl<T, C: Convert<T>, const OMITS_DEFAULT: bool> Via<T> for One<C, OMITS_DEFAULT> {
    fn take(wire: WireType, input: &mut Input<'_>) -> Result<T, DecodeError> {
        C::from(<Present as Via<_>>::take(wire, input)?).map_err(DecodeError::malformed)
    }

    fn absent(input: &mut Input<'_>) -> Result<T, DecodeError> {
        C::from(Value::absent(input)?).map_err(DecodeError::malformed)
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        FieldType::Singular(C::Sent::value_type(schema))
    }

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
        C::from(Value::deserialize(input)?).map_err(de::Error::custom)
    }
}

/// Sends a list whose elements are converted. They pass through a `VecDeque`, because a `Vec` of `u8` would be bytes.
#[derive(Debug)]
pub struct Many<C>(PhantomData<C>);

impl<T, C: Convert<T>, L: Index<RangeFull, Output = [T]> + ?Sized> Put<L> for Many<C> {
    fn put(values: &L, tag: u32, out: &mut Output<'_>) {
        VecDeque::put_as_field(&values[..].iter().map(C::to).collect(), tag, out);
    }

    fn write<S: Serializer>(values: &L, out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(values[..].iter().map(Sent::<One<C>, _>::new))
    }
}

impl<T, C: Convert<T>> Via<Vec<T>> for Many<C> {
    fn take(wire: WireType, input: &mut Input<'_>) -> Result<Vec<T>, DecodeError> {
        let mut values = Vec::new();
        Self::merge(&mut values, wire, input)?;
        Ok(values)
    }

    fn merge(
        values: &mut Vec<T>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        if wire == C::Sent::WIRE {
            input.make_room(values)?;
            values.push(<One<C> as Via<T>>::take(wire, input)?);
            return Ok(());
        }
        // Packed numbers.
        let sent = VecDeque::take_as_field(wire, input)?;
        input.budget().make_room(values, sent.len())?;
        for sent in sent {
            values.push(C::from(sent).map_err(DecodeError::malformed)?);
        }
        Ok(())
    }

    fn absent(_: &mut Input<'_>) -> Result<Vec<T>, DecodeError> {
        Ok(Vec::new())
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        FieldType::Repeated(C::Sent::value_type(schema))
    }

    /// Converts the values while they are read, because the deserializer charges for the size of the elements.
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<T>, D::Error> {
        deserialize_list::<One<C>, T, _>(input)
    }
}
