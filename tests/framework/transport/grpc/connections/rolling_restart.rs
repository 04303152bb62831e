//! Rolling restarts: a second server takes over the port of the first one, and clients lose no call.
//!
//! The clients of these tests do not retry. A call on a connection that accepted it is either answered or lost.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use blixard_harness::net::soon;
use blixard_rpc::{
    Router,
    transport::grpc::{GrpcServer, Origins},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use h2::client::SendRequest;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::Mutex,
    task::JoinSet,
    time::sleep,
};

use crate::transport::grpc::support::{
    raw::{Raw, bytes_value, framed, read, request},
    target::{Handlers, TargetServer},
};

/// Returns a listener that shares its port with other listeners.
fn listen(address: SocketAddr) -> TcpListener {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseport(true).unwrap();
    socket.bind(address).unwrap();
    socket.listen(1024).unwrap()
}

fn server() -> GrpcServer {
    let router = Router::new().add(TargetServer::new(Handlers::default()));
    GrpcServer::new(router).web(Origins::any())
}

/// Makes one call each time it is invoked.
type Caller = Box<dyn Fn() -> BoxFuture<'static, ()> + Send>;

/// Runs `callers` callers while one server shuts down and a second server takes over its port.
async fn check(callers: usize, caller: impl Fn(SocketAddr) -> Caller) {
    let listener = listen("127.0.0.1:0".parse().unwrap());
    let address = listener.local_addr().unwrap();
    let first = server().spawn(listener);
    let (stop, answered) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicUsize::new(0)),
    );
    let mut calls = JoinSet::new();
    for _ in 0..callers {
        let call = caller(address);
        let (stop, answered) = (Arc::clone(&stop), Arc::clone(&answered));
        calls.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                soon(call()).await;
                answered.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    let more = async |count: usize| {
        let goal = answered.load(Ordering::Relaxed) + count;
        while answered.load(Ordering::Relaxed) < goal {
            sleep(Duration::from_millis(1)).await;
        }
    };
    soon(more(10 * callers)).await;
    let second = server().spawn(listen(address));
    soon(first.shutdown(Duration::from_secs(60))).await;
    // Enough calls for each caller to reach the second server.
    soon(more(2 * callers)).await;
    stop.store(true, Ordering::Relaxed);
    while let Some(lost) = calls.join_next().await {
        lost.unwrap();
    }
    soon(second.shutdown(Duration::ZERO)).await;
}

/// A client whose callers share a connection, and open another connection when the server accepts no more calls on the first one.
#[derive(Default)]
pub(crate) struct Client {
    connection: Mutex<Option<SendRequest<Bytes>>>,
    opened: AtomicUsize,
}

impl Client {
    /// Returns the number of connections opened so far.
    pub(crate) fn opened(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    pub(crate) async fn call(&self, address: SocketAddr) {
        let message = framed(&bytes_value(b"a"));
        loop {
            let mut connection = self.connection.lock().await;
            let send = match &*connection {
                Some(send) => send.clone(),
                None => {
                    self.opened.fetch_add(1, Ordering::Relaxed);
                    let send = Raw::connect_to(address).await.0;
                    connection.insert(send).clone()
                }
            };
            let Ok(mut send) = send.ready().await else {
                *connection = None;
                continue;
            };
            let sent = send.send_request(request("Echo").body(()).unwrap(), false);
            let Ok((response, mut stream)) = sent else {
                *connection = None;
                continue;
            };
            drop(connection);
            stream.send_data(message.clone(), true).unwrap();
            let reply = read(response).await;
            reply.check(0, "");
            assert_eq!(reply.body, message);
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_with_separate_connections_lose_no_call() {
    check(50, |address| {
        let client = Arc::new(Client::default());
        Box::new(move || {
            let client = Arc::clone(&client);
            Box::pin(async move { client.call(address).await })
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_that_share_a_connection_lose_no_call() {
    let client = Arc::new(Client::default());
    check(50, |address| {
        let client = Arc::clone(&client);
        Box::new(move || {
            let client = Arc::clone(&client);
            Box::pin(async move { client.call(address).await })
        })
    })
    .await;
}

/// Imitates a proxy without upstream keep-alive. When the server shuts down, some connections are in the backlog and some have not sent
/// their first call yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_for_a_single_call_are_all_served() {
    check(20, |address| {
        Box::new(move || {
            Box::pin(async move { Raw::connect_to(address).await.still_works().await })
        })
    })
    .await;
}

/// HTTP/1.1 has no GOAWAY frame. Instead the last response on a connection has the header `connection: close`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_web_clients_lose_no_call() {
    type Send = hyper::client::conn::http1::SendRequest<Full<Bytes>>;

    check(20, |address| {
        let connection = Arc::new(Mutex::new(None::<Send>));
        Box::new(move || {
            let connection = Arc::clone(&connection);
            Box::pin(async move {
                let mut connection = connection.lock().await;
                let mut send = match connection.take() {
                    Some(send) if !send.is_closed() => send,
                    _ => {
                        let stream = TcpStream::connect(address).await.unwrap();
                        let io = TokioIo::new(stream);
                        let (send, task) = hyper::client::conn::http1::handshake(io).await.unwrap();
                        tokio::spawn(task);
                        send
                    }
                };
                let call = http::Request::post("/raw.v1.Target/Echo")
                    .header("host", "localhost")
                    .header("content-type", "application/grpc-web+proto")
                    .body(Full::new(framed(&bytes_value(b"a"))));
                let response = send.send_request(call.unwrap()).await.unwrap();
                assert_eq!(response.status(), 200);
                let is_last = response.headers().contains_key("connection");
                let body = http_body_util::BodyExt::collect(response.into_body());
                let body = body.await.unwrap().to_bytes();
                assert!(body.ends_with(b"grpc-status:0\r\n"), "{body:?}");
                if !is_last {
                    *connection = Some(send);
                }
            })
        })
    })
    .await;
}
