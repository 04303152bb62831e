//! The one-way calls of a burst share a frame over iroh. That changes neither their order nor what becomes of each of them.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU32, Ordering::Relaxed},
};

use blixard_rpc::{
    Channel, Code, ConnectClient as _, Memory, Router, Status,
    call::Request,
    connect, iroh_service,
    middleware::{Next, from_fn},
    serve,
    testing::simulate,
};
use bytes::Bytes;
use tokio::time::sleep;

use crate::settings::{MS, SECOND};

#[iroh_service]
trait Journal {
    #[rpc(oneway)]
    async fn append(&self, number: u32, padding: Bytes);
    #[rpc(oneway)]
    async fn mark(&self, number: u32);
}

#[derive(Clone, Default)]
struct Book(Arc<Mutex<Vec<u32>>>);

impl Journal for Book {
    async fn append(&self, number: u32, _: Bytes) {
        // Later calls wait less, so any overlap would change the order.
        sleep(MS * (2 - number % 3)).await;
        self.0.lock().unwrap().push(number);
    }

    async fn mark(&self, number: u32) {
        assert_ne!(number, u32::MAX);
        self.0.lock().unwrap().push(number);
    }
}

#[test]
fn each_failure_in_a_burst_counts_and_spares_the_other_calls() {
    for case in 0..3 {
        simulate(case, async |sim| {
            let (book, seen) = (Book::default(), Arc::new(AtomicU32::new(0)));
            let every_tenth = from_fn(move |request: Request, next: Next| {
                let is_refused = seen.fetch_add(1, Relaxed) % 10 == 3;
                async move {
                    if is_refused {
                        return Err(Status::permission_denied("not this one"));
                    }
                    next.run(request).await
                }
            });
            let router = Router::from(JournalServer::new(book.clone())).layer(every_tenth);
            let server = serve(router.clone())
                .bind("any:1")
                .grpc("any:80")
                .spawn()
                .await?;
            let journal = JournalClient::new(match case {
                0 => connect(server.ticket()).await?,
                1 => connect("http://test:80").await?,
                _ => Channel::new(Memory::new(router)),
            });
            for number in 0..200 {
                journal
                    .mark(if number == 50 { u32::MAX } else { number })
                    .await;
            }
            let status = journal.flush().await.unwrap_err();
            assert_eq!(status.code(), Code::PermissionDenied);
            assert!(
                status.message().starts_with("21 one-way calls failed"),
                "{status}"
            );
            let handled = (0..200).filter(|number| number % 10 != 3 && *number != 50);
            assert_eq!(*book.0.lock().unwrap(), Vec::from_iter(handled));
            assert!(sim.elapsed() < SECOND);
            Ok(())
        });
    }
}

#[test]
fn bursts_keep_their_order_among_large_calls_and_across_a_restart() {
    for seed in 0..20 {
        simulate(seed, async |sim| {
            let (book, host) = (Book::default(), sim.host("server"));
            let start = {
                let (book, key) = (book.clone(), host.key());
                move || {
                    serve(JournalServer::new(book.clone()))
                        .key(key.clone())
                        .bind("server:1")
                        .spawn()
                }
            };
            let server = host.run(start()).await?;
            let journal = JournalClient::connect(server.ticket()).await?;
            let before_restart = MS * sim.random(0..40) as u32;
            host.spawn(async move {
                sleep(before_restart).await;
                server.shutdown().await;
                start().await
            });
            for number in 0..1000 {
                match sim.random(0..100) {
                    0 => journal.append(number, vec![0; 100_000].into()).await,
                    1..5 => journal.mark(number).await,
                    _ => journal.append(number, Bytes::new()).await,
                }
                if sim.random(0..20) == 0 {
                    sleep(MS).await;
                }
            }
            journal.flush().await?;
            assert_eq!(*book.0.lock().unwrap(), Vec::from_iter(0..1000));
            Ok(())
        });
    }
}

#[test]
fn a_lost_connection_reports_each_call_of_a_burst() {
    simulate(0, async |sim| {
        let host = sim.host("server");
        let server = host
            .run(serve(JournalServer::new(Book::default())).spawn())
            .await?;
        let journal = JournalClient::connect(server.ticket()).await?;
        journal.mark(0).await;
        journal.flush().await?;
        host.crash();
        for number in 0..100 {
            journal.mark(number).await;
        }
        let status = journal.flush().await.unwrap_err();
        assert!(
            status.message().starts_with("100 one-way calls failed"),
            "{status}"
        );
        Ok(())
    });
}

#[test]
fn jobs_overlap_if_only_their_server_allows_it() {
    mod server {
        #[blixard_rpc::iroh_service(package = "jobs")]
        pub trait Jobs {
            #[rpc(oneway, concurrent)]
            async fn start(&self, seconds: u32);
        }
    }
    #[iroh_service(package = "jobs")]
    trait Jobs {
        #[rpc(oneway)]
        async fn start(&self, seconds: u32);
    }
    impl server::Jobs for () {
        async fn start(&self, seconds: u32) {
            sleep(SECOND * seconds).await;
        }
    }
    simulate(0, async |sim| {
        let server = serve(server::JobsServer::new(())).spawn().await?;
        let jobs = JobsClient::connect(server.ticket()).await?;
        // The first round begins before the hello of the server.
        for round in 1..=2 {
            for _ in 0..100 {
                Jobs::start(&jobs, 10).await;
            }
            jobs.flush().await?;
            assert!(sim.elapsed() < round * 11 * SECOND);
        }
        Ok(())
    });
}
