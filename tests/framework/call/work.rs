//! A service that counts the runs of its handlers, and a channel to it on each transport.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_rpc::{
    Channel, Context, Result, Router, Status, Streaming, connect, iroh_service, serve,
    setup::Serving, transport::grpc::Grpc,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

#[iroh_service(package = "work.v1")]
pub(crate) trait Work {
    async fn unary(&self, id: u32) -> Result<u32>;
    async fn down(&self, id: u32) -> Result<Streaming<u32>>;
    async fn up(&self, ids: Streaming<u32>) -> Result<u32>;
    async fn both(&self, ids: Streaming<u32>) -> Result<Streaming<u32>>;
    /// Counts its run after a pause.
    #[rpc(oneway, concurrent)]
    async fn note(&self, id: u32, padding: Bytes);
    /// Sends `items` items, and then nothing.
    async fn watch(&self, items: u64) -> Result<Streaming<u64>>;
    /// Sends one item, and then nothing.
    async fn chat(&self, cx: &Context, lines: Streaming<u64>) -> Result<Streaming<u64>>;
    /// Waits for the shutdown.
    async fn long_poll(&self, cx: &Context, id: u32) -> Result<bool>;
}

#[derive(Clone, Default)]
pub(crate) struct Worker(Arc<Mutex<BTreeMap<u32, u32>>>);

impl Worker {
    pub(crate) fn router(&self) -> Router {
        WorkServer::new(self.clone()).into()
    }

    pub(crate) fn runs(&self, id: u32) -> u32 {
        self.0.lock().unwrap().get(&id).copied().unwrap_or(0)
    }

    pub(crate) fn run(&self, id: u32) -> u32 {
        *self.0.lock().unwrap().entry(id).or_default() += 1;
        id
    }
}

impl Work for Worker {
    async fn unary(&self, id: u32) -> Result<u32> {
        Ok(self.run(id))
    }

    async fn down(&self, id: u32) -> Result<Streaming<u32>> {
        Ok(Streaming::from_iter([self.run(id)]))
    }

    async fn up(&self, mut ids: Streaming<u32>) -> Result<u32> {
        Ok(self.run(
            ids.next()
                .await
                .ok_or_else(|| Status::data_loss("no id"))??,
        ))
    }

    async fn both(&self, ids: Streaming<u32>) -> Result<Streaming<u32>> {
        Ok(Streaming::from_iter([self.up(ids).await?]))
    }

    async fn note(&self, id: u32, _: Bytes) {
        tokio::time::sleep(Duration::from_millis(5)).await;
        self.run(id);
    }

    async fn watch(&self, items: u64) -> Result<Streaming<u64>> {
        Ok(
            Streaming::new(stream::iter(0..items).map(Ok).chain(stream::pending()))
                .until_shutdown(),
        )
    }

    async fn chat(&self, _: &Context, _: Streaming<u64>) -> Result<Streaming<u64>> {
        self.watch(1).await
    }

    async fn long_poll(&self, cx: &Context, id: u32) -> Result<bool> {
        assert!(!cx.is_shutting_down());
        self.run(id);
        cx.shutting_down().await;
        Ok(cx.is_shutting_down())
    }
}

/// Number of shapes that [`call`] knows.
pub(crate) const SHAPES: u32 = 5;

/// Makes one call to its end. The id selects the shape.
pub(crate) async fn call(channel: &Channel, id: u32) -> Result<()> {
    let (client, ids) = (WorkClient::new(channel.clone()), Streaming::from_iter([id]));
    match id % SHAPES {
        0 => client.unary(id).await.map(drop),
        1 => client.down(id).await?.collect().await.map(drop),
        2 => client.up(ids).await.map(drop),
        3 => client.both(ids).await?.collect().await.map(drop),
        _ => {
            client.note(id, Bytes::new()).await;
            client.flush().await
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Way {
    Memory,
    Iroh,
    Grpc,
    Tonic,
}

impl Way {
    pub(crate) const ALL: [Self; 4] = [Self::Memory, Self::Iroh, Self::Grpc, Self::Tonic];

    pub(crate) async fn to(self, server: &Serving) -> Channel {
        let url = format!("http://{}", server.grpc_addr().unwrap());
        match self {
            Self::Memory => server.connect(server.ticket()).await.unwrap(),
            Self::Iroh => connect(server.ticket()).await.unwrap(),
            Self::Grpc => connect(url).await.unwrap(),
            Self::Tonic => over_tonic(url),
        }
    }
}

pub(crate) fn over_tonic(url: String) -> Channel {
    Channel::new(Grpc::new(
        tonic::transport::Endpoint::from_shared(url)
            .unwrap()
            .connect_lazy(),
    ))
}

pub(crate) async fn start(router: impl Into<Router>) -> Serving {
    serve(router)
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap()
}

/// Starts a gRPC server of another make, which fails each call with the headers for its path.
pub(crate) async fn foreign(
    headers: impl Fn(&str) -> Vec<(&'static str, String)> + Clone + Send + 'static,
) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let headers = headers.clone();
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(socket).await.unwrap();
                while let Some(Ok((request, mut respond))) = connection.accept().await {
                    let mut head =
                        http::Response::builder().header("content-type", "application/grpc");
                    for (name, value) in headers(request.uri().path()) {
                        head = head.header(name, value);
                    }
                    respond.send_response(head.body(()).unwrap(), true).unwrap();
                }
            });
        }
    });
    url
}
