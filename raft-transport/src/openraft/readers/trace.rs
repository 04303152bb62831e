//! Finds the [`Outline`] of a type.
//!
//! A `Deserialize` tells its input which fields or variants it expects. A [`Probe`] leads it along a path to one part of the type, notes
//! the expectation there, and fails. No value is built, so the checks of the application never see an invented one.

use std::{
    any::type_name,
    cell::Cell,
    collections::{BTreeMap, VecDeque},
    error::Error,
    fmt, iter,
    panic::{AssertUnwindSafe, catch_unwind},
};

use serde::{
    Deserializer,
    de::{
        self, DeserializeOwned, DeserializeSeed, EnumAccess, IntoDeserializer as _, MapAccess,
        SeqAccess, VariantAccess, Visitor, value::MapDeserializer,
    },
    forward_to_deserialize_any,
};

use super::outline::{Outline, Shape};

/// Returns the outline of `T`. Parts beyond the limits are opaque.
pub(super) fn outline<T: DeserializeOwned>() -> Outline {
    let mut shapes = Vec::new();
    // The paths get their shapes in this order, so the position of a shape is known when its path is queued.
    let mut paths = VecDeque::from([Vec::new()]);
    let mut named = BTreeMap::new();
    let mut positions = Vec::new();
    while let Some(path) = paths.pop_front() {
        let mut expected = probe::<T>(&path);
        if let Some(Expected::Tag(tag)) = expected {
            expected = probe::<T>(&[&path[..], &[Step::Tag(tag)]].concat());
        }
        let own = shapes.len();
        let mut first = own;
        if let Some(Expected::Struct(Some(name), names) | Expected::Enum(name, names)) = expected {
            first = *named.entry((name, names)).or_insert(own);
        }
        positions.push(first);
        let is_new = first == own && path.len() < MAX_DEPTH && own + paths.len() < MAX_SHAPES;
        let mut part = |step| {
            paths.push_back([&path[..], &[step]].concat());
            own + paths.len()
        };
        let mut parts = |names: Names| {
            let names = names.iter();
            names
                .map(|it| ((*it).to_owned(), part(Step::Name(it))))
                .collect()
        };
        shapes.push(match expected.filter(|_| is_new) {
            Some(Expected::Struct(_, fields)) => Shape::Struct(parts(fields)),
            Some(Expected::Enum(_, variants)) => Shape::Enum(parts(variants)),
            Some(Expected::Tagged(tag, variants)) => {
                let variants = variants.iter().map(|it| (*it).to_owned());
                Shape::Tagged(tag.to_owned(), variants.collect())
            }
            Some(Expected::Tuple(length @ ..MAX_TUPLE)) => {
                Shape::Tuple((0..length).map(|at| part(Step::Index(at))).collect())
            }
            Some(Expected::List) => Shape::List(part(Step::Index(0))),
            Some(Expected::Map) => Shape::Map(part(Step::Value)),
            _ => Shape::Opaque,
        });
    }
    // All uses of a named type share its first shape, which also closes the cycles of recursive types.
    let share = |part: &mut usize| *part = positions[*part];
    for shape in &mut shapes {
        match shape {
            Shape::Struct(parts) | Shape::Enum(parts) => parts.values_mut().for_each(share),
            Shape::Tuple(parts) => parts.iter_mut().for_each(share),
            Shape::List(part) | Shape::Map(part) => share(part),
            Shape::Opaque | Shape::Tagged(..) => {}
        }
    }
    Outline(shapes)
}

fn probe<T: DeserializeOwned>(path: &[Step]) -> Option<Expected> {
    let found = Cell::new(None);
    let probe = Probe {
        path,
        wrappers: 0,
        found: &found,
    };
    // A handwritten implementation may unwrap the error.
    let _ = catch_unwind(AssertUnwindSafe(|| T::deserialize(probe).is_ok()));
    found.get()
}

type Name = &'static str;
type Names = &'static [Name];

#[derive(Clone, Copy)]
enum Step {
    /// A field or a variant.
    Name(Name),
    Index(usize),
    /// A value of a map.
    Value,
    /// The variants of the enum with this tag.
    Tag(Name),
}

#[derive(Clone, Copy)]
enum Expected {
    /// The name of the type, unless this is a variant, and the fields.
    Struct(Option<Name>, Names),
    Enum(Name, Names),
    /// Any value with this field.
    Tag(Name),
    Tagged(Name, Names),
    Tuple(usize),
    List,
    Map,
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    path: &'a [Step],
    /// Number of options and newtypes on the way. They take no step, and can contain themselves.
    wrappers: usize,
    found: &'a Cell<Option<Expected>>,
}

impl Probe<'_> {
    /// Returns the next step and the probe behind it. At the end of the path, notes the expectation.
    fn step(self, expected: Expected) -> Result<(Step, Self), Halt> {
        let Some((step, path)) = self.path.split_first() else {
            self.found.set(Some(expected));
            return Err(Halt::Other);
        };
        Ok((*step, Self { path, ..self }))
    }

    fn unwrapped(self) -> Result<Self, Halt> {
        let wrappers = self.wrappers + 1;
        (wrappers < 2 * MAX_DEPTH)
            .then_some(Self { wrappers, ..self })
            .ok_or(Halt::Other)
    }

    fn enter(self, expected: Expected) -> Result<Part<Self>, Halt> {
        let (step, probe) = self.step(expected)?;
        Ok(Part(Some(step), probe))
    }
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Halt;

    /// An enum with `#[serde(tag)]` names its tag and its variants only in its errors.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Halt> {
        let tag = match self.path {
            [] => None,
            [Step::Tag(tag)] => Some(*tag),
            _ => return Err(Halt::Other),
        };
        let fields = MapDeserializer::new(tag.into_iter().zip(iter::once("\0")));
        self.found.set(match (tag, visitor.visit_map(fields)) {
            (None, Err(Halt::MissingField(tag))) => Some(Expected::Tag(tag)),
            (Some(tag), Err(Halt::UnknownVariant(names))) => Some(Expected::Tagged(tag, names)),
            _ => None,
        });
        Err(Halt::Other)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Halt> {
        visitor.visit_some(self.unwrapped()?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: Name,
        visitor: V,
    ) -> Result<V::Value, Halt> {
        visitor.visit_newtype_struct(self.unwrapped()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Halt> {
        visitor.visit_seq(self.enter(Expected::List)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Halt> {
        visitor.visit_seq(self.enter(Expected::Tuple(length))?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: Name,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Halt> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Halt> {
        visitor.visit_map(self.enter(Expected::Map)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Halt> {
        visitor.visit_map(self.enter(Expected::Struct(Some(type_name::<V::Value>()), fields))?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Halt> {
        visitor.visit_enum(self.enter(Expected::Enum(type_name::<V::Value>(), variants))?)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct identifier ignored_any
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Halt;

    fn unit_variant(self) -> Result<(), Halt> {
        Err(Halt::Other)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Halt> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Halt> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Halt> {
        visitor.visit_map(self.enter(Expected::Struct(None, fields))?)
    }
}

/// A container with the one part to which the step leads. The step is taken once, even if the visitor ignores the error.
struct Part<P>(Option<Step>, P);

impl<'de> MapAccess<'de> for Part<Probe<'_>> {
    type Error = Halt;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Halt> {
        match self.0.take() {
            Some(Step::Name(name)) => seed.deserialize(name.into_deserializer()).map(Some),
            Some(_) => filler(seed).map(Some),
            None => Err(Halt::Other),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Halt> {
        seed.deserialize(self.1)
    }
}

impl<'de> SeqAccess<'de> for Part<Probe<'_>> {
    type Error = Halt;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Halt> {
        match self.0.take() {
            Some(Step::Index(0)) => seed.deserialize(self.1).map(Some),
            Some(Step::Index(at)) => {
                self.0 = Some(Step::Index(at - 1));
                filler(seed).map(Some)
            }
            _ => Err(Halt::Other),
        }
    }
}

impl<'de, 'a> EnumAccess<'de> for Part<Probe<'a>> {
    type Error = Halt;
    type Variant = Probe<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Probe<'a>), Halt> {
        let Some(Step::Name(name)) = self.0 else {
            return Err(Halt::Other);
        };
        let name = de::value::StrDeserializer::<Halt>::new(name);
        Ok((seed.deserialize(name)?, self.1))
    }
}

/// Provides a key or an element that precedes the wanted part, if it is a plain string or integer.
fn filler<'de, S: DeserializeSeed<'de>>(seed: S) -> Result<S::Value, Halt> {
    match type_name::<S::Value>() {
        name if name == type_name::<String>() => seed.deserialize("".into_deserializer()),
        "u8" | "u16" | "u32" | "u64" | "usize" | "i8" | "i16" | "i32" | "i64" => {
            seed.deserialize(0_u8.into_deserializer())
        }
        _ => Err(Halt::Other),
    }
}

/// The error with which each probe ends.
#[derive(Debug)]
enum Halt {
    MissingField(Name),
    UnknownVariant(Names),
    Other,
}

impl de::Error for Halt {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }

    fn missing_field(field: Name) -> Self {
        Self::MissingField(field)
    }

    fn unknown_variant(_: &str, expected: Names) -> Self {
        Self::UnknownVariant(expected)
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this input only asks a type for the names of its fields and variants")
    }
}

impl Error for Halt {}

/// Maximum number of steps to a part.
const MAX_DEPTH: usize = 32;
/// Number of shapes after which no further type is entered.
const MAX_SHAPES: usize = 4096;
/// Length from which a tuple or an array is opaque.
const MAX_TUPLE: usize = 16;

#[cfg(test)]
mod tests {
    use blixard_rpc::{
        internal::{read_stored, write_stored},
        message,
    };
    use serde::{Deserialize, Serialize};

    use super::*;

    /// Checks that the outline of `O` names the same problem as its reader.
    #[track_caller]
    fn check<O, N>(new: N, lacks: Option<&str>)
    where
        O: Serialize + DeserializeOwned + 'static,
        N: Serialize + DeserializeOwned + 'static,
    {
        let mut bytes = Vec::new();
        write_stored(&new, &mut bytes).unwrap();
        assert_eq!(outline::<N>().lacks(&bytes), None);
        assert_eq!(outline::<O>().lacks(&bytes).as_deref(), lacks);
        assert_eq!(read_stored::<O>(&bytes).is_ok(), lacks.is_none());
    }

    #[derive(Serialize, Deserialize)]
    struct Old {
        key: f64,
    }

    #[derive(Serialize, Deserialize)]
    struct New {
        key: f64,
        #[serde(default)]
        ttl: u64,
    }

    #[derive(Serialize, Deserialize)]
    enum Tree<T> {
        Leaf(T),
        Pair(String, u32, T),
        Named { value: Option<T> },
        Other { value: Vec<Self> },
        Map(BTreeMap<String, Self>),
    }

    #[test]
    fn a_set_field_is_found_in_every_position() {
        let places: [fn(New) -> Tree<New>; 5] = [
            Tree::Leaf,
            |it| Tree::Pair("a".into(), 1 << 20, it),
            |it| Tree::Named { value: Some(it) },
            |it| Tree::Other {
                value: vec![Tree::Named { value: None }, Tree::Leaf(it)],
            },
            |it| Tree::Map([("a".into(), Tree::Leaf(it))].into()),
        ];
        for place in places {
            for (ttl, lacks) in [(0, None), (300, Some("unknown field `ttl`"))] {
                let value = vec![place(New { key: 0.1, ttl })];
                check::<Tree<Old>, _>(Tree::Other { value }, lacks);
            }
        }
    }

    #[test]
    fn a_variant_is_found_in_every_representation() {
        macro_rules! with {
            ($(#[$attribute:meta])*) => {{
                $(#[$attribute])*
                enum Before { Put { key: u32 } }
                $(#[$attribute])*
                enum After { Put { key: u32 }, Take { key: u32 }, Clear }
                check::<Before, _>(After::Put { key: 1 }, None);
                check::<Before, _>(After::Take { key: 1 }, Some("unknown variant `Take`"));
                check::<Vec<Before>, _>(vec![After::Put { key: 1 }, After::Clear], Some("unknown variant `Clear`"));
            }};
        }
        with!(#[derive(Serialize, Deserialize)]);
        with!(#[derive(Serialize, Deserialize)] #[serde(tag = "op")]);
        with!(#[derive(Serialize, Deserialize)] #[serde(tag = "op", content = "of")]);
    }

    #[test]
    fn a_message_has_an_outline() {
        #[message]
        enum Before {
            Put { key: String },
        }
        #[message]
        enum After {
            Put { key: String, ttl: u64 },
            Clear,
        }
        let put = |ttl| After::Put {
            key: "a".into(),
            ttl,
        };
        check::<Before, _>(put(0), None);
        check::<Before, _>(put(1), Some("unknown field `ttl`"));
        check::<Before, _>(After::Clear, Some("unknown variant `Clear`"));
    }

    #[test]
    fn types_without_an_end_have_a_limited_outline() {
        #[derive(Serialize, Deserialize)]
        struct Chain(Option<Box<Self>>);
        #[derive(Serialize, Deserialize)]
        struct Fork(Vec<Self>, Vec<Self>);
        assert_eq!(outline::<Chain>().0, [Shape::Opaque]);
        assert!(outline::<Fork>().0.len() < 2 * MAX_SHAPES);
    }
}
