//! [`Whole`]: the types of whole requests, responses and items. As for fields, a constant selects the way in which a type is sent.

#![allow(missing_docs, reason = "only generated code uses these items")]

use bytes::{Bytes, BytesMut};

use super::{
    single::{decode_single, describe_single, encode_single},
    traits::{self, Message},
};
use crate::{
    encoding::{
        Fields, Schema, Value, field,
        sendable::{NEVER, PLAIN, PROST, SERDE, Sendable, Way},
    },
    message::{codec::Codec, status::Result},
};

/// The way of a [`Message`].
pub const MESSAGE: u8 = NEVER + 1;
/// The way of a `Box` around a [`Message`], which is sent like the message.
pub const BOXED: u8 = NEVER + 2;
/// The way of a struct, or an enum with data. `#[message]` implements [`Message`] with it.
pub const FIELDS: u8 = NEVER + 3;

/// The functions of [`Message`] that write. Borrowed arguments have only these.
pub trait Encode<const WAY: u8> {
    fn encode(&self, codec: Codec, out: &mut BytesMut) -> Result<()>;

    #[inline]
    fn encoded(&self, _: Codec) -> Option<&Bytes> {
        None
    }

    fn content_bytes(&self) -> Option<usize> {
        None
    }

    fn other_bytes(&self, _: Codec) -> Option<usize> {
        None
    }
}

/// A type that a call can carry in the way with this number.
pub trait Whole<const WAY: u8>: Encode<WAY> + Sized + Send + 'static {
    #[inline]
    fn into_encoded(self, _: Codec) -> Result<Bytes, Self> {
        Err(self)
    }

    fn decode(codec: Codec, bytes: Bytes) -> Result<Self>;

    fn describe(schema: &mut Schema) -> String;
}

macro_rules! messages {
    ($($way:ident: $type:ty),*) => {$(
        impl<M: Message> Encode<$way> for $type {
            #[inline]
            fn encode(&self, codec: Codec, out: &mut BytesMut) -> Result<()> {
                <M as Message>::encode(self, codec, out)
            }

            #[inline]
            fn encoded(&self, codec: Codec) -> Option<&Bytes> {
                <M as Message>::encoded(self, codec)
            }

            fn content_bytes(&self) -> Option<usize> {
                <M as Message>::content_bytes(self)
            }

            fn other_bytes(&self, codec: Codec) -> Option<usize> {
                <M as Message>::other_bytes(self, codec)
            }
        }
    )*};
}

messages!(MESSAGE: M, BOXED: Box<M>);

impl<M: Message> Whole<MESSAGE> for M {
    #[inline]
    fn into_encoded(self, codec: Codec) -> Result<Bytes, Self> {
        Message::into_encoded(self, codec)
    }

    #[inline]
    fn decode(codec: Codec, bytes: Bytes) -> Result<Self> {
        Message::decode(codec, bytes)
    }

    fn describe(schema: &mut Schema) -> String {
        <M as Message>::describe(schema)
    }
}

impl<M: Message> Whole<BOXED> for Box<M> {
    fn decode(codec: Codec, bytes: Bytes) -> Result<Self> {
        Message::decode(codec, bytes).map(Self::new)
    }

    fn describe(schema: &mut Schema) -> String {
        <M as Message>::describe(schema)
    }
}

#[diagnostic::do_not_recommend]
impl<T: Fields + Value> Encode<FIELDS> for T {
    #[inline]
    fn encode(&self, codec: Codec, out: &mut BytesMut) -> Result<()> {
        traits::encode(self, codec, out)
    }

    fn content_bytes(&self) -> Option<usize> {
        traits::variant_bytes(self)
    }

    #[inline]
    fn other_bytes(&self, codec: Codec) -> Option<usize> {
        traits::other_bytes(self, codec)
    }
}

#[diagnostic::do_not_recommend]
impl<T: Fields + Value> Whole<FIELDS> for T {
    #[inline]
    fn decode(codec: Codec, bytes: Bytes) -> Result<Self> {
        traits::decode(codec, &bytes)
    }

    fn describe(schema: &mut Schema) -> String {
        field::describe::<T>(schema)
    }
}

macro_rules! fields {
    ($($way:ident),*) => {$(
        impl<T: Sendable<Way<$way>>> Encode<$way> for T {
            #[inline]
            fn encode(&self, _: Codec, out: &mut BytesMut) -> Result<()> {
                encode_single::<T::Via, T>(self, out)
            }
        }

        impl<T: Sendable<Way<$way>> + Send + 'static> Whole<$way> for T {
            #[inline]
            fn decode(_: Codec, bytes: Bytes) -> Result<Self> {
                decode_single::<T::Via, T>(&bytes)
            }

            fn describe(schema: &mut Schema) -> String {
                describe_single::<T::Via, T>(schema)
            }
        }
    )*};
}

fields!(PLAIN, PROST, SERDE, NEVER);
