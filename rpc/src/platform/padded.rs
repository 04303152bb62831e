//! [`Padded`]: gives a value cache lines of its own.

use std::ops::Deref;

/// A value that shares no cache line with its neighbours. Threads that write it then do not slow down those that read the neighbours.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(crate) struct Padded<T>(pub(crate) T);

impl<T> Deref for Padded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
