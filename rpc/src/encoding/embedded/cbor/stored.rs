//! Values that every version of a program must read completely, such as the commands in a Raft log.
//!
//! A replica that skipped or changed a part of a value would differ from the others. It may skip only a field that has its default value,
//! because the writer reads the value in the same way without the field. Whether a type reads a value depends on nothing but its bytes.

use serde::{Serialize, de::DeserializeOwned};

use super::{
    super::{meter::lend, recipient::Recipient},
    decode::decode_for,
    defaults::write_marked,
};
use crate::encoding::Budget;

/// Appends a value to `out`. Returns the value that readers will get.
///
/// # Errors
/// Fails if the value cannot be written, or cannot be read back in linear time. `out` may then end with a part of the value.
pub fn write_stored<T: Serialize + DeserializeOwned + 'static>(
    value: &T,
    out: &mut Vec<u8>,
) -> Result<T, String> {
    let start = out.len();
    write_marked(value, true, out)?;
    read(&out[start..], true)
}

/// Same as [`write_stored`], but reads the value back only if it has a field that this thread has not written before.
///
/// # Errors
/// Returns the errors of [`write_stored`].
pub fn write_stored_unchecked<T: Serialize + DeserializeOwned + 'static>(
    value: &T,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    write_marked(value, false, out)
}

/// Reads a value that this or another version of its type has written.
///
/// # Errors
/// Fails if the type cannot read the value, or would lose a part of it.
pub fn read_stored<T: Serialize + DeserializeOwned + 'static>(bytes: &[u8]) -> Result<T, String> {
    read(bytes, false)
}

fn read<T: Serialize + DeserializeOwned>(bytes: &[u8], is_new: bool) -> Result<T, String> {
    let mut budget = Budget::for_stored(bytes.len(), is_new);
    let value = lend(&mut budget, || decode_for(Recipient::Log, bytes));
    // The error can quote a string of any length.
    value.map_err(|error| format!("{:.400}", error.to_string()))
}
