//! Sends the input over a byte stream to a gRPC server or client. The first byte selects the server
//! or the client's call, and the second byte is the size of the chunks. The server and the call must
//! end with the stream.

#![no_main]

mod support;

use std::time::Duration;

use blixard_fuzz::grpc::{Fuzz as _, FuzzClient, router};
use blixard_rpc::{Result, Streaming, connect, serve};
use tokio::{
    io::{AsyncWriteExt as _, DuplexStream, copy, duplex, sink, split},
    time::{sleep, timeout},
};

libfuzzer_sys::fuzz_target!(|data: &[u8]| support::runtime().block_on(check(data)));

async fn check(data: &[u8]) {
    let [kind, cut, input @ ..] = data else {
        return;
    };
    let (peer, stream) = duplex(1 << 16);
    let run = async {
        match kind % 4 {
            0 => {
                let server = serve(router()).without_iroh().stream(stream);
                server.spawn().await.unwrap().until_closed().await;
            }
            kind => drop(call(kind, stream).await),
        }
    };
    let run = timeout(Duration::from_secs(600), run);
    let (ended, ()) = tokio::join!(run, send(peer, input, usize::from(*cut) + 1));
    ended.expect("the stream has ended");
}

async fn call(kind: u8, stream: DuplexStream) -> Result<()> {
    let client = FuzzClient::new(connect("the fuzzer").stream(stream).await?);
    match kind {
        1 => client.put(String::new()).await.map(drop),
        2 => {
            client.note(String::new()).await;
            client.flush().await
        }
        _ => {
            let mut texts = client.chat(Streaming::from_iter([String::new()])).await?;
            while texts.next().await.transpose()?.is_some() {}
            Ok(())
        }
    }
}

/// Lets all tasks react to each chunk, so that a request can precede its response.
async fn send(peer: DuplexStream, input: &[u8], chunk_bytes: usize) {
    let (mut from, mut to) = split(peer);
    let write = async {
        for chunk in input.chunks(chunk_bytes) {
            let _ = to.write_all(chunk).await;
            sleep(Duration::from_millis(1)).await;
        }
    };
    let mut discarded = sink();
    tokio::select! {
        biased;
        _ = copy(&mut from, &mut discarded) => {}
        () = write => {}
    }
}
