//! Encodes and decodes a message in protobuf, with blixard-rpc and with prost.

use std::{future::ready, hint::black_box, sync::Arc};

use blixard_rpc::{Message, codec::Codec};
use bytes::BytesMut;

use super::{
    case::{Caller, Case, caller, expect},
    shapes::{self, Shape, for_shapes, pb, to_message},
};
use crate::Outcome;

macro_rules! prepare {
    ($($shape:ident $method:ident),*) => {
        /// Returns our caller and that of prost.
        pub(super) fn prepare(case: &Case) -> Outcome<[Caller; 2]> {
            match case.shape {
                $(Shape::$shape => both::<shapes::$shape, pb::$shape>(case.message()),)*
            }
        }
    };
}

for_shapes!(prepare);

fn both<M, P>(theirs: P) -> Outcome<[Caller; 2]>
where
    M: Message + PartialEq + Sync,
    P: prost::Message + Default + PartialEq + 'static,
{
    let ours = repeated(to_message::<M>(&theirs)?, |message| {
        let mut out = BytesMut::new();
        message.encode(Codec::Protobuf, &mut out)?;
        Ok(M::decode(Codec::Protobuf, out.freeze())?)
    })?;
    let theirs = repeated(theirs, |message| {
        let encoded = bytes::Bytes::from(message.encode_to_vec());
        Ok(P::decode(encoded)?)
    })?;
    Ok([ours, theirs])
}

/// Each call makes many round trips, so that the loop of the benchmark does not count.
fn repeated<M>(message: M, round_trip: fn(&M) -> Outcome<M>) -> Outcome<Caller>
where
    M: PartialEq + Send + Sync + 'static,
{
    expect(round_trip(&message)? == message)?;
    Ok(caller(Arc::new(message), move |message| {
        ready(
            (0..16).try_for_each(|_| {
                round_trip(black_box(&message)).map(|back| drop(black_box(back)))
            }),
        )
    }))
}
