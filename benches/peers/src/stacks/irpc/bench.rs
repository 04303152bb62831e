//! The service of `bench.proto` in irpc.

use std::time::{Duration, Instant};

use blixard_rpc::transport::iroh::transport_config;
use bytes::Bytes;
use iroh::endpoint::{Connection, QuicTransportConfig};
use irpc::{
    WithChannels,
    channel::{mpsc, oneshot},
    rpc::RemoteService,
    rpc_requests,
};
use serde::{Deserialize, Serialize};

use super::connection::{QUEUE, Remote, read_request};
use crate::{
    Outcome,
    messages::{
        data::{self, SMALL_BYTES},
        machine::{THEIRS, pb::Machine},
    },
    net::{Net, Quic, tls::client_key},
    stacks::checks::{Checks, start},
    workloads::{Client, Stack},
};

#[rpc_requests(message = BenchMessage)]
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Bench {
    #[rpc(tx = oneshot::Sender<Bytes>)]
    #[wrap(Echo)]
    Echo(Bytes),
    #[rpc(tx = oneshot::Sender<u64>)]
    #[wrap(Upload)]
    Upload(Bytes),
    #[rpc(tx = oneshot::Sender<Bytes>)]
    #[wrap(Download)]
    Download(u64),
    #[rpc(tx = mpsc::Sender<Bytes>)]
    #[wrap(Items)]
    Items(u64),
    #[rpc(rx = mpsc::Receiver<Bytes>, tx = oneshot::Sender<u64>)]
    #[wrap(Collect)]
    Collect(()),
    #[rpc(rx = mpsc::Receiver<Bytes>, tx = mpsc::Sender<Bytes>)]
    #[wrap(PingPong)]
    PingPong(()),
    #[rpc(tx = oneshot::Sender<Option<Machine>>)]
    #[wrap(Start)]
    Start(Machine),
}

/// irpc with iroh's default QUIC settings, as in its examples, or with those of blixard-rpc.
pub(crate) struct Irpc<const TUNED: bool>(Quic);

impl<const TUNED: bool> Irpc<TUNED> {
    async fn new(net: Net, checks: Option<&'static Checks>) -> Outcome<Self> {
        let config = if TUNED {
            transport_config()
        } else {
            QuicTransportConfig::default()
        };
        let quic = Quic::serve_with(net, b"irpc/bench", config, move |it| serve(it, checks));
        Ok(Self(quic.await?))
    }
}

impl<const TUNED: bool> Stack for Irpc<TUNED> {
    type Client = irpc::Client<Bench>;

    async fn start(net: Net) -> Outcome<Self> {
        Self::new(net, None).await
    }

    async fn start_layered(net: Net) -> Outcome<Self> {
        Self::new(net, Some(Checks::of(client_key().public().as_bytes()))).await
    }

    fn address(&self) -> Outcome<String> {
        Ok(serde_json::to_string(&self.0.server)?)
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        self.0.server = serde_json::from_str(address)?;
        Ok(())
    }

    async fn connect(&self) -> Outcome<Self::Client> {
        Ok(irpc::Client::boxed(Remote(self.0.connect().await?)))
    }
}

async fn serve(connection: Connection, checks: Option<&'static Checks>) -> Outcome<()> {
    let caller = *connection.remote_id().as_bytes();
    loop {
        let (send, mut recv) = connection.accept_bi().await?;
        let request = read_request(&mut recv).await?;
        handle(
            Bench::with_remote_channels(request, recv, send),
            caller,
            checks,
        )
        .await;
    }
}

async fn handle(message: BenchMessage, caller: [u8; 32], checks: Option<&'static Checks>) {
    // A failed response is not an error, because the client may have gone.
    match message {
        BenchMessage::Echo(WithChannels { tx, inner, .. }) => {
            let _ = tx.send(inner.0).await;
        }
        BenchMessage::Start(WithChannels { tx, inner, .. }) => {
            tokio::spawn(async move {
                let started = match checks {
                    Some(checks) => checks.run(&caller, start(inner.0, true)).await,
                    None => Some(start(inner.0, true).await),
                };
                tx.send(started).await
            });
        }
        BenchMessage::Upload(WithChannels { tx, inner, .. }) => {
            let _ = tx.send(inner.0.len() as u64).await;
        }
        BenchMessage::Download(WithChannels { tx, inner, .. }) => {
            tokio::spawn(async move { tx.send(data::requested(inner.0)).await });
        }
        BenchMessage::Items(WithChannels { tx, inner, .. }) => {
            tokio::spawn(async move {
                for _ in 0..inner.0 {
                    tx.send(data::item()).await?;
                }
                Outcome::Ok(())
            });
        }
        BenchMessage::Collect(WithChannels { tx, mut rx, .. }) => {
            tokio::spawn(async move {
                let mut count = 0;
                while let Some(item) = rx.recv().await? {
                    count += u64::from(item.len() == SMALL_BYTES);
                }
                tx.send(count).await?;
                Outcome::Ok(())
            });
        }
        BenchMessage::PingPong(WithChannels { tx, mut rx, .. }) => {
            tokio::spawn(async move {
                while let Some(item) = rx.recv().await? {
                    tx.send(item).await?;
                }
                Outcome::Ok(())
            });
        }
    }
}

impl Client for irpc::Client<Bench> {
    async fn echo(&self, payload: Bytes) -> Outcome<Bytes> {
        Ok(self.rpc(Echo(payload)).await?)
    }

    async fn start(&self) -> Outcome<()> {
        let started = self.rpc(Start(THEIRS.request.clone())).await?;
        THEIRS.check(&started.ok_or("the call was denied")?)
    }

    async fn upload(&self, payload: Bytes) -> Outcome<u64> {
        Ok(self.rpc(Upload(payload)).await?)
    }

    async fn download(&self, bytes: u64) -> Outcome<Bytes> {
        Ok(self.rpc(Download(bytes)).await?)
    }

    async fn items(&self, count: u64) -> Outcome<u64> {
        let mut items = self.server_streaming(Items(count), QUEUE).await?;
        let mut count = 0;
        while let Some(item) = items.recv().await? {
            count += u64::from(item.len() == SMALL_BYTES);
        }
        Ok(count)
    }

    async fn collect(&self, count: u64) -> Outcome<u64> {
        let (items, answer) = self.client_streaming(Collect(()), QUEUE).await?;
        for _ in 0..count {
            items.send(data::item()).await?;
        }
        drop(items);
        Ok(answer.await?)
    }

    async fn ping_pong(&self, time: Duration) -> Outcome<Vec<Duration>> {
        let (send, mut recv) = self.bidi_streaming(PingPong(()), QUEUE, QUEUE).await?;
        let (begin, mut times) = (Instant::now(), Vec::new());
        while begin.elapsed() < time {
            let sent = Instant::now();
            send.send(data::item()).await?;
            recv.recv().await?.ok_or("the stream has ended")?;
            times.push(sent.elapsed());
        }
        Ok(times)
    }
}
