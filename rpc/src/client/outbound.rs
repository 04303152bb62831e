//! [`Outbound`]: the request of a call before it is encoded, which may borrow from the caller.

use std::path::Path;

use bytes::Bytes;

use crate::{
    call::{Codec, Coding, encode},
    message::{Arguments, Lent, MESSAGE},
    method::MethodDescriptor,
    proto::Value,
    status::Result,
};

/// A value that is encoded like the request of a method. The client keeps it, because a new connection may need another codec.
pub trait Outbound: Send {
    /// Encodes the request, whose content may have at most `limit_bytes`.
    fn encode(&self, method: &MethodDescriptor, codec: Codec, limit_bytes: usize) -> Result<Bytes>;
}

/// The request itself.
pub(super) struct Owned<Q>(pub(super) Q);

impl<Q: Send + 'static> Outbound for Owned<Q> {
    #[inline]
    fn encode(&self, method: &MethodDescriptor, codec: Codec, limit_bytes: usize) -> Result<Bytes> {
        Coding::of_requests(method).encode(&self.0, codec, limit_bytes, method.path)
    }
}

impl<Q: Sync + 'static> Outbound for &Q {
    fn encode(&self, method: &MethodDescriptor, codec: Codec, limit_bytes: usize) -> Result<Bytes> {
        Coding::<Q>::of_requests(method).encode(self, codec, limit_bytes, method.path)
    }
}

impl<F: Fn(&mut Arguments<'_>) + Send> Outbound for Lent<F> {
    fn encode(&self, method: &MethodDescriptor, codec: Codec, limit_bytes: usize) -> Result<Bytes> {
        encode::<Self, MESSAGE>(self, codec, limit_bytes, method.path)
    }
}

macro_rules! slices {
    ($($type:ty $(where $item:ident)?),*) => {$(
        impl$(<$item: Value + Sync>)? Outbound for &$type {
            fn encode(&self, method: &MethodDescriptor, codec: Codec, limit_bytes: usize) -> Result<Bytes> {
                encode::<$type, MESSAGE>(self, codec, limit_bytes, method.path)
            }
        }
    )*};
}

slices!(str, Path, [T] where T);
