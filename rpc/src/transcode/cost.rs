//! [`Cost`]: estimates the memory and the depth of a conversion from JSON before it begins.

use std::{collections::HashSet, mem};

use memchr::{memchr_iter, memchr2};
use prost_reflect::{Kind, MessageDescriptor, Value};

use crate::{
    proto::{MAX_DEPTH, memory_limit_bytes},
    status::{Result, Status},
};

pub(super) struct Cost {
    limit_bytes: usize,
    memory_bytes: usize,
    depth: u32,
}

impl Cost {
    const fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            memory_bytes: 0,
            depth: 0,
        }
    }

    /// Checks the conversion from JSON. It encodes each value at once, and keeps only the entries of the open objects apart.
    pub(super) fn check_json(
        json: &[u8],
        message: &MessageDescriptor,
        setting: Option<usize>,
    ) -> Result<()> {
        let mut cost = Self::new(memory_limit_bytes(setting, json.len()));
        let (mut rest, mut separators) = (json, 0);
        // Each open bracket, with the depth and the number of entries outside of it.
        let (mut open, mut depth, mut entries) = (Vec::<(u8, u32, usize)>::new(), 0, 0);
        while let Some(byte) = rest.split_off_first() {
            match byte {
                b'"' => rest = after_string(rest),
                b'{' | b'[' => {
                    // As in protobuf, a repeated field is no level of its own.
                    let is_field = matches!((open.last(), byte), (Some((b'{', ..)), b'['));
                    open.push((*byte, depth, mem::take(&mut entries)));
                    depth += u32::from(!is_field);
                    cost.add(ENCODED_BYTES, depth);
                    cost.check()?;
                }
                b'}' | b']' => {
                    cost.check()?;
                    cost.memory_bytes -= entries * ENTRY_BYTES;
                    (_, depth, entries) = open.pop().unwrap_or_default();
                }
                b':' => {
                    entries += 1;
                    cost.add(ENTRY_BYTES, depth);
                }
                b',' => {
                    separators += 1;
                    cost.add(ENCODED_BYTES, depth);
                }
                _ => {}
            }
        }
        cost.check()?;
        // A `FieldMask` is split at each comma.
        let commas = memchr_iter(b',', json).count() - separators;
        cost.add(commas.saturating_mul(3 * VALUE_BYTES), 0);
        match cost.check() {
            Err(status) if may_contain_mask(message) => Err(status),
            _ => Ok(()),
        }
    }

    fn add(&mut self, bytes: usize, depth: u32) {
        self.memory_bytes = self.memory_bytes.saturating_add(bytes);
        self.depth = self.depth.max(depth);
    }

    fn check(&self) -> Result<()> {
        let limit_bytes = self.limit_bytes;
        if self.depth <= MAX_DEPTH && self.memory_bytes <= limit_bytes {
            return Ok(());
        }
        Err(exceeded(limit_bytes))
    }
}

/// Skips the content of a string and its closing quote.
#[inline]
fn after_string(mut rest: &[u8]) -> &[u8] {
    while let Some(at) = memchr2(b'"', b'\\', rest) {
        if rest[at] == b'"' {
            return &rest[at + 1..];
        }
        rest = rest.get(at + 2..).unwrap_or_default();
    }
    &[]
}

/// Returns the error of a conversion in either direction that exceeds the depth or this memory.
pub(super) fn exceeded(limit_bytes: usize) -> Status {
    Status::resource_exhausted(format!(
        "as JSON, the message needs more than {MAX_DEPTH} levels (MAX_DEPTH) or {limit_bytes} bytes of memory (`max_decoded_bytes`); \
         split the message, or use protobuf"
    ))
}

fn may_contain_mask(message: &MessageDescriptor) -> bool {
    let (mut open, mut seen) = (vec![Kind::Message(message.clone())], HashSet::new());
    while let Some(kind) = open.pop() {
        if let Kind::Message(message) = kind
            && seen.insert(message.full_name().to_owned())
        {
            open.extend(message.fields().map(|it| it.kind()));
            open.extend(message.extensions().map(|it| it.kind()));
        }
    }
    seen.contains("google.protobuf.FieldMask") || seen.contains("google.protobuf.Any")
}

const VALUE_BYTES: usize = size_of::<Value>();

/// Memory of the encoding of a short value, which the enclosing message copies.
const ENCODED_BYTES: usize = 24;

/// Memory of an entry while its object is read.
const ENTRY_BYTES: usize = 160;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_ends_at_its_first_quote_without_an_escape() {
        for (content, after) in [
            (r#"a[{,"]"#, "]"),
            (r#"\"\\",""#, r#",""#),
            ("open", ""),
            (r"open\", ""),
        ] {
            assert_eq!(after_string(content.as_bytes()), after.as_bytes());
        }
    }
}
