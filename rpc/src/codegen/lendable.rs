//! [`Lendable`]: the owned type of a borrowed slice. Generated code uses no other trait for such an argument, so that the compiler
//! reports an unsuitable element once.

#![allow(missing_docs, reason = "only generated code uses these items")]

use serde::Serializer;

use super::describe::{Part, Transferable};
use crate::encoding::{
    DecodeError, FieldType, Input, Schema, WireType,
    record::{Sink, field_functions},
    sendable::{Sendable, Way},
    via::{Put, Via},
};

#[diagnostic::on_unimplemented(
    message = "`&{Slice}` cannot be sent in a call",
    label = "not a type that a call can carry",
    note = "a struct or enum of your own needs `#[message]`",
    note = "any other type needs `#[derive(Serialize, Deserialize)]`, and `#[iroh_service(serde)]` before the trait"
)]
pub trait Lendable<Slice: ?Sized, const WAY: u8>: Sized {
    const PART: Part;

    field_functions!();

    fn emit_slice<O: Sink>(value: &Slice, tag: u32, sink: &mut O);
}

#[diagnostic::do_not_recommend]
impl<T, Slice: ?Sized, const WAY: u8> Lendable<Slice, WAY> for T
where
    T: Sendable<Way<WAY>, Via: Put<Slice>> + Transferable<WAY>,
{
    const PART: Part = <T as Transferable<WAY>>::PART;

    type Via = <T as Sendable<Way<WAY>>>::Via;

    fn emit_slice<O: Sink>(value: &Slice, tag: u32, sink: &mut O) {
        <T as Sendable<Way<WAY>>>::emit_borrowed(value, tag, sink);
    }
}
