//! Serves one stream of the protocol on iroh: a lane or a call, with or without compression. The
//! first byte is the size of the chunks. The server must answer with valid frames.

#![no_main]

mod support;

use std::{
    future::pending,
    mem,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use blixard_fuzz::grpc::{FuzzService, router};
use blixard_rpc::{
    Peer,
    link::{
        self, Broken, CloseCode, Link, Pulse, Route, Windows, Peaks, RecvHalf, SendHalf, Services, StreamCode,
    },
    transport::iroh::Limits,
    wire::WireError,
};
use bytes::Bytes;
use tokio::{sync::watch, time::timeout};

libfuzzer_sys::fuzz_target!(|data: &[u8]| check(data));

fn check(data: &[u8]) {
    let [cut, rest @ ..] = data else { return };
    let input = Input {
        rest: Bytes::copy_from_slice(rest),
        chunk_bytes: usize::from(*cut) + 1,
        waits: false,
    };
    let client = Client {
        input: Arc::new(Mutex::new(Some(input))),
        output: Output::default(),
    };
    let ((_running, drain), peaks) = (watch::channel(None), Peaks::default());
    let served = link::serve(
        client.clone(),
        Arc::new(router()),
        Services::new([FuzzService::descriptor()]),
        Limits::default(),
        &peaks,
        drain,
    );
    let _ = support::runtime().block_on(async { timeout(Duration::from_millis(10), served).await });
    let end = link::replay(mem::take(&mut client.output.0.lock().unwrap())).end;
    // The server may reset a stream within a frame.
    assert!(matches!(end, Ok(()) | Err(WireError::Truncated)), "{end:?}");
}

/// A connection on which the client opens one stream.
#[derive(Clone)]
struct Client {
    input: Arc<Mutex<Option<Input>>>,
    output: Output,
}

impl Link for Client {
    type Send = Output;
    type Recv = Input;

    async fn open_bi(&self) -> Result<(Output, Input), Broken> {
        pending().await
    }

    async fn open_uni(&self) -> Result<Output, Broken> {
        Ok(Output::default())
    }

    async fn accept_bi(&self) -> Result<(Output, Input), Broken> {
        let input = self.input.lock().unwrap().take();
        match input {
            Some(input) => Ok((self.output.clone(), input)),
            None => pending().await,
        }
    }

    async fn accept_uni(&self) -> Result<Input, Broken> {
        pending().await
    }

    fn close(&self, _: CloseCode, _: &str) {}

    async fn closed(&self) -> Broken {
        pending().await
    }

    fn peer(&self) -> Peer {
        Peer::Unknown
    }
}

impl Windows for Client {}

impl Pulse for Client {}

impl Route for Client {}

/// Receives a chunk in every second poll, so that handlers run before the stream ends.
struct Input {
    rest: Bytes,
    chunk_bytes: usize,
    waits: bool,
}

impl RecvHalf for Input {
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<usize, Broken>> {
        self.waits = !self.waits;
        if self.waits {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        chunks[0] = self.rest.split_to(self.chunk_bytes.min(self.rest.len()));
        Poll::Ready(Ok(usize::from(!chunks[0].is_empty())))
    }

    fn stop(&mut self, _: StreamCode) {}
}

#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<Bytes>>>);

impl SendHalf for Output {
    fn poll_write(
        &mut self,
        _: &mut Context<'_>,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), Broken>> {
        let chunks = mem::take(chunks).iter_mut().map(mem::take);
        self.0
            .lock()
            .unwrap()
            .extend(chunks.filter(|it| !it.is_empty()));
        Poll::Ready(Ok(()))
    }

    fn set_priority(&mut self, _: i32) {}

    fn finish(&mut self) {}

    fn reset(&mut self, _: StreamCode) {}

    fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
        pending()
    }
}
