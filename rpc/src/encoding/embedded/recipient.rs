//! [`Recipient`]: the one for whom a serde value is read, which decides what the reader may leave out or fill in.

use std::{cell::Cell, mem::DropGuard};

use super::meter::{Checkpoint, watch_untyped};
use crate::encoding::{DecodeError, record::Absent};

/// The one for whom a value is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    /// A program that decodes bytes outside of a call. Unknown fields are skipped.
    Program,
    /// The caller of a method. An unknown field is skipped, unless it is set and stands where a known field is missing.
    Caller,
    /// The handler of a method. An unknown field is skipped only if it is not set.
    Handler,
    /// A replica. No value may change, and an unknown field is skipped only if its writer has marked it as having its default.
    Log,
}

thread_local! {
    /// Serde has no argument that could carry this value.
    static CURRENT: Cell<Recipient> = const { Cell::new(Recipient::Program) };

}

impl Recipient {
    /// Runs `decode`, in which serde values are read for this recipient.
    #[inline(always)]
    pub fn decodes<T>(self, decode: impl FnOnce() -> T) -> T {
        let _restore = DropGuard::new(CURRENT.replace(self), |outer| CURRENT.set(outer));
        decode()
    }

    #[inline]
    pub(super) fn current() -> Self {
        CURRENT.get()
    }

    /// Runs `read`. Also returns whether the value has to be compared with what was sent, because it may lack a part.
    #[inline]
    pub(super) fn watch<T>(self, read: impl FnOnce() -> T) -> (T, bool) {
        let (value, may_drop) = watch_untyped(read);
        (
            value,
            self == Self::Log || may_drop && self != Self::Program,
        )
    }

    /// Runs `read`, and runs it again if a `#[message]` in the value lacks a field that an older sender may omit.
    ///
    /// A reading that fills in no field is preferred if it drops none either. Otherwise a flattened `None` would become a message
    /// without fields, and the first message of an untagged enum would stand for all others.
    #[inline]
    pub(super) fn complete<T>(
        self,
        read: impl Fn(Self, Checkpoint) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        let (strict, most) = match self {
            Self::Log => (Self::Log, Absent::Any),
            _ => (Self::Handler, Absent::Declared),
        };
        let start = Checkpoint::now();
        let (mut allowed, mut recipient) = (Absent::Nothing, self);
        // Each round either becomes strict or allows more, so there are at most three.
        loop {
            let (value, needed) = allowed.allow(|| read(recipient, start));
            match needed.filter(|it| *it <= most) {
                None if value.is_ok() || recipient == self => return value,
                Some(_) if value.is_ok() && recipient == strict => return value,
                Some(_) if value.is_ok() => recipient = strict,
                needed => (allowed, recipient) = (needed.unwrap_or(most), self),
            }
            drop(value);
            start.restore()?;
        }
    }
}
