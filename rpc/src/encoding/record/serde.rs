//! Records in the data model of serde. The result in every format equals that of serde's derives.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserializer, Serialize, Serializer,
    de::{Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor},
    ser::{SerializeStruct, SerializeStructVariant, SerializeTupleStruct, SerializeTupleVariant},
};

use super::{
    super::{
        serial::{Position, Written},
        via::{Put, Sent, Via},
    },
    Layout, Record, Sink, Source,
    absent::absent,
};

/// Writes a struct.
#[inline]
pub(crate) fn write_struct<M: Record<0>, S: Serializer>(record: &M, out: S) -> Written<S> {
    if M::IS_TUPLE {
        let out = out.serialize_tuple_struct(M::LAYOUT.name, M::LAYOUT.fields.len())?;
        return write_fields(record, Tuple(out));
    }
    let out = out.serialize_struct(M::LAYOUT.name, M::LAYOUT.fields.len())?;
    write_fields(record, out)
}

/// Writes the variant with this position and name.
#[inline]
pub(super) fn write_variant<const N: u32, M: Record<N>, S: Serializer>(
    record: &M,
    position: u32,
    name: &'static str,
    out: S,
) -> Written<S> {
    let layout = M::LAYOUT;
    if M::IS_TUPLE {
        let out = out.serialize_tuple_variant(layout.name, position, name, layout.fields.len())?;
        return write_fields(record, TupleVariant(out));
    }
    let out = out.serialize_struct_variant(layout.name, position, name, layout.fields.len())?;
    write_fields(record, Variant(out))
}

#[inline]
fn write_fields<const N: u32, M: Record<N>, S: SerializeStruct>(
    record: &M,
    out: S,
) -> Result<S::Ok, S::Error> {
    let mut sink = Cursor::new(out, M::LAYOUT);
    record.emit(&mut sink);
    match sink.error {
        Some(error) => Err(error),
        None => sink.format.end(),
    }
}

/// Reads a struct.
#[inline]
pub(crate) fn read_struct<'de, M: Record<0>, D: Deserializer<'de>>(
    input: D,
) -> Result<M, D::Error> {
    if M::IS_TUPLE {
        return input.deserialize_tuple_struct(
            M::LAYOUT.name,
            M::LAYOUT.fields.len(),
            RecordVisitor(PhantomData),
        );
    }
    input.deserialize_struct(M::LAYOUT.name, M::LAYOUT.fields, RecordVisitor(PhantomData))
}

/// Reads the fields of a variant.
#[inline]
pub(super) fn read_variant<'de, const N: u32, M: Record<N>, A: VariantAccess<'de>>(
    input: A,
) -> Result<M, A::Error> {
    if M::IS_TUPLE {
        return input.tuple_variant(M::LAYOUT.fields.len(), RecordVisitor(PhantomData));
    }
    input.struct_variant(M::LAYOUT.fields, RecordVisitor(PhantomData))
}

/// A format, the position of the next field, and the first error.
struct Cursor<F, E> {
    format: F,
    layout: &'static Layout,
    position: usize,
    error: Option<E>,
}

impl<F, E> Cursor<F, E> {
    #[inline]
    const fn new(format: F, layout: &'static Layout) -> Self {
        Self {
            format,
            layout,
            position: 0,
            error: None,
        }
    }

    /// Returns whether the current field has `#[empty_if_missing]`.
    fn may_be_missing(&self) -> bool {
        self.layout.may_be_missing.contains(&(self.position - 1))
    }

    /// Returns the name of the next field, unless an error has occurred.
    #[inline]
    fn advance(&mut self) -> Option<&'static str> {
        self.position += 1;
        self.error
            .is_none()
            .then_some(self.layout.name_at(self.position - 1))
    }
}

impl<S: SerializeStruct> Sink for Cursor<S, S::Error> {
    #[inline]
    fn is_by_tag(&self) -> bool {
        false
    }

    #[inline]
    fn write<T: ?Sized, V: Put<T>>(&mut self, value: &T, _: u32) {
        if let Some(name) = self.advance()
            && let Err(error) = self.format.serialize_field(name, &Sent::<V, _>::new(value))
        {
            self.error = Some(error);
        }
    }
}

/// Declares a type that writes the fields of another kind of record like those of a struct.
macro_rules! like_struct {
    ($type:ident: $trait:ident, $name:pat $(=> $passed:ident)?) => {
        struct $type<S>(S);

        impl<S: $trait> SerializeStruct for $type<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, $name: &'static str, value: &T) -> Result<(), S::Error> {
                self.0.serialize_field($($passed,)? value)
            }

            #[inline]
            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    };
}

like_struct!(Variant: SerializeStructVariant, name => name);
like_struct!(Tuple: SerializeTupleStruct, _);
like_struct!(TupleVariant: SerializeTupleVariant, _);

/// Fields without names.
struct List<A>(A);

impl<'de, A: SeqAccess<'de>> Source<'de> for Cursor<List<A>, A::Error> {
    type Error = A::Error;
    const HAS_KEYS: bool = false;

    fn key(&mut self) -> Option<u32> {
        None
    }

    fn read<T, V: Via<T>>(&mut self, _: &mut Option<T>) {}

    fn skip(&mut self) {}

    #[inline]
    fn complete<T, V: Via<T>>(&mut self, slot: &mut Option<T>) {
        let Some(name) = self.advance() else { return };
        match self.format.0.next_element::<Sent<V, T>>() {
            Ok(Some(field)) => *slot = Some(field.0),
            Ok(None) => self.error = absent::<T, V, _>(slot, name, self.may_be_missing()),
            Err(error) => self.error = Some(error),
        }
    }

    #[inline]
    fn error(&mut self) -> Option<A::Error> {
        self.error.take()
    }
}

/// Fields with names, and the name that was read last.
struct Map<A>(A, &'static str);

impl<'de, A: MapAccess<'de>> Source<'de> for Cursor<Map<A>, A::Error> {
    type Error = A::Error;
    const HAS_KEYS: bool = true;

    fn key(&mut self) -> Option<u32> {
        if self.error.is_some() {
            return None;
        }
        let position = self
            .format
            .0
            .next_key_seed(Position(self.layout.fields, self.layout.former_names));
        let position = position.map_err(|error| self.error = Some(error)).ok()??;
        self.format.1 = self.layout.name_at(position);
        // No field has the tag 0.
        Some(self.layout.tags.get(position).copied().unwrap_or(0))
    }

    fn read<T, V: Via<T>>(&mut self, slot: &mut Option<T>) {
        self.error = match self.format.0.next_value::<Sent<V, T>>() {
            Ok(field) => slot
                .replace(field.0)
                .map(|_| Error::duplicate_field(self.format.1)),
            Err(error) => Some(error),
        };
    }

    fn skip(&mut self) {
        self.error = self.format.0.next_value::<IgnoredAny>().err();
    }

    fn complete<T, V: Via<T>>(&mut self, slot: &mut Option<T>) {
        if let Some(name) = self.advance()
            && slot.is_none()
        {
            self.error = absent::<T, V, _>(slot, name, self.may_be_missing());
        }
    }

    fn error(&mut self) -> Option<A::Error> {
        self.error.take()
    }
}

struct RecordVisitor<const N: u32, M>(PhantomData<M>);

impl<'de, const N: u32, M: Record<N>> Visitor<'de> for RecordVisitor<N, M> {
    type Value = M;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a struct with the fields {:?}", M::LAYOUT.fields)
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, input: A) -> Result<M, A::Error> {
        M::assemble(&mut Cursor::new(List(input), M::LAYOUT))
    }

    fn visit_map<A: MapAccess<'de>>(self, input: A) -> Result<M, A::Error> {
        M::assemble(&mut Cursor::new(Map(input, ""), M::LAYOUT))
    }
}
