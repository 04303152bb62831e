//! Callers that send more requests than their server has memory for.

use std::{future::pending, net::SocketAddr};

use blixard_harness::net::soon;
use blixard_rpc::{Channel, Result, Status, Streaming, call::Encoding, connect};
use futures_util::{StreamExt as _, stream};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpSocket, TcpStream},
};

use super::server::{Row, Server, Store as _, StoreClient, Way};

pub(super) const LARGE_BYTES: usize = 1 << 20;

/// A kind of call whose handler keeps a request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    Unary,
    /// Small enough for a lane, and for one frame of HTTP/2.
    Small,
    Compressed,
    /// A short message with a large value.
    Decoded,
    Download,
    Upload,
    /// Short messages with large values, in both directions.
    Exchange,
    Oneway,
    /// An upload that the handler does not read.
    Unread,
}

impl Shape {
    pub(super) const ALL: [Self; 9] = [
        Self::Unary,
        Self::Small,
        Self::Compressed,
        Self::Decoded,
        Self::Download,
        Self::Upload,
        Self::Exchange,
        Self::Oneway,
        Self::Unread,
    ];

    /// Returns the memory that one call makes the server hold.
    pub(super) const fn bytes(self) -> usize {
        match self {
            Self::Small => 48 << 10,
            // The window of a stream.
            Self::Unread => 512 << 10,
            _ => LARGE_BYTES,
        }
    }

    pub(super) fn works_on(self, way: Way) -> bool {
        match way {
            Way::Web => matches!(
                self,
                Self::Unary | Self::Small | Self::Compressed | Self::Download
            ),
            Way::Json => matches!(
                self,
                Self::Unary | Self::Small | Self::Compressed | Self::Decoded
            ),
            // The other server buffers unread data, within its own windows.
            Way::Axum | Way::Tonic => self != Self::Unread,
            // Another server decodes the messages.
            Way::AddedTonic | Way::Relayed => {
                !matches!(self, Self::Decoded | Self::Exchange | Self::Oneway)
            }
            Way::Iroh | Way::Grpc | Way::Local | Way::Offered => true,
        }
    }
}

/// A client with a key or an address of its own.
#[derive(Clone)]
pub(super) struct Caller {
    way: Way,
    channel: Channel,
    /// Source and destination of requests over HTTP/1.1.
    route: Option<(u8, SocketAddr)>,
}

impl Caller {
    pub(super) async fn new(server: &Server, number: u8) -> Self {
        let address = server.target.strip_prefix("http://");
        let route = address.map(|address| (number, address.parse().unwrap()));
        let channel = match (server.way, route) {
            (Way::Offered, _) => soon(offered(server)).await,
            (_, Some(route)) => connect(forward(route).await).await.unwrap(),
            (_, None) => connect(&server.target).await.unwrap(),
        };
        Self {
            way: server.way,
            channel,
            route,
        }
    }

    pub(super) fn client(&self) -> StoreClient {
        StoreClient::new(self.channel.clone())
    }

    /// Makes a call, which ends only if it is refused.
    pub(super) async fn call(self, shape: Shape) -> Result<()> {
        if matches!(self.way, Way::Web | Way::Json) {
            return self.post(shape).await;
        }
        let (client, text) = (self.client(), || "a".repeat(shape.bytes()));
        let rows = || vec![Row::default(); ROWS];
        match shape {
            Shape::Unary | Shape::Small => client.put(text()).await,
            Shape::Compressed => {
                StoreClient::new(self.channel.compress(Encoding::Zstd))
                    .put(text())
                    .await
            }
            Shape::Decoded => client.insert(rows()).await,
            Shape::Download => client.watch(text()).await?.collect().await.map(drop),
            Shape::Upload => client.upload(unfinished(text())).await,
            Shape::Exchange => client
                .exchange(unfinished(rows()))
                .await?
                .collect()
                .await
                .map(drop),
            Shape::Oneway => {
                client.note(text()).await;
                Ok(())
            }
            Shape::Unread => {
                client
                    .ignore(Streaming::from_iter(std::iter::repeat(
                        "a".repeat(32 << 10),
                    )))
                    .await
            }
        }
    }

    /// Sends a request of gRPC-Web or of the Connect protocol over HTTP/1.1.
    async fn post(self, shape: Shape) -> Result<()> {
        let text = "a".repeat(shape.bytes());
        let mut body = match (self.way, shape) {
            (Way::Json, Shape::Decoded) => {
                format!("{{\"rows\":[{}]}}", ["{}"; ROWS].join(",")).into()
            }
            (Way::Json, _) => format!("{{\"text\":\"{text}\"}}").into(),
            _ => prost::Message::encode_to_vec(&text),
        };
        let is_compressed = shape == Shape::Compressed;
        if is_compressed {
            body = zstd::bulk::compress(&body, 1).unwrap();
        }
        let (kind, encoding) = if self.way == Way::Web {
            let prefix = [
                &[u8::from(is_compressed)][..],
                &(body.len() as u32).to_be_bytes(),
            ];
            body.splice(..0, prefix.concat());
            ("application/grpc-web", "grpc-encoding")
        } else {
            ("application/json", "content-encoding")
        };
        let method = match shape {
            Shape::Decoded => "Insert",
            Shape::Download => "Watch",
            _ => "Put",
        };
        let head = format!(
            "POST /memory.v1.Store/{method} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: {kind}\r\n\
             {encoding}: {}\r\ncontent-length: {}\r\n\r\n",
            if is_compressed { "zstd" } else { "identity" },
            body.len()
        );
        let (mut from, mut to) = dial(self.route.unwrap()).await.into_split();
        let mut response = Vec::new();
        tokio::select! {
            _ = from.read_to_end(&mut response) => {}
            () = async {
                // The server may answer before it has read the request.
                let _ = to.write_all(&[head.into_bytes(), body].concat()).await;
                pending().await
            } => {}
        }
        let response = String::from_utf8_lossy(&response);
        let is_exhausted =
            response.contains("grpc-status: 8") || response.contains("resource_exhausted");
        assert!(is_exhausted, "{response}");
        Err(Status::resource_exhausted(response.into_owned()))
    }
}

const ROWS: usize = LARGE_BYTES / size_of::<Row>();

fn unfinished<T: Send + 'static>(item: T) -> Streaming<T> {
    Streaming::new(stream::iter([Ok(item)]).chain(stream::pending()))
}

async fn offered(server: &Server) -> Channel {
    loop {
        if let Some(session) = server.hub.peers().sessions().first() {
            return session.channel();
        }
        tokio::task::yield_now().await;
    }
}

/// Connects from the address on loopback that ends with `number`.
async fn dial((number, server): (u8, SocketAddr)) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, number], 0).into()).unwrap();
    socket.connect(server).await.unwrap()
}

/// Returns a URL whose connections take this route.
async fn forward(route: (u8, SocketAddr)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut server = dial(route).await;
                client.set_nodelay(true)?;
                server.set_nodelay(true)?;
                copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    url
}
