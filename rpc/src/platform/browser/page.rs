//! Randomness and the console of a page, which has no signals.

/// Receives nothing, because a page has no signals.
#[cfg(feature = "iroh")]
#[derive(Debug)]
pub struct Signals(());

#[cfg(feature = "iroh")]
impl Signals {
    /// Creates the receiver.
    ///
    /// # Errors
    /// Fails only on other platforms.
    pub fn new() -> std::io::Result<Self> {
        Ok(Self(()))
    }

    /// Waits forever.
    pub async fn next(&mut self) {
        std::future::pending().await
    }
}

/// Returns a number from the browser's generator. `RandomState` has the same keys in all pages.
pub(crate) fn random_seed() -> u64 {
    // The fixed bits of the two halves are at different positions.
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    high ^ low
}

pub(crate) fn print_warning(reason: &str) {
    web_sys::console::warn_1(&reason.into());
}

/// A page has no exit code.
pub(crate) fn fail_exit(reason: &str) {
    print_warning(reason);
}

/// A page has no exit code.
pub(crate) fn at_exit(_: extern "C" fn()) {}
