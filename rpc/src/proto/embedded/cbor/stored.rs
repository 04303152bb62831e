//! Values that every version of a program must read completely, such as the commands in a Raft log.
//!
//! A call can skip a field that it does not know. A replica that did so would differ from the others. It may skip only a field that has
//! its default value, because the writer reads the value in the same way without the field. The writer marks these fields.
//!
//! serde does not reveal defaults. The writer learns the default of each field once, by reading a value in which the field is missing.

use std::{
    any::TypeId,
    cell::Cell,
    hash::{BuildHasher as _, Hash},
    mem, ptr,
};

use rustc_hash::{FxBuildHasher, FxHashMap};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    super::meter::lend,
    field::decode,
    head::{DEFAULT, Extras},
    loss,
    write::{Editor, Field, Writer},
};
use crate::proto::{Budget, record::with_absent_fields};

/// Appends a value to `out`. Returns the value that readers will get.
///
/// # Errors
/// Fails if the value cannot be written, or cannot be read back. `out` may then end with a part of the value.
pub fn write_stored<T: Serialize + DeserializeOwned + 'static>(
    value: &T,
    out: &mut Vec<u8>,
) -> Result<T, String> {
    Marker::with::<T, _>(|marker| {
        let start = out.len();
        marker.write(value, out)?;
        marker.read(&out[start..])
    })
}

/// Same as [`write_stored`], but reads the value back only if it has a field that this thread has not written before.
///
/// # Errors
/// Returns the errors of [`write_stored`].
pub fn write_stored_unchecked<T: Serialize + DeserializeOwned + 'static>(
    value: &T,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    Marker::with::<T, _>(|marker| marker.write(value, out))
}

/// Reads a value that this or another version of its type has written.
///
/// # Errors
/// Fails if the type cannot read the value, or would lose a part of it.
pub fn read_stored<T: Serialize + DeserializeOwned + 'static>(bytes: &[u8]) -> Result<T, String> {
    Marker::with::<T, _>(|marker| marker.read(bytes))
}

thread_local! {
    static MARKER: Cell<Option<Box<Marker>>> = const { Cell::new(None) };
}

/// Marks the fields that have their default value.
#[derive(Default)]
struct Marker {
    /// Hash of the outermost type.
    root: u64,
    /// The encoded default of each field. It is empty for a field without a default.
    defaults: FxHashMap<FieldId, Vec<u8>>,
    /// Fields that were written, and whose defaults are not known.
    unknown: Vec<FieldId>,
    step: Step,
    scratch: Vec<u8>,
}

type FieldId = u64;

#[derive(Clone, Copy, Default, PartialEq)]
enum Step {
    #[default]
    Mark,
    Omit(FieldId),
    /// Takes the value of this field as its default.
    Record(FieldId),
}

impl Marker {
    fn with<T: 'static, R>(work: impl FnOnce(&mut Self) -> R) -> R {
        let mut marker = MARKER
            .take()
            .filter(|it| it.defaults.len() < MAX_FIELDS)
            .unwrap_or_default();
        marker.root = hash(TypeId::of::<T>());
        let result = work(&mut marker);
        MARKER.set(Some(marker));
        result
    }

    fn read<T: Serialize + DeserializeOwned>(&mut self, bytes: &[u8]) -> Result<T, String> {
        let value = read(bytes)?;
        let mut kept = mem::take(&mut self.scratch);
        self.write(&value, &mut kept)?;
        loss::check(bytes, &kept)?;
        kept.clear();
        kept.shrink_to(SCRATCH_BYTES);
        self.scratch = kept;
        Ok(value)
    }

    fn write<T: Serialize + DeserializeOwned>(
        &mut self,
        value: &T,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let start = out.len();
        self.pass(Step::Mark, value, out)?;
        if self.unknown.is_empty() {
            return Ok(());
        }
        self.learn(value)?;
        out.truncate(start);
        self.pass(Step::Mark, value, out)
    }

    /// Learns the defaults of the unknown fields. Inner fields come first, because the default of a struct contains their marks.
    #[cold]
    fn learn<T: Serialize + DeserializeOwned>(&mut self, value: &T) -> Result<(), String> {
        let unknown = mem::take(&mut self.unknown);
        let mut bytes = Vec::new();
        // A value that cannot be read at all would make each field look required.
        self.pass(Step::Mark, value, &mut bytes)?;
        read::<T>(&bytes)?;
        self.defaults
            .extend(unknown.iter().map(|id| (*id, Vec::new())));
        for id in unknown {
            bytes.clear();
            self.pass(Step::Omit(id), value, &mut bytes)?;
            // The default can have further unknown fields.
            if let Ok(completed) = read::<T>(&bytes)
                && self.write(&completed, &mut bytes).is_ok()
            {
                self.pass(Step::Record(id), &completed, &mut bytes)?;
            }
        }
        Ok(())
    }

    /// Not inlined, because the ids contain addresses of constants, which can differ between copies of the code.
    #[inline(never)]
    fn pass<T: Serialize>(
        &mut self,
        step: Step,
        value: &T,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        self.step = step;
        self.unknown.clear();
        let mut writer = Writer {
            bytes: mem::take(out),
            extras: Extras::default(),
            editor: self,
        };
        let written = value.serialize(&mut writer);
        *out = writer.bytes;
        written.map_err(|error| error.to_string())
    }
}

impl Editor for &mut Marker {
    type Struct = u64;

    #[inline]
    fn open(&self, name: &'static str, variant: &'static str) -> u64 {
        hash((self.root, ptr::from_ref(name), ptr::from_ref(variant)))
    }

    #[inline]
    fn edit(&mut self, of: &mut u64, field: Field, bytes: &mut Vec<u8>) -> bool {
        let value = &bytes[field.value_at..];
        if field.type_name == "str" {
            // This is how serde writes the variant of an enum with `#[serde(tag)]`.
            *of = hash((*of, value));
            return true;
        }
        let id = hash((
            *of,
            ptr::from_ref(field.name),
            field.type_name.as_ptr(),
            ptr::from_ref(field.written_by),
        ));
        let has_room = self.defaults.len() + self.unknown.len() < MAX_FIELDS;
        match self.defaults.get_mut(&id) {
            Some(_) if self.step == Step::Omit(id) => {
                bytes.truncate(field.key_at);
                return false;
            }
            Some(default) if self.step == Step::Record(id) => value.clone_into(default),
            Some(default) if default == value => {
                drop(bytes.splice(field.key_at..field.key_at, DEFAULT))
            }
            None if has_room && !self.unknown.contains(&id) => self.unknown.push(id),
            _ => {}
        }
        true
    }
}

fn read<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let mut budget = Budget::for_message(bytes.len());
    with_absent_fields(|| lend(&mut budget, || decode(bytes))).map_err(|error| error.to_string())
}

fn hash(value: impl Hash) -> u64 {
    FxBuildHasher.hash_one(value)
}

/// Number of fields whose defaults a thread keeps. It learns them again if there are more.
const MAX_FIELDS: usize = 4096;
const SCRATCH_BYTES: usize = 64 << 10;
