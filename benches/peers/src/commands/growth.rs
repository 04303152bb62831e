//! Costs without a network: those of `peers growth`, which must grow linearly or less, and the codecs of `peers calls`.

use std::{hint::black_box, time::Instant};

use blixard_rpc::{Message, Router, codec::Codec, message};
use bytes::{Bytes, BytesMut};

use crate::{
    Outcome,
    driver::{Estimate, table::print_line},
    messages::{
        data::{self, LARGE_BYTES},
        machine::{Machine, OURS, THEIRS, pb},
    },
    stacks::blixard::others,
};

pub(super) fn run() -> Outcome<()> {
    println!("\nEncoding a nested payload, time relative to prost:");
    for (parts, bytes) in [(1, LARGE_BYTES), (2048, 512), (1, 64)] {
        for depth in [0, 1, 10, 50] {
            print_line(
                &format!("  {parts} x {bytes} B under {depth} levels"),
                Estimate::of(nested(parts, bytes, depth)?),
            );
        }
    }
    println!("Building a router, us per service:");
    let services: Vec<_> = others().take(8000).collect();
    for count in [500, 2000, 8000_u16] {
        let build = || {
            let services = services.iter().take(count.into());
            services.fold(Router::new(), |router, it| {
                router.add_dispatch(it, Router::new())
            })
        };
        let rounds = [(); ROUNDS].map(|()| seconds(1, build) * 1e6 / f64::from(count));
        print_line(&format!("  {count} services"), Estimate::of(rounds));
    }
    Ok(())
}

/// Prints the times for the nested message, relative to prost.
pub(super) fn codecs() -> Outcome<()> {
    let by_prost = || prost::Message::encode_to_vec(black_box(&THEIRS.response));
    let theirs = by_prost();
    let from_prost = || <pb::Machine as prost::Message>::decode(black_box(&theirs[..]));
    THEIRS.check(&from_prost()?)?;
    println!(
        "codecs: nested message of {} bytes, time relative to prost",
        theirs.len()
    );
    for codec in [Codec::Protobuf, Codec::Postcard] {
        let encode = || {
            // A call also encodes into a buffer that has room.
            let mut out = BytesMut::with_capacity(theirs.len());
            black_box(&OURS.response)
                .encode(codec, &mut out)
                .map(|()| out)
        };
        let encoded = encode()?.freeze();
        let decode = || Machine::decode(codec, encoded.clone());
        OURS.check(&decode()?)?;
        let rounds = [(); 4 * ROUNDS].map(|()| {
            [
                seconds(1000, encode),
                seconds(1000, by_prost),
                seconds(1000, decode),
                seconds(1000, from_prost),
            ]
        });
        print_line(
            &format!("  {codec:?}, encoding"),
            Estimate::of(rounds.map(|it| it[0] / it[1])),
        );
        print_line(
            &format!("  {codec:?}, decoding"),
            Estimate::of(rounds.map(|it| it[2] / it[3])),
        );
        print_line(
            &format!("  {codec:?}, both"),
            Estimate::of(rounds.map(|it| (it[0] + it[2]) / (it[1] + it[3]))),
        );
    }
    Ok(())
}

#[message]
struct Ours {
    data: Vec<Bytes>,
    inner: Option<Box<Self>>,
    level: u32,
}

#[derive(prost::Message)]
struct Theirs {
    #[prost(bytes = "bytes", repeated, tag = 1)]
    data: Vec<Bytes>,
    #[prost(message, optional, boxed, tag = 2)]
    inner: Option<Box<Self>>,
    #[prost(uint32, tag = 3)]
    level: u32,
}

fn nested(parts: usize, bytes: usize, depth: u32) -> Outcome<[f64; ROUNDS]> {
    let innermost = Theirs {
        data: vec![data::payload(bytes); parts],
        ..Theirs::default()
    };
    let theirs = (1..=depth).fold(innermost, |inner, level| Theirs {
        data: Vec::new(),
        inner: Some(inner.into()),
        level,
    });
    let by_prost = || prost::Message::encode_to_vec(black_box(&theirs));
    let ours = Ours::decode(Codec::Protobuf, by_prost().into())?;
    let by_us = || {
        let mut out = BytesMut::with_capacity(1024);
        black_box(&ours)
            .encode(Codec::Protobuf, &mut out)
            .map(|()| out)
    };
    if by_us()? != by_prost() {
        return Err("the encodings differ".into());
    }
    Ok([(); ROUNDS].map(|()| seconds(100, by_us) / seconds(100, by_prost)))
}

fn seconds<T>(times: usize, work: impl Fn() -> T) -> f64 {
    let begin = Instant::now();
    for _ in 0..times {
        black_box(work());
    }
    begin.elapsed().as_secs_f64()
}

const ROUNDS: usize = 15;
