//! [`footprint`]: estimates the memory of a value from the way it serializes itself.
//!
//! A serializer gets a reference to each field, and so knows its size and its address. It sees the elements of a list only through a
//! pointer. Their size follows from the distance between the fields of neighbours, or else from the sum of their fields.

use std::{any::type_name, fmt, ptr};

use serde::{Serialize, Serializer, ser};

use crate::encoding::{table_bytes, tree_bytes};

/// Returns the memory that a value holds outside of itself.
pub(super) fn footprint<T: Serialize>(value: &T) -> usize {
    let mut owner = Struct::default();
    owner.add(value);
    owner.size.heap_bytes
}

#[derive(Clone, Copy, Default)]
struct Size {
    /// The part of the value itself that was seen.
    inline_bytes: usize,
    heap_bytes: usize,
    /// Whether the value has left out all of its fields.
    is_hidden: bool,
    /// The type and the address of the last field.
    anchor: Option<(&'static str, usize)>,
}

impl Size {
    fn of<T: Serialize + ?Sized>(value: &T) -> Self {
        // Parts that cannot be written stay unknown.
        value.serialize(Scale).unwrap_or_default()
    }

    fn new(inline_bytes: usize, heap_bytes: usize) -> Self {
        Self {
            inline_bytes,
            heap_bytes,
            ..Self::default()
        }
    }
}

/// The serializer, whose output is a [`Size`].
struct Scale;

type Result<T> = std::result::Result<T, fmt::Error>;
type Name = &'static str;

macro_rules! scalars {
    ($($method:ident $type:ty)*) => {$(
        fn $method(self, _: $type) -> Result<Size> {
            Ok(Size::new(size_of::<$type>(), 0))
        }
    )*};
}

macro_rules! structs {
    ($($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<Struct> {
            Ok(Struct::default())
        }
    )*};
}

impl Serializer for Scale {
    type Ok = Size;
    type Error = fmt::Error;
    type SerializeSeq = List;
    type SerializeTuple = Struct;
    type SerializeTupleStruct = Struct;
    type SerializeTupleVariant = Struct;
    type SerializeMap = Struct;
    type SerializeStruct = Struct;
    type SerializeStructVariant = Struct;

    scalars! {
        serialize_bool bool serialize_char char serialize_f32 f32 serialize_f64 f64
        serialize_i8 i8 serialize_i16 i16 serialize_i32 i32 serialize_i64 i64 serialize_i128 i128
        serialize_u8 u8 serialize_u16 u16 serialize_u32 u32 serialize_u64 u64 serialize_u128 u128
    }

    structs! {
        serialize_tuple(usize)
        serialize_tuple_struct(Name, usize)
        serialize_tuple_variant(Name, u32, Name, usize)
        serialize_struct(Name, usize)
        serialize_struct_variant(Name, u32, Name, usize)
    }

    fn serialize_str(self, text: &str) -> Result<Size> {
        self.serialize_bytes(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<Size> {
        Ok(Size::new(HANDLE_BYTES, bytes.len()))
    }

    fn serialize_none(self) -> Result<Size> {
        Ok(Size::default())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Size> {
        let size = Size::of(value);
        Ok(Size {
            inline_bytes: size.inline_bytes.max(size_of_val(value)),
            ..size
        })
    }

    fn serialize_unit(self) -> Result<Size> {
        Ok(Size::new(1, 0))
    }

    fn serialize_unit_struct(self, _: Name) -> Result<Size> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: Name, _: u32, _: Name) -> Result<Size> {
        self.serialize_unit()
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<Size> {
        self.serialize_some(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Result<Size> {
        let mut variant = Struct::default();
        variant.add(value);
        Ok(variant.size)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<List> {
        Ok(List::default())
    }

    /// A struct with `flatten` is a map without a length.
    fn serialize_map(self, len: Option<usize>) -> Result<Struct> {
        Ok(Struct {
            entries: len,
            ..Struct::default()
        })
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Result<Size> {
        let (mut keys, mut values) = (List::default(), List::default());
        for (key, value) in entries {
            keys.add(&key);
            values.add(&value);
        }
        // A map has gaps, but in a large one some slots are adjacent.
        values.stride_bytes = values.nearest_bytes.filter(|_| values.count > FEW_ELEMENTS);
        let entry_bytes = (keys.slots_bytes() + values.slots_bytes()) / keys.count.max(1);
        let map_bytes = if type_name::<I>().contains("BTreeMap") {
            tree_bytes
        } else {
            table_bytes
        };
        let heap_bytes = map_bytes(keys.count, entry_bytes) + keys.heap_bytes + values.heap_bytes;
        Ok(Size::new(HANDLE_BYTES, heap_bytes))
    }
}

#[derive(Default)]
struct Struct {
    size: Size,
    /// The length of a map that writes its entries one by one, as that of serde_json does.
    entries: Option<usize>,
}

impl Struct {
    fn add<T: Serialize + ?Sized>(&mut self, field: &T) {
        // No field has this type. It is the tag of an enum, or the name of a field.
        if type_name::<T>() == "str" {
            return;
        }
        let (own_bytes, inner) = (size_of_val(field), Size::of(field));
        // A field that is smaller than its content is a pointer.
        let boxed_bytes = if inner.inline_bytes > own_bytes {
            inner.inline_bytes
        } else {
            0
        };
        self.size.inline_bytes += own_bytes;
        self.size.heap_bytes += boxed_bytes + inner.heap_bytes;
        self.size.anchor = Some((type_name::<T>(), ptr::from_ref(field).addr()));
        self.size.is_hidden = false;
    }

    fn skip(&mut self) {
        self.size.inline_bytes += HANDLE_BYTES;
        self.size.is_hidden = self.size.anchor.is_none();
    }

    fn finish(self) -> Size {
        let Some(entries) = self.entries else {
            return Size {
                inline_bytes: self.size.inline_bytes.max(1),
                ..self.size
            };
        };
        let map_bytes = tree_bytes(entries, self.size.inline_bytes / entries.max(1));
        Size::new(HANDLE_BYTES, map_bytes + self.size.heap_bytes)
    }
}

macro_rules! fields {
    ($($trait:ident: $($method:ident($($name:ty)?))+ $(, $skip:ident)?;)*) => {$(
        impl ser::$trait for Struct {
            type Ok = Size;
            type Error = fmt::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? field: &T) -> Result<()> {
                self.add(field);
                Ok(())
            })+

            $(fn $skip(&mut self, _: Name) -> Result<()> {
                self.skip();
                Ok(())
            })?

            fn end(self) -> Result<Size> {
                Ok(self.finish())
            }
        }
    )*};
}

fields! {
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(Name), skip_field;
    SerializeStructVariant: serialize_field(Name), skip_field;
}

#[derive(Default)]
struct List {
    element: Name,
    count: usize,
    hidden: usize,
    widest_bytes: usize,
    heap_bytes: usize,
    /// The index and the anchor of the last element that had one.
    last: Option<(usize, Name, usize)>,
    /// The last distance between neighbours, and the smallest one that has occurred twice in a row.
    distance_bytes: Option<usize>,
    stride_bytes: Option<usize>,
    /// The smallest distance between consecutive elements, in either direction.
    nearest_bytes: Option<usize>,
}

impl List {
    fn add<T: Serialize + ?Sized>(&mut self, element: &T) {
        let size = Size::of(element);
        if let Some((name, address)) = size.anchor {
            let last = self.last.replace((self.count, name, address));
            let last = last.filter(|it| it.1 == name);
            let gap = last
                .map(|it| it.2.abs_diff(address))
                .filter(|bytes| (1..=MAX_STRIDE_BYTES).contains(bytes));
            self.nearest_bytes = self.nearest_bytes.into_iter().chain(gap).min();
            let distance = last
                .and_then(|(index, _, before)| {
                    Some(address.checked_sub(before)? / (self.count - index))
                })
                .filter(|bytes| (1..=MAX_STRIDE_BYTES).contains(bytes));
            if distance == self.distance_bytes {
                self.stride_bytes = self.stride_bytes.into_iter().chain(distance).min();
            }
            self.distance_bytes = distance;
        }
        self.element = type_name::<T>();
        self.count += 1;
        self.hidden += usize::from(size.is_hidden);
        self.widest_bytes = self.widest_bytes.max(size.inline_bytes);
        self.heap_bytes += size.heap_bytes;
    }

    /// Returns the memory of the elements themselves.
    fn slots_bytes(&self) -> usize {
        if let Some(stride_bytes) = self.stride_bytes {
            return self.count * stride_bytes;
        }
        // If no element has a size, all are `None`.
        let hidden = if self.widest_bytes == 0 {
            self.count
        } else {
            self.hidden
        };
        let is_unknown = hidden > FEW_ELEMENTS && has_foreign_type(self.element);
        self.count * self.widest_bytes
            + hidden
                * if is_unknown {
                    HIDDEN_BYTES
                } else {
                    HANDLE_BYTES
                }
    }
}

impl ser::SerializeSeq for List {
    type Ok = Size;
    type Error = fmt::Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<()> {
        self.add(element);
        Ok(())
    }

    fn end(self) -> Result<Size> {
        Ok(Size::new(
            HANDLE_BYTES,
            self.slots_bytes() + self.heap_bytes,
        ))
    }
}

/// Returns whether the name of a type mentions a type outside of the standard library, which can have any size.
fn has_foreign_type(name: &str) -> bool {
    let paths = name.split(|it: char| !it.is_alphanumeric() && !"_:".contains(it));
    let mut crates = paths.filter_map(|path| Some(path.split_once("::")?.0));
    crates.any(|it| !["core", "alloc", "std"].contains(&it))
}

/// Size of a `String` or a collection itself. A field that was left out also counts as this much.
const HANDLE_BYTES: usize = size_of::<String>();

/// Assumed size of an element that shows nothing of itself, in a list with more than [`FEW_ELEMENTS`] of them.
const HIDDEN_BYTES: usize = 4096;
const FEW_ELEMENTS: usize = 32;

/// A larger distance is not that of neighbours in a list.
const MAX_STRIDE_BYTES: usize = 64 << 10;
