//! The messages of all shapes, drawn from a seed.

use std::{collections::HashMap, iter::repeat_with};

use blixard_rpc::{Message, codec::Codec, message};
use bytes::Bytes;
use fastrand::Rng;

use crate::Outcome;

/// The types of prost, which also have the derives of serde. All rivals send these.
#[allow(
    clippy::all,
    clippy::use_self,
    unnameable_types,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]
pub(crate) mod pb {
    tonic::include_proto!("width.v1");
}

/// Calls a macro with the type and the method of each shape, after the given tokens.
macro_rules! for_shapes {
    ($macro:ident $($first:tt)*) => {
        $macro! {
            $($first)*
            Empty echo_empty, Small echo_small, Nested echo_nested, Rows echo_rows, Numbers echo_numbers, Map echo_map,
            Tree echo_tree, Text echo_text, Blob echo_blob
        }
    };
}

pub(crate) use for_shapes;

macro_rules! declare {
    ($($shape:ident $method:ident),*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Shape { $($shape),* }
    };
}

for_shapes!(declare);

/// Hides the traits of prost, which blixard-rpc would prefer to those of serde.
#[derive(Clone, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub(crate) struct Serde<T>(pub T);

/// Converts a type of prost to the `#[message]` with the same schema.
pub(crate) fn to_message<M: Message>(value: &impl prost::Message) -> Outcome<M> {
    Ok(M::decode(Codec::Protobuf, value.encode_to_vec().into())?)
}

pub(crate) fn to_serde<T: Clone>(value: &T) -> Outcome<Serde<T>> {
    Ok(Serde(value.clone()))
}

pub(crate) fn to_prost<T: Clone>(value: &T) -> Outcome<T> {
    Ok(value.clone())
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Empty {}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Small {
    id: u64,
    name: String,
}

#[message]
#[derive(Clone, PartialEq)]
struct Row {
    id: u64,
    name: String,
    score: f64,
    active: bool,
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Rows {
    rows: Vec<Row>,
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Numbers {
    counts: Vec<u64>,
    levels: Vec<f32>,
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Map {
    counts: HashMap<String, u64>,
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Nested {
    owner: Option<Small>,
    tags: Vec<String>,
    items: Option<Rows>,
    totals: Option<Map>,
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) enum Tree {
    Number(i64),
    Word(String),
    Branch(Branch),
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Branch {
    children: Vec<Tree>,
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Text {
    text: String,
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Blob {
    data: Bytes,
}

/// A message that can be drawn with about the given size in protobuf.
pub(crate) trait Draw {
    fn draw(random: &mut Rng, bytes: usize) -> Self;
}

impl Draw for pb::Empty {
    fn draw(_: &mut Rng, _: usize) -> Self {
        Self {}
    }
}

impl Draw for pb::Small {
    fn draw(random: &mut Rng, _: usize) -> Self {
        Self {
            id: number(random),
            name: word(random),
        }
    }
}

impl Draw for pb::Rows {
    fn draw(random: &mut Rng, bytes: usize) -> Self {
        let row = || pb::Row {
            id: number(random),
            name: word(random),
            // JSON keeps these numbers exactly.
            score: f64::from(random.u32(..1 << 20)) / 16.0,
            active: random.bool(),
        };
        Self {
            rows: repeat_with(row).take(bytes / 26).collect(),
        }
    }
}

impl Draw for pb::Numbers {
    fn draw(random: &mut Rng, bytes: usize) -> Self {
        Self {
            counts: repeat_with(|| number(random)).take(bytes / 7).collect(),
            levels: repeat_with(|| random.f32()).take(bytes / 7).collect(),
        }
    }
}

impl Draw for pb::Map {
    fn draw(random: &mut Rng, bytes: usize) -> Self {
        let entry = || (word(random), number(random));
        Self {
            counts: repeat_with(entry).take(bytes / 16).collect(),
        }
    }
}

impl Draw for pb::Nested {
    fn draw(random: &mut Rng, bytes: usize) -> Self {
        Self {
            owner: Some(Draw::draw(random, 0)),
            tags: repeat_with(|| word(random)).take(bytes / 40).collect(),
            items: Some(Draw::draw(random, bytes / 2)),
            totals: Some(Draw::draw(random, bytes / 4)),
        }
    }
}

impl Draw for pb::Tree {
    fn draw(random: &mut Rng, bytes: usize) -> Self {
        let kind = if bytes >= 20 {
            let count = random.usize(2..=4);
            let children = repeat_with(|| Self::draw(random, bytes / count));
            pb::tree::Kind::Branch(pb::Branch {
                children: children.take(count).collect(),
            })
        } else if random.bool() {
            pb::tree::Kind::Number(number(random).cast_signed())
        } else {
            pb::tree::Kind::Word(word(random))
        };
        Self { kind: Some(kind) }
    }
}

impl Draw for pb::Text {
    fn draw(random: &mut Rng, bytes: usize) -> Self {
        let mut text = String::new();
        while text.len() < bytes {
            text += &word(random);
            text += [" ", " ", " ", ", ", " für ", ".\n"][random.usize(..6)];
        }
        Self { text }
    }
}

impl Draw for pb::Blob {
    fn draw(random: &mut Rng, bytes: usize) -> Self {
        let mut data = vec![0; bytes];
        random.fill(&mut data);
        Self { data: data.into() }
    }
}

/// Draws a number with one to five bytes.
fn number(random: &mut Rng) -> u64 {
    let bits = random.u32(1..=32);
    random.u64(..1 << bits)
}

fn word(random: &mut Rng) -> String {
    let letters = random.usize(3..=12);
    repeat_with(|| random.lowercase()).take(letters).collect()
}
