//! Serde types that are assembled while the test runs.
//!
//! Each [`Form`] is a real type with serde's derives, whose parts are [`Slot`]s. A slot reads the form that the current [`Shape`] has in
//! its place. Any number of types therefore takes the time to compile these few.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap, HashSet},
    hash::{Hash, Hasher},
    net::Ipv4Addr,
    rc::Rc,
};

use blixard_harness::seed::Seed;
use blixard_rpc::message;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeMap as _};
use serde_json::{Value, json, value::RawValue};

/// A type: a form, and the types of its slots.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Shape(pub(super) Form, pub(super) Vec<Rc<Self>>);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Shape>>> = const { RefCell::new(None) };
}

/// Runs `read`, in which [`Root`] is this type.
pub(super) fn reading<T>(shape: &Shape, read: impl FnOnce() -> T) -> T {
    within(
        Rc::new(Shape(Form::Unit, vec![Rc::new(shape.clone())])),
        read,
    )
}

fn within<T>(shape: Rc<Shape>, read: impl FnOnce() -> T) -> T {
    let outer = CURRENT.replace(Some(shape));
    let value = read();
    CURRENT.set(outer);
    value
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(transparent)]
pub(super) struct Slot<const N: usize>(pub(super) Box<Any>);

pub(super) type Root = Slot<0>;
type A = Slot<0>;
type B = Slot<1>;

impl<'de, const N: usize> Deserialize<'de> for Slot<N> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let shape = CURRENT.with_borrow(|it| Rc::clone(&it.as_ref().unwrap().1[N]));
        let form = shape.0;
        within(shape, || form.read(input)).map(|it| Self(Box::new(it)))
    }
}

impl Eq for A {}

impl Hash for A {
    fn hash<H: Hasher>(&self, state: &mut H) {
        format!("{self:?}").len().hash(state);
    }
}

/// Draws values. Each number and text that is not blank occurs once, so that its loss can be seen.
pub(super) struct Draw<'a> {
    seed: &'a mut Seed,
    shape: &'a Shape,
    last: &'a mut u32,
}

impl Draw<'_> {
    pub(super) fn root(shape: &Shape, seed: &mut Seed) -> Root {
        let last = &mut 70_000;
        Slot(Box::new(shape.0.draw(&mut Draw { seed, shape, last })))
    }

    fn slot<const N: usize>(&mut self) -> Slot<N> {
        let (seed, shape, last) = (&mut *self.seed, &*self.shape.1[N], &mut *self.last);
        Slot(Box::new(shape.0.draw(&mut Draw { seed, shape, last })))
    }

    fn below(&mut self, end: u64) -> u64 {
        self.seed.below(end)
    }

    fn fresh(&mut self) -> u32 {
        *self.last += 1;
        *self.last
    }

    fn number(&mut self) -> u32 {
        self.maybe(Self::fresh).unwrap_or_default()
    }

    fn text(&mut self) -> String {
        self.maybe(|it| format!("t{}", it.fresh()))
            .unwrap_or_default()
    }

    fn maybe<T>(&mut self, draw: impl FnOnce(&mut Self) -> T) -> Option<T> {
        (self.below(3) > 0).then(|| draw(self))
    }

    fn many<T, C: FromIterator<T>>(&mut self, mut draw: impl FnMut(&mut Self, u32) -> T) -> C {
        (0..self.below(4) as u32)
            .map(|index| draw(self, index))
            .collect()
    }

    fn json(&mut self) -> Value {
        match self.below(4) {
            0 => json!(self.number()),
            1 => json!([self.text(), null]),
            2 => json!({"a": self.number()}),
            _ => json!({"b": self.text(), "a": self.number()}),
        }
    }

    fn one(&mut self) -> One {
        One { a: self.slot() }
    }

    fn two(&mut self) -> Two {
        let (a, b) = (self.slot(), self.maybe(Self::slot));
        Two { a, b }
    }
}

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)* };
}

types! {
    pub(super) struct One { a: A }
    pub(super) struct Two { a: A, b: Option<B> }
    pub(super) struct Renamed { a: A, c: Option<B> }
    pub(super) struct Aliased { a: A, #[serde(alias = "b")] c: Option<B> }
    pub(super) struct Sparse { a: A, #[serde(default, skip_serializing_if = "Option::is_none")] b: Option<B> }
    pub(super) struct Defaulted { a: A, #[serde(default)] b: u32, #[serde(skip)] local: u8 }
    pub(super) struct WriteOnly { a: A, #[serde(skip_serializing)] b: Option<B> }
    pub(super) struct Patch {
        a: A,
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        b: Option<Option<B>>,
    }
    #[serde(tag = "t")]
    pub(super) struct Named { a: A }
    pub(super) struct Flat { #[serde(flatten)] one: One, b: Option<B> }
    pub(super) struct FlatOption { a: A, #[serde(flatten)] rest: Option<Second> }
    pub(super) struct Second { b: B }
    pub(super) struct Open { a: A, #[serde(flatten)] rest: BTreeMap<String, B> }
    pub(super) struct Newtype(A);
    pub(super) enum External { X(One), Y(Two), Z }
    #[serde(tag = "t")]
    pub(super) enum Internal { X(One), Y(Two), Z }
    #[serde(tag = "t")]
    pub(super) enum InternalGrown { X(Two), Y(Aliased), Z }
    #[serde(tag = "t", content = "c")]
    pub(super) enum Adjacent { X(A), Y(B), Z }
    #[serde(untagged)]
    pub(super) enum Untagged { X(A), Y(B) }
    #[serde(transparent)]
    pub(super) struct Spelled(#[serde(with = "spelled")] u32);
}

#[message]
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Message {
    #[convert(serde)]
    a: A,
}

#[message]
#[derive(Clone, Debug, PartialEq)]
pub(super) struct MessageGrown {
    #[convert(serde)]
    a: A,
    b: Option<String>,
}

fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Option<B>>, D::Error> {
    Option::deserialize(input).map(Some)
}

mod spelled {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(number: &u32, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(&format_args!("t{number}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<u32, D::Error> {
        let text = String::deserialize(input)?;
        text.trim_start_matches('t').parse().map_err(Error::custom)
    }
}

/// Writes a field that it does not read, and announces a wrong length.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct Handwritten {
    a: A,
}

impl Serialize for Handwritten {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut map = out.serialize_map(Some(1))?;
        map.serialize_entry("version", &2)?;
        map.serialize_entry("a", &self.a)?;
        map.end()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Raw(Box<RawValue>);

impl PartialEq for Raw {
    fn eq(&self, other: &Self) -> bool {
        let [one, other] =
            [self, other].map(|it| super::sorted(serde_json::from_str(it.0.get()).unwrap()));
        one == other
    }
}

macro_rules! forms {
    ($($slots:literal { $($name:ident($type:ty) = $draw:expr;)* })*) => {
        #[derive(Clone, Copy, Debug, PartialEq)]
        pub(super) enum Form { $($($name,)*)* }

        /// A value of any form.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[serde(untagged)]
        pub(super) enum Any { $($($name($type),)*)* }

        impl Form {
            /// The number of slots in each family, and its forms.
            pub(super) const FAMILIES: &[(usize, &[Self])] = &[$(($slots, &[$(Self::$name),*])),*];

            fn read<'de, D: Deserializer<'de>>(self, input: D) -> Result<Any, D::Error> {
                match self { $($(Self::$name => Deserialize::deserialize(input).map(Any::$name),)*)* }
            }

            fn draw(self, draw: &mut Draw<'_>) -> Any {
                match self { $($(Self::$name => Any::$name(($draw as fn(&mut Draw<'_>) -> $type)(draw)),)*)* }
            }
        }
    };
}

forms! {
    0 {
        Unit(()) = |_| ();
        Flag(bool) = |it| it.below(2) == 1;
        Number(u32) = |it| it.number();
        Wide(i128) = |it| -i128::from(it.number());
        Float(f64) = |it| f64::from(it.fresh()) + 0.5;
        Text(String) = |it| it.text();
        Spelled(Spelled) = |it| Spelled(it.fresh());
        Address(Ipv4Addr) = |it| Ipv4Addr::new(10, 0, 0, it.below(9) as u8);
        Bytes(Bytes) = |it| it.many(|it, _| b'a' + it.below(3) as u8);
        Octets(Vec<u8>) = |it| it.many(|it, _| b'a' + it.below(3) as u8);
        Json(Value) = |it| it.json();
        Raw(Raw) = |it| Raw(RawValue::from_string(format!("{:#}", it.json())).unwrap());
    }
    1 {
        Optional(Option<A>) = |it| it.maybe(Draw::slot);
        Newtype(Newtype) = |it| Newtype(it.slot());
        List(Vec<A>) = |it| it.many(|it, _| it.slot());
        Set(HashSet<A>) = |it| it.many(|it, _| it.slot());
        Map(HashMap<String, A>) = |it| it.many(|it, index| (["a", "b", "1"][index as usize].into(), it.slot()));
        Numbered(BTreeMap<u32, A>) = |it| it.many(|it, index| (index, it.slot()));
    }
    2 {
        One(One) = |it| it.one();
        Two(Two) = |it| it.two();
        Renamed(Renamed) = |it| Renamed { a: it.slot(), c: it.maybe(Draw::slot) };
        Aliased(Aliased) = |it| Aliased { a: it.slot(), c: it.maybe(Draw::slot) };
        Sparse(Sparse) = |it| Sparse { a: it.slot(), b: it.maybe(Draw::slot) };
        Defaulted(Defaulted) = |it| Defaulted { a: it.slot(), b: it.number(), local: 0 };
        WriteOnly(WriteOnly) = |it| WriteOnly { a: it.slot(), b: None };
        Patch(Patch) = |it| Patch { a: it.slot(), b: it.maybe(|it| it.maybe(Draw::slot)) };
        Named(Named) = |it| Named { a: it.slot() };
        Flat(Flat) = |it| Flat { one: it.one(), b: it.maybe(Draw::slot) };
        FlatOption(FlatOption) = |it| FlatOption { a: it.slot(), rest: it.maybe(|it| Second { b: it.slot() }) };
        Open(Open) = |it| Open { a: it.slot(), rest: it.many(|it, index| (["b", "c", "d"][index as usize].into(), it.slot())) };
        Handwritten(Handwritten) = |it| Handwritten { a: it.slot() };
        Message(Message) = |it| Message { a: it.slot() };
        MessageGrown(MessageGrown) = |it| MessageGrown { a: it.slot(), b: it.maybe(Draw::text) };
    }
    2 {
        Pair((A, B)) = |it| (it.slot(), it.slot());
        Untagged(Untagged) = |it| it.maybe(|it| Untagged::Y(it.slot())).unwrap_or_else(|| Untagged::X(it.slot()));
        Adjacent(Adjacent) = |it| match it.below(5) { 0 => Adjacent::Z, 1 | 2 => Adjacent::X(it.slot()), _ => Adjacent::Y(it.slot()) };
        External(External) = |it| match it.below(5) { 0 => External::Z, 1 | 2 => External::X(it.one()), _ => External::Y(it.two()) };
        Internal(Internal) = |it| match it.below(5) { 0 => Internal::Z, 1 | 2 => Internal::X(it.one()), _ => Internal::Y(it.two()) };
        InternalGrown(InternalGrown) = |it| match it.below(5) {
            0 => InternalGrown::Z,
            1 | 2 => InternalGrown::X(it.two()),
            _ => InternalGrown::Y(Aliased { a: it.slot(), c: it.maybe(Draw::slot) }),
        };
    }
}
