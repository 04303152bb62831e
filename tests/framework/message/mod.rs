//! Tests of `#[message]` with both codecs, of the schemas that it prints, and of the fuzz corpora.

mod budget;
mod cbor;
mod corpus;
mod embedded;
mod existing;
mod golden;
mod kinds;
mod kitchen;
mod lists;
mod properties;
mod schema;
mod types;
mod versions;
mod wellknown;

/// Code that prost generates from the `.proto` file of `kitchen`. [`golden`] checks that the code is current.
#[allow(
    clippy::doc_markdown,
    clippy::use_self,
    unused_qualifications,
    unreachable_pub,
    unnameable_types,
    dead_code,
    reason = "generated"
)]
#[rustfmt::skip]
mod generated;

use blixard_rpc::{Message, Result, codec::Codec};
use bytes::{Bytes, BytesMut};

pub(crate) const CODECS: [Codec; 2] = [Codec::Protobuf, Codec::Postcard];

pub(crate) fn encode<T: Message>(value: &T, codec: Codec) -> Bytes {
    let mut out = BytesMut::new();
    value.encode(codec, &mut out).unwrap();
    out.freeze()
}

pub(crate) fn decode<T: Message>(codec: Codec, bytes: impl Into<Bytes>) -> Result<T> {
    T::decode(codec, bytes.into())
}
