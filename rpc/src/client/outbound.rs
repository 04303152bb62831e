//! [`Outbound`]: the request of a call before it is encoded, which may borrow from the caller.

use std::path::Path;

use bytes::Bytes;

use crate::{
    call::{Coding, Streaming, encode},
    encoding::Value,
    message::{Arguments, Codec, Lent, MESSAGE, MethodDescriptor, Result},
};

/// A value that is encoded like the request of a method. The client keeps it, because a new connection may need another codec.
///
/// `Q` is the type of the request if the value is the request itself, and [`ByReference`] otherwise.
#[allow(unnameable_types, reason = "generated code infers it")]
pub trait Outbound<Q>: Send {
    /// Encodes the request, whose content may have at most `limit_bytes`.
    fn encode_for(
        &self,
        method: &MethodDescriptor,
        codec: Codec,
        limit_bytes: usize,
    ) -> Result<Bytes>;
}

/// The marker of a request that borrows from the caller.
#[derive(Debug)]
pub struct ByReference;

impl<Q: Send + 'static> Outbound<Q> for Q {
    #[inline]
    fn encode_for(
        &self,
        method: &MethodDescriptor,
        codec: Codec,
        limit_bytes: usize,
    ) -> Result<Bytes> {
        Coding::of_requests(method).encode(self, codec, limit_bytes, method.path)
    }
}

impl<Q: Sync + 'static> Outbound<ByReference> for &Q {
    fn encode_for(
        &self,
        method: &MethodDescriptor,
        codec: Codec,
        limit_bytes: usize,
    ) -> Result<Bytes> {
        Coding::<Q>::of_requests(method).encode(self, codec, limit_bytes, method.path)
    }
}

impl<F: Fn(&mut Arguments<'_>) + Send> Outbound<ByReference> for Lent<F> {
    fn encode_for(
        &self,
        method: &MethodDescriptor,
        codec: Codec,
        limit_bytes: usize,
    ) -> Result<Bytes> {
        encode::<Self, MESSAGE>(self, codec, limit_bytes, method.path)
    }
}

macro_rules! slices {
    ($($type:ty $(where $item:ident)?),*) => {$(
        impl$(<$item: Value + Sync>)? Outbound<ByReference> for &$type {
            fn encode_for(&self, method: &MethodDescriptor, codec: Codec, limit_bytes: usize) -> Result<Bytes> {
                encode::<$type, MESSAGE>(self, codec, limit_bytes, method.path)
            }
        }
    )*};
}

slices!(str, Path, [T] where T);

/// The requests of a call with a request stream: a [`Streaming`], which the other arguments of the method may precede.
#[allow(unnameable_types, reason = "generated code infers it")]
pub trait OutboundStream<Q, E> {
    /// Returns the message that precedes the stream, and the stream.
    fn split(self) -> (Option<impl Outbound<ByReference>>, Streaming<Q, E>);
}

impl<Q, E> OutboundStream<Q, E> for Streaming<Q, E> {
    fn split(self) -> (Option<impl Outbound<ByReference>>, Self) {
        (None::<&str>, self)
    }
}

impl<F: Outbound<ByReference>, Q, E> OutboundStream<Q, E> for (F, Streaming<Q, E>) {
    fn split(self) -> (Option<impl Outbound<ByReference>>, Streaming<Q, E>) {
        (Some(self.0), self.1)
    }
}
