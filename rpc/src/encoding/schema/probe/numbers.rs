//! Finds the numbers of the fields of a message.
//!
//! Trying all 2^29 numbers would take seconds for each message. The search covers all numbers below protobuf's reserved range, the
//! round numbers above, and the surroundings of each field that it finds there. If `Debug` shows that a field is still missing,
//! it goes on in order.

use std::{collections::BTreeSet, sync::LazyLock};

use prost::encoding::{MAX_TAG, WireType};

use super::place::{Place, field};

/// Returns the numbers that almost all messages use, or `None` if the decoder does not skip unknown fields.
pub(super) fn low(place: &Place) -> Option<Vec<u32>> {
    // A handwritten decoder may keep or refuse all fields.
    if RESERVED.iter().all(|it| place.notices(&misfits(&[*it]))) {
        return None;
    }
    Some(among(place, &Vec::from_iter(1..=LAST_LOW)))
}

/// Returns the other numbers.
pub(super) fn high(place: &Place) -> Vec<u32> {
    static BATCHES: LazyLock<Vec<(Vec<u32>, Vec<u8>)>> = LazyLock::new(|| {
        let decimal = (3..8).flat_map(|zeros| (10..100).map(move |it| it * 10_u32.pow(zeros)));
        let round = decimal.chain((15..30).map(|it| 1 << it));
        let numbers = (LAST_LOW + 1..RESERVED[0]).chain(round.flat_map(|it| it - 1..=it + 1));
        let numbers = BTreeSet::from_iter(numbers.filter(|it| *it <= MAX_TAG));
        let numbers = Vec::from_iter(numbers);
        let batches = numbers.chunks(BATCH_NUMBERS);
        batches.map(|it| (it.to_vec(), misfits(it))).collect()
    });
    let noticed = BATCHES.iter().filter(|it| place.notices(&it.1));
    let mut open = Vec::from_iter(noticed.flat_map(|it| among(place, &it.0)));
    let (mut found, mut tried) = (BTreeSet::new(), BTreeSet::new());
    while let Some(number) = open.pop() {
        found.insert(number);
        let batch = number / BATCH_NUMBERS as u32;
        for batch in (batch.saturating_sub(1)..=batch + 1).filter(|it| tried.insert(*it)) {
            let numbers = (batch * BATCH_NUMBERS as u32..).take(BATCH_NUMBERS);
            let numbers = numbers.filter(|it| (RESERVED[0]..=MAX_TAG).contains(it));
            open.extend(among(place, &Vec::from_iter(numbers)));
        }
    }
    found.into_iter().collect()
}

/// Adds the numbers that only a search in order finds.
pub(super) fn complete(place: &Place, low: &[u32], high: &mut Vec<u32>) {
    let is_lacking = |high: &[u32]| place.has_more_than(&[low, high].concat());
    let mut firsts = (RESERVED[1] + 1..=LAST_SEARCHED).step_by(BATCH_NUMBERS);
    while is_lacking(high) {
        let new = |first: u32| {
            let mut found = among(place, &Vec::from_iter((first..).take(BATCH_NUMBERS)));
            found.retain(|it| !high.contains(it));
            Some(found).filter(|it| !it.is_empty())
        };
        let Some(found) = firsts.find_map(new) else {
            break;
        };
        high.extend(found);
    }
    high.sort_unstable();
}

/// Returns those of the numbers that are fields, by bisection.
pub(super) fn among(place: &Place, numbers: &[u32]) -> Vec<u32> {
    match numbers {
        _ if !place.notices(&misfits(numbers)) => Vec::new(),
        [] | [_] => numbers.to_vec(),
        _ => {
            let (first, second) = numbers.split_at(numbers.len() / 2);
            [among(place, first), among(place, second)].concat()
        }
    }
}

/// Encodes a field for each number, with a value that only `bytes` can hold: it is neither text nor a message nor a list of numbers.
fn misfits(numbers: &[u32]) -> Vec<u8> {
    let fields = numbers.iter();
    fields
        .flat_map(|it| field(*it, WireType::LengthDelimited, &[0x80]))
        .collect()
}

const LAST_LOW: u32 = 64;

/// The end of the search in order, which takes about a tenth of a second up to here.
const LAST_SEARCHED: u32 = 1 << 20;

/// The first and the last number that no `.proto` file can use.
const RESERVED: [u32; 2] = [19_000, 19_999];

/// Number of fields in one message of the search, and the least distance that the search covers around a field.
const BATCH_NUMBERS: usize = 1000;
