//! One entry of the log, as it is stored and sent. The log or the request knows its length.
//!
//! ```text
//! | log id | kind (1 byte) | content |
//! ```
//!
//! | kind | content |
//! |--:|---|
//! | 0 | none: the entry is blank |
//! | 1 | a command in postcard |
//! | 2 | a membership of `BasicNode`s |
//! | 3 | a command in CBOR |
//! | 4, 5 | any other entry of an application's own types, in postcard or in CBOR |
//!
//! The first format of the log has only the kinds 0 to 2. postcard identifies fields and variants by their position, so only CBOR lets
//! a type change.

use std::any::Any;

use blixard_rpc::{
    internal::{LogLimiter, read_stored, write_stored, write_stored_unchecked},
    status::OneLine,
};
use openraft::{
    EntryPayload, RaftTypeConfig,
    entry::RaftEntry,
    impls,
    type_config::alias::{CommittedLeaderIdOf, EntryPayloadOf, LogIdOf},
};
use serde::{Serialize, de::DeserializeOwned};

use super::postcard;
use super::{
    engine,
    part::{EntryPart, Part},
};

/// Encoding of the application's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Cbor,
    Postcard,
}

/// Appends an entry to `out`. Returns the entry as other members will read it. After an error, `out` may end with a part of the entry.
pub(crate) fn write<C: RaftTypeConfig>(
    entry: &C::Entry,
    encoding: Encoding,
    max_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<C::Entry, String> {
    let is_cbor = encoding == Encoding::Cbor;
    if let Some(command) = command::<C>(entry) {
        let kind = if is_cbor {
            COMMAND_CBOR
        } else {
            COMMAND_POSTCARD
        };
        put(&(Part(&entry.log_id()), kind), out)?;
        let read = write_value(command, encoding, max_bytes, out)?;
        return Ok(C::Entry::new_normal(entry.log_id(), read));
    }
    if (entry as &dyn Any).is::<engine::Entry<C::D>>() {
        // The format of such an entry has the kinds `BLANK` and `MEMBERS` as its variants.
        let start = out.len();
        put(&EntryPart::<C, _>::new(entry), out)?;
        return exactly::<EntryPart<C, C::Entry>>(&out[start..]).map(|part| part.0);
    }
    let kind = if is_cbor { WHOLE_CBOR } else { WHOLE_POSTCARD };
    put(&(Part(&entry.log_id()), kind), out)?;
    write_value(entry, encoding, max_bytes, out)
}

/// Appends an entry that the cluster may have committed. If CBOR cannot carry it within `max_bytes`, it stays in the postcard in which a
/// log or a leader has supplied it.
pub(crate) fn write_accepted<C: RaftTypeConfig>(
    entry: &C::Entry,
    max_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<C::Entry, String> {
    static LINE: LogLimiter<60> = LogLimiter::new();
    let start = out.len();
    write::<C>(entry, Encoding::Cbor, max_bytes, out).or_else(|cause| {
        out.truncate(start);
        let read = write::<C>(entry, Encoding::Postcard, max_bytes, out).map_err(|_| &cause)?;
        if LINE.permit().is_some() {
            tracing::warn!(entry = entry.index(), cause = %OneLine(&cause), "an entry fits only postcard: do not change its type while a log contains it");
        }
        Ok(read)
    })
}

/// Appends a command in CBOR without reading it back, and any other entry as [`write_accepted`] does.
pub(crate) fn write_unchecked<C: RaftTypeConfig>(
    entry: &C::Entry,
    max_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let start = out.len();
    if let Some(command) = command::<C>(entry) {
        put(&(Part(&entry.log_id()), COMMAND_CBOR), out)?;
        if write_stored_unchecked(command, out).is_ok() && out.len() - start <= max_bytes {
            return Ok(());
        }
    }
    out.truncate(start);
    write_accepted::<C>(entry, max_bytes, out).map(drop)
}

/// Returns the command of an entry that has openraft's own type.
pub(crate) fn command<C: RaftTypeConfig>(entry: &C::Entry) -> Option<&C::D> {
    let entry: &impls::Entry<CommittedLeaderIdOf<C>, EntryPayloadOf<C>> =
        (entry as &dyn Any).downcast_ref()?;
    match &entry.payload {
        EntryPayload::Normal(command) => Some(command),
        _ => None,
    }
}

/// Appends a value of the application, and reads it back.
pub(crate) fn write_value<T>(
    value: &T,
    encoding: Encoding,
    max_bytes: usize,
    out: &mut Vec<u8>,
) -> Result<T, String>
where
    T: Serialize + DeserializeOwned + 'static,
{
    let start = out.len();
    let read = match encoding {
        Encoding::Cbor => write_stored(value, out),
        Encoding::Postcard => put(value, out).and_then(|()| exactly(&out[start..])),
    };
    let bytes = out.len() - start;
    if bytes > max_bytes {
        return Err(format!(
            "it is too large: its {bytes} bytes exceed `MAX_COMMAND_BYTES`, a fixed limit of about 10 MiB; split the command"
        ));
    }
    read.map_err(|cause| format!("its type cannot read it back: {cause}"))
}

/// Reads an entry completely.
pub(crate) fn read<C: RaftTypeConfig>(bytes: &[u8]) -> Result<C::Entry, String> {
    let (log_id, rest) = log_id::<C>(bytes)?;
    let entry = match rest {
        [COMMAND_CBOR, content @ ..] => {
            return Ok(C::Entry::new_normal(log_id, read_stored(content)?));
        }
        [COMMAND_POSTCARD, content @ ..] => {
            return Ok(C::Entry::new_normal(log_id, exactly(content)?));
        }
        [WHOLE_CBOR, content @ ..] => read_stored(content)?,
        [WHOLE_POSTCARD, content @ ..] => exactly(content)?,
        [BLANK | MEMBERS, ..] => exactly::<EntryPart<C, C::Entry>>(bytes)?.0,
        _ => return Err("it has the format of a later release".to_owned()),
    };
    Some(entry)
        .filter(|it| it.log_id() == log_id)
        .ok_or_else(|| "its type reads another log id".to_owned())
}

/// Returns the log id of an entry, and the bytes after it.
pub(crate) fn log_id<C: RaftTypeConfig>(bytes: &[u8]) -> Result<(LogIdOf<C>, &[u8]), String> {
    let (Part(log_id), rest) =
        postcard::take_from_bytes(bytes).map_err(|error| error.to_string())?;
    Ok((log_id, rest))
}

/// Appends a value in postcard.
pub(crate) fn put(value: &impl Serialize, out: &mut Vec<u8>) -> Result<(), String> {
    postcard::to_extend(value, out).map_err(|error| error.to_string())
}

fn exactly<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(format!("{} bytes of postcard are left over", rest.len())),
        Err(error) => Err(format!("postcard does not fit the type: {error}")),
    }
}

const BLANK: u8 = 0;
const COMMAND_POSTCARD: u8 = 1;
const MEMBERS: u8 = 2;
const COMMAND_CBOR: u8 = 3;
const WHOLE_POSTCARD: u8 = 4;
const WHOLE_CBOR: u8 = 5;
