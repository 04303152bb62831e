//! Records in protobuf.

use bytes::BytesMut;
use prost::encoding::WireType;

use super::{
    super::{DecodeError, Input},
    Layout, Record, Sink, Source, Via,
};

/// Writes all fields of a record.
#[inline]
pub fn put<const N: u32, M: Record<N>>(record: &M, out: &mut BytesMut) {
    record.emit(out);
}

/// Reads fields until the input is empty, and merges them into `old`.
#[inline]
pub fn take<const N: u32, M: Record<N>>(
    old: Option<M>,
    input: &mut Input<'_>,
) -> Result<M, DecodeError> {
    let mut source = Tagged {
        input,
        layout: M::LAYOUT,
        key: (0, WireType::Varint),
        completed: 0,
        error: None,
    };
    M::assemble(old, &mut source)
}

impl Sink for BytesMut {
    // prost writes this order too.
    const BY_TAG: bool = true;

    #[inline]
    fn write<T, V: Via<T>>(&mut self, value: &T, tag: u32) {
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
        if let Err(error) = V::take(slot, wire, self.input) {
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
            match V::finish(None, self.input) {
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
