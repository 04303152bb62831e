//! A program can end without losing calls.

use std::time::Duration;

use blixard_harness::net::soon;
use blixard_rpc::{
    CallOptions, Channel, Code, Dispatch, Layer as _, Memory, Pool, Result, Router,
    call::{Request, Response},
    client::Client,
    connect, iroh_service,
    middleware::Limit,
    runner::DualChannel,
    serve,
    testing::Faults,
    transport::iroh::{AcceptConfig, IrohConnector, IrohServer, SecretKey},
};
use bytes::Bytes;
use futures_util::FutureExt as _;

use super::work::{Way, Work as _, WorkClient, WorkNoteRequest, WorkService, Worker, call, start};

/// Runs `main` like a program: nothing that it has started continues afterwards.
async fn program(main: impl Future<Output = ()> + Send + 'static) {
    let run = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(main)
    };
    tokio::task::spawn_blocking(run).await.unwrap();
}

/// A layer that forwards nothing but calls.
struct Plain(Channel);

impl Dispatch for Plain {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        self.0.dispatch(request).await
    }
}

#[tokio::test]
async fn a_program_that_closes_its_client_is_heard() {
    let worker = Worker::default();
    let server = start(worker.router()).await;
    let targets = [
        server.ticket(),
        format!("http://{}", server.grpc_addr().unwrap()),
    ];
    for (id, target) in (0..).zip(targets) {
        program(async move {
            let client = WorkClient::new(connect(target).await.unwrap());
            for bytes in [0, 300_000, 10] {
                client.note(id, vec![0; bytes].into()).await;
            }
            client.close().await.unwrap();
        })
        .await;
        assert_eq!(worker.runs(id), 3);
    }
}

#[tokio::test]
async fn a_flush_waits_for_a_burst_behind_any_layer() {
    let worker = Worker::default();
    let server = start(worker.router()).await;
    for (id, way) in (0..).zip(Way::ALL) {
        let below = way.to(&server).await;
        let above = Channel::new(Plain(below.clone()));
        for (round, flushed) in [(1, &above), (2, &below)] {
            for _ in 0..1500 {
                WorkClient::new(above.clone()).note(id, Bytes::new()).await;
            }
            flushed.flush().await.unwrap();
            assert_eq!(worker.runs(id), round * 1500, "{way:?}");
        }
    }
}

#[tokio::test]
async fn a_flush_reports_lost_calls_once() {
    let server = start(Router::new()).await;
    for way in Way::ALL {
        let channel = way.to(&server).await;
        for (bytes, code) in [
            (0, Code::Unimplemented),
            (2 << 20, Code::Unimplemented),
            (11 << 20, Code::ResourceExhausted),
        ] {
            WorkClient::new(channel.clone())
                .note(0, vec![0; bytes].into())
                .await;
            let status = soon(channel.flush()).await.unwrap_err();
            assert_eq!(status.code(), code, "{way:?} {status}");
            channel.flush().await.unwrap();
        }
    }
}

#[tokio::test]
async fn closing_refuses_new_calls_and_spares_those_in_flight() {
    let server = start(Worker::default().router()).await;
    for way in Way::ALL {
        let (first, second) = (way.to(&server).await, way.to(&server).await);
        let dual = Channel::new(DualChannel::new(first.clone(), second.clone()));
        let (ids, requests) = blixard_rpc::Streaming::strict_channel(1);
        let responses = WorkClient::new(first.clone()).both(requests).await.unwrap();
        soon(dual.close()).await.unwrap();
        for channel in [dual, first, second] {
            for id in 0..super::work::SHAPES {
                assert_eq!(
                    call(&channel, id).await.unwrap_err().code(),
                    Code::FailedPrecondition
                );
            }
        }
        ids.send(7).await.unwrap();
        assert_eq!(soon(responses.collect()).await.unwrap(), [7], "{way:?}");
    }
}

#[tokio::test]
async fn one_way_calls_outlive_their_place_in_a_pool() {
    let worker = Worker::default();
    let server = blixard_harness::net::serve(worker.router()).await;
    let pool = Pool::new(IrohConnector::new(blixard_harness::net::endpoint().await));
    let client = WorkClient::new(pool.channel(server.peer()));
    client.note(0, Bytes::new()).await;
    pool.channel(server.peer()).close().await.unwrap();
    client.note(0, Bytes::new()).await;
    soon(client.close()).await.unwrap();
    assert_eq!(worker.runs(0), 2);
    soon(async {
        while server.server().connections() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_new_connection_displaces_a_dead_one_and_no_other() {
    let config = AcceptConfig {
        max_connections_per_peer: 2,
        ..AcceptConfig::default()
    };
    let server = serve(Worker::default().router())
        .bind("127.0.0.1:0")
        .iroh_with(move |router| {
            IrohServer::with_config(router, config).max_silence(Duration::from_secs(60))
        });
    let (server, key) = (server.spawn().await.unwrap(), SecretKey::generate());
    let alive = WorkClient::new(connect(server.ticket()).key(key.clone()).await.unwrap());
    let (ids, requests) = blixard_rpc::Streaming::strict_channel(1);
    let responses = alive.both(requests).await.unwrap();
    for _ in 0..3 {
        let (ticket, key) = (server.ticket(), key.clone());
        program(async move {
            // Without a pool, a refused connection fails the call.
            let connector = IrohConnector::new(blixard_harness::net::endpoint_of(key).await);
            let connection = connector
                .dial(
                    ticket
                        .parse::<blixard_rpc::transport::iroh::IrohPeer>()
                        .unwrap(),
                )
                .await
                .unwrap();
            WorkClient::new(connection.clone()).unary(0).await.unwrap();
            std::mem::forget(connection);
        })
        .await;
    }
    ids.send(7).await.unwrap();
    assert_eq!(soon(responses.collect()).await.unwrap(), [7]);
}

#[tokio::test]
async fn methods_of_services_and_programs_keep_their_names() {
    #[iroh_service]
    trait File {
        async fn close(&self) -> Result<u32> {
            Ok(1)
        }
    }
    #[iroh_service]
    trait Log {}
    impl<C> LogClient<C> {
        fn flush(&self) -> u32 {
            2
        }
    }
    impl File for () {}
    let channel = Memory::new(FileServer::new(()));
    assert_eq!(FileClient::new(channel.clone()).close().await.unwrap(), 1);
    assert_eq!(LogClient::new(channel).flush(), 2);
}

#[tokio::test]
async fn a_client_whose_channel_hides_its_destination_flushes_too() {
    #[derive(Clone)]
    struct Unique(Channel);

    impl Dispatch for Unique {
        async fn dispatch(&self, request: Request) -> Result<Response> {
            self.0.dispatch(request).await
        }
    }

    let worker = Worker::default();
    let server = start(worker.router()).await;
    for (id, way) in (0..).zip(Way::ALL) {
        let client = Client::new(Unique(way.to(&server).await));
        let request = WorkNoteRequest {
            id,
            padding: Bytes::new(),
        };
        client
            .oneway(&WorkService::descriptor().methods[4], request)
            .await;
        client.flush().await.unwrap();
        assert_eq!(worker.runs(id), 1, "{way:?}");
    }
}

#[tokio::test]
async fn a_layer_of_a_client_sees_a_one_way_call_until_it_is_handled() {
    let worker = Worker::default();
    let server = start(worker.router()).await;
    for (id, way) in (0..).zip(Way::ALL) {
        let limit = Limit::with_queue("notes", 1, 1);
        let limited = limit.layer(way.to(&server).await);
        let client = WorkClient::new(Channel::new(limited));
        for made in 0..20 {
            client.note(id, Bytes::new()).await;
            assert!(worker.runs(id) >= made, "{way:?}");
        }
        client.flush().await.unwrap();
        assert_eq!((worker.runs(id), limit.running()), (20, 0), "{way:?}");
    }
}

#[tokio::test]
async fn a_pool_sends_refused_one_way_calls_again() {
    let (worker, faults) = (Worker::default(), Faults::new(1).refuse(100));
    let server = start(worker.router().layer(faults.clone())).await;
    for (id, way) in [(0, Way::Iroh), (1, Way::Grpc)] {
        let client = WorkClient::new(way.to(&server).await).with(CallOptions::new().unordered());
        for _ in 0..100 {
            client.note(id, Bytes::new()).await;
        }
        client.flush().await.unwrap();
        assert_eq!(worker.runs(id), 100, "{way:?}");
    }
    assert!(faults.injected().refused > 0);
}

#[tokio::test]
async fn a_one_way_call_with_a_deadline_needs_no_runtime_of_its_caller() {
    let worker = Worker::default();
    let server = start(worker.router()).await;
    let client = WorkClient::new(Way::Iroh.to(&server).await);
    client.unary(0).await.unwrap();
    let client = client.with(CallOptions::new().deadline(Duration::from_secs(60)));
    let caller = client.clone();
    let queued = std::thread::spawn(move || caller.note(1, Bytes::new()).now_or_never());
    assert_eq!(queued.join().unwrap(), Some(()));
    client.flush().await.unwrap();
    assert_eq!(worker.runs(1), 1);
}

#[tokio::test]
async fn close_does_not_report_what_a_flush_has_reported() {
    let server = start(Router::new()).await;
    for way in Way::ALL {
        let client = WorkClient::new(way.to(&server).await);
        client.note(0, Bytes::new()).await;
        client.flush().await.unwrap_err();
        client.close().await.unwrap();
    }
}
