//! The service of `bench.proto` in tonic, over TCP with and without TLS, or on a Unix socket.

use std::{
    pin::Pin,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{
    Stream, StreamExt, TryStreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{net::UnixListener, sync::mpsc};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject as _};
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{
        Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig,
        server::TcpIncoming,
    },
};

use crate::{
    Outcome,
    messages::{
        data::{self, CHUNK_BYTES, HUGE_BYTES, SMALL_BYTES},
        machine::{
            DRY_RUN, THEIRS,
            pb::{
                self, Count, Machine, Payload, bench_client::BenchClient, bench_server::BenchServer,
            },
        },
    },
    net::{
        Net,
        tls::{NAME, Secrets},
    },
    stacks::{
        checks::{Checks, start},
        unix::OnSocket,
    },
    workloads::{Client, Stack, sum_until},
};

pub(crate) struct Tonic<const TLS: bool>(Endpoint);

impl<const TLS: bool> Tonic<TLS> {
    /// Starts the server, with this HTTP/2 window for each stream instead of the default.
    pub(crate) fn with_window(net: Net, window_bytes: Option<u32>) -> Outcome<Self> {
        Self::new(net, window_bytes, None)
    }

    fn new(net: Net, window_bytes: Option<u32>, checks: Option<&'static Checks>) -> Outcome<Self> {
        let secrets = Secrets::shared()?;
        let incoming = TcpIncoming::bind(net.bind())?.with_nodelay(Some(true));
        let peer = net.seen(incoming.local_addr()?);
        // The default of 200 is less than the number of calls in flight.
        let mut server = Server::builder()
            .max_concurrent_streams(MAX_CALLS)
            .initial_stream_window_size(window_bytes)
            .initial_connection_window_size(window_bytes.map(|it| 2 * it));
        if TLS {
            let identity = Identity::from_pem(&secrets.certificate, &secrets.key);
            let mut tls = ServerTlsConfig::new().identity(identity);
            if checks.is_some() {
                tls = tls.client_ca_root(Certificate::from_pem(&secrets.client_certificate));
            }
            server = server.tls_config(tls)?;
        }
        let service = BenchServer::new(Answers(checks)).max_decoding_message_size(MAX_BYTES);
        let server = server.add_service(service);
        tokio::spawn(server.serve_with_incoming(incoming));
        let scheme = if TLS { "https" } else { "http" };
        Self::to(&format!("{scheme}://{peer}"))
    }

    pub(crate) fn to(address: &str) -> Outcome<Self> {
        let endpoint: Endpoint = address.parse()?;
        if !TLS {
            return Ok(Self(endpoint));
        }
        let secrets = Secrets::shared()?;
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&secrets.certificate))
            .identity(Identity::from_pem(
                &secrets.client_certificate,
                &secrets.client_key,
            ));
        Ok(Self(endpoint.tls_config(tls.domain_name(NAME))?))
    }
}

impl<const TLS: bool> Stack for Tonic<TLS> {
    type Client = TonicClient;

    async fn start(net: Net) -> Outcome<Self> {
        Self::with_window(net, None)
    }

    async fn start_layered(net: Net) -> Outcome<Self> {
        let client =
            CertificateDer::from_pem_slice(Secrets::shared()?.client_certificate.as_ref())?;
        Self::new(net, None, Some(Checks::of(&client)))
    }

    fn address(&self) -> Outcome<String> {
        Ok(self.0.uri().to_string())
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        *self = Self::to(address)?;
        Ok(())
    }

    async fn connect(&self) -> Outcome<Self::Client> {
        let client = BenchClient::new(self.0.connect().await?);
        Ok(TonicClient(client.max_decoding_message_size(MAX_BYTES)))
    }
}

impl OnSocket for Tonic<false> {
    async fn listen(path: &str) -> Outcome<()> {
        let incoming = UnixListenerStream::new(UnixListener::bind(path)?);
        tokio::spawn(
            Server::builder()
                .add_service(BenchServer::new(Answers(None)))
                .serve_with_incoming(incoming),
        );
        Ok(())
    }

    async fn dial(path: &str) -> Outcome<TonicClient> {
        Self::to(&format!("unix://{path}"))?.connect().await
    }
}

struct Answers(Option<&'static Checks>);

type Items = Pin<Box<dyn Stream<Item = Result<Payload, Status>> + Send>>;

#[tonic::async_trait]
impl pb::bench_server::Bench for Answers {
    type ItemsStream = Items;
    type ChunksStream = Items;
    type PingPongStream = Items;
    type PourStream = BoxStream<'static, Result<Count, Status>>;

    async fn echo(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        Ok(Response::new(request.into_inner()))
    }

    async fn start(&self, request: Request<Machine>) -> Result<Response<Machine>, Status> {
        let running = !request.metadata().contains_key(DRY_RUN);
        let Some(checks) = self.0 else {
            return Ok(Response::new(start(request.into_inner(), running).await));
        };
        let denied = || Status::permission_denied("the caller has no role");
        let chain = request.peer_certs().ok_or_else(denied)?;
        let started = checks
            .run(&chain[0], start(request.into_inner(), running))
            .await;
        started.map(Response::new).ok_or_else(denied)
    }

    async fn compute(&self, request: Request<Count>) -> Result<Response<Count>, Status> {
        Ok(Response::new(Count {
            count: data::compute(request.get_ref().count),
        }))
    }

    async fn upload(&self, request: Request<Payload>) -> Result<Response<Count>, Status> {
        let count = request.into_inner().data.len() as u64;
        Ok(Response::new(Count { count }))
    }

    async fn download(&self, request: Request<Count>) -> Result<Response<Payload>, Status> {
        let data = data::requested(request.into_inner().count);
        Ok(Response::new(Payload { data }))
    }

    async fn items(&self, request: Request<Count>) -> Result<Response<Items>, Status> {
        let items = items(request.into_inner().count).map(Ok);
        Ok(Response::new(Box::pin(items)))
    }

    async fn chunks(&self, request: Request<Count>) -> Result<Response<Items>, Status> {
        let chunks = (0..request.into_inner().count).map(|_| {
            Ok(Payload {
                data: data::payload(CHUNK_BYTES),
            })
        });
        Ok(Response::new(Box::pin(stream::iter(chunks))))
    }

    async fn collect(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Count>, Status> {
        let (mut items, mut count) = (request.into_inner(), 0);
        while let Some(item) = items.message().await? {
            count += u64::from(item.data.len() == SMALL_BYTES);
        }
        Ok(Response::new(Count { count }))
    }

    async fn pour(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Self::PourStream>, Status> {
        let sizes = request.into_inner().map_ok(|it| Count {
            count: it.data.len() as u64,
        });
        Ok(Response::new(sizes.boxed()))
    }

    async fn ping_pong(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Items>, Status> {
        Ok(Response::new(Box::pin(request.into_inner())))
    }
}

/// Generated client. Its calls take `&mut self`, so it is cloned for each call, as its documentation recommends.
#[derive(Clone)]
pub(crate) struct TonicClient(BenchClient<Channel>);

impl Client for TonicClient {
    async fn chunks(&self, count: u64) -> Outcome<usize> {
        let (mut chunks, mut bytes) = (
            self.0.clone().chunks(Count { count }).await?.into_inner(),
            0,
        );
        while let Some(chunk) = chunks.message().await? {
            bytes += chunk.data.len();
        }
        Ok(bytes)
    }

    async fn echo(&self, data: Bytes) -> Outcome<Bytes> {
        Ok(self
            .0
            .clone()
            .echo(Payload { data })
            .await?
            .into_inner()
            .data)
    }

    async fn start(&self) -> Outcome<()> {
        THEIRS.check(
            self.0
                .clone()
                .start(THEIRS.request.clone())
                .await?
                .get_ref(),
        )
    }

    async fn upload(&self, data: Bytes) -> Outcome<u64> {
        let answer = self.0.clone().upload(Payload { data }).await?;
        Ok(answer.into_inner().count)
    }

    async fn compute(&self, count: u64) -> Outcome<u64> {
        Ok(self
            .0
            .clone()
            .compute(Count { count })
            .await?
            .get_ref()
            .count)
    }

    async fn download(&self, count: u64) -> Outcome<Bytes> {
        let answer = self.0.clone().download(Count { count }).await?;
        Ok(answer.into_inner().data)
    }

    async fn items(&self, count: u64) -> Outcome<u64> {
        let mut items = self.0.clone().items(Count { count }).await?.into_inner();
        let mut count = 0;
        while let Some(item) = items.message().await? {
            count += u64::from(item.data.len() == SMALL_BYTES);
        }
        Ok(count)
    }

    async fn collect(&self, count: u64) -> Outcome<u64> {
        let answer = self.0.clone().collect(items(count)).await?;
        Ok(answer.into_inner().count)
    }

    async fn pour(&self, time: Duration) -> Outcome<u64> {
        let (data, end) = (data::payload(CHUNK_BYTES), tokio::time::sleep(time));
        // tonic keeps sending after the response is dropped.
        let chunks = stream::repeat(Payload { data }).take_until(tokio::time::sleep(time));
        let sizes = self.0.clone().pour(chunks).await?.into_inner();
        sum_until(sizes.map_ok(|it| it.count), end).await
    }

    async fn ping_pong(&self, time: Duration) -> Outcome<Vec<Duration>> {
        let (send, recv) = mpsc::channel(1);
        let answers = self.0.clone().ping_pong(ReceiverStream::new(recv)).await?;
        let (mut answers, begin, mut times) = (answers.into_inner(), Instant::now(), Vec::new());
        while begin.elapsed() < time {
            let sent = Instant::now();
            send.send(Payload { data: data::item() }).await?;
            answers.message().await?.ok_or("the stream has ended")?;
            times.push(sent.elapsed());
        }
        Ok(times)
    }
}

fn items(count: u64) -> impl Stream<Item = Payload> + Send + 'static {
    let data = data::item();
    stream::iter((0..count).map(move |_| Payload { data: data.clone() }))
}

/// Maximum number of calls in flight on a connection.
const MAX_CALLS: u32 = 2048;
/// Maximum size of a message. The default is 4 MiB.
const MAX_BYTES: usize = HUGE_BYTES + 1024;
