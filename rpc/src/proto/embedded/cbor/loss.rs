//! Compares a stored value with what a type has read of it.
//!
//! serde does not tell when a tagged or flattened type skips a field, or when `#[serde(other)]` replaces a variant. So the value that was
//! read is written again, and must contain all that was stored.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use serde::Deserialize;

use super::{
    head::{ARRAY, BYTES, DEFAULT, FLOAT_32, INDEFINITE, MAJOR, MAP, TEXT},
    read::{LikeJson, Reader},
};

/// Checks that `kept` contains all of `stored`, except for fields that have their default value. The error describes what is lost.
pub(super) fn check(stored: &[u8], kept: &[u8]) -> Result<(), String> {
    let is_equal = match (stored, kept) {
        _ if stored == kept => true,
        ([FLOAT_32, ..], _) => is_same::<f64>(stored, kept),
        ([first, ..], [other, ..]) if first & !MAJOR != INDEFINITE => {
            match (first & MAJOR, other & MAJOR) {
                (MAP, MAP) => return check_map(stored, kept),
                (ARRAY, ARRAY) => return check_list(stored, kept),
                // A type that encodes a `HashMap` into a string by itself writes the same bytes in another order each time.
                (TEXT, TEXT) | (BYTES, BYTES) => byte_counts(stored) == byte_counts(kept),
                (ARRAY, BYTES) | (BYTES, ARRAY) => is_same::<Vec<u8>>(stored, kept),
                _ => false,
            }
        }
        _ => false,
    };
    // The text does not quote the value, which may be a secret.
    is_equal
        .then_some(())
        .ok_or_else(|| "the type would change a value".to_owned())
}

fn check_map(stored: &[u8], kept: &[u8]) -> Result<(), String> {
    let mut kept =
        BTreeMap::from_iter(pairs(kept).map(|(key, _, value)| (fingerprint(key), (key, value))));
    for (key, is_default, value) in pairs(stored) {
        match kept.remove(&fingerprint(key)) {
            Some(kept) => check(key, kept.0)
                .and_then(|()| check(value, kept.1))
                .map_err(|loss| format!("{loss} in `{:.60}`", name(key)))?,
            None if is_default => {}
            None => return Err(format!("unknown field `{:.60}`", name(key))),
        }
    }
    Ok(())
}

fn check_list(stored: &[u8], kept: &[u8]) -> Result<(), String> {
    let mut lists = [stored, kept].map(|it| Vec::from_iter(reader(it).into_items()));
    if lists[0].len() > lists[1].len() {
        return Err("the type would drop an item of a list".to_owned());
    }
    let in_order = |[stored, kept]: &[Vec<&[u8]>; 2]| {
        let mut pairs = stored.iter().zip(kept).enumerate();
        pairs.try_for_each(|(at, (stored, kept))| check(stored, kept).map_err(|loss| (at, loss)))
    };
    let Err((at, loss)) = in_order(&lists) else {
        return Ok(());
    };
    // A `HashSet` has another order each time.
    let (stored, kept) = (lists[0][at], lists[1][at]);
    lists
        .iter_mut()
        .for_each(|it| it.sort_by_cached_key(|item| fingerprint(item)));
    // Comparing the same pair again would double the time with each level of lists.
    let is_repeated = lists[0]
        .iter()
        .zip(&lists[1])
        .any(|pair| pair == (&stored, &kept));
    if is_repeated || in_order(&lists).is_err() {
        return Err(loss);
    }
    Ok(())
}

/// Returns a hash that finds the counterpart of a key or of an item of a set. It ignores the order of fields, and those with their default.
fn fingerprint(item: &[u8]) -> u64 {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    match item.first().map(|it| it & MAJOR) {
        Some(MAP) => {
            let fields = pairs(item).filter(|(_, is_default, _)| !is_default);
            fields
                .map(|(key, _, value)| hasher.hash_one([key, value].map(fingerprint)))
                .fold(0, u64::wrapping_add)
        }
        Some(ARRAY) => reader(item)
            .into_items()
            .fold(1, |hash, it| hasher.hash_one((hash, fingerprint(it)))),
        _ => hasher.hash_one(item),
    }
}

/// Returns the keys of a map, whether they are marked with [`DEFAULT`], and their values.
fn pairs(map: &[u8]) -> impl Iterator<Item = (&[u8], bool, &[u8])> {
    let mut items = reader(map).into_items();
    std::iter::from_fn(move || {
        let key = items.next()?;
        let marked = key
            .strip_prefix(&DEFAULT)
            .filter(|it| read::<&str>(it).is_some());
        Some((marked.unwrap_or(key), marked.is_some(), items.next()?))
    })
}

fn byte_counts(bytes: &[u8]) -> Vec<usize> {
    let mut counts = vec![0; 256];
    bytes.iter().for_each(|it| counts[usize::from(*it)] += 1);
    counts
}

fn name(key: &[u8]) -> &str {
    read(key).unwrap_or("(a key of a map)")
}

fn is_same<'a, T: Deserialize<'a> + PartialEq>(one: &'a [u8], other: &'a [u8]) -> bool {
    read::<T>(one).is_some_and(|one| read(other) == Some(one))
}

fn read<'a, T: Deserialize<'a>>(item: &'a [u8]) -> Option<T> {
    T::deserialize(&mut reader(item)).ok()
}

fn reader(item: &[u8]) -> Reader<'_> {
    Reader::new(item, LikeJson::default())
}
