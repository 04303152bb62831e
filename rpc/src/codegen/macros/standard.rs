//! Declares the tuples, structs and enums of the standard library as `#[message]` would.

use std::{
    cmp::Reverse,
    marker::PhantomData,
    num::{Saturating, Wrapping},
    ops::{
        Bound, Range, RangeBounds as _, RangeFrom, RangeFull, RangeInclusive, RangeTo,
        RangeToInclusive,
    },
};

use crate::encoding::{
    DecodeError, FieldInfo, Input, Note, Struct, TypeBody, TypeInfo, Value, WireType,
    record::{Layout, Record, Sink, Source, filled},
    refuse,
    sendable::Sendable,
};

/// A value or an error.
#[crate::message(declared_elsewhere)]
enum Result<T, E> {
    Ok(T),
    Err(E),
}

/// One end of a range.
#[crate::message(declared_elsewhere)]
enum Bound<T> {
    Included(T),
    Excluded(T),
    Unbounded,
}

crate::__newtype!(Reverse<T>, T, true, aligned, [T] where [T: Value]);
crate::__newtype!(Saturating<T>, T, true, aligned, [T] where [T: Value]);
crate::__newtype!(Wrapping<T>, T, true, aligned, [T] where [T: Value]);

/// Implements the traits of a struct. `$new` creates it from its fields, `$parts` returns references to them, and
/// `$change` lends them to a function.
macro_rules! record {
    ($type:ty, [$($generics:tt)*], $name:expr, $docs:expr, $note:expr, [$($tag:literal $field:ident: $of:ty),*],
        $new:expr, $parts:expr, $change:expr) => {
        impl<$($generics)*> Struct for $type {
            const INFO: &'static TypeInfo = &TypeInfo::new($name, $docs, TypeBody::Message(&[
                $(FieldInfo::new(stringify!($field), "", $tag, <$of>::type_as_field)),*
            ]));
            const NOTES: &'static [Note] = &[Note::Generic, $note];
            const IS_UNIT: bool = Self::LAYOUT.tags.is_empty();
        }

        #[allow(unused_variables, clippy::match_single_binding, clippy::type_complexity, clippy::unused_unit, reason = "the number of fields varies")]
        impl<$($generics)*> Record<0> for $type {
            const LAYOUT: &'static Layout = &Layout { name: $name, fields: &[$(stringify!($field)),*], tags: &[$($tag),*], may_be_missing: &[], former_names: &[] };
            const IS_TUPLE: bool = matches!($note, Note::Tuple(_));

            fn emit<S: Sink>(&self, sink: &mut S) {
                let parts: fn(&Self) -> ($(&$of,)*) = $parts;
                let ($($field,)*) = parts(self);
                $(<_ as Sendable>::emit_field($field, $tag, sink);)*
            }

            fn assemble<'de, S: Source<'de>>(source: &mut S) -> Result<Self, S::Error> {
                $(let mut $field = None::<$of>;)*
                while let Some(tag) = source.key() {
                    match tag {
                        $($tag => <_ as Sendable>::read_field(&mut $field, source),)*
                        _ => source.skip(),
                    }
                }
                $(<_ as Sendable>::complete_field(&mut $field, source);)*
                source.error().map_or(Ok(()), Err)?;
                $(let $field = filled(&mut $field);)*
                Ok($new)
            }

            fn merge(&mut self, tag: u32, wire: WireType, input: &mut Input<'_>) -> Merged {
                let change: fn(&mut Self, &mut dyn FnMut($(&mut $of),*) -> Merged) -> Merged = $change;
                change(self, &mut |$($field),*| match tag {
                    $($tag => <_ as Sendable>::merge_field($field, wire, input),)*
                    _ => input.skip(tag, wire),
                })
            }
        }

        crate::__nested!($type, [$($generics)*] where []);
    };
}

type Merged = Result<(), DecodeError>;

/// Declares a tuple for each prefix of the fields.
macro_rules! tuples {
    ([$($done:tt)*]) => {};
    ([$($done:tt)*] $tag:literal $field:ident $of:ident $($rest:tt)*) => {
        tuples!($($done)* $tag $field $of);
        tuples!([$($done)* $tag $field $of] $($rest)*);
    };
    ($($tag:literal $field:ident $of:ident)+) => {
        record!(($($of,)+), [$($of: Value),+], "Tuple", "", Note::Tuple(0), [$($tag $field: $of),+],
            ($($field,)+), |($($field,)+)| ($($field,)+), |($($field,)+), change| change($($field),+));
    };
}

// As many as serde supports.
tuples!([] 1 field0 A 2 field1 B 3 field2 C 4 field3 D 5 field4 E 6 field5 F 7 field6 G 8 field7 H
    9 field8 I 10 field9 J 11 field10 K 12 field11 L 13 field12 M 14 field13 N 15 field14 O 16 field15 P);

macro_rules! ranges {
    ($($name:ident { $($tag:literal $field:ident),+ } $docs:literal)*) => {$(
        record!($name<T>, [T: Value], stringify!($name), $docs, Note::Standard, [$($tag $field: T),+],
            Self { $($field),+ }, |it| ($(&it.$field,)+), |it, change| change($(&mut it.$field),+));
    )*};
}

ranges! {
    Range { 1 start, 2 end } "The values from `start` up to `end`, without `end`."
    RangeFrom { 1 start } "The values from `start` on."
    RangeTo { 1 end } "The values below `end`."
    RangeToInclusive { 1 end } "The values up to and including `end`."
}

record!(RangeInclusive<T>, [T: Value + Clone], "RangeInclusive", "The values from `start` up to and including `end`.", Note::Standard,
[1 start: T, 2 end: T], start..=end, ends, |range, change| {
    let (mut start, mut end) = range.clone().into_inner();
    change(&mut start, &mut end).map(|()| *range = start..=end)
});
record!(
    RangeFull,
    [],
    "RangeFull",
    "All values.",
    Note::Standard,
    [],
    ..,
    |_| (),
    |_, change| change()
);
record!(PhantomData<T>, [T: ?Sized + Send + 'static], "PhantomData", "Has no content.", Note::Tuple(0), [],
    Self, |_| (), |_, change| change());

fn ends<T>(range: &RangeInclusive<T>) -> (&T, &T) {
    if matches!(range.end_bound(), Bound::Excluded(_)) {
        refuse(
            "an inclusive range was iterated to its end, and would arrive with its last value again: send a `Range`",
        );
    }
    (range.start(), range.end())
}
