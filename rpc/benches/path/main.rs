//! Runs small calls without a network, so that callgrind can count the instructions of blixard-rpc.
//!
//! `path lane 64 20000` makes 20000 calls over a lane with 64 calls in flight. Both ends run on one thread and communicate over pipes in
//! memory. The count is the same in every run with the same binary and arguments, so the difference between two runs of different length
//! gives the cost of a call. `memory` makes calls without frames, and `frames` processes frames without calls. `grpc` makes
//! calls over HTTP/2, and `items` counts the items of streams instead of calls. `oneway` makes one-way calls over a lane, and flushes
//! after as many as are in flight. `.ci/parts/instructions` compares the costs of calls and frames with `counts.txt`.

mod frames;
mod pipe;

use std::{error::Error, sync::Arc, time::Duration};

#[cfg(not(feature = "iroh"))]
use blixard_rpc::link::{Limits, LivenessConfig};
#[cfg(feature = "iroh")]
use blixard_rpc::transport::iroh::{Limits, LivenessConfig};
use blixard_rpc::{
    Channel, Memory, Result, Router, Streaming, iroh_service,
    link::{Connection, Peaks, Services, serve},
    middleware::{Authorize, Caller, Deadline, Limit, Measure, Retry, Trace},
    observe::Metrics,
    runner::{Carry, Gate, Migration, MigrationStrategy, Transport},
};
use bytes::Bytes;
use tokio::sync::watch;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[iroh_service(package = "bench.v1")]
trait Bench {
    async fn echo(&self, payload: Bytes) -> Result<Bytes>;
    async fn items(&self, count: u64) -> Result<Streaming<Bytes>>;
    #[rpc(oneway)]
    async fn tell(&self, payload: Bytes);
}

struct Answers;

impl Bench for Answers {
    async fn echo(&self, payload: Bytes) -> Result<Bytes> {
        Ok(payload)
    }

    async fn items(&self, count: u64) -> Result<Streaming<Bytes>> {
        let item = Bytes::from(PAYLOAD.to_vec());
        Ok(Streaming::from_iter((0..count).map(move |_| item.clone())))
    }

    async fn tell(&self, _: Bytes) {}
}

const PAYLOAD: &[u8] = &[7; 64];

const USAGE: &str = "path frames|grpc|items|lane|memory|oneway|authorize|compression|deadline|gate|limit|measure|retry|trace IN_FLIGHT CALLS";

fn main() -> Outcome<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (way, in_flight, calls) = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        // `cargo bench` and `cargo test --benches` only check that the program runs.
        ["--bench" | "--test", ..] | [] => ("lane", 64, 1000),
        [way, in_flight, calls] => (way, in_flight.parse()?, calls.parse()?),
        _ => return Err(USAGE.into()),
    };
    if way == "frames" {
        return frames::run(calls);
    }
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(run(way, in_flight, calls))
}

async fn run(way: &str, in_flight: usize, calls: usize) -> Outcome<()> {
    let router = Router::new().add(BenchServer::new(Answers));
    let (_drain, stop) = watch::channel(None);
    let channel = if way == "grpc" {
        over_grpc(router).await?
    } else if !matches!(way, "lane" | "items" | "oneway") {
        Channel::new(Memory::new(layered(router, way)?))
    } else {
        let services = Services::new(router.services());
        let (here, there) = pipe::pair();
        tokio::spawn(async move {
            let peaks = Peaks::default();
            serve(
                there,
                Arc::new(router),
                services,
                Limits::default(),
                &peaks,
                stop,
            )
            .await;
        });
        let connection = Connection::new(here, LivenessConfig::default());
        connection.hello().await?;
        Channel::new(connection)
    };
    let client = BenchClient::new(channel);
    if way == "items" {
        let mut items = client.items(calls as u64).await?;
        while items.next().await.transpose()?.is_some() {}
        return Ok(());
    }
    if way == "oneway" {
        for _ in 0..calls / in_flight {
            for _ in 0..in_flight {
                client.tell(Bytes::from_static(PAYLOAD)).await;
            }
            client.flush().await?;
        }
        return Ok(());
    }
    drive(client, in_flight, calls).await
}

/// Adds the middleware with this name. Its cost is the difference to `memory`.
fn layered(router: Router, name: &str) -> Outcome<Router> {
    Ok(match name {
        "memory" => router,
        "authorize" => router.layer(Authorize::new(|_: &Caller<'_>| Ok(()))),
        #[cfg(feature = "grpc")]
        "compression" => router.layer(blixard_rpc::transport::grpc::Compression::new()),
        "deadline" => router.layer(Deadline::default_of(Duration::from_secs(60))),
        "gate" => {
            let migration = Migration::new(MigrationStrategy::new(Carry::Iroh));
            router.layer(Gate::new(Transport::Iroh, migration))
        }
        "limit" => router.layer(Limit::new("bench", 1000)),
        "measure" => router.layer(Measure::server(&Metrics::new())),
        "retry" => router.layer(Retry::new()),
        "trace" => router.layer(Trace::server()),
        _ => return Err(USAGE.into()),
    })
}

#[cfg(feature = "grpc")]
async fn over_grpc(router: Router) -> Outcome<Channel> {
    use blixard_rpc::{
        Peer,
        transport::grpc::{GrpcConnector, GrpcServer, Listener},
    };
    use tokio::io::{DuplexStream, duplex};

    struct OneClient(Option<DuplexStream>);

    impl Listener for OneClient {
        type Io = DuplexStream;

        async fn accept(&mut self) -> std::io::Result<(DuplexStream, Peer)> {
            match self.0.take() {
                // A client with an address, as over TCP. For other clients, the server also scans the headers for the path of a socket.
                Some(io) => Ok((io, Peer::Address(([127, 0, 0, 1], 1).into()))),
                None => std::future::pending().await,
            }
        }
    }

    let (here, there) = duplex(1 << 20);
    let _server = GrpcServer::new(router).spawn(OneClient(Some(there)));
    Ok(Channel::new(GrpcConnector::new().dial_over(here).await?))
}

#[cfg(not(feature = "grpc"))]
async fn over_grpc(_: Router) -> Outcome<Channel> {
    Err("this way needs the feature `grpc`".into())
}

/// Distributes `calls` over concurrent callers, each in its own task. Each caller waits for the response before its next call.
async fn drive(client: BenchClient, in_flight: usize, calls: usize) -> Outcome<()> {
    let payload = Bytes::from_static(PAYLOAD);
    let callers: Vec<_> = (0..in_flight)
        .map(|_| tokio::spawn(caller(client.clone(), payload.clone(), calls / in_flight)))
        .collect();
    for caller in callers {
        caller.await??;
    }
    Ok(())
}

async fn caller(client: BenchClient, payload: Bytes, calls: usize) -> Result<()> {
    for _ in 0..calls {
        client.echo(payload.clone()).await?;
    }
    Ok(())
}
