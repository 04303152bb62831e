//! A method that is not idempotent runs at most once per call.

use blixard_rpc::Terminal as _;
use std::{
    convert::Infallible,
    future::{Ready, ready},
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use blixard_harness::{net::soon, seed::Seed};
use blixard_rpc::{
    Backoff, Channel, Code, Dispatch, Layer, Relay, Result, Router, Status,
    call::{Body, Request, Response},
    connect,
    middleware::Retry,
    runner::DualChannel,
    setup::Serving,
    testing::Faults,
    transport::grpc::GrpcServer,
};

use super::work::{SHAPES, Way, Work as _, WorkClient, Worker, call, foreign, over_tonic, start};

/// A layer that often fails with a refusal after its call has succeeded.
#[derive(Clone)]
struct Audit<D>(Arc<Mutex<Seed>>, D);

impl Layer for Audit<()> {
    type Dispatch<D: Dispatch> = Audit<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Audit<D> {
        Audit(Arc::clone(&self.0), inner)
    }
}

impl<D: Dispatch> Dispatch for Audit<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let response = self.1.dispatch(request).await?;
        let choice = self.0.lock().unwrap().below(10);
        match choice {
            0 => Err(WorkClient::new(away()).unary(0).await.unwrap_err()),
            1 => {
                away()
                    .dispatch(Request::by_path("/a.Log/Add", Body::empty()))
                    .await
            }
            2 => Err(Status::unimplemented("no log").with_not_accepted()),
            _ => Ok(response),
        }
    }
}

/// Returns a channel that refuses every call.
fn away() -> Channel {
    Channel::new(Faults::new(0).refuse(1000).layer(Router::new()))
}

fn retry() -> Retry {
    let pause = Duration::from_millis(1);
    Retry::new().on(Code::Unimplemented).backoff(Backoff {
        first: pause,
        longest: pause,
    })
}

fn audit(seed: &mut Seed) -> Audit<()> {
    Audit(Arc::new(Mutex::new(seed.branch())), ())
}

fn faults(seed: &mut Seed) -> Faults {
    Faults::new(seed.next_u64())
        .refuse(200)
        .lose(50)
        .cut(50, 0..=1)
}

/// Returns a channel with random layers over a random transport.
async fn channel(seed: &mut Seed, server: &Serving) -> Channel {
    let mut channel = Way::ALL[seed.below(4) as usize].to(server).await;
    for _ in 0..seed.below(4) {
        channel = match seed.below(4) {
            0 => Channel::new(audit(seed).layer(channel)),
            1 => Channel::new(faults(seed).layer(channel)),
            2 => Channel::new(retry().layer(channel)),
            _ => Channel::new(DualChannel::new(channel, Way::Grpc.to(server).await)),
        };
    }
    channel
}

#[tokio::test]
async fn no_combination_of_layers_relays_and_faults_repeats_a_handler() {
    let mut seed = Seed::of_this_run();
    let (mut succeeded, mut failed_after_run) = (0, 0);
    for round in 0..20 {
        let (worker, mut servers) = (Worker::default(), Vec::new());
        let mut router = worker.router();
        let channel = loop {
            for _ in 0..seed.below(3) {
                router = match seed.below(3) {
                    0 => router.layer(audit(&mut seed)),
                    1 => router.layer(faults(&mut seed)),
                    _ => router.layer(retry()),
                };
            }
            let server = start(router).await;
            let channel = channel(&mut seed, &server).await;
            servers.push(server);
            router = match seed.below(4) {
                0 if servers.len() < 3 => Router::new().fallback(Relay::new(channel)),
                1 if servers.len() < 3 => Router::new().fallback(channel),
                _ => break Channel::new(retry().layer(channel)),
            };
        };
        let mut results = Vec::new();
        for id in 0..4 * SHAPES {
            results.push((id, soon(call(&channel, id)).await));
        }
        for (id, result) in results {
            let runs = worker.runs(id);
            let allowed = match &result {
                Ok(()) => 1..=1,
                Err(status) if status.was_accepted() => 0..=1,
                Err(_) => 0..=0,
            };
            assert!(
                allowed.contains(&runs),
                "round {round}, call {id}: {runs} runs, {result:?}"
            );
            succeeded += u32::from(result.is_ok());
            failed_after_run += u32::from(result.is_err() && runs == 1);
        }
        for server in servers {
            tokio::spawn(server.shutdown());
        }
    }
    assert!(succeeded > 0 && failed_after_run > 0);
}

#[tokio::test]
async fn a_refusal_is_valid_for_one_hop() {
    let refusing = start(Router::new().fallback(away())).await;
    // Most of the time passes in the back-off of the pools.
    let check = async |way: Way| {
        let channel = way.to(&refusing).await;
        let relay = start(Router::new().fallback(Relay::new(channel.clone()))).await;
        let relayed = way.to(&relay).await;
        for id in 0..SHAPES - 1 {
            assert!(
                !call(&channel, id).await.unwrap_err().was_accepted(),
                "{way:?} {id}"
            );
            assert!(
                call(&relayed, id).await.unwrap_err().was_accepted(),
                "{way:?} {id}"
            );
        }
    };
    futures_util::future::join_all(Way::ALL.map(check)).await;
}

#[tokio::test]
async fn a_refusal_among_the_requests_says_nothing_about_their_call() {
    let server = start(Worker::default().router()).await;
    for way in Way::ALL {
        let refused = Status::unavailable("the source is away").with_not_accepted();
        let ids = blixard_rpc::Streaming::new(futures_util::stream::iter([Err(refused)]));
        let status = WorkClient::new(way.to(&server).await)
            .up(ids)
            .await
            .unwrap_err();
        assert!(status.was_accepted(), "{way:?}");
    }
}

/// A tonic service that passes on the refusal of another server.
#[derive(Clone)]
struct PassesOn(Worker);

impl tonic::server::NamedService for PassesOn {
    const NAME: &'static str = "work.v1.Work";
}

impl tower::Service<http::Request<tonic::body::Body>> for PassesOn {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Request<tonic::body::Body>) -> Self::Future {
        self.0.run(0);
        let mut status = tonic::Status::unavailable("the server behind this one has refused");
        status
            .metadata_mut()
            .insert("blixard-not-accepted", 1.into());
        ready(Ok(status.into_http()))
    }
}

#[tokio::test]
async fn a_handler_that_passes_on_the_trailer_runs_once() {
    let worker = Worker::default();
    let beside = GrpcServer::new(Router::new().add_tonic(PassesOn(worker.clone())));
    let beside = beside
        .bind(std::net::SocketAddr::from(([127, 0, 0, 1], 0)))
        .await
        .unwrap();
    let (counted, methods) = (worker.clone(), worker.router());
    let foreign = foreign(move |path| {
        if methods.resolve(path).is_none() {
            return vec![("grpc-status", "12".into())];
        }
        counted.run(0);
        vec![
            ("grpc-status", "14".into()),
            ("blixard-not-accepted", "1".into()),
        ]
    });
    for url in [
        foreign.await,
        format!("http://{}", beside.local_addr().unwrap()),
    ] {
        let (pooled, tonic) = (connect(&url).await.unwrap(), over_tonic(url));
        let dual = Channel::new(DualChannel::new(pooled.clone(), tonic.clone()));
        for channel in [pooled, Channel::new(retry().layer(tonic)), dual] {
            for id in 0..SHAPES {
                let before = worker.runs(0);
                let status = soon(call(&channel, id)).await.unwrap_err();
                assert_eq!(
                    (status.was_accepted(), worker.runs(0)),
                    (true, before + 1),
                    "{status:?}"
                );
            }
        }
    }
}
