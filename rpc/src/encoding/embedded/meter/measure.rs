//! [`measured`]: limits the memory of the values that serde builds from its buffers.
//!
//! Serde builds such a value without a call to the deserializer, so that work can be neither charged nor stopped. One byte of input can
//! become a struct of any size. A small input is therefore read, and the result is measured. A large input is first read in small pieces,
//! which are measured and dropped, and is read as a whole only if their sum fits.

use std::mem;

use serde::Serialize;

use super::{
    footprint::footprint,
    loan,
    pieces::{Lists, Outline, Syntax},
};
use crate::encoding::DecodeError;

/// Decodes `bytes`, and charges what serde builds from buffers to the lent budget. `decode` may also be called with pieces of the input.
pub(crate) fn measured<T: Serialize>(
    syntax: Syntax,
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let used = loan::with(|loan| (!loan.budget.is_stored()).then(|| loan.budget.used()));
    let Some(Some(used_bytes)) = used else {
        return decode(bytes);
    };
    let (mut value, left) = within(MAX_UNMEASURED_VALUES, || decode(bytes));
    if left == MAX_UNMEASURED_VALUES {
        return value;
    }
    if left < 0 {
        drop(value);
        reserve_pieces(syntax, bytes, used_bytes, &|piece| {
            decode(piece).map(|it| footprint(&it))
        })?;
        (value, _) = within(isize::MAX, || decode(bytes));
    }
    let value = value?;
    let held_bytes = used_bytes.saturating_add(footprint(&value));
    loan::charge(|loan| {
        loan.budget
            .charge(held_bytes.saturating_sub(loan.budget.used()))
    })
    .map_err(DecodeError::malformed)?;
    Ok(value)
}

/// Lets `decode` buffer this many values. Also returns the remaining number, which is negative if it did not suffice.
fn within<R>(values: isize, decode: impl FnOnce() -> R) -> (R, isize) {
    let swap = |room| loan::with(|loan| mem::replace(&mut loan.room, room)).unwrap_or(0);
    let outer = swap(values);
    let decoded = decode();
    (decoded, swap(outer))
}

/// Reserves the memory that the whole input will take. `used_bytes` were charged before the value.
#[cold]
fn reserve_pieces(
    syntax: Syntax,
    bytes: &[u8],
    used_bytes: usize,
    measure: &dyn Fn(&[u8]) -> Result<usize, DecodeError>,
) -> Result<(), DecodeError> {
    let reserve = |needed_bytes| {
        loan::charge(|loan| {
            loan.budget
                .release(loan.budget.used().saturating_sub(used_bytes));
            loan.budget.forget_earnings();
            loan.budget.reserve(needed_bytes)
        })
    };
    let outline = Outline::of(syntax, bytes).ok_or_else(|| {
        DecodeError::malformed("a value of serde is malformed, or nested too deeply")
    })?;
    let mut mismatch = None;
    for lists in [Lists::All, Lists::Long, Lists::Filled] {
        let sum = outline.sum(lists, &mut |piece, sum_bytes| {
            reserve(sum_bytes).ok()?;
            let (measured, left) = within(MAX_UNMEASURED_VALUES, || measure(piece));
            measured
                .map_err(|error| mismatch = (left >= 0).then_some(error))
                .ok()
        });
        if loan::with(|loan| loan.is_exceeded()) == Some(true) {
            return Err(DecodeError::malformed("the value exceeds a limit"));
        }
        if let Some(sum_bytes) = sum {
            return reserve(sum_bytes).map_err(DecodeError::malformed);
        }
    }
    // The type refuses the pieces, or the input has no lists to divide.
    reserve(0).map_err(DecodeError::malformed)?;
    let reserved = loan::charge(|loan| {
        loan.budget.reserve(outline.guess_bytes).map_err(|error| match mismatch {
            Some(mismatch) => DecodeError::exceeded(format!(
                "a part of the value failed on its own ({mismatch}), and by a cautious estimate, {error}"
            )),
            None => error,
        })
    });
    reserved.map_err(DecodeError::malformed)
}

/// Maximum number of values that serde may build from buffers before their memory is measured.
const MAX_UNMEASURED_VALUES: isize = 16_384;
