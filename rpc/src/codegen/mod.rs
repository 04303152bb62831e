//! Items that generated code uses. They are not part of the public interface and change together with the macros, in the same release.

mod alias;
mod describe;
mod detail;
mod lendable;
mod macros;
mod stream_arguments;
mod trait_probe;

// A crate without `std` can still declare messages.
pub use std::{string::String, sync::Arc};
// These short paths keep each signature of an expansion on one line.
pub use std::{future::Future, marker::Send};

pub use bytes;
pub use serde;

pub use self::{
    alias::{Borrowed, Returned},
    describe::{Parts, Transferable},
    detail::{Detailed, ErrorMessage},
    lendable::Lendable,
    trait_probe::{Otherwise, Printed, TraitProbe},
};
pub use crate::{
    __method as of, __whole as whole,
    call::{
        Request, Response,
        context::Context,
        dispatch::{Channel, Dispatch},
        failure::{ErrorOfCall, Fallible},
        payload::Streaming,
    },
    client::{Client, options::CallOptions, outbound::ByReference},
    encoding::{
        Choice, DecodeError, FieldInfo, FieldType, Fields, Input, Note, NumberInfo, Numbered,
        Output, Schema, Struct, TypeBody, TypeInfo, Value, ValueType, VariantInfo, VariantPayload,
        WireType,
        convert::{As, Convert, Converted, Text},
        prost_field::{One, Prost},
        record,
        sendable::{NEVER, PLAIN, PRESENT, PROST, SERDE, Sendable, Way},
        serial,
    },
    message::{
        code::Code,
        codec::Codec,
        method::{MethodDescriptor, Priority, ServiceDescriptor, Shape},
        status::{Result, Status},
        typed::{BOXED, Encode, FIELDS, Layout, Lent, MESSAGE, Message, Whole},
    },
    server::{Server, Service, shape::Call},
};

/// Result of a service for one call. The name is short because it occurs in every expansion.
pub type Answer = Result<Response>;
