//! Samples of the types with members that no edit changes: tuples, ranges, a generic message, and types of serde and prost.

#![allow(
    dead_code,
    unused_macros,
    reason = "a short range of seeds may not use all"
)]

use std::ops::{Bound, Range, RangeFrom, RangeInclusive};

use blixard_rpc::message;
use serde::{Deserialize, Serialize};

use crate::{
    meaning::Meaning,
    sample::{Random, Sample, samples},
};

/// A generic message, which one service can use with several arguments.
#[message]
pub(crate) struct Page<T> {
    items: Vec<T>,
    next: u32,
}

/// A type without `#[message]`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Note {
    title: String,
    rank: Option<Option<i64>>,
}

/// [`Note`] after edits that are compatible in serde.
#[derive(Serialize, Deserialize)]
pub(crate) struct NextNote {
    #[serde(default)]
    remark: String,
    rank: Option<Option<i64>>,
    #[serde(rename = "title")]
    heading: String,
}

/// [`Note`] after an edit that loses the title.
#[derive(Serialize, Deserialize)]
pub(crate) struct RenamedNote {
    #[serde(default = "untitled")]
    caption: String,
    rank: Option<Option<i64>>,
}

fn untitled() -> String {
    "untitled".to_owned()
}

/// Declares versions of a type of prost, each within a message.
macro_rules! stocks {
    ($($name:ident($inner:ident) { $($identity:ident $field:ident: $type:ty = $proto:ident $tag:literal),* })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        pub(crate) struct $inner {
            $(#[prost($proto, tag = $tag)] $field: $type,)*
        }

        #[message]
        #[derive(Clone)]
        pub(crate) struct $name {
            #[prost]
            inner: $inner,
        }

        samples! {
            for $name: |random| Self { inner: $inner { $($field: draw(random)),* } }, |it| record(&[$(($identity, &it.inner.$field)),*]);
        }
    )*};
}

stocks! {
    Stock(Count) { AMOUNT amount: u32 = uint32 "1" }
    NextStock(NextCount) { AMOUNT amount: u32 = uint32 "1", SHELF shelf: String = string "2" }
    WideStock(WideCount) { AMOUNT amount: u64 = uint64 "1" }
    SignedStock(SignedCount) { AMOUNT amount: i32 = int32 "1" }
}

samples! {
    for RenamedNote: |random| Self { caption: draw(random), rank: draw(random) }, |it| record(&[(TITLE, &it.caption), (RANK, &it.rank)]);
    for Note: |random| Self { title: draw(random), rank: draw(random) }, |it| record(&[(TITLE, &it.title), (RANK, &it.rank)]);
    for NextNote: |random| Self { remark: draw(random), rank: draw(random), heading: draw(random) },
        |it| record(&[(TITLE, &it.heading), (RANK, &it.rank), (REMARK, &it.remark)]);
    <T> for Page<T>: |random| Self { items: draw(random), next: draw(random) }, |it| record(&[(ITEMS, &it.items), (NEXT, &it.next)]);
    <A> for (A,): |random| (draw(random),), |it| tuple(&[&it.0]);
    <A, B> for (A, B): |random| (draw(random), draw(random)), |it| tuple(&[&it.0, &it.1]);
    <A, B, C> for (A, B, C): |random| (draw(random), draw(random), draw(random)), |it| tuple(&[&it.0, &it.1, &it.2]);
    <T> for Range<T>: |random| draw(random)..draw(random), |it| record(&[(START, &it.start), (END, &it.end)]);
    <T> for RangeInclusive<T>: |random| draw(random)..=draw(random), |it| record(&[(START, it.start()), (LAST, it.end())]);
    <T> for RangeFrom<T>: |random| draw(random).., |it| record(&[(FROM, &it.start)]);
    <T> for Bound<T>: |random| match random.below(3) {
        0 => Self::Included(draw(random)),
        1 => Self::Excluded(draw(random)),
        _ => Self::Unbounded,
    }, |it| match it {
        Self::Included(it) => variant(INCLUDED, &[(0, it)]),
        Self::Excluded(it) => variant(EXCLUDED, &[(0, it)]),
        Self::Unbounded => variant(UNBOUNDED, &[]),
    };
    <T, E> for Result<T, E>: |random| if draw(random) { Ok(draw(random)) } else { Err(draw(random)) }, |it| match it {
        Ok(it) => variant(OK, &[(0, it)]),
        Err(it) => variant(ERR, &[(0, it)]),
    };
}

/// Orders a type by its meaning, so that it can be a key whatever its fields are.
macro_rules! ordered {
    ($type:ty) => {
        impl Ord for $type {
            fn cmp(&self, other: &Self) -> std::cmp::Ordering {
                format!("{:?}", self.meaning()).cmp(&format!("{:?}", other.meaning()))
            }
        }
        impl PartialOrd for $type {
            fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }
        impl PartialEq for $type {
            fn eq(&self, other: &Self) -> bool {
                self.meaning() == other.meaning()
            }
        }
        impl Eq for $type {}
    };
}

pub(crate) use ordered;

fn draw<T: Sample>(random: &mut Random) -> T {
    T::draw(random)
}

fn tuple(parts: &[&dyn Sample]) -> Meaning {
    Meaning::Tuple(parts.iter().map(|it| it.meaning()).collect())
}

fn record(fields: &[(usize, &dyn Sample)]) -> Meaning {
    Meaning::Record(fields.iter().map(|it| (it.0, it.1.meaning())).collect())
}

fn variant(identity: usize, data: &[(usize, &dyn Sample)]) -> Meaning {
    Meaning::Variant(identity, false, record(data).into())
}

/// Declares identities above those of the generator, with their names in a `.proto` file.
macro_rules! identities {
    ($($constant:ident = $identity:literal, $name:literal;)*) => {
        $(pub(crate) const $constant: usize = usize::MAX - $identity;)*
        pub(crate) const NAMES: &[(usize, &str)] = &[$(($constant, $name)),*];
    };
}

identities! {
    ARGUMENTS = 1, "arguments";
    ITEM = 2, "item";
    OK = 3, "ok";
    ERR = 4, "err";
    START = 5, "start";
    END = 6, "end";
    INCLUDED = 7, "included";
    EXCLUDED = 8, "excluded";
    UNBOUNDED = 9, "unbounded";
    ITEMS = 10, "items";
    NEXT = 11, "next";
    TITLE = 12, "title";
    RANK = 13, "rank";
    REMARK = 14, "remark";
    LAST = 15, "end";
    FROM = 16, "start";
    AMOUNT = 17, "amount";
    SHELF = 18, "shelf";
}
