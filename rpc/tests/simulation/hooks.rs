//! Logins and one-way calls, with layers and services that scenarios lack.

use std::sync::{Arc, Mutex};

use blixard_rpc::{
    CallOptions, Channel, Code, Group, Layer, Memory, Result, Router,
    call::Request,
    connect, iroh_service,
    middleware::{Limit, Next, from_fn},
    serve, spawn,
    testing::{Simulation, simulate},
};
use tokio::{
    sync::{Semaphore, mpsc},
    time::sleep,
};

use crate::{
    fleet::{Desk as _, DeskClient, desk},
    settings::{MS, SECOND},
};

#[iroh_service]
pub trait Log {
    #[rpc(oneway)]
    async fn append(&self, number: u32);
}

#[derive(Default)]
struct Lines(Mutex<Vec<u32>>);

impl Log for Lines {
    async fn append(&self, number: u32) {
        self.0.lock().unwrap().push(number);
    }
}

fn one_at_a_time() -> impl Layer {
    let places = Arc::new(Semaphore::new(1));
    from_fn(move |request: Request, next: Next| {
        let places = Arc::clone(&places);
        async move {
            let _place = places.acquire_many((!request.is_hook()).into()).await;
            next.run(request).await
        }
    })
}

fn slow(sim: Simulation) -> impl Layer {
    from_fn(move |request: Request, next: Next| {
        let wait = sleep(MS * sim.random(0..50) as u32);
        async {
            wait.await;
            next.run(request).await
        }
    })
}

#[test]
fn neither_slow_layers_nor_a_semaphore_change_the_order() {
    for case in 0..15 {
        simulate(case, async |sim| {
            let (lines, has_semaphore) = (Arc::<Lines>::default(), matches!(case % 5, 0 | 4));
            let router = Router::from(LogServer::from_arc(Arc::clone(&lines)));
            let router = if case % 5 == 4 {
                router.layer(Limit::new("wide", 100))
            } else {
                router
            };
            let router = if has_semaphore {
                router.layer(one_at_a_time())
            } else {
                router
            }
            .layer(slow(sim.clone()));
            let router = match case % 5 {
                1 => Router::new().fallback(router),
                2 => Router::new().add_dispatch(LogService::descriptor(), router),
                _ => router,
            };
            let server = serve(router.clone())
                .bind("any:1")
                .grpc("any:80")
                .spawn()
                .await?;
            let log = LogClient::new(match case / 5 {
                0 => connect(server.ticket()).await?,
                1 => connect("http://test:80").await?,
                _ => Channel::new(Memory::new(router)),
            });
            for number in 0..40 {
                log.append(number).await;
            }
            assert!(sim.elapsed() < 50 * MS, "the sender does not wait");
            log.flush().await?;
            assert_eq!(*lines.0.lock().unwrap(), Vec::from_iter(0..40));
            Ok(())
        });
    }
}

/// The reset of a large call discards its head if that has not left yet. The server must learn this also during its shutdown.
#[test]
fn a_call_that_is_given_up_during_a_shutdown_holds_back_no_other() {
    #[iroh_service]
    trait Files {
        async fn count(&self, text: String) -> Result<u64>;
        #[rpc(oneway)]
        async fn discard(&self, text: String);
    }
    impl Files for () {
        async fn count(&self, text: String) -> Result<u64> {
            Ok(text.len() as u64)
        }
        async fn discard(&self, _: String) {}
    }
    simulate(0, async |sim| {
        let (lines, host) = (Arc::<Lines>::default(), sim.host("server"));
        let router =
            Router::from(LogServer::from_arc(Arc::clone(&lines))).add(FilesServer::new(()));
        let server = host.run(serve(router).spawn()).await?;
        let channel: Channel = connect(server.ticket()).await?;
        let (log, files) = (LogClient::new(channel.clone()), FilesClient::new(channel));
        sim.throttle(&sim.host("test"), &host, 100_000);
        // Each stream gets the link for 20 ms, so one round takes 800 ms.
        for _ in 0..40 {
            let files = files.with(2 * SECOND);
            spawn(async move { files.count("x".repeat(90_000)).await });
        }
        sleep(100 * MS).await;
        log.append(1).await;
        sleep(600 * MS).await;
        spawn(async move { files.with(600 * MS).discard("x".repeat(1 << 20)).await });
        sleep(MS).await;
        // This call uses the turn for which the first one has waited, and overtakes the head of the large one.
        log.append(2).await;
        sleep(400 * MS).await;
        host.run(server.shutdown()).await;
        assert_eq!(*lines.0.lock().unwrap(), [1, 2]);
        assert!(sim.elapsed() < 3 * SECOND, "{:?}", sim.elapsed());
        Ok(())
    });
}

#[test]
fn each_connection_ends_the_subscription_of_the_previous_login() {
    simulate(1, async |sim| {
        let hub = sim.host("hub");
        let server = hub.run(serve(desk()).spawn()).await?;
        let (kept, mut subscriptions) = mpsc::unbounded_channel();
        let login = async move |to| {
            DeskClient::new(to)
                .ticks()
                .await
                .map(|it| kept.send(it).unwrap())
        };
        let client = DeskClient::new(
            connect(server.ticket())
                .layer(one_at_a_time())
                .on_connect(login)
                .lazy()
                .await?,
        );
        for _ in 0..3 {
            client.wait(1).await?;
            assert_eq!(hub.connections(), 1);
            sim.partition(&hub, &sim.host("test"));
            sleep(6 * SECOND).await;
            sim.heal();
        }
        drop(client);
        for _ in 0..3 {
            assert_eq!(
                subscriptions
                    .recv()
                    .await
                    .unwrap()
                    .collect()
                    .await
                    .unwrap_err()
                    .code(),
                Code::FailedPrecondition
            );
        }
        Ok(())
    });
}

#[test]
fn a_login_moves_to_the_restarted_server() {
    for case in 0..4 {
        let [is_grpc, is_group] = [1, 2].map(|bit| case & bit > 0);
        simulate(case, async |sim| {
            let hub = sim.host("hub");
            let start = || {
                hub.run(
                    serve(desk())
                        .key(hub.key())
                        .bind("any:1")
                        .grpc("any:80")
                        .spawn(),
                )
            };
            let first = start().await?;
            let target = if is_grpc {
                "http://hub".into()
            } else {
                first.ticket()
            };
            let login = async |to| DeskClient::new(to).wait(1).await;
            let channel = if is_group {
                Group::connect([target])
                    .on_connect(login)
                    .lazy()
                    .await?
                    .channel()
            } else {
                connect(target).on_connect(login).lazy().await?
            };
            let client = DeskClient::new(channel)
                .with(CallOptions::new().deadline(10 * SECOND).wait_for_server());
            let restart = async {
                sleep(500 * MS).await;
                hub.crash();
                start().await
            };
            tokio::try_join!(client.wait(0), restart).map(drop)
        });
    }
}
