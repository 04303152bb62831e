//! Unix sockets: clients that send the path of the socket as `:authority` are served like those that send a name.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_harness::{folder::Folder, net::soon};
use blixard_rpc::{
    Router,
    transport::grpc::{GrpcHandle, GrpcServer},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
};

use crate::transport::grpc::support::{
    raw::{bytes_value, framed},
    target::{Handlers, TargetServer},
};

/// Starts a server on a Unix socket and returns its folder and path. The path contains a space, which an `:authority` must not contain.
fn serve(name: &str) -> (GrpcHandle, Folder, PathBuf) {
    let folder = Folder::new(name);
    let path = folder.path().join("a b.sock");
    let server = GrpcServer::new(Router::new().add(TargetServer::new(Handlers::default())));
    let handle = server.spawn(UnixListener::bind(&path).unwrap());
    (handle, folder, path)
}

/// Calls `Echo` with this authority, which is written without any check or encoding, and returns the frames of the response.
async fn call(path: &Path, authority: &[u8]) -> Vec<(u8, Vec<u8>)> {
    let literal = |name: &[u8], value: &[u8]| {
        let lengths = [name.len() as u8, value.len() as u8];
        [&[0x40, lengths[0]], name, &[lengths[1]], value].concat()
    };
    let headers = [
        b"\x83\x86".to_vec(),
        literal(b":path", b"/raw.v1.Target/Echo"),
        literal(b":authority", authority),
        literal(b"content-type", b"application/grpc"),
        literal(b"te", b"trailers"),
    ]
    .concat();
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        let length = payload.len() as u8;
        [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let mut stream = UnixStream::connect(path).await.unwrap();
    let sent = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[]),
        frame(1, 4, 1, &headers),
        frame(0, 1, 1, &framed(&bytes_value(b"a"))),
    ];
    stream.write_all(&sent.concat()).await.unwrap();
    let mut frames = Vec::new();
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let [a, b, c, kind, flags, .., id] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        if id == 1 {
            frames.push((kind, payload));
            // A reset, or the end of the stream.
            if kind == 3 || flags & 1 != 0 {
                return frames;
            }
        }
    }
}

#[tokio::test]
async fn the_authority_may_be_a_path() {
    let (server, _folder, path) = serve("authority");
    let as_is = path.to_str().unwrap();
    let encoded = as_is.replace('/', "%2F").replace(' ', "%20");
    for authority in ["localhost", as_is, encoded.trim_start_matches("%2F")] {
        let frames = soon(call(&path, authority.as_bytes())).await;
        let kinds: Vec<u8> = frames.iter().map(|(kind, _)| *kind).collect();
        assert_eq!(kinds, [1, 0, 1], "{authority}: headers, data, trailers");
        assert_eq!(frames[1].1, framed(&bytes_value(b"a")));
    }
    soon(server.shutdown(Duration::ZERO)).await;
}
