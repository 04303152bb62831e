//! One-way calls keep their order on every route that this crate offers, or `flush` fails.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_harness::net::soon;
use blixard_rpc::{
    CallOptions, Channel, Code, Dispatch, Group, Layer as _, Relay, Result, Router, Status,
    call::{Request, Response},
    connect, iroh_service,
    middleware::{Next, from_fn},
    testing::Faults,
};
use bytes::Bytes;
use tokio::time::sleep;

use super::work::{Way, start};

#[iroh_service]
trait Journal {
    #[rpc(oneway)]
    async fn append(&self, number: u32, padding: Bytes);
}

#[derive(Clone, Default)]
struct Book(Arc<Mutex<Vec<u32>>>);

impl Journal for Book {
    async fn append(&self, number: u32, _: Bytes) {
        self.0.lock().unwrap().push(number);
    }
}

impl Book {
    fn router(&self) -> Router {
        JournalServer::new(self.clone()).into()
    }

    fn take(&self) -> Vec<u32> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

const CALLS: u32 = 30;

/// The ways whose client is ours.
const OURS: [Way; 3] = [Way::Memory, Way::Iroh, Way::Grpc];

/// Makes calls of which some are large, and so take longer than their successors.
async fn burst(journal: &JournalClient) -> Result<()> {
    for number in 0..CALLS {
        let padding = vec![1; if number % 5 == 0 { 200_000 } else { 1 }];
        journal.append(number, padding.into()).await;
    }
    soon(journal.flush()).await
}

fn all() -> Vec<u32> {
    (0..CALLS).collect()
}

/// Delays calls by varying times.
async fn jitter(request: Request, next: Next) -> Result<Response> {
    static CALLS: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    sleep(Duration::from_millis(
        3 - CALLS.fetch_add(1, std::sync::atomic::Ordering::Relaxed) % 4,
    ))
    .await;
    next.run(request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relays_keep_the_order_between_all_transports() {
    let book = Book::default();
    let server = start(book.router()).await;
    let gateways: [fn(Channel) -> Router; 5] = [
        |upstream| Router::new().fallback(Relay::new(upstream)),
        |upstream| Router::new().fallback(upstream),
        |upstream| Router::new().add_dispatch(JournalService::descriptor(), upstream),
        |upstream| {
            Router::new()
                .fallback(Relay::new(upstream))
                .layer(from_fn(jitter))
        },
        |upstream| Router::new().fallback(Relay::new(from_fn(jitter).layer(upstream))),
    ];
    for (kind, gateway) in gateways.into_iter().enumerate() {
        for back in OURS {
            let gateway = start(gateway(back.to(&server).await)).await;
            for front in OURS {
                burst(&JournalClient::new(front.to(&gateway).await))
                    .await
                    .unwrap();
                assert_eq!(
                    book.take(),
                    all(),
                    "gateway {kind} from {front:?} to {back:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn a_relay_passes_on_the_failure_of_a_one_way_call() {
    let server = start(Router::new()).await;
    for way in OURS {
        let gateway = start(Router::new().fallback(Relay::new(way.to(&server).await))).await;
        let flushed = burst(&JournalClient::new(way.to(&gateway).await)).await;
        assert_eq!(flushed.unwrap_err().code(), Code::Unimplemented, "{way:?}");
    }
}

#[tokio::test]
async fn a_layer_that_the_router_takes_for_a_handler_cannot_hide_a_wrong_order() {
    struct Opaque<D>(D);

    impl<D: Dispatch> Dispatch for Opaque<D> {
        async fn dispatch(&self, request: Request) -> Result<Response> {
            self.0.dispatch(request).await
        }
    }

    let book = Book::default();
    let hidden = Opaque(from_fn(jitter).layer(JournalServer::new(book.clone())));
    let server = start(Router::new().add_dispatch(JournalService::descriptor(), hidden)).await;
    for way in OURS {
        let flushed = burst(&JournalClient::new(way.to(&server).await)).await;
        check_order_or_aborted(flushed, book.take());
    }
}

#[tokio::test]
async fn a_call_that_a_layer_has_refused_does_not_arrive_late_unnoticed() {
    let book = Book::default();
    let server = start(book.router().layer(Faults::new(1).refuse(100))).await;
    for way in [Way::Iroh, Way::Grpc] {
        let flushed = burst(&JournalClient::new(way.to(&server).await)).await;
        check_order_or_aborted(flushed, book.take());
    }
}

fn check_order_or_aborted(flushed: Result<(), Status>, mut handled: Vec<u32>) {
    if let Err(status) = flushed {
        assert_eq!(status.code(), Code::Aborted, "{status}");
        handled.sort_unstable();
    }
    assert_eq!(handled, all());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_keeps_the_order_unless_the_caller_gives_it_up() {
    let (book, counts) = (Book::default(), [Book::default(), Book::default()]);
    let mut servers = Vec::new();
    for count in counts.clone() {
        let counted = from_fn(move |request: Request, next: Next| {
            if request.is_oneway() {
                count.0.lock().unwrap().push(0);
            }
            jitter(request, next)
        });
        servers.push(start(book.router().layer(counted)).await);
    }
    let group = Group::connect([
        servers[0].ticket(),
        servers[1].grpc_url().unwrap().to_string(),
    ])
    .await
    .unwrap();
    let journal = JournalClient::new(group.channel());
    for _ in 0..5 {
        burst(&journal).await.unwrap();
        assert_eq!(book.take(), all());
    }

    counts.iter().for_each(|count| drop(count.take()));
    burst(&journal.with(CallOptions::new().unordered()))
        .await
        .unwrap();
    assert_eq!(book.take().len(), all().len());
    assert!(counts.iter().all(|count| !count.take().is_empty()));
}

#[tokio::test]
async fn a_closed_channel_opens_no_connection_for_a_call_that_waited_for_the_login() {
    let server = start(Book::default().router()).await;
    for target in [server.ticket(), server.grpc_url().unwrap().to_string()] {
        let (begun, mut logins) = tokio::sync::mpsc::unbounded_channel();
        let login = async move |_| {
            begun.send(()).unwrap();
            sleep(Duration::from_millis(200)).await;
            Ok(())
        };
        let channel = connect(target).on_connect(login).lazy().await.unwrap();
        let mut reflection = blixard_rpc::reflection::ReflectionClient::new(channel.clone());
        let close = async {
            logins.recv().await;
            channel.close().await.unwrap();
        };
        let (listed, ()) = tokio::join!(reflection.services(), close);
        assert_eq!(listed.unwrap_err().code(), Code::FailedPrecondition);
        soon(async {
            while !server.peers().sessions().is_empty() {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        assert!(logins.try_recv().is_err());
    }
}
