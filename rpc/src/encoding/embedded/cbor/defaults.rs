//! Marks the fields of a stored value that have their default, which an older version of the type may skip.
//!
//! serde does not reveal defaults. The writer learns the default of each field once, by reading a value in which the field is missing.
//! The marks matter only to a type that lacks the field, so what a thread has learned never affects a reader with the same type.

use std::{
    any::TypeId,
    cell::Cell,
    hash::{BuildHasher as _, Hash},
    mem, ptr,
};

use rustc_hash::{FxBuildHasher, FxHashMap};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    super::{
        meter::{Checkpoint, lend},
        recipient::Recipient,
    },
    decode::decode_once,
    head::DEFAULT,
    write::{Editor, Field, Writer},
};
use crate::encoding::{Budget, record::Absent};

/// Appends a value with its marks to `out`.
pub(super) fn write_marked<T: Serialize + DeserializeOwned + 'static>(
    value: &T,
    is_new: bool,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let mut marker = MARKER
        .take()
        .filter(|it| it.defaults.len() < MAX_FIELDS)
        .unwrap_or_default();
    marker.root = hash(TypeId::of::<T>());
    marker.is_new = is_new;
    marker.room = marker.defaults.len() + MAX_NEW_FIELDS;
    let written = marker.write(value, out);
    MARKER.set(Some(marker));
    written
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
    /// Whether the value may still be refused.
    is_new: bool,
    /// The number of fields that may be known after this value.
    room: usize,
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
        read::<T>(&bytes, self.is_new)?;
        self.defaults
            .extend(unknown.iter().map(|id| (*id, Vec::new())));
        for id in unknown {
            bytes.clear();
            self.pass(Step::Omit(id), value, &mut bytes)?;
            // The default can have further unknown fields.
            if let Ok(completed) = read::<T>(&bytes, self.is_new)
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
        let mut writer = Writer::new(mem::take(out), true, self);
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
        let has_room = self.defaults.len() + self.unknown.len() < self.room;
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

fn read<T: Serialize + DeserializeOwned>(bytes: &[u8], is_new: bool) -> Result<T, String> {
    let mut budget = Budget::for_stored(bytes.len(), is_new);
    let decode = || decode_once(bytes, Recipient::Program, Checkpoint::now());
    let (value, _) = Absent::Any.allow(|| lend(&mut budget, decode));
    value.map_err(|error| error.to_string())
}

fn hash(value: impl Hash) -> u64 {
    FxBuildHasher.hash_one(value)
}

/// Number of fields whose defaults a thread keeps. It learns them again if there are more.
const MAX_FIELDS: usize = 4096;

/// Number of fields whose defaults are learned from one value. Each takes a few passes over the value, so the limit keeps the work linear.
const MAX_NEW_FIELDS: usize = 256;
