//! Random values of the types that the generator uses, and their meanings.

use std::{
    collections::BTreeMap,
    net::IpAddr,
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
}

impl Random {
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.seed.below(end)
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize].clone()
    }
}

pub(crate) trait Sample: Sized {
    fn draw(random: &mut Random) -> Self;
    fn meaning(&self) -> Meaning;
}

macro_rules! samples {
    ($($(<$generic:ident>)? for $type:ty: |$random:ident| $draw:expr, |$this:ident| $meaning:expr;)*) => {$(
        impl<$($generic: Sample)?> Sample for $type {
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

macro_rules! integers {
    ($($type:ty)*) => {
        samples! {$(
            for $type: |random| {
                let (small, any) = (random.below(100) as Self, random.seed.next_u64() as Self);
                let all = [0, small, small, Self::MIN, Self::MAX, any];
                random.pick(&all[..if random.is_small { 3 } else { 6 }])
            }, |it| Meaning::Number((*it).into());
        )*}
    };
}

integers!(u16 u32 u64 i16 i32 i64);

samples! {
    for bool: |random| random.below(2) == 0, |it| Meaning::Bool(*it);
    for f32: |random| random.pick(&[0.0, -0.0, 1.5, Self::MAX, Self::NEG_INFINITY]), |it| f64::from(*it).meaning();
    for f64: |random| random.pick(&[0.0, -0.0, 0.1, Self::MIN_POSITIVE, Self::NAN]), |it| Meaning::Float(it.to_bits());
    for String: |random| random.pick(&["", "7", "\"quoted\"", "\u{8}\u{1}", "ä", "10.0.0.1"]).into(), |it| Meaning::Text(it.clone().into());
    for Vec<u8>: |random| random.pick(&[&b""[..], b"\x08\x01", b"\xff"]).into(), |it| Meaning::Text(it.clone());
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
    <T> for Option<T>: |random| (random.below(3) > 0).then(|| T::draw(random)), |it| it.as_ref().map_or(Meaning::None, T::meaning);
    <T> for Vec<T>: |random| (0..random.below(3)).map(|_| T::draw(random)).collect(), |it| Meaning::List(it.iter().map(T::meaning).collect());
}

impl<K: Sample + Ord, V: Sample> Sample for BTreeMap<K, V> {
    fn draw(random: &mut Random) -> Self {
        (0..random.below(3))
            .map(|_| (K::draw(random), V::draw(random)))
            .collect()
    }

    fn meaning(&self) -> Meaning {
        let entry = |(key, value): (&K, &V)| Meaning::List(vec![key.meaning(), value.meaning()]);
        Meaning::List(self.iter().map(entry).collect())
    }
}
