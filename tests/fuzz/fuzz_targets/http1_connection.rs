//! Serves a connection with Connect and gRPC-Web in memory. The server must release the connection
//! after the client has left.

#![no_main]

mod support;

use std::{io, sync::LazyLock, time::Duration};

use blixard_fuzz::grpc::router;
use blixard_rpc::{
    Peer,
    call::Encoding,
    transport::grpc::{GrpcHandle, GrpcServer, Listener, Origins},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    runtime::Runtime,
    sync::mpsc,
    time::{sleep, timeout},
};

libfuzzer_sys::fuzz_target!(|data: &[u8]| RUNTIME.block_on(check(data)));

async fn check(data: &[u8]) {
    let (server, connections) = &*SERVER;
    let (mut client, accepted) = duplex(data.len().max(1 << 16));
    client.write_all(data).await.unwrap();
    connections.send(accepted).await.unwrap();
    let mut answer = Vec::new();
    let _ = timeout(Duration::from_millis(10), client.read_to_end(&mut answer)).await;
    drop(client);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(server.connections(), 0, "after {}", answer.escape_ascii());
}

struct Connections(mpsc::Receiver<DuplexStream>);

impl Listener for Connections {
    type Io = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, Peer)> {
        Ok((self.0.recv().await.unwrap(), Peer::Unknown))
    }
}

static RUNTIME: LazyLock<Runtime> = LazyLock::new(support::runtime);

/// All inputs share a server, because its descriptors take longer to build than a call.
static SERVER: LazyLock<(GrpcHandle, mpsc::Sender<DuplexStream>)> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::channel(1);
    let server = GrpcServer::new(router().compress(Encoding::Gzip))
        .web(Origins::only(["https://example.org"]))
        .connect_protocol();
    (server.spawn(Connections(receiver)), sender)
});
