//! [`Part`] and [`EntryPart`]: parts of messages and files that are encoded in our formats.
//!
//! The engine's network also works with type configurations of applications. The types of such a configuration have the encoding that the
//! application has chosen. All type comparisons of this file are evaluated at compile time.

use std::{any::Any, fmt::Display};

use openraft::{RaftTypeConfig, type_config::alias::DOf};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
};

use super::{engine, value};

/// Vote, log id, membership or metadata of a snapshot. A reference can be encoded, and a value decoded.
pub(crate) struct Part<T>(pub(crate) T);

impl<T: Any + Serialize> Serialize for Part<&T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let part: &dyn Any = self.0;
        if let Some(vote) = part.downcast_ref::<engine::Vote>() {
            value::Vote::from(vote).serialize(serializer)
        } else if let Some(log_id) = part.downcast_ref::<engine::LogId>() {
            value::LogId::from(log_id).serialize(serializer)
        } else if let Some(log_id) = part.downcast_ref::<Option<engine::LogId>>() {
            log_id
                .as_ref()
                .map(value::LogId::from)
                .serialize(serializer)
        } else if let Some(members) = part.downcast_ref::<engine::StoredMembership>() {
            value::StoredMembers::from(members).serialize(serializer)
        } else if let Some(meta) = part.downcast_ref::<engine::SnapshotMeta>() {
            value::SnapshotMeta::from(meta).serialize(serializer)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de, T: Any + DeserializeOwned> Deserialize<'de> for Part<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut part = None;
        let slot: &mut dyn Any = &mut part;
        if let Some(vote) = slot.downcast_mut::<Option<engine::Vote>>() {
            *vote = Some(decode::<value::Vote, _, _>(deserializer)?);
        } else if let Some(log_id) = slot.downcast_mut::<Option<engine::LogId>>() {
            *log_id = Some(decode::<value::LogId, _, _>(deserializer)?);
        } else if let Some(log_id) = slot.downcast_mut::<Option<Option<engine::LogId>>>() {
            let found = Option::<value::LogId>::deserialize(deserializer)?;
            *log_id = Some(found.map(engine::LogId::from));
        } else if let Some(members) = slot.downcast_mut::<Option<engine::StoredMembership>>() {
            *members = Some(decode::<value::StoredMembers, _, _>(deserializer)?);
        } else if let Some(meta) = slot.downcast_mut::<Option<engine::SnapshotMeta>>() {
            *meta = Some(decode::<value::SnapshotMeta, _, _>(deserializer)?);
        } else {
            part = Some(T::deserialize(deserializer)?);
        }
        part.map(Self).ok_or_else(|| D::Error::custom("no value"))
    }
}

/// Entry of the log. A reference can be encoded, and a value decoded.
pub(crate) struct EntryPart<C, E>(pub(crate) E, std::marker::PhantomData<fn() -> C>);

impl<C, E> EntryPart<C, E> {
    pub(crate) const fn new(entry: E) -> Self {
        Self(entry, std::marker::PhantomData)
    }
}

impl<C: RaftTypeConfig> Serialize for EntryPart<C, &C::Entry> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let part: &dyn Any = self.0;
        match part.downcast_ref::<engine::Entry<DOf<C>>>() {
            Some(entry) => value::Entry::from(entry).serialize(serializer),
            None => self.0.serialize(serializer),
        }
    }
}

impl<'de, C: RaftTypeConfig> Deserialize<'de> for EntryPart<C, C::Entry> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut part = None;
        let slot: &mut dyn Any = &mut part;
        match slot.downcast_mut::<Option<engine::Entry<DOf<C>>>>() {
            Some(entry) => *entry = Some(decode::<value::Entry<DOf<C>>, _, _>(deserializer)?),
            None => part = Some(C::Entry::deserialize(deserializer)?),
        }
        let part = part.ok_or_else(|| D::Error::custom("no value"))?;
        Ok(Self::new(part))
    }
}

/// Decodes a value in our format, and converts it to the type of the engine.
fn decode<'de, F, T, D>(deserializer: D) -> Result<T, D::Error>
where
    F: Deserialize<'de> + TryInto<T, Error: Display>,
    D: Deserializer<'de>,
{
    F::deserialize(deserializer)?
        .try_into()
        .map_err(D::Error::custom)
}
