//! Typed details of a status, for `#[derive(RpcError)]`. Details are always encoded as protobuf, whatever codec the call has.

use std::{fmt::Display, marker::PhantomData};

use bytes::BytesMut;

use crate::{
    codec::Codec,
    message::Message,
    method::ErrorDetail,
    proto::Schema,
    status::{Detail, Status},
};

/// An error type whose statuses carry a typed detail. `#[derive(RpcError)]` implements this trait.
pub trait Detailed {
    /// The protobuf package of the detail.
    const PACKAGE: &'static str;

    /// Adds the detail to `schema` and returns its full name there.
    fn describe(schema: &mut Schema) -> String;
}

/// Selects the [`DETAIL`](NoDetail::DETAIL) of a method's error type `E`. The inherent constant exists only if `E` is [`Detailed`], and
/// takes precedence over the constant of the trait [`NoDetail`].
#[derive(Debug)]
pub struct ErrorOf<E>(PhantomData<E>);

impl<E: Detailed> ErrorOf<E> {
    /// The detail of `E`.
    pub const DETAIL: Option<ErrorDetail> = Some(ErrorDetail {
        package: E::PACKAGE,
        describe: E::describe,
    });
}

/// Default for error types that are not [`Detailed`].
pub trait NoDetail {
    /// No detail.
    const DETAIL: Option<ErrorDetail> = None;
}

impl<E> NoDetail for ErrorOf<E> {}

/// Returns the text of `error`, for the message of its status.
#[must_use]
pub fn text(error: &impl Display) -> String {
    error.to_string()
}

/// Adds `detail` to `status`. A detail that cannot be encoded is omitted: the code and the message remain.
#[must_use]
pub fn with_detail<T: Message>(status: Status, type_url: &str, detail: &T) -> Status {
    let mut value = BytesMut::new();
    match detail.encode(Codec::Protobuf, &mut value) {
        Ok(()) => status.with_detail(Detail {
            type_url: type_url.to_owned(),
            value: value.freeze(),
        }),
        Err(_) => status,
    }
}

/// Returns the detail with this type. Returns `None` if the status has no such detail, or if a newer version of the type wrote a detail
/// that this version cannot decode.
#[must_use]
pub fn detail<T: Message>(status: &Status, type_url: &str) -> Option<T> {
    let detail = status
        .details()
        .iter()
        .find(|detail| detail.type_url == type_url)?;
    T::decode(Codec::Protobuf, detail.value.clone()).ok()
}
