//! Items that generated code uses. They are not part of the public interface and change together with the macros, in the same release.

mod alias;
mod beside;
mod describe;
mod detail;
mod lendable;
mod pick;

pub use std::{
    clone::Clone,
    convert::Into,
    future::Future,
    marker::Send,
    option::Option::{self, None, Some},
    primitive::{bool, str, u32, usize},
    result::Result as StdResult,
    string::String,
    sync::{Arc, OnceLock},
    time::Duration,
};

pub use bytes::{Bytes, BytesMut};
pub use prost;
pub use serde;

pub use self::{
    alias::{Borrowed, Returned},
    beside::{unwrap_items, wrap_items},
    describe::{Part, Parts, Transferable, methods, oneway, service, with_errors},
    detail::{
        Detailed, ErrorMessage, detail, other_status, sent_variant, with_detail, with_variant,
    },
    lendable::Lendable,
    pick::{MaybeDetailed, Otherwise, Pick},
};
pub use crate::{
    __method as of, __whole as whole,
    call::{Codec, Context, ErrorOfCall, Fallible, Request, Response, Streaming},
    client::{CallOptions, Client},
    code::Code,
    dispatch::{Channel, Dispatch},
    message::{
        Arguments, BOXED, Layout, Lent, MESSAGE, Message, decode, decode_single, describe_single,
        encode, encode_single, other_bytes,
    },
    method::{Fingerprint, MethodDescriptor, Priority, ServiceDescriptor, Shape},
    proto::{
        self, Choice, DecodeError, Field, FieldInfo, FieldType, Fields, Input, Key, Note,
        NumberInfo, Numbered, Schema, Struct, TypeBody, TypeInfo, Value, ValueType, VariantInfo,
        VariantPayload, WireType, convert,
        field::{self, Plain, describe as describe_value, put_nested},
        picked::{NEVER, PLAIN, PRESENT, PROST, SERDE, Sendable},
        prost_field, record, serial,
    },
    server::{Call, Server, Service},
    status::{Result, Status},
};

/// Result of a service for one call. The name is short because it occurs in every expansion.
pub type Answer = Result<Response>;
