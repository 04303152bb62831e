//! [`Case`]: one row of the benchmark, and the list of all rows.

use std::{fmt, sync::Arc};

use fastrand::Rng;
use futures_util::future::BoxFuture;

use super::shapes::{Draw, Shape};
use crate::Outcome;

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

/// Makes one call of a case, and checks its response.
pub(crate) type Caller = Arc<dyn Fn() -> BoxFuture<'static, Outcome<()>> + Send + Sync>;

/// Creates a caller that passes a copy of `client` to `call`.
pub(crate) fn caller<C, F>(client: C, call: impl Fn(C) -> F + Send + Sync + 'static) -> Caller
where
    C: Clone + Send + Sync + 'static,
    F: Future<Output = Outcome<()>> + Send + 'static,
{
    Arc::new(move || Box::pin(call(client.clone())))
}

/// Creates a caller that sends `message`, and expects it as the response.
pub(crate) fn echo<C, M, F>(client: C, message: M, call: fn(C, M) -> F) -> Caller
where
    C: Clone + Send + Sync + 'static,
    M: Clone + PartialEq + Send + Sync + 'static,
    F: Future<Output = Outcome<M>> + Send + 'static,
{
    caller(
        (client, Arc::new(message)),
        move |(client, message)| async move {
            expect(call(client, M::clone(&message)).await? == *message)
        },
    )
}

pub(crate) fn expect(is_right: bool) -> Outcome<()> {
    Ok(is_right.then_some(()).ok_or("the response is wrong")?)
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
