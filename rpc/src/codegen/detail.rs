//! Typed details of a status, for `#[derive(RpcError)]`. Details are always encoded as protobuf, whatever codec the call has.

use std::any::{TypeId, type_name};

use bytes::BytesMut;

use crate::{
    encoding::{Recipient, Schema},
    message::{Codec, Detail, Message, Status, agreement::ErrorVariant},
};

/// An error type whose statuses carry a typed detail. `#[derive(RpcError)]` implements this trait.
pub trait Detailed: Sized + 'static {
    /// The protobuf package of the detail.
    const PACKAGE: &'static str;

    /// Adds the detail to `schema` and returns its full name there.
    fn describe(schema: &mut Schema) -> String;

    /// Returns the variant that the status carries, or the variant for other statuses.
    fn from_status(status: Status) -> Self;
}

/// The message in which `#[derive(RpcError)]` sends the variants of an enum.
pub trait ErrorMessage: Message {
    /// The type URL of the detail.
    const TYPE_URL: &'static str;

    /// Returns the name of the variant, and the format string of its message.
    fn variant(&self) -> (&'static str, &'static str);

    /// Adds the variant to its status, with its label.
    #[must_use]
    fn add_to(&self, status: Status) -> Status {
        with_detail(status, Self::TYPE_URL, self).with_label(variant_of(self).label())
    }

    /// Returns the variant in a status, if the enum `E` or a compatible version of it has written the detail.
    #[must_use]
    fn sent_in<E: 'static>(status: &Status) -> Option<Self> {
        let is_declared = status.is_returned_as::<E>();
        let detail = detail(status, Self::TYPE_URL)?;
        // Servers of other frameworks send no label.
        let is_sent = status
            .label()
            .is_none_or(|label| variant_of(&detail).reads(label, is_declared));
        is_sent.then_some(detail)
    }

    /// Returns the status in the `#[rpc(status)]` variant of the error. Removes a detail of another type with the same name, which a
    /// receiver that reads no labels would take for one of the other variants.
    #[must_use]
    fn other_status(status: Status) -> Status {
        let is_foreign = match status.detail_type(Self::TYPE_URL) {
            Some(of) => of != TypeId::of::<Self>(),
            // The status of another call is passed on. A variant that only newer peers know keeps its detail.
            None => detail::<Self>(&status, Self::TYPE_URL).is_some(),
        };
        if is_foreign {
            status.without_detail(Self::TYPE_URL)
        } else {
            status
        }
    }
}

/// Adds `detail` to `status`. A detail that cannot be encoded is omitted: the code and the message remain.
#[must_use]
fn with_detail<T: Message>(status: Status, type_url: &str, detail: &T) -> Status {
    let mut value = BytesMut::new();
    match detail.encode(Codec::Protobuf, &mut value) {
        Ok(()) => status
            .with_detail(Detail {
                type_url: type_url.to_owned(),
                value: value.freeze(),
            })
            .with_detail_type(TypeId::of::<T>()),
        Err(_) => status,
    }
}

/// Returns the detail with this type. Returns `None` if the status has no such detail, if another type with the same name wrote the detail,
/// or if a newer version of the type wrote a detail that this version cannot decode.
#[must_use]
fn detail<T: Message>(status: &Status, type_url: &str) -> Option<T> {
    if status
        .detail_type(type_url)
        .is_some_and(|it| it != TypeId::of::<T>())
    {
        return None;
    }
    let detail = status
        .details()
        .iter()
        .find(|detail| detail.type_url == type_url)?;
    Recipient::Caller.decodes(|| T::decode(Codec::Protobuf, detail.value.clone()).ok())
}

fn variant_of<T: ErrorMessage>(detail: &T) -> ErrorVariant {
    let (name, text) = detail.variant();
    let full_name = T::TYPE_URL.rsplit('/').next().unwrap_or_default();
    ErrorVariant {
        detail: TypeId::of::<T>(),
        describe: T::describe,
        type_url: T::TYPE_URL,
        origin: full_name
            .rsplit_once('.')
            .map_or_else(type_name::<T>, |it| it.0),
        name,
        text,
    }
}
