//! The test server, which drains its connections before it exits.

use std::{
    io::{self, Read as _},
    net::SocketAddr,
    time::Duration,
};

use blixard_rpc::{
    Result, Router, Status, Streaming, iroh_service,
    transport::grpc::{GrpcHandle, GrpcServer},
};
use socket2::{Domain, Socket, Type};
use tokio::{
    net::{TcpListener, UnixListener},
    task::spawn_blocking,
    time::sleep,
};

/// Returns the text that it receives.
#[iroh_service(package = "proxied.v1")]
pub(crate) trait Echo {
    /// Returns the text.
    async fn say(&self, text: String) -> Result<String>;
    /// Returns the text after [`PAUSE`], so that many calls are in flight together.
    async fn slowly(&self, text: String) -> Result<String>;
    /// Sends the text once. The stream stays open until the caller drops it.
    async fn listen(&self, text: String) -> Result<Streaming<String>>;
    /// Fails with a status whose message is [`LONG`] times the text.
    async fn refuse(&self, text: String) -> Result<()>;
}

/// Length of the error message of `refuse`, slightly below the limit of 4 KiB.
pub(crate) const LONG: usize = 4000;

/// Duration of a call of `slowly`.
const PAUSE: Duration = Duration::from_millis(500);

/// Grace period for calls after the server was told to stop.
const GRACE: Duration = Duration::from_secs(5);

struct Service;

impl Echo for Service {
    async fn say(&self, text: String) -> Result<String> {
        Ok(text)
    }

    async fn slowly(&self, text: String) -> Result<String> {
        sleep(PAUSE).await;
        Ok(text)
    }

    async fn listen(&self, text: String) -> Result<Streaming<String>> {
        let (sender, stream) = Streaming::strict_channel(1);
        tokio::spawn(async move {
            if sender.send(text).await.is_ok() {
                sender.closed().await;
            }
        });
        Ok(stream)
    }

    async fn refuse(&self, text: String) -> Result<()> {
        Err(Status::invalid_argument(text.repeat(LONG)))
    }
}

/// Serves at `address`, an IP address with a port or `unix:` with a path, and prints a line once it listens.
pub(crate) async fn serve(address: &str, max_age_ms: Option<&str>) {
    let mut server = GrpcServer::new(Router::new().add(EchoServer::new(Service)));
    if let Some(age) = max_age_ms {
        let age = age.parse().expect("an age in milliseconds");
        server = server.max_connection_age(Duration::from_millis(age));
    }
    let handle = match address.strip_prefix("unix:") {
        Some(path) => server.spawn(UnixListener::bind(path).expect("the path is free")),
        None => spawn_shared(server, address.parse().expect("an address has a port")),
    };
    println!("listening");
    spawn_blocking(|| io::stdin().read_to_end(&mut Vec::new()))
        .await
        .expect("reading does not panic")
        .expect("standard input can be read");
    handle.shutdown(GRACE).await;
}

/// Serves at a port that another process may share, like the successor in a rolling restart.
fn spawn_shared(server: GrpcServer, address: SocketAddr) -> GrpcHandle {
    let listen = || {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(4096)?;
        TcpListener::from_std(socket.into())
    };
    let listener: io::Result<TcpListener> = listen();
    server.spawn(listener.expect("the port is free, or shared"))
}
