//! Checks of the targets for messages. The first byte selects the type: 4 is [`Nested`], and 5 is a
//! stored [`Command`]. The library has the other types.

mod command;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    num::NonZero,
    ops::{Bound, Range, RangeInclusive},
    path::Path,
    sync::Arc,
};

use blixard_rpc::{
    Code, Message as _,
    codec::Codec,
    internal::{read_stored, write_stored},
    message,
    transport::iroh::EndpointAddr,
};
use bytes::{Bytes, BytesMut};
use command::Command;

pub fn check(codec: Codec, data: &[u8], other_types: fn(&[u8])) {
    match data {
        [4, input @ ..] => nested(codec, input),
        [5, input @ ..] => stored(input),
        _ => other_types(data),
    }
}

/// Each field can be empty, so that a seed needs only one. `seeds.py` has the same order.
#[message]
#[derive(Debug)]
struct Nested {
    #[convert(serde)]
    command: Option<Command>,
    address: Option<EndpointAddr>,
    tuple: Option<(u8, String)>,
    options: Option<Option<Option<bool>>>,
    large: Option<(i128, NonZero<u128>)>,
    ranges: Option<(Range<u8>, RangeInclusive<i8>)>,
    bound: Option<Bound<u8>>,
    results: VecDeque<Result<u8, String>>,
    slices: Box<[Arc<[u16]>]>,
    by_pair: BTreeMap<(u8, bool), Vec<u8>>,
    maps: BTreeMap<Option<u8>, BTreeMap<u8, u8>>,
    set: BTreeSet<[u16; 2]>,
    texts: Option<(Arc<str>, Cow<'static, str>, Box<Path>)>,
    socket: Option<SocketAddr>,
    page: Option<Page<Closed>>,
    #[convert(text)]
    converted: Option<u8>,
}

#[message]
#[derive(Debug)]
struct Page<T> {
    items: Vec<T>,
}

/// An enum without `#[unknown]`.
#[message]
#[derive(Debug)]
enum Closed {
    Down,
    Up,
}

/// An accepted message must survive a round trip in both codecs.
fn nested(codec: Codec, input: &[u8]) {
    let Ok(value) = Nested::decode(codec, Bytes::copy_from_slice(input)) else {
        return;
    };
    for codec in [Codec::Postcard, Codec::Protobuf] {
        let mut sent = BytesMut::new();
        value.encode(codec, &mut sent).unwrap();
        match Nested::decode(codec, sent.freeze()) {
            // The budget depends on the length of the encoding.
            Err(status) if status.code() == Code::ResourceExhausted => {}
            // NaN is equal to itself only as text.
            back => assert_eq!(format!("{:?}", back.unwrap()), format!("{value:?}")),
        }
    }
}

fn stored(input: &[u8]) {
    if let Ok(value) = read_stored::<Command>(input) {
        let back = write_stored(&value, &mut Vec::new()).unwrap();
        assert_eq!(format!("{back:?}"), format!("{value:?}"));
    }
}
