//! Decodes lists and maps. The `Budget` is charged before memory is allocated.

use std::{
    any::type_name,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fmt,
    hash::{BuildHasher, Hash},
    marker::PhantomData,
};

use serde::{
    Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};

use super::{
    DecodeError, Input, Value,
    field::Present,
    table_bytes, tree_bytes,
    via::{Sent, Via},
};

/// Name with which a `BTreeMap` requests its entries from a deserializer. The deserializer of this crate then charges for the nodes of the
/// map, which are larger than the table of a `HashMap`. Other deserializers see a newtype that contains a map.
pub(crate) const SORTED: &str = "blixard::BTreeMap";

/// A map type of the standard library.
pub(super) trait Map<K, V>: Default {
    const IS_SORTED: bool;

    /// Charges for the entry whose key was read last, and reserves room for it and for the entries that follow.
    fn make_room(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError>;

    /// Reserves room that was already charged.
    fn reserve(&mut self, _more: usize) {}

    /// Returns whether the key is new.
    fn put(&mut self, key: K, value: V) -> bool;
}

impl<K: Eq + Hash, V, H: BuildHasher + Default> Map<K, V> for HashMap<K, V, H> {
    const IS_SORTED: bool = false;

    fn make_room(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        if self.len() < self.capacity() {
            return Ok(());
        }
        // The old table exists until its entries have moved to the new one.
        let more = input.run();
        let entries = (self.len() + more).max(self.capacity() + 1);
        input
            .budget()
            .charge(table_bytes(entries, size_of::<(K, V)>()))?;
        self.reserve(more);
        Ok(())
    }

    fn reserve(&mut self, more: usize) {
        self.reserve(more);
    }

    fn put(&mut self, key: K, value: V) -> bool {
        self.insert(key, value).is_none()
    }
}

impl<K: Ord, V> Map<K, V> for BTreeMap<K, V> {
    const IS_SORTED: bool = true;

    fn make_room(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        let taken = tree_bytes(self.len(), size_of::<(K, V)>());
        let wanted = tree_bytes(self.len() + 1, size_of::<(K, V)>());
        input.budget().charge(wanted - taken)
    }

    fn put(&mut self, key: K, value: V) -> bool {
        self.insert(key, value).is_none()
    }
}

impl<K: Eq + Hash, H: BuildHasher + Default> Map<K, ()> for HashSet<K, H> {
    const IS_SORTED: bool = false;

    fn make_room(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        if self.len() == self.capacity() {
            input
                .budget()
                .charge(table_bytes(self.len() + 1, size_of::<K>()))?;
            self.reserve(1);
        }
        Ok(())
    }

    fn reserve(&mut self, more: usize) {
        self.reserve(more);
    }

    fn put(&mut self, key: K, (): ()) -> bool {
        self.insert(key)
    }
}

impl<K: Ord> Map<K, ()> for BTreeSet<K> {
    const IS_SORTED: bool = true;

    fn make_room(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        let more =
            tree_bytes(self.len() + 1, size_of::<K>()) - tree_bytes(self.len(), size_of::<K>());
        input.budget().charge(more)
    }

    fn put(&mut self, key: K, (): ()) -> bool {
        self.insert(key)
    }
}

/// Returns whether a deserializer with this error type is that of this crate.
pub(super) fn is_own<E>() -> bool {
    type_name::<E>() == type_name::<DecodeError>()
}

/// Deserializes a list.
pub(super) fn deserialize_list<'de, V: Via<T>, T, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(ListVisitor::<V, T>(PhantomData))
}

/// Decides whether a key may occur again.
type OnRepeat = fn() -> Result<(), DecodeError>;

/// Deserializes a map.
pub(super) fn deserialize_map<'de, M: Map<K, T>, K: Value, V: Via<T>, T, D: Deserializer<'de>>(
    deserializer: D,
    on_repeat: OnRepeat,
) -> Result<M, D::Error> {
    let visitor = MapVisitor::<M, K, V, T>(on_repeat, PhantomData);
    if M::IS_SORTED && !deserializer.is_human_readable() {
        deserializer.deserialize_newtype_struct(SORTED, visitor)
    } else {
        deserializer.deserialize_map(visitor)
    }
}

struct ListVisitor<V, T>(PhantomData<(V, T)>);

impl<'de, V: Via<T>, T> Visitor<'de> for ListVisitor<V, T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        // The deserializer of this crate charges for all elements after it has read the first one. Memory is therefore reserved after the
        // first element.
        let Some(first) = access.next_element::<Sent<V, T>>()? else {
            return Ok(Vec::new());
        };
        let more = room::<T, A::Error>(access.size_hint());
        let mut values = Vec::with_capacity(1 + more);
        values.push(first.0);
        while let Some(value) = access.next_element::<Sent<V, T>>()? {
            values.push(value.0);
        }
        Ok(values)
    }
}

struct MapVisitor<M, K, V, T>(OnRepeat, PhantomData<(M, K, V, T)>);

impl<'de, M: Map<K, T>, K: Value, V: Via<T>, T> Visitor<'de> for MapVisitor<M, K, V, T> {
    type Value = M;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<M, D::Error> {
        inner.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<M, A::Error> {
        let mut map = M::default();
        while let Some((key, value)) = access.next_entry::<Sent<Present, K>, Sent<V, T>>()? {
            if let Some(more) = access.size_hint() {
                map.reserve(1 + room::<(K, T), A::Error>(Some(more)));
            }
            if !map.put(key.0, value.0) {
                self.0().map_err(serde::de::Error::custom)?;
            }
        }
        Ok(map)
    }
}

/// Returns the number of announced values for which room may be reserved at once.
///
/// The deserializer of this crate, which is recognized by its error type, has already charged for the values. The announcements of other
/// deserializers cannot be trusted.
fn room<T, E>(announced: Option<usize>) -> usize {
    let announced = announced.unwrap_or(0);
    if is_own::<E>() {
        announced
    } else {
        announced.min(MAX_HINT_BYTES / size_of::<T>().max(1))
    }
}

/// Maximum memory that is reserved for the announcement of another deserializer, in bytes. The same limit as in serde.
const MAX_HINT_BYTES: usize = 1 << 20;
