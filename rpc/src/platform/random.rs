//! Random numbers for jitter, identifiers and tests. They must not be used for secrets.

use std::cell::RefCell;

use fastrand::Rng;

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use super::browser::random_seed;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
use super::native::random_seed;

thread_local! {
    // Other crates also draw from the generator of `fastrand` itself, so a seed would not determine our numbers.
    static GENERATOR: RefCell<Rng> = RefCell::new(Rng::with_seed(random_seed()));
}

/// Returns the next number of this thread's generator, which has a random seed.
pub(crate) fn random_u64() -> u64 {
    GENERATOR.with_borrow_mut(|generator| generator.u64(..))
}

/// Makes the numbers of this thread repeatable.
#[cfg(feature = "testing-browser")]
pub(crate) fn seed_thread(seed: u64) {
    GENERATOR.with_borrow_mut(|generator| generator.seed(seed));
}
