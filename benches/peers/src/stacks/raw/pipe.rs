//! The baseline of `peers relay`. Two processes carry the bytes of a TCP connection on an iroh stream, without reading them.

use iroh::{
    EndpointAddr,
    endpoint::{Connection, RecvStream, SendStream},
};
use tokio::{
    io::{copy_bidirectional_with_sizes, join},
    net::{TcpListener, TcpStream},
};

use crate::{
    Outcome,
    driver::process,
    net::{Net, Quic, endpoint},
};

/// Runs one end. Its arguments and its output are those of the same command of `blixard`.
pub(crate) fn run(arguments: &[&str]) -> Outcome<()> {
    let workers = std::thread::available_parallelism()?.get().div_ceil(2);
    let runtime = process::runtime(workers)?;
    match arguments {
        ["expose", url, ..] => runtime.block_on(expose(url)),
        ["proxy", peer, ..] => runtime.block_on(proxy(serde_json::from_str(peer)?)),
        _ => Err("expected `expose URL` or `proxy PEER`".into()),
    }
}

async fn expose(url: &str) -> Outcome<()> {
    let server = url.trim_start_matches("http://").trim_end_matches('/');
    let server: std::net::SocketAddr = server.parse()?;
    let serve = move |connection: Connection| async move {
        let stream = connection.accept_bi().await?;
        copy(TcpStream::connect(server).await?, stream).await
    };
    let quic = Quic::serve(Net::LOOPBACK, ALPN, serve).await?;
    println!("{}", serde_json::to_string(&quic.server)?);
    std::future::pending().await
}

async fn proxy(peer: EndpointAddr) -> Outcome<()> {
    let endpoint = endpoint(Net::LOOPBACK, ALPN).await?;
    let listener = TcpListener::bind(Net::LOOPBACK.bind()).await?;
    println!("http://{}", listener.local_addr()?);
    loop {
        let (socket, _) = listener.accept().await?;
        let connection = endpoint.connect(peer.clone(), ALPN).await?;
        tokio::spawn(copy(socket, connection.open_bi().await?));
    }
}

async fn copy(mut socket: TcpStream, (send, recv): (SendStream, RecvStream)) -> Outcome<()> {
    socket.set_nodelay(true)?;
    let mut stream = join(recv, send);
    copy_bidirectional_with_sizes(&mut socket, &mut stream, BUFFER_BYTES, BUFFER_BYTES).await?;
    Ok(())
}

const ALPN: &[u8] = b"raw/pipe";
const BUFFER_BYTES: usize = 128 * 1024;
