//! [`Writer`]: encodes the data model of serde as CBOR.

use std::{any::type_name, panic::Location};

use serde::{Serialize, Serializer, ser};

use super::{
    head::{
        ARRAY, BIG_NEGATIVE, BIG_UNSIGNED, BYTES, FALSE, FLOAT_32, FLOAT_64, MAJOR, MAP, NEGATIVE,
        NULL, NUMBER_MARKER, RAW_MARKER, SOME, TEXT, TRUE, UNSIGNED, is_blank, is_nullish, widen,
    },
    scan::{Item, Scanner},
};

/// The text with which a type's `Serialize` has failed.
pub(super) type Error = serde::de::value::Error;
type Result<T = ()> = std::result::Result<T, Error>;
type Name = &'static str;

/// Initial capacity for an encoded value. Allocators serve this size from a cache of the thread.
pub(super) const FIRST_BYTES: usize = 1024;

#[derive(Default)]
pub(super) struct Writer<E = ()> {
    pub(super) bytes: Vec<u8>,
    /// The number of serde_json's markers that were written.
    pub(super) markers: usize,
    /// Whether each value must keep one form. Replicas compare a stored value with what they would have written.
    is_stored: bool,
    /// Position of the last `Some` around a blank value.
    blank_at: usize,
    editor: E,
}

/// Changes the fields of structs after they were written.
pub(super) trait Editor {
    /// What the editor knows about the struct that is being written.
    type Struct;

    fn open(&self, name: Name, variant: Name) -> Self::Struct;

    /// Edits the field at the end of `bytes`. Returns `false` if it has removed the field.
    fn edit(&mut self, of: &mut Self::Struct, field: Field, bytes: &mut Vec<u8>) -> bool;
}

/// A field that was written.
pub(super) struct Field {
    pub(super) name: Name,
    pub(super) type_name: Name,
    pub(super) written_by: &'static Location<'static>,
    pub(super) key_at: usize,
    pub(super) value_at: usize,
}

impl Editor for () {
    type Struct = ();

    #[inline]
    fn open(&self, _: Name, _: Name) {}

    #[inline]
    fn edit(&mut self, (): &mut (), _: Field, _: &mut Vec<u8>) -> bool {
        true
    }
}

impl<E: Editor> Writer<E> {
    /// Creates a writer that appends to `bytes`.
    #[inline]
    pub(super) const fn new(bytes: Vec<u8>, is_stored: bool, editor: E) -> Self {
        Self {
            bytes,
            markers: 0,
            is_stored,
            blank_at: 0,
            editor,
        }
    }

    #[inline]
    fn head(&mut self, major: u8, argument: u64) {
        if argument < 24 {
            self.bytes.push(major | argument as u8);
        } else {
            self.long_head(major, argument);
        }
    }

    fn long_head(&mut self, major: u8, argument: u64) {
        match argument {
            ..=0xff => self.fixed(major | 24, [argument as u8]),
            0x100..=0xffff => self.fixed(major | 25, (argument as u16).to_be_bytes()),
            0x1_0000..=0xffff_ffff => self.fixed(major | 26, (argument as u32).to_be_bytes()),
            _ => self.fixed(major | 27, argument.to_be_bytes()),
        }
    }

    #[inline]
    fn fixed<const N: usize>(&mut self, first: u8, bytes: [u8; N]) {
        // A single append checks the capacity once.
        let mut all = [first; 9];
        all[1..=N].copy_from_slice(&bytes);
        self.bytes.extend_from_slice(&all[..=N]);
    }

    #[inline(always)]
    fn string(&mut self, major: u8, bytes: &[u8]) {
        self.head(major, bytes.len() as u64);
        self.bytes.extend_from_slice(bytes);
    }

    #[inline]
    fn signed(&mut self, number: i128) {
        match u128::try_from(number) {
            Ok(number) => self.unsigned(number),
            Err(_) => self.integer(NEGATIVE, BIG_NEGATIVE, !number as u128),
        }
    }

    #[inline]
    fn unsigned(&mut self, number: u128) {
        self.integer(UNSIGNED, BIG_UNSIGNED, number);
    }

    #[inline]
    fn integer(&mut self, major: u8, tag: u8, argument: u128) {
        if let Ok(argument) = argument.try_into() {
            return self.head(major, argument);
        }
        self.bytes.push(tag);
        self.string(
            BYTES,
            &argument.to_be_bytes()[argument.leading_zeros() as usize / 8..],
        );
    }

    /// Begins a variant with data, which is a map with one entry.
    #[inline]
    fn variant(&mut self, name: Name) -> &mut Self {
        self.head(MAP, 1);
        self.string(TEXT, name.as_bytes());
        self
    }

    #[inline]
    fn open(&mut self, major: u8, announced: usize, names: [Name; 2]) -> Result<Parts<'_, E>> {
        let start = self.bytes.len();
        self.head(major, announced as u64);
        Ok(Parts {
            head: start..self.bytes.len(),
            of: self.editor.open(names[0], names[1]),
            writer: self,
            announced,
            count: 0,
            key_at: 0,
        })
    }

    /// Writes the value of the key at `key_at`.
    #[inline(always)]
    fn value<T: Serialize + ?Sized>(&mut self, key_at: usize, value: &T) -> Result {
        let value_at = self.bytes.len();
        value.serialize(&mut *self)?;
        if self.blank_at == value_at {
            widen(&mut self.bytes, key_at);
        }
        Ok(())
    }

    /// Counts the marker that begins at `start`, or replaces it by its number if that has the same text.
    ///
    /// Other markers stay, because they keep the exact text.
    #[cold]
    fn marker(&mut self, name: Name, start: usize) {
        let number = Scanner::new(&self.bytes[start..])
            .marker()
            .filter(|_| name == NUMBER_MARKER && !self.is_stored)
            // Exponents have several spellings.
            .filter(|text| !text.contains('e'))
            .and_then(|text| {
                Item::number(text).filter(|it| it.text().is_some_and(|it| it == text))
            });
        let mut plain = <Writer>::default();
        match number {
            Some(Item::Unsigned(number)) if number <= u64::MAX.into() => plain.unsigned(number),
            Some(Item::Negative(number)) if number <= i64::MAX as u128 => {
                plain.head(NEGATIVE, number as u64)
            }
            Some(Item::Double(number)) => plain.fixed(FLOAT_64, number.to_be_bytes()),
            _ => return self.markers += 1,
        }
        self.bytes.splice(start.., plain.bytes);
    }

    #[cold]
    fn correct_head(&mut self, head: std::ops::Range<usize>, count: usize) {
        let mut correct = <Writer>::default();
        correct.head(self.bytes[head.start] & MAJOR, count as u64);
        self.bytes.splice(head, correct.bytes);
    }
}

macro_rules! scalars {
    ($($($method:ident($type:ty))+ => |$out:ident, $value:ident| $write:expr;)*) => {$($(
        #[inline]
        fn $method(self, $value: $type) -> Result {
            let $out = self;
            $write;
            Ok(())
        }
    )+)*};
}

macro_rules! containers {
    ($($type:ident: $method:ident($($argument:tt: $of:ty),*) => $major:ident, $len:expr, $names:expr $(, $variant:ident)?;)*) => {$(
        type $type = Parts<'a, E>;

        #[inline]
        fn $method(self, $($argument: $of),*) -> Result<Parts<'a, E>> {
            self$(.variant($variant))?.open($major, $len, $names)
        }
    )*};
}

impl<'a, E: Editor> Serializer for &'a mut Writer<E> {
    type Ok = ();
    type Error = Error;

    scalars! {
        serialize_bool(bool) => |out, value| out.bytes.push(if value { TRUE } else { FALSE });
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) => |out, value| out.signed(value.into());
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) => |out, value| out.unsigned(value.into());
        serialize_i128(i128) => |out, value| out.signed(value);
        serialize_u128(u128) => |out, value| out.unsigned(value);
        serialize_f32(f32) => |out, value| out.fixed(FLOAT_32, value.to_be_bytes());
        serialize_f64(f64) => |out, value| out.fixed(FLOAT_64, value.to_be_bytes());
        serialize_char(char) => |out, value| out.string(TEXT, value.encode_utf8(&mut [0; 4]).as_bytes());
        serialize_str(&str) => |out, value| out.string(TEXT, value.as_bytes());
        serialize_bytes(&[u8]) => |out, value| out.string(BYTES, value);
        serialize_unit_struct(Name) => |out, _name| out.bytes.push(NULL);
    }

    containers! {
        SerializeSeq: serialize_seq(len: Option<usize>) => ARRAY, len.unwrap_or(0), [""; 2];
        SerializeTuple: serialize_tuple(len: usize) => ARRAY, len, [""; 2];
        SerializeTupleStruct: serialize_tuple_struct(_: Name, len: usize) => ARRAY, len, [""; 2];
        SerializeTupleVariant: serialize_tuple_variant(_: Name, _: u32, name: Name, len: usize) => ARRAY, len, [""; 2], name;
        SerializeMap: serialize_map(len: Option<usize>) => MAP, len.unwrap_or(0), [""; 2];
        SerializeStruct: serialize_struct(of: Name, len: usize) => MAP, len, [of, ""];
        SerializeStructVariant: serialize_struct_variant(of: Name, _: u32, name: Name, len: usize) => MAP, len, [of, name], name;
    }

    #[inline]
    fn serialize_none(self) -> Result {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_unit(self) -> Result {
        self.serialize_unit_struct("")
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        let start = self.bytes.len();
        value.serialize(&mut *self)?;
        if is_nullish(&self.bytes[start..]) {
            self.bytes.splice(start..start, SOME);
        } else if is_blank(&self.bytes[start..]) && !self.is_stored {
            self.blank_at = start;
        }
        Ok(())
    }

    #[inline]
    fn serialize_unit_variant(self, _: Name, _: u32, name: Name) -> Result {
        self.serialize_str(name)
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result {
        value.serialize(self)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        name: Name,
        value: &T,
    ) -> Result {
        value.serialize(self.variant(name))
    }
}

/// An array or a map. Its parts are counted, because a flattened struct announces no length, and JSON lets a handwritten `Serialize`
/// announce a wrong one.
pub(super) struct Parts<'a, E: Editor> {
    writer: &'a mut Writer<E>,
    of: E::Struct,
    head: std::ops::Range<usize>,
    announced: usize,
    count: usize,
    /// Position of the last key of a map.
    key_at: usize,
}

impl<E: Editor> Parts<'_, E> {
    #[inline(always)]
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.count += 1;
        value.serialize(&mut *self.writer)
    }

    // Inlined, so that the name is a constant.
    #[inline(always)]
    #[track_caller]
    fn field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result {
        let writer = &mut *self.writer;
        let key_at = writer.bytes.len();
        writer.string(TEXT, name.as_bytes());
        let field = Field {
            name,
            type_name: type_name::<T>(),
            written_by: Location::caller(),
            key_at,
            value_at: writer.bytes.len(),
        };
        writer.value(key_at, value)?;
        self.count += usize::from(writer.editor.edit(&mut self.of, field, &mut writer.bytes));
        if matches!(name, RAW_MARKER | NUMBER_MARKER) && (self.count, self.announced) == (1, 1) {
            writer.marker(name, self.head.start);
        }
        Ok(())
    }

    #[inline]
    fn close(self) -> Result {
        if self.count != self.announced {
            self.writer.correct_head(self.head, self.count);
        }
        Ok(())
    }
}

macro_rules! parts {
    ($($trait:ident: $method:ident($($name:ident)?) => $write:ident;)*) => {$(
        impl<E: Editor> ser::$trait for Parts<'_, E> {
            type Ok = ();
            type Error = Error;

            #[inline(always)]
            #[track_caller]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result {
                self.$write($($name,)? value)
            }

            #[inline]
            fn end(self) -> Result {
                self.close()
            }
        }
    )*};
}

parts! {
    SerializeSeq: serialize_element() => element;
    SerializeTuple: serialize_element() => element;
    SerializeTupleStruct: serialize_field() => element;
    SerializeTupleVariant: serialize_field() => element;
    SerializeStruct: serialize_field(name) => field;
    SerializeStructVariant: serialize_field(name) => field;
}

impl<E: Editor> ser::SerializeMap for Parts<'_, E> {
    type Ok = ();
    type Error = Error;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result {
        self.key_at = self.writer.bytes.len();
        self.element(key)
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.writer.value(self.key_at, value)
    }

    #[inline]
    fn end(self) -> Result {
        self.close()
    }
}
