//! Reads a value as serde_json would, keeps what CBOR has beyond JSON, and notices what the type drops.
//!
//! A type that says what it expects of each item cannot mistake or drop one, and is read in one pass. Otherwise the reader cannot see what
//! becomes of an item: the type has skipped it, has put it into a buffer, or has met an extra, which a type that was written for JSON may
//! take for something else. One thing can be seen, though: what the value writes. So the value is written again, and
//! [compared](super::compare) with what was sent. If both are the same, as they are with equal types, the value is returned. If not, two
//! rules decide.
//!
//! **An extra is presented exactly only if the value writes it again. Any other extra is presented as in JSON.** The result is therefore
//! that of serde_json, except where it provably keeps more. [`Judge::reading`] searches for a [`View`] that satisfies this rule. The view
//! that presents everything as in JSON always does, so the search fails only if serde_json would.
//!
//! **A field is dropped if the value does not write it again, and stays the same when the field holds something else.** The second
//! condition clears an alias, and a field that is read but not written. The [`Recipient`] decides which dropped fields fail the call.
//!
//! Each pass takes linear time, and the number of passes has a constant bound. Only one value exists at a time, so that the memory of each
//! is charged once.

use std::borrow::Cow;

use foldhash::HashSet;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    super::{
        format::explained,
        meter::{Checkpoint, charge_bytes, metered},
        recipient::Recipient,
    },
    compare::{Field, Loss, is_same, losses, misplaced},
    head::{ARRAY, TEXT, TRUE, UNSIGNED},
    json,
    read::{Notes, Reader},
    scan::{MAX_LEVELS, Result, Scanner},
    view::{BYTE_STRINGS, Extras, MARKERS, SCALAR_KEYS, SOMES, SPELLED_KEYS, View, WHOLE_FLOATS},
    write::{FIRST_BYTES, Writer},
};
use crate::encoding::DecodeError;

/// Decodes a value within the budget that the caller has lent.
pub(super) fn decode_for<T: Serialize + DeserializeOwned>(
    recipient: Recipient,
    bytes: &[u8],
) -> Result<T> {
    recipient.complete(|recipient, start| decode_once(bytes, recipient, start))
}

/// Same as [`decode_for`], but leaves it to the caller which fields of a `#[message]` may be absent.
#[inline]
pub(super) fn decode_once<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    recipient: Recipient,
    start: Checkpoint,
) -> Result<T> {
    let ((value, notes), may_drop) = recipient.watch(|| read::<T>(bytes, &EXACT));
    let is_settled = match &value {
        Err(_) => notes.extras == 0,
        Ok(_) if !may_drop && notes.extras & !(WHOLE_FLOATS | SPELLED_KEYS) == 0 => true,
        Ok(value) => {
            written(value, notes, recipient).is_ok_and(|it| is_same(bytes, &it).unwrap_or(false))
        }
    };
    if is_settled {
        return value;
    }
    drop(value);
    let (bytes, view) = settle(bytes, recipient, start, pass::<T>)?;
    start.restore()?;
    read(&bytes, &view).0
}

/// Checks that a type drops nothing of a text in JSON that `recipient` needs.
#[cfg(feature = "json")]
pub(crate) fn check_json<T: Serialize + DeserializeOwned>(
    text: &[u8],
    recipient: Recipient,
    start: Checkpoint,
) -> Result<()> {
    let judge = Judge {
        sent: &json::parse(&String::from_utf8_lossy(text))?,
        recipient,
        start,
        pass: pass::<T>,
    };
    let view = View::new(super::view::BIG_INTEGERS);
    let reading = judge.read(judge.sent, view, &mut 0)?;
    judge.check_fields(&reading.map_err(unfit)?)
}

/// Decodes a value whose type keeps every item that it accepts.
#[cfg(feature = "transcode")]
pub(crate) fn from_cbor<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    match read(bytes, &EXACT) {
        (_, notes) if notes.extras & MARKERS != 0 => read(&json::without_markers(bytes)?, &EXACT).0,
        (value, _) => value,
    }
}

#[inline]
fn read<T: DeserializeOwned>(bytes: &[u8], view: &View) -> (Result<T>, Notes) {
    let mut reader = Reader::new(bytes, view);
    let value = metered(&mut reader);
    let value = value.and_then(|value| reader.finish().map(|()| value));
    (value, reader.notes)
}

/// Writes a value again. One that cannot be written gives no bytes, and so proves nothing.
///
/// # Errors
/// Fails if the type has taken a marker of serde_json for a map, which it would write in the same way.
fn written<T: Serialize>(value: &T, notes: Notes, recipient: Recipient) -> Result<Vec<u8>> {
    let is_stored = recipient == Recipient::Log;
    let mut writer = Writer::new(Vec::with_capacity(FIRST_BYTES), is_stored, ());
    if value.serialize(&mut writer).is_err() {
        writer.bytes.clear();
    }
    if notes.extras & MARKERS != 0 && writer.markers < notes.markers {
        return Err(DecodeError::malformed("a key is reserved for serde_json"));
    }
    Ok(writer.bytes)
}

/// Reads a value, and returns what it writes. The rest of this module does not depend on the type, and is compiled once.
type Pass = fn(&[u8], &View, Recipient) -> (Result<Vec<u8>>, Notes);

fn pass<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    view: &View,
    recipient: Recipient,
) -> (Result<Vec<u8>>, Notes) {
    let (value, notes) = read::<T>(bytes, view);
    (value.and_then(|it| written(&it, notes, recipient)), notes)
}

/// Returns the bytes and the view with which the type reads the right value.
#[cold]
fn settle(
    sent: &[u8],
    recipient: Recipient,
    start: Checkpoint,
    pass: Pass,
) -> Result<(Cow<'_, [u8]>, View)> {
    let (mut sent, mut rewritten) = (Cow::Borrowed(sent), 0);
    loop {
        let judge = Judge {
            sent: &sent,
            recipient,
            start,
            pass,
        };
        let mut met = 0;
        match judge.reading(&mut met)? {
            Ok(reading) => return judge.check(&reading).map(|()| (sent, reading.view)),
            Err(_) if met & !rewritten & MARKERS != 0 => {
                sent = Cow::Owned(json::without_markers(&sent)?);
                rewritten |= MARKERS;
            }
            // A map within a buffer of serde cannot read its keys from text.
            Err(_) if met & !rewritten & SPELLED_KEYS != 0 => {
                let (mut input, mut plain) = (Scanner::new(&sent), Vec::new());
                json::unspell(&mut input, 2 * MAX_LEVELS, &mut plain)?;
                plain.extend_from_slice(input.rest);
                sent = Cow::Owned(plain);
                rewritten |= SPELLED_KEYS;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Decides how a type reads one value.
struct Judge<'a> {
    sent: &'a [u8],
    recipient: Recipient,
    start: Checkpoint,
    pass: Pass,
}

struct Reading {
    view: View,
    written: Vec<u8>,
}

/// A reading, or the error with which the type has refused the value. An error around it ends the search, because a limit was exceeded.
type Attempt = Result<Reading>;

impl<'a> Judge<'a> {
    /// Reads `bytes`, and adds the kinds of extras that the type has met to `met`.
    fn read(&self, bytes: &[u8], view: View, met: &mut Extras) -> Result<Attempt> {
        self.start.restore()?;
        let (written, notes) = (self.pass)(bytes, &view, self.recipient);
        self.start.restore()?;
        *met |= notes.extras;
        Ok(written.map(|written| Reading { view, written }))
    }

    /// Finds a reading that writes each extra again which it was shown exactly.
    fn reading(&self, met: &mut Extras) -> Result<Attempt> {
        let mut failed = Vec::new();
        let mut attempt = Err(changed(None));
        for like_json in VIEWS {
            // Views that differ only in kinds which the type has not met give the same result.
            if failed
                .iter()
                .any(|(other, met)| (other ^ like_json) & met == 0)
            {
                continue;
            }
            attempt = self.refined(View::new(like_json), met)?;
            if attempt.is_ok() {
                break;
            }
            failed.push((like_json, *met));
        }
        Ok(attempt)
    }

    /// Reads with `view`, and then with each lost extra presented in the other way. Those that are still lost end up as in JSON.
    fn refined(&self, mut view: View, met: &mut Extras) -> Result<Attempt> {
        let mut best = Err(changed(None));
        for round in 0..3 {
            let reading = match self.read(self.sent, view.clone(), met)? {
                Ok(reading) => reading,
                Err(error) => return Ok(best.or(Err(error))),
            };
            let (mut is_valid, mut is_final) = (true, true);
            for (kind, at) in self.lost_extras(&reading, *met)? {
                let is_exact = !view.is_like_json(kind, at);
                if is_exact || round == 0 {
                    view.toggle(at);
                    is_final = false;
                }
                is_valid &= !is_exact;
            }
            if is_valid {
                best = Ok(reading);
            }
            if is_final {
                break;
            }
        }
        Ok(best)
    }

    /// Returns the kinds and positions of the extras that the type has met, and does not write again.
    fn lost_extras(&self, reading: &Reading, met: Extras) -> Result<Vec<(Extras, usize)>> {
        let mut lost = Vec::new();
        if met & (SOMES | BYTE_STRINGS | SCALAR_KEYS) == 0 {
            return Ok(lost);
        }
        // As lists, long bytes could exceed the limit on memory. Those in a field that the type drops need not be read again.
        let mut fields = Vec::<(Field<'_>, Vec<usize>)>::new();
        losses(self.sent, &reading.written, &|_| false, &mut |loss| {
            let Loss::Extra(extra) = loss else {
                return Ok(());
            };
            if extra.kind & met == 0 {
                return Ok(());
            }
            charge_bytes(4 * size_of::<(Extras, usize)>())?;
            let is_long = extra.kind == BYTE_STRINGS && self.sent.len() > SHORT_BYTES;
            match extra.scope.missing.filter(|_| is_long) {
                Some(field) => match fields.iter().position(|it| it.0.name == field.name) {
                    Some(index) => fields[index].1.push(extra.at),
                    None if fields.len() < MAX_PROBES => fields.push((field, vec![extra.at])),
                    None => lost.push((extra.kind, extra.at)),
                },
                None => lost.push((extra.kind, extra.at)),
            }
            Ok(())
        })?;
        for (field, positions) in fields {
            if !self.has_no_effect(field, reading)? {
                lost.extend(positions.into_iter().map(|at| (BYTE_STRINGS, at)));
            }
        }
        Ok(lost)
    }

    /// Checks that the value lacks nothing that the recipient needs.
    fn check(&self, reading: &Reading) -> Result<()> {
        match self.recipient {
            Recipient::Program => Ok(()),
            Recipient::Caller | Recipient::Handler => self.check_fields(reading),
            Recipient::Log if reading.written.is_empty() => Err(DecodeError::malformed(
                "the type cannot write the value again",
            )),
            Recipient::Log => self.check_stored(reading),
        }
    }

    /// Checks that the type changes nothing, and drops only fields that have their default.
    fn check_stored(&self, reading: &Reading) -> Result<()> {
        let unknown = |field: Field<'_>| {
            DecodeError::malformed(format!("unknown field `{}`", field.key_text()))
        };
        losses(
            self.sent,
            &reading.written,
            &Field::is_default,
            &mut |loss| match loss {
                Loss::Missing(field) => Err(unknown(field)),
                Loss::Changed(field) => Err(changed(field)),
                Loss::Extra(extra) if extra.kind == SOMES && !extra.scope.is_excused => {
                    Err(changed(extra.scope.field))
                }
                Loss::Extra(_) => Ok(()),
            },
        )?;
        self.start.restore()?;
        let mut suspects = Suspects::new(self.sent);
        misplaced(self.sent, &reading.written, &mut |field| {
            if !field.is_default() {
                suspects.add(field)
            }
        })?;
        self.first_dropped(&suspects.fields, reading)?
            .map_or(Ok(()), |it| Err(unknown(it)))
    }

    /// Checks that the type drops no field that is set. A caller misses such a field only if the type has one of the same kind instead.
    fn check_fields(&self, reading: &Reading) -> Result<()> {
        // The maps in which the value has a field that was not sent, with the kinds and the contents of these fields.
        let (mut maps, mut contents) = (HashSet::default(), HashSet::default());
        let mut filled = HashSet::default();
        losses(&reading.written, self.sent, &|_| false, &mut |loss| {
            if let Loss::Missing(field) = loss {
                maps.insert((field.parent, field.kind()));
                contents.insert((field.parent, field.content));
                filled.extend((!field.is_unset()).then_some(field.parent));
            }
            Ok(())
        })?;
        let is_handler = self.recipient == Recipient::Handler;
        if !is_handler && maps.is_empty() {
            return Ok(());
        }
        self.start.restore()?;

        // One field stands for all with its name, and `others` holds those of further variants.
        let (mut gone, mut others) = (Vec::<Field<'_>>::new(), Suspects::new(self.sent));
        // After a renaming, even a zero must not become another default.
        let may_skip = |it: Field<'a>| it.is_unset() && !filled.contains(&it.parent);
        losses(self.sent, &reading.written, &may_skip, &mut |loss| {
            if let Loss::Missing(field) = loss
                && (is_handler
                    || [None, field.kind()]
                        .iter()
                        .any(|it| maps.contains(&(field.parent, *it))))
            {
                // A field whose value has reappeared under another name is probably an alias.
                let has_moved = contents.contains(&(field.parent, field.content));
                if !has_moved
                    && gone.len() <= MAX_PROBES
                    && gone.iter().all(|it| it.name != field.name)
                {
                    gone.push(field);
                } else {
                    others.add(field);
                }
            }
            Ok(())
        })?;
        if is_handler {
            self.start.restore()?;
            misplaced(self.sent, &reading.written, &mut |field| {
                if !may_skip(field) {
                    others.add(field)
                }
            })?;
        }
        let untested = gone.split_off(gone.len().min(MAX_PROBES));
        gone.extend(others.fields);
        match self
            .first_dropped(&gone, reading)?
            .or_else(|| untested.first().copied())
        {
            Some(field) => Err(self.dropped(field, reading)),
            None => Ok(()),
        }
    }

    fn first_dropped(&self, fields: &[Field<'a>], reading: &Reading) -> Result<Option<Field<'a>>> {
        for field in fields {
            if self.has_no_effect(*field, reading)? {
                return Ok(Some(*field));
            }
        }
        Ok(None)
    }

    /// Describes a dropped field, with the fields that the receiver has filled in beside it.
    #[cold]
    fn dropped(&self, field: Field<'_>, reading: &Reading) -> DecodeError {
        let mut names = Vec::new();
        let _ = misplaced(&reading.written, self.sent, &mut |own| {
            if own.parent == field.parent && names.len() < MAX_NAMES {
                names.push(own.key_text());
            }
        });
        let instead = match names.join("`, `") {
            names if names.is_empty() => names,
            names => format!(", and has `{names}` instead"),
        };
        DecodeError::malformed(format!(
            "the field `{}` is set, but the type of the receiver would drop it{instead}: upgrade the receiver, leave the field out, or give a \
             renamed field its other name with `#[serde(alias)]`",
            field.key_text()
        ))
    }

    /// Returns whether the type reads the same value if `field` holds something else.
    fn has_no_effect(&self, field: Field<'a>, reading: &Reading) -> Result<bool> {
        let mut after = field.value;
        after.skip()?;
        let before = &self.sent[..self.sent.len() - field.value.at()];
        let bytes = [before, &PROBE, after.rest].concat();
        // Positions count from the end, so those before the field move.
        let moved = |at: &usize| match at.checked_sub(field.value.at()) {
            Some(distance @ 1..) => Some(after.at() + PROBE.len() + distance),
            _ => Some(*at).filter(|at| *at <= after.at()),
        };
        let view = View {
            like_json: reading.view.like_json,
            exceptions: reading.view.exceptions.iter().filter_map(moved).collect(),
        };
        match self.read(&bytes, view, &mut 0)? {
            Ok(other) => is_same(&reading.written, &other.written),
            Err(_) => Ok(false),
        }
    }
}

/// Fields that may have been dropped, one for each name and context. Each takes a pass to test, so a long value has fewer.
struct Suspects<'a> {
    fields: Vec<Field<'a>>,
    most: usize,
}

impl<'a> Suspects<'a> {
    fn new(sent: &[u8]) -> Self {
        Self {
            fields: Vec::new(),
            most: (PROBED_BYTES / sent.len().max(1)).clamp(MIN_PROBES, MAX_PROBES),
        }
    }

    fn add(&mut self, field: Field<'a>) {
        let is_alike = |it: &Field<'_>| (it.name, it.context) == (field.name, field.context);
        if self.fields.len() < self.most && !self.fields.iter().any(is_alike) {
            self.fields.push(field);
        }
    }
}

#[cold]
pub(super) fn unfit(error: DecodeError) -> DecodeError {
    explained("a value in CBOR does not fit its type", &error)
}

/// The text does not quote the value, which may be a secret.
fn changed(field: Option<Field<'_>>) -> DecodeError {
    let place = field.map(|it| format!(" in `{}`", it.key_text()));
    DecodeError::malformed(format!(
        "the type would change a value{}, such as an unknown variant",
        place.unwrap_or_default()
    ))
}

static EXACT: View = View::new(0);

/// The kinds that are presented as in JSON when a type has refused the views before. Bytes come after `Some`, because they need far more
/// memory as lists. Keys come last, because a buffered map cannot read numbers from text.
const VIEWS: [Extras; 6] = [
    0,
    SOMES,
    BYTE_STRINGS,
    SOMES | BYTE_STRINGS,
    SOMES | BYTE_STRINGS | SCALAR_KEYS,
    SOMES | BYTE_STRINGS | SCALAR_KEYS | WHOLE_FLOATS,
];

/// `[true, "?", 7]`, which a type that reads a field either refuses or keeps.
const PROBE: [u8; 5] = [ARRAY | 3, TRUE, TEXT | 1, b'?', UNSIGNED | 7];

/// Maximum number of differently named fields that are tested in one value. If more have gone, the value is refused.
const MAX_PROBES: usize = 64;

/// Number of further fields that are tested in a value of any length, and the total length of the passes for more.
const MIN_PROBES: usize = 4;
const PROBED_BYTES: usize = 4 << 20;

/// Maximum number of the receiver's fields that an error names.
const MAX_NAMES: usize = 4;

/// Length of a value up to which its bytes fit into memory as lists.
const SHORT_BYTES: usize = 64 << 10;
