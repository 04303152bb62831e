//! Random numbers for jitter, identifiers and tests. They must not be used for secrets.

use std::cell::Cell;

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use super::browser::random_seed;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
use super::native::random_seed;

thread_local! {
    static STATE: Cell<u64> = Cell::new(random_seed());
}

/// Returns the next number of this thread's generator, which has a random seed.
pub(crate) fn random_u64() -> u64 {
    let mut generator = SplitMix64::new(STATE.get());
    let number = generator.next_u64();
    STATE.set(generator.state);
    number
}

/// Makes the numbers of this thread repeatable.
#[cfg(feature = "testing-browser")]
pub(crate) fn seed_thread(seed: u64) {
    STATE.set(seed);
}

/// The generator [SplitMix64](https://prng.di.unimi.it/splitmix64.c). The same seed always produces the same numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SplitMix64 {
    state: u64,
}

impl SplitMix64 {
    pub(crate) const fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    pub(crate) const fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_do_not_repeat() {
        let numbers: std::collections::HashSet<u64> = (0..1000).map(|_| random_u64()).collect();
        assert_eq!(numbers.len(), 1000);
    }

    /// The first outputs of the reference implementation for this seed.
    #[test]
    fn a_seed_determines_the_numbers() {
        let mut generator = SplitMix64::new(1_234_567);
        assert_eq!(generator.next_u64(), 6_457_827_717_110_365_317);
        assert_eq!(generator.next_u64(), 3_203_168_211_198_807_973);
    }
}
