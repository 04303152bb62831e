//! Checks the code that reads HTTP/2 before `h2` does. The first byte is the size of the chunks, on
//! which only the rewriting for a remote client may depend.

#![no_main]
#![allow(dead_code, reason = "the included files have more than their parsers")]

#[path = "../../../rpc/src/transport/stream/forward_write.rs"]
mod forward_write;
#[path = "../../../rpc/src/transport/stream/frame_scanner.rs"]
mod frame_scanner;
#[path = "../../../rpc/src/transport/grpc/socket/path_authority.rs"]
mod path_authority;
#[path = "../../../rpc/src/transport/grpc/socket/ping_ack.rs"]
mod ping_ack;
mod support;

/// The path under which the included files import the scanner.
mod transport {
    pub mod stream {
        pub(crate) use crate::{forward_write::forward_write, frame_scanner::*};
    }
}

use std::{
    io,
    pin::Pin,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use frame_scanner::{FrameScanner, MAX_DEBUG_DATA_BYTES, Seen};
use path_authority::PathAuthority;
use ping_ack::DelayedPingAck;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, ReadBuf},
    runtime::Runtime,
};

libfuzzer_sys::fuzz_target!(|data: &[u8]| check(data));

fn check(data: &[u8]) {
    let [cut, rest @ ..] = data else { return };
    let [whole, split] = [usize::MAX, usize::from(*cut) + 1].map(|chunk_bytes| {
        let chunks = Chunks { rest, chunk_bytes };
        let rewritten = read(PathAuthority::new(chunks, true));
        let seen = scan(rest, chunk_bytes);
        // An empty authority grows to `localhost`, and an incomplete last frame is held back.
        let filled_in = rewritten.windows(9).filter(|it| it == b"localhost").count();
        assert!(rewritten.len() <= rest.len() + 10 * filled_in);
        // Only an empty authority with a literal name shrinks, by at most two bytes.
        assert!(rewritten.len() + 2 * filled_in >= complete_bytes(rest));
        let passed_on = scan(&rewritten, chunk_bytes);
        assert!(seen.starts_with(&passed_on) && seen.len() - passed_on.len() <= 1);
        let remote = read(PathAuthority::new(chunks, false));
        assert_eq!(remote.len(), rest.len());
        assert!(
            remote
                .iter()
                .zip(rest)
                .all(|(new, old)| new == old || *new == b'-')
        );
        assert_eq!(scan(&remote, chunk_bytes), seen);
        let delayed = read(DelayedPingAck::new(chunks, &Arc::new(true.into())));
        assert_eq!(scan(&delayed, chunk_bytes), seen);
        (seen, rewritten, delayed)
    });
    assert_eq!(whole, split);
}

/// Returns the length of the stream without an incomplete last frame.
fn complete_bytes(stream: &[u8]) -> usize {
    let (mut scanner, mut read, mut complete) = (FrameScanner::default(), 0, 0);
    while read < stream.len() {
        read += scanner.advance(&stream[read..]).1;
        if scanner.is_between_frames() {
            complete = read;
        }
    }
    complete
}

fn scan(stream: &[u8], chunk_bytes: usize) -> Vec<Seen> {
    let (mut scanner, mut all) = (FrameScanner::default(), Vec::new());
    for chunk in stream.to_vec().chunks_mut(chunk_bytes) {
        scanner.scan(chunk, |seen| {
            if let Seen::GoAway(it) = &seen {
                assert!(it.debug_data.len() <= MAX_DEBUG_DATA_BYTES);
            }
            all.push(seen);
            all.len() % 2 == 0
        });
    }
    all
}

fn read(mut from: impl AsyncRead + Unpin) -> Vec<u8> {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(support::runtime);
    let mut bytes = Vec::new();
    RUNTIME.block_on(from.read_to_end(&mut bytes)).unwrap();
    bytes
}

#[derive(Clone, Copy)]
struct Chunks<'a> {
    rest: &'a [u8],
    chunk_bytes: usize,
}

impl AsyncRead for Chunks<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let length = self.chunk_bytes.min(self.rest.len()).min(out.remaining());
        out.put_slice(self.rest.split_off(..length).unwrap());
        Poll::Ready(Ok(()))
    }
}
