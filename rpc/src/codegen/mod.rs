//! Items that generated code uses. They are not part of the public interface and change together with the macros, in the same release.

mod alias;
mod describe;
mod detail;
mod lendable;
mod stream_arguments;
mod trait_probe;

// A crate without `std` can still declare messages.
pub use std::{string::String, sync::Arc};
// These short paths keep each signature of an expansion on one line.
pub use std::{future::Future, marker::Send};

pub use bytes::{Bytes, BytesMut};
pub use serde;

pub use self::{
    alias::{Borrowed, Returned},
    describe::{Parts, Transferable, methods, oneway, service, with_errors},
    detail::{Detailed, ErrorMessage, other_status, sent_variant, with_variant},
    lendable::Lendable,
    stream_arguments::{unwrap_items, wrap_items},
    trait_probe::{Otherwise, Printed, TraitProbe},
};
pub use crate::{
    __method as of, __whole as whole,
    call::{
        Request, Response,
        context::Context,
        error::{ErrorOfCall, Fallible},
        payload::Streaming,
    },
    client::{Client, options::CallOptions, outbound::ByReference},
    code::Code,
    codec::Codec,
    dispatch::{Channel, Dispatch},
    message::{
        codec::{Message, decode, encode, other_bytes, variant_bytes},
        lent::{Layout, Lent},
        single::{decode_single, describe_single, encode_single},
        whole::{BOXED, MESSAGE},
    },
    method::{MethodDescriptor, Priority, ServiceDescriptor, Shape},
    proto::{
        Choice, DecodeError, FieldInfo, FieldType, Fields, Input, Note, NumberInfo, Numbered,
        Output, Reserved, Schema, Struct, TypeBody, TypeInfo, Value, ValueType, VariantInfo,
        VariantPayload, WireType, absent_message, check_number, convert,
        field::{Plain, describe as describe_value, put_nested},
        merge_choice, merge_message, numbered, prost_field, put_message, record,
        sendable::{NEVER, PLAIN, PRESENT, PROST, SERDE, Sendable, Way},
        serial, take_choice, take_message, unchanged,
    },
    server::{Server, Service, shape::Call},
    status::error::{Result, Status},
};

/// Result of a service for one call. The name is short because it occurs in every expansion.
pub type Answer = Result<Response>;
