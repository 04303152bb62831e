//! Records in protobuf.

use prost::encoding::WireType;

use super::{
    super::{
        DecodeError, Input, Output,
        via::{Put, Via},
    },
    Layout, Record, Sink, Source,
};

/// Reads fields until the input is empty.
#[inline]
pub(crate) fn take<const N: u32, M: Record<N>>(input: &mut Input<'_>) -> Result<M, DecodeError> {
    let mut source = Tagged {
        input,
        layout: M::LAYOUT,
        key: (0, WireType::Varint),
        completed: 0,
        error: None,
    };
    M::assemble(&mut source)
}

/// Reads fields until the input is empty, and merges them into `old`.
pub(crate) fn merge<const N: u32, M: Record<N>>(
    old: &mut M,
    input: &mut Input<'_>,
) -> Result<(), DecodeError> {
    while let Some((tag, wire)) = input.key()? {
        if let Err(error) = old.merge(tag, wire, input) {
            return Err(error.within(M::LAYOUT.name, M::LAYOUT.name_of(tag)));
        }
    }
    Ok(())
}

impl Sink for Output<'_> {
    // prost writes this order too.
    #[inline]
    fn is_by_tag(&self) -> bool {
        true
    }

    #[inline]
    fn write<T: ?Sized, V: Put<T>>(&mut self, value: &T, tag: u32) {
        V::put(value, tag, self);
    }
}

struct Tagged<'a, 'de> {
    input: &'a mut Input<'de>,
    layout: &'static Layout,
    key: (u32, WireType),
    /// Number of fields that were completed.
    completed: usize,
    error: Option<DecodeError>,
}

impl<'de> Source<'de> for Tagged<'_, 'de> {
    type Error = DecodeError;
    const HAS_KEYS: bool = true;

    #[inline]
    fn key(&mut self) -> Option<u32> {
        if self.error.is_some() {
            return None;
        }
        let key = self.input.key();
        self.key = key.map_err(|error| self.error = Some(error)).ok()??;
        Some(self.key.0)
    }

    #[inline]
    fn read<T, V: Via<T>>(&mut self, slot: &mut Option<T>) {
        let (tag, wire) = self.key;
        if let Err(error) = V::fill(slot, wire, self.input) {
            self.error = Some(error.within(self.layout.name, self.layout.name_of(tag)));
        }
    }

    #[inline]
    fn skip(&mut self) {
        self.error = self.input.skip(self.key.0, self.key.1).err();
    }

    #[inline]
    fn complete<T, V: Via<T>>(&mut self, slot: &mut Option<T>) {
        if slot.is_none() && self.error.is_none() {
            match V::absent(self.input) {
                Ok(value) => *slot = Some(value),
                Err(error) => {
                    self.error =
                        Some(error.within(self.layout.name, self.layout.name_at(self.completed)));
                }
            }
        }
        self.completed += 1;
    }

    #[inline]
    fn error(&mut self) -> Option<DecodeError> {
        self.error.take()
    }
}
