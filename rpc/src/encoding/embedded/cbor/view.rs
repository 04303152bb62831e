//! [`View`]: says which of the items that JSON lacks a reader presents as JSON would, and which exactly.

use std::collections::BTreeSet;

/// A set of kinds of *extras*: items that CBOR tells apart from others, and JSON does not.
pub(super) type Extras = u8;

/// A `Some` around `null`. JSON has only the `null`.
pub(super) const SOMES: Extras = 1;
/// A string of bytes. JSON has a list of numbers.
pub(super) const BYTE_STRINGS: Extras = 1 << 1;
/// A key that is a number or `bool`. JSON has its text.
pub(super) const SCALAR_KEYS: Extras = 1 << 2;
/// A float without a fraction. JavaScript writes its large integers so in CBOR, and as integers in JSON.
pub(super) const WHOLE_FLOATS: Extras = 1 << 3;
/// An integer of more than 64 bits. serde_json rounds it for a type that does not ask for such an integer.
pub(super) const BIG_INTEGERS: Extras = 1 << 4;
/// A marker of serde_json that a type other than `RawValue` reads. JSON has the value that the marker stands for.
pub(super) const MARKERS: Extras = 1 << 5;

/// A key whose text is that of a number or `bool`. Tools that convert from JSON cannot know which of the two a type expects.
pub(super) const SPELLED_KEYS: Extras = 1 << 6;

#[derive(Clone, Default)]
pub(super) struct View {
    /// The kinds that are presented as in JSON.
    pub(super) like_json: Extras,
    /// Positions of the extras that are presented in the other way than their kind.
    pub(super) exceptions: BTreeSet<usize>,
}

impl View {
    pub(super) const fn new(like_json: Extras) -> Self {
        Self {
            like_json,
            exceptions: BTreeSet::new(),
        }
    }

    pub(super) fn is_like_json(&self, kind: Extras, at: usize) -> bool {
        (self.like_json & kind != 0) != self.exceptions.contains(&at)
    }

    /// Presents the extra at this position in the other way.
    pub(super) fn toggle(&mut self, at: usize) {
        if !self.exceptions.remove(&at) {
            self.exceptions.insert(at);
        }
    }
}
