//! A packed struct is sent like the same struct with aligned fields.
#![deny(warnings)]

use blixard_rpc::{Message, codec::Codec, codegen::bytes::BytesMut, message};

macro_rules! structs {
    ($module:ident, $repr:meta) => {
        mod $module {
            #[super::message]
            #[derive(Clone, Copy, Debug, PartialEq)]
            #[$repr]
            pub(super) struct Id(pub(super) u64);

            #[super::message]
            #[derive(Clone, Copy, Debug, PartialEq)]
            #[$repr]
            pub(super) struct Pair<T: Copy>(pub(super) u8, pub(super) T);

            #[super::message]
            #[derive(Clone, Copy, Debug, PartialEq)]
            #[$repr]
            pub(super) struct Header {
                #[tag(9)]
                pub(super) kind: u8,
                #[tag(1)]
                pub(super) pair: Pair<Id>,
                #[convert(text)]
                pub(super) length: u32,
            }

            pub(super) const fn header(kind: u8, id: u64) -> Header {
                Header { kind, pair: Pair(kind, Id(id)), length: 70_000 }
            }
        }
    };
}

structs!(aligned, repr(C));
structs!(packed, repr(C, packed));
structs!(half, repr(packed(2), C));

fn encoded(messages: &[impl Message], codec: Codec) -> BytesMut {
    let mut out = BytesMut::new();
    for message in messages {
        message.encode(codec, &mut out).unwrap();
    }
    out
}

#[cfg_attr(test, test)]
fn main() {
    for codec in [Codec::Protobuf, Codec::Postcard] {
        let bytes = encoded(&[packed::header(1, 2)], codec).freeze();
        assert_eq!(bytes, encoded(&[aligned::header(1, 2)], codec));
        assert_eq!(half::Header::decode(codec, bytes).unwrap(), half::header(1, 2));
    }
    // Protobuf merges the second message into the first.
    let both = encoded(&[packed::header(1, 2), packed::header(0, 3)], Codec::Protobuf).freeze();
    assert_eq!(packed::Header::decode(Codec::Protobuf, both).unwrap(), packed::header(1, 3));
}
