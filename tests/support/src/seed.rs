//! Random numbers from a printed seed. Set `BLIXARD_SEED` to this seed to repeat a failed run.

use std::{
    env,
    ops::Range,
    time::{SystemTime, UNIX_EPOCH},
};

/// Random number generator for tests and benchmarks: [SplitMix64](https://prng.di.unimi.it/splitmix64.c). The same seed always produces the
/// same numbers.
#[derive(Clone, Debug)]
pub struct Seed(u64);

impl Seed {
    /// Creates the generator from this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Creates the generator from the environment variable `BLIXARD_SEED`, or from the clock, and prints the seed.
    ///
    /// # Panics
    /// Panics if the variable is not a number.
    #[must_use]
    pub fn of_this_run() -> Self {
        let seed = match env::var("BLIXARD_SEED") {
            Ok(text) => text.parse().expect("BLIXARD_SEED is a number"),
            Err(_) => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| {
                    u64::try_from(since.as_micros()).unwrap_or_default()
                }),
        };
        println!("BLIXARD_SEED={seed}");
        Self(seed)
    }

    /// Returns a random number in the range.
    ///
    /// # Panics
    /// Panics if the range is empty.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        assert!(!range.is_empty(), "there is a number in {range:?}");
        range.start + self.below(range.end - range.start)
    }

    /// Returns a random number that is less than `end`.
    ///
    /// # Panics
    /// Panics if `end` is zero.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next_u64() % end
    }

    /// Creates a separate generator, whose numbers do not depend on later uses of this generator.
    #[must_use]
    pub fn branch(&mut self) -> Self {
        Self(self.next_u64())
    }

    /// Returns the next random number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mix(self.0)
    }
}

/// Difference between two consecutive states of the generator.
pub(crate) const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the random number that belongs to a state of the generator.
pub(crate) fn mix(state: u64) -> u64 {
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
