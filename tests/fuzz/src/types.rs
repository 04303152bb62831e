//! Messages that the targets decode: fields of every type, recursive messages, and values with a very short encoding.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, SystemTime},
};

use blixard_rpc::{Result, iroh_service, message};
use bytes::Bytes;

/// Service with whose methods the outlines are compared.
#[iroh_service]
pub trait Shapes {
    /// Has every kind of field.
    async fn wide(&self, wide: Wide) -> Result<Lists>;
    /// Has recursive types.
    async fn tree(&self, tree: Tree, color: Color) -> Result<Choice>;
    /// Has values without a message of their own.
    async fn single(&self, name: String) -> Result<Vec<Leaf>>;
}

/// Message with a field of every type.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub struct Wide {
    pub flag: bool,
    pub small: u8,
    pub short: i16,
    pub number: i32,
    pub wide: Option<u64>,
    pub ratio: f32,
    pub exact: f64,
    pub text: String,
    pub bytes: Vec<u8>,
    pub blob: Bytes,
    pub key: [u8; 4],
    pub leaf: Leaf,
    pub maybe: Option<Leaf>,
    pub many: Vec<Leaf>,
    pub numbers: Vec<i64>,
    pub ratios: Vec<f32>,
    pub flags: Vec<bool>,
    pub words: Vec<String>,
    pub blobs: Vec<Bytes>,
    pub by_name: HashMap<String, Leaf>,
    pub by_number: BTreeMap<i32, String>,
    pub colors_by: BTreeMap<u32, Color>,
    pub wait: Duration,
    pub waits: Vec<Duration>,
    pub at: SystemTime,
    pub later: Option<SystemTime>,
    pub color: Color,
    pub maybe_color: Option<Color>,
    pub colors: Vec<Color>,
    pub choice: Choice,
    pub tree: Option<Box<Tree>>,
    pub unit: (),
    #[prost]
    pub text_of_prost: String,
}

/// Message that contains itself in every possible way.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tree {
    pub value: u64,
    pub next: Option<Box<Self>>,
    pub children: Vec<Self>,
    pub named: BTreeMap<String, Self>,
    pub choice: Option<Box<Choice>>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Leaf {
    pub text: String,
    #[tag(4)]
    pub at: u64,
}

#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Color {
    Red,
    Green = 5,
    Blue,
    #[unknown]
    Other(i32),
}

#[message]
#[derive(Clone, Debug, PartialEq)]
pub enum Choice {
    Nothing,
    Number(f64),
    Text(String),
    #[tag(7)]
    Named {
        name: String,
        color: Color,
    },
    Inside(Box<Self>),
    Branch(Box<Tree>),
    Leaf(Leaf),
}

/// Lists that a few bytes can make very long.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub struct Lists {
    pub nothings: Vec<Nothing>,
    pub units: Vec<()>,
    pub leaves: Vec<Leaf>,
    pub bits: Vec<bool>,
    pub words: Vec<String>,
    pub counts: HashMap<u64, u64>,
    pub wide: Vec<Wide>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Nothing;
