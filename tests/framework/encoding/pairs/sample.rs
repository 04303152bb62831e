//! Random values of the types that the generator uses, and their meanings.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    net::IpAddr,
    num::NonZero,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use blixard_harness::seed::Seed;
use blixard_rpc::{Json, Status};
use uuid::Uuid;

use crate::meaning::Meaning;

pub(crate) struct Random {
    pub(crate) seed: Seed,
    /// Whether numbers fit into every type. Otherwise they are often the extremes of their own.
    pub(crate) is_small: bool,
    /// Whether floats can be `-0.0`, which prost omits.
    pub(crate) has_negative_zero: bool,
}

impl Random {
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.seed.below(end)
    }

    fn zero(&self) -> f32 {
        if self.has_negative_zero { -0.0 } else { 0.0 }
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize].clone()
    }
}

pub(crate) trait Sample {
    fn draw(random: &mut Random) -> Self
    where
        Self: Sized;

    fn meaning(&self) -> Meaning;

    // The lists of `u8` are bytes. Plain loops compile faster than iterators, and each type has its own copy.
    fn draw_list(random: &mut Random) -> Vec<Self>
    where
        Self: Sized,
    {
        let mut items = Vec::new();
        for _ in 0..random.below(3) {
            items.push(Self::draw(random));
        }
        items
    }

    fn list_meaning(items: &[Self]) -> Meaning
    where
        Self: Sized,
    {
        let mut meanings = Vec::new();
        for item in items {
            meanings.push(item.meaning());
        }
        Meaning::List(meanings)
    }
}

macro_rules! samples {
    ($($(<$($generic:ident),*>)? for $type:ty: |$random:ident| $draw:expr, |$this:ident| $meaning:expr;)*) => {$(
        impl<$($($generic: Sample),*)?> Sample for $type {
            fn draw($random: &mut Random) -> Self {
                $draw
            }

            fn meaning(&self) -> Meaning {
                let $this = self;
                $meaning
            }
        }
    )*};
}

pub(crate) use samples;

macro_rules! integers {
    ($($type:ty)*) => {
        samples! {$(
            for $type: |random| {
                let (small, any) = (random.below(100) as Self, random.seed.next_u64() as Self);
                let all = [0, small, small, Self::MIN, Self::MAX, any];
                random.pick(&all[..if random.is_small { 3 } else { 6 }])
            }, |it| Meaning::Number(it.to_string());
            for NonZero<$type>: |random| Self::new(Sample::draw(random)).unwrap_or(const { Self::new(1).unwrap() }), |it| it.get().meaning();
        )*}
    };
}

integers!(u16 u32 u64 u128 i16 i32 i64 i128);

samples! {
    for bool: |random| random.below(2) == 0, |it| Meaning::Bool(*it);
    for f32: |random| random.pick(&[0.0, random.zero(), 1.5, Self::MAX, Self::NEG_INFINITY]), |it| f64::from(*it).meaning();
    for f64: |random| random.pick(&[0.0, random.zero().into(), 0.1, Self::MIN_POSITIVE, Self::NAN]), |it| Meaning::Float(it.to_bits());
    for String: |random| random.pick(&["", "7", "\"quoted\"", "\u{8}\u{1}", "ä", "10.0.0.1"]).into(), |it| Meaning::Text(it.clone().into());
    for Arc<str>: |random| String::draw(random).into(), |it| str::meaning(it);
    for Cow<'static, str>: |random| String::draw(random).into(), |it| str::meaning(it);
    for Cow<'static, [u8]>: |random| u8::draw_list(random).into(), |it| u8::list_meaning(it);
    for [u8; 2]: |random| random.pick(&[[0; 2], *b"ab"]), |it| it.to_vec().meaning();
    for [u8; 3]: |random| random.pick(&[[0; 3], *b"abc"]), |it| it.to_vec().meaning();
    for PathBuf: |random| String::draw(random).into(), |it| it.display().to_string().meaning();
    for Json<String>: |random| Self(String::draw(random)), |it| it.0.meaning();
    for Uuid: |random| Self::from_u128(random.below(3).into()), |it| it.to_string().meaning();
    for IpAddr: |random| [10, 0, 0, random.below(3) as u8].into(), |it| it.to_string().meaning();
    for Duration: |random| Self::from_millis(random.below(3) * 1500), |it| Meaning::Time("duration", it.as_nanos());
    for SystemTime: |random| Self::UNIX_EPOCH + Duration::draw(random),
        |it| Meaning::Time("time", it.duration_since(Self::UNIX_EPOCH).map_or(u128::MAX, |it| it.as_nanos()));
    for Status: |_random| Self::aborted("drawn"), |it| Meaning::Failed(it.code(), it.message().to_owned());
    <T> for Box<T>: |random| T::draw(random).into(), |it| T::meaning(it);
    <T> for Arc<T>: |random| T::draw(random).into(), |it| T::meaning(it);
    <T> for Option<T>: |random| (random.below(3) > 0).then(|| T::draw(random)), |it| optional(it.as_ref().map(T::meaning));
    <T> for Vec<T>: |random| T::draw_list(random), |it| T::list_meaning(it);
    <T> for Box<[T]>: |random| T::draw_list(random).into(), |it| T::list_meaning(it);
}

impl Sample for u8 {
    fn draw(random: &mut Random) -> Self {
        u16::draw(random) as Self
    }

    fn meaning(&self) -> Meaning {
        u16::from(*self).meaning()
    }

    fn draw_list(random: &mut Random) -> Vec<Self> {
        random.pick(&[&b""[..], b"\x08\x01", b"\xff"]).into()
    }

    fn list_meaning(items: &[Self]) -> Meaning {
        Meaning::Text(items.into())
    }
}

impl Sample for str {
    fn meaning(&self) -> Meaning {
        Meaning::Text(self.into())
    }
}

impl<T: Sample> Sample for [T] {
    fn meaning(&self) -> Meaning {
        T::list_meaning(self)
    }
}

impl<K: Sample + Ord, V: Sample> Sample for BTreeMap<K, V> {
    fn draw(random: &mut Random) -> Self {
        // `collect` would compile a sort for each type of map.
        let mut map = Self::new();
        for _ in 0..random.below(3) {
            map.insert(K::draw(random), V::draw(random));
        }
        map
    }

    fn meaning(&self) -> Meaning {
        let mut entries = Vec::new();
        for (key, value) in self {
            entries.push(Meaning::Tuple(vec![key.meaning(), value.meaning()]));
        }
        Meaning::Map(entries)
    }
}

fn optional(value: Option<Meaning>) -> Meaning {
    match value {
        None => Meaning::None,
        Some(inner @ (Meaning::None | Meaning::Some(_))) => Meaning::Some(inner.into()),
        Some(inner) if inner.is_empty() => Meaning::Present(inner.into()),
        Some(inner) => inner,
    }
}
