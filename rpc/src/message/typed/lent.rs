//! Encodes borrowed arguments like the request that their owned types form, without creating that request.

use std::path::Path;

use bytes::{BufMut as _, BytesMut};

use super::{
    single::encode_single,
    traits::{Append, Written, check_written, forget_refused},
    whole::{Encode, MESSAGE},
};
use crate::{
    encoding::{
        Output, Value,
        field::{Plain, put_nested},
        record::Sink,
        via::{Put, Sent},
    },
    message::{codec::Codec, status::Result},
};

/// A request whose fields a function writes.
#[derive(Debug)]
pub struct Lent<F: Fn(&mut Arguments<'_>)>(pub Layout, pub F);

/// The owned type that a [`Lent`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// A struct.
    Struct,
    /// A field without a message of its own.
    Single,
    /// A struct in the first variant of an enum: the arguments before a stream.
    FirstVariant,
}

impl<F: Fn(&mut Arguments<'_>)> Encode<MESSAGE> for Lent<F> {
    fn encode(&self, codec: Codec, out: &mut BytesMut) -> Result<()> {
        forget_refused();
        let mut written = Ok(());
        let out = &mut Output::new(out);
        let mut write = |codec, out: &mut Output<'_>| {
            self.1(&mut Arguments {
                codec,
                out: out.reborrow(),
                written: &mut written,
            })
        };
        match (self.0, codec) {
            (Layout::Struct, _) => write(codec, out),
            (Layout::Single, _) => write(Codec::Protobuf, out),
            (Layout::FirstVariant, Codec::Protobuf) => put_nested(1, out, |out| write(codec, out)),
            (Layout::FirstVariant, Codec::Postcard) => {
                out.put_u8(0);
                write(codec, out);
            }
        }
        check_written(written)
    }

    fn other_bytes(&self, codec: Codec) -> Option<usize> {
        let other = match codec {
            Codec::Protobuf => Codec::Postcard,
            Codec::Postcard => Codec::Protobuf,
        };
        let mut out = BytesMut::new();
        Encode::<MESSAGE>::encode(self, other, &mut out)
            .ok()
            .map(|()| out.len())
    }
}

/// Receives the fields of a [`Lent`]. In both codecs, a struct is the sequence of its fields.
#[derive(Debug)]
#[allow(unnameable_types, reason = "generated code infers it")]
pub struct Arguments<'a> {
    codec: Codec,
    out: Output<'a>,
    written: &'a mut Written,
}

impl Sink for Arguments<'_> {
    fn is_by_tag(&self) -> bool {
        self.codec == Codec::Protobuf
    }

    fn write<T: ?Sized, V: Put<T>>(&mut self, value: &T, tag: u32) {
        if self.codec == Codec::Protobuf {
            V::put(value, tag, &mut self.out);
        } else if self.written.is_ok() {
            *self.written =
                postcard::serialize_with_flavor(&Sent::<V, _>::new(value), Append(&mut self.out));
        }
    }
}

impl Encode<MESSAGE> for str {
    fn encode(&self, _: Codec, out: &mut BytesMut) -> Result<()> {
        encode_single::<Plain, _>(self, out)
    }

    fn content_bytes(&self) -> Option<usize> {
        Some(self.len())
    }
}

impl<T: Value> Encode<MESSAGE> for [T] {
    fn encode(&self, codec: Codec, out: &mut BytesMut) -> Result<()> {
        if codec == Codec::Protobuf || !T::IS_BYTE {
            return encode_single::<Plain, _>(self, out);
        }
        out.extend_from_slice(T::bytes_of(self));
        Ok(())
    }

    fn content_bytes(&self) -> Option<usize> {
        T::IS_BYTE.then_some(self.len())
    }
}

impl Encode<MESSAGE> for Path {
    fn encode(&self, _: Codec, out: &mut BytesMut) -> Result<()> {
        encode_single::<Plain, _>(self, out)
    }
}
