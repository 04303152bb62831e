//! The service of `bench.proto` in tarpc, without streams, over plain TCP or a Unix socket.
//!
//! Nagle's algorithm is enabled. Without it, tarpc makes fewer calls per second and uses more CPU time for each.

use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::StreamExt;
use tarpc::{
    client, context,
    serde_transport::{tcp, unix},
    server::{BaseChannel, Channel},
    tokio_serde::formats::Bincode,
};

use crate::{
    Outcome,
    messages::{
        data,
        machine::{THEIRS, pb::Machine},
    },
    net::Net,
    stacks::{checks::start, unix::OnSocket},
    workloads::{Client, Stack},
};

#[allow(missing_docs, reason = "tarpc's macro writes items without docs")]
mod service {
    use bytes::Bytes;

    use super::Machine;

    #[tarpc::service]
    pub(crate) trait Bench {
        async fn echo(payload: Bytes) -> Bytes;
        async fn start(machine: Machine) -> Machine;
        async fn upload(payload: Bytes) -> u64;
        async fn download(bytes: u64) -> Bytes;
    }
}

use service::{Bench, BenchClient};

#[derive(Clone)]
struct Answers;

impl Bench for Answers {
    async fn echo(self, _: context::Context, payload: Bytes) -> Bytes {
        payload
    }

    async fn start(self, _: context::Context, machine: Machine) -> Machine {
        start(machine, true).await
    }

    async fn upload(self, _: context::Context, payload: Bytes) -> u64 {
        payload.len() as u64
    }

    async fn download(self, _: context::Context, bytes: u64) -> Bytes {
        data::requested(bytes)
    }
}

pub(crate) struct Tarpc(SocketAddr);

impl Stack for Tarpc {
    type Client = BenchClient;

    async fn start(net: Net) -> Outcome<Self> {
        let mut listener = tcp::listen(net.bind(), Bincode::default).await?;
        listener.config_mut().max_frame_length(usize::MAX);
        let peer = net.seen(listener.local_addr());
        tokio::spawn(async move {
            while let Some(transport) = listener.next().await {
                let answers = BaseChannel::with_defaults(transport?).execute(Answers.serve());
                tokio::spawn(answers.for_each(|answer| async {
                    tokio::spawn(answer);
                }));
            }
            Outcome::Ok(())
        });
        Ok(Self(peer))
    }

    fn address(&self) -> Outcome<String> {
        Ok(self.0.to_string())
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        self.0 = address.parse()?;
        Ok(())
    }

    async fn connect(&self) -> Outcome<BenchClient> {
        let mut transport = tcp::connect(self.0, Bincode::default);
        transport.config_mut().max_frame_length(usize::MAX);
        let mut config = client::Config::default();
        config.max_in_flight_requests = MAX_CALLS;
        config.pending_request_buffer = MAX_CALLS;
        Ok(BenchClient::new(config, transport.await?).spawn())
    }
}

impl OnSocket for Tarpc {
    async fn listen(path: &str) -> Outcome<()> {
        let mut listener = unix::listen(path, Bincode::default).await?;
        tokio::spawn(async move {
            let channel = BaseChannel::with_defaults(listener.next().await.ok_or("no client")??);
            channel
                .execute(Answers.serve())
                .for_each(|it| async { drop(tokio::spawn(it)) })
                .await;
            Outcome::Ok(())
        });
        Ok(())
    }

    async fn dial(path: &str) -> Outcome<BenchClient> {
        let transport = unix::connect(path, Bincode::default).await?;
        Ok(BenchClient::new(client::Config::default(), transport).spawn())
    }
}

impl Client for BenchClient {
    async fn echo(&self, payload: Bytes) -> Outcome<Bytes> {
        Ok(self.echo(context::current(), payload).await?)
    }

    async fn start(&self) -> Outcome<()> {
        THEIRS.check(
            &self
                .start(context::current(), THEIRS.request.clone())
                .await?,
        )
    }

    async fn upload(&self, payload: Bytes) -> Outcome<u64> {
        Ok(self.upload(context::current(), payload).await?)
    }

    async fn download(&self, bytes: u64) -> Outcome<Bytes> {
        Ok(self.download(context::current(), bytes).await?)
    }
}

/// Calls in flight on a connection. The defaults are 1000, and 100 unsent ones.
const MAX_CALLS: usize = 2048;
