//! [`Case`]: one row of the benchmark, and the list of all rows.

use std::fmt;

use fastrand::Rng;
use prost::Message as _;

use crate::messages::shapes::{Draw, Shape, for_shapes, pb};

/// A shape in a kind of call, over an interface.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Case {
    pub interface: Interface,
    /// The kind of type that blixard-rpc sends. A rival sends the kind that it is made for.
    pub types: Types,
    pub call: Call,
    pub shape: Shape,
    pub bytes: usize,
    pub in_flight: usize,
    pub seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interface {
    Iroh,
    Grpc,
    Unix,
    Child,
    Json,
    /// The Python client over iroh, beside grpcio over TLS.
    Python,
    /// Encoding and decoding in protobuf, without a call.
    Codec,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Types {
    Message,
    Serde,
    Prost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Unary,
    OneWay,
    Download(u64),
    Upload(u64),
    /// A new connection with one call.
    Connect,
    /// Small calls after a second of large ones. The rival is a connection of ours without the large calls.
    AfterLarge,
}

impl Case {
    pub(crate) fn all(seed: u64) -> Vec<Self> {
        use {Interface::*, Shape::*};

        let mut cases = Vec::new();
        let mut add = |interface, types, call, (shape, bytes), in_flight| {
            cases.push(Self {
                interface,
                types,
                call,
                shape,
                bytes,
                in_flight,
                seed,
            });
        };
        let small = (Small, 16);
        let messages = [
            (Empty, 0),
            small,
            (Nested, KIB),
            (Rows, 256 * KIB),
            (Numbers, 64 * KIB),
            (Map, 16 * KIB),
            (Tree, 16 * KIB),
            (Text, 64 * KIB),
            (Blob, 64 * KIB),
            (Blob, 8 * KIB * KIB),
        ];
        for (interface, kinds) in [
            (Iroh, &[Types::Message, Types::Serde, Types::Prost][..]),
            (Grpc, &[Types::Message, Types::Prost]),
            (Unix, &[Types::Message, Types::Serde]),
            (Child, &[Types::Message]),
            (Json, &[Types::Message]),
            (Python, &[Types::Message]),
            (Codec, &[Types::Message]),
        ] {
            for (&types, message) in kinds
                .iter()
                .flat_map(|types| messages.map(|message| (types, message)))
            {
                // serde_json would write bytes as a list of numbers.
                if interface == Json && message.0 == Blob {
                    continue;
                }
                add(interface, types, Call::Unary, message, 1);
                if !matches!(interface, Codec | Python) && (1..=KIB).contains(&message.1) {
                    add(interface, types, Call::Unary, message, 64);
                }
            }
        }
        for interface in [Iroh, Grpc] {
            for call in [Call::Download, Call::Upload] {
                for (items, in_flight) in [(3, 1), (3, 64), (4096, 1)] {
                    add(interface, Types::Message, call(items), small, in_flight);
                }
            }
        }
        add(Iroh, Types::Serde, Call::Download(4096), small, 1);
        add(Iroh, Types::Message, Call::OneWay, small, 1);
        add(Iroh, Types::Message, Call::OneWay, small, 64);
        add(Iroh, Types::Message, Call::AfterLarge, small, 64);
        for interface in [Iroh, Grpc, Unix] {
            add(interface, Types::Message, Call::Connect, small, 1);
        }
        cases
    }

    /// Draws the message of this case. All stacks get the same one.
    pub(crate) fn message<M: Draw>(&self) -> M {
        M::draw(&mut Rng::with_seed(self.seed), self.bytes)
    }

    /// Returns the message of this case in protobuf.
    pub(crate) fn protobuf(&self) -> Vec<u8> {
        macro_rules! encode {
            ($($shape:ident $method:ident),*) => {
                match self.shape {
                    $(Shape::$shape => self.message::<pb::$shape>().encode_to_vec(),)*
                }
            };
        }
        for_shapes!(encode)
    }

    pub(crate) const fn rival(&self) -> &'static str {
        match (self.call, self.interface) {
            (Call::AfterLarge, _) => "before",
            (_, Interface::Iroh) => "irpc",
            (_, Interface::Grpc) => "tonic",
            (_, Interface::Unix | Interface::Child) => "tarpc",
            (_, Interface::Json) => "axum",
            (_, Interface::Python) => "grpcio",
            (_, Interface::Codec) => "prost",
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            interface,
            types,
            call,
            shape,
            bytes,
            in_flight,
            ..
        } = self;
        let size = match bytes {
            ..KIB => bytes.to_string(),
            _ => format!("{}k", bytes / KIB),
        };
        let name = format!("{interface:?}/{types:?}/{call:?}/{shape:?}-{size}/x{in_flight}");
        f.pad(&name.to_lowercase().replace('(', "-").replace(')', ""))
    }
}

/// Number of one-way calls after which a caller waits until the server has handled them.
pub(crate) const ONE_WAY_BURST: usize = 16;

const KIB: usize = 1024;
