//! Servers on other listeners than TCP: a Unix socket, and byte streams in memory.

use std::{io, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{
    Peer, Router,
    transport::grpc::{GrpcServer, Listener},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream},
    sync::mpsc::{Receiver, channel},
};

use crate::transport::grpc::support::{
    raw::{bytes_value, framed, read, request},
    target::{Handlers, TargetServer},
};

fn server() -> GrpcServer {
    GrpcServer::new(Router::new().add(TargetServer::new(Handlers::default())))
}

/// Checks that the server answers a call over this byte stream.
async fn check(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
    let (mut send, connection) = h2::client::handshake(io).await.unwrap();
    tokio::spawn(connection);
    let call = request("Echo").body(()).unwrap();
    let (response, mut stream) = send.send_request(call, false).unwrap();
    let message = framed(&bytes_value(b"a"));
    stream.send_data(message.clone(), true).unwrap();
    let reply = soon(read(response)).await;
    reply.check(0, "");
    assert_eq!(reply.body, message);
}

#[cfg(unix)]
#[tokio::test]
async fn a_unix_socket() {
    use tokio::net::{UnixListener, UnixStream};

    let folder = std::env::temp_dir().join(format!("blixard-grpc-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let path = folder.join("socket");
    let handle = server().spawn(UnixListener::bind(&path).unwrap());
    assert_eq!(handle.local_addr(), None);
    check(UnixStream::connect(&path).await.unwrap()).await;
    soon(handle.shutdown(Duration::ZERO)).await;
    std::fs::remove_dir_all(&folder).unwrap();
}

/// A listener that returns the streams of a channel, and an error before each of them.
struct StreamListener {
    streams: Receiver<DuplexStream>,
    has_failed: bool,
}

impl Listener for StreamListener {
    type Io = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, Peer)> {
        self.has_failed = !self.has_failed;
        if self.has_failed {
            return Err(io::Error::other("none just now"));
        }
        match self.streams.recv().await {
            Some(stream) => Ok((stream, Peer::Memory)),
            None => std::future::pending().await,
        }
    }
}

#[tokio::test]
async fn a_listener_continues_after_errors() {
    let (sender, streams) = channel(1);
    let handle = server().spawn(StreamListener {
        streams,
        has_failed: false,
    });
    for _ in 0..3 {
        let (client, server_end) = tokio::io::duplex(1024);
        soon(sender.send(server_end)).await.unwrap();
        check(client).await;
    }
    soon(handle.shutdown(Duration::ZERO)).await;
}
