//! Encodes and decodes a message in protobuf, with blixard-rpc and with prost.

use std::{future::ready, hint::black_box, sync::Arc};

use blixard_rpc::{Message, codec::Codec};
use bytes::{Bytes, BytesMut};

use super::{Caller, Case, caller, expect};
use crate::{
    Outcome,
    messages::shapes::{self, Shape, for_shapes, pb, to_message},
};

macro_rules! callers {
    ($($shape:ident $method:ident),*) => {
        pub(crate) fn ours(case: &Case) -> Outcome<Caller> {
            match case.shape {
                $(Shape::$shape => with_ours::<shapes::$shape>(to_message(&case.message::<pb::$shape>())?),)*
            }
        }

        pub(crate) fn prost(case: &Case) -> Outcome<Caller> {
            match case.shape {
                $(Shape::$shape => with_prost::<pb::$shape>(case.message()),)*
            }
        }
    };
}

for_shapes!(callers);

fn with_ours<M: Message + PartialEq + Sync>(message: M) -> Outcome<Caller> {
    repeated(message, |message| {
        let mut out = BytesMut::new();
        message.encode(Codec::Protobuf, &mut out)?;
        Ok(M::decode(Codec::Protobuf, out.freeze())?)
    })
}

fn with_prost<M: prost::Message + Default + PartialEq + 'static>(message: M) -> Outcome<Caller> {
    repeated(message, |message| {
        Ok(M::decode(Bytes::from(message.encode_to_vec()))?)
    })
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
