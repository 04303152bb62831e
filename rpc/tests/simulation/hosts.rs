//! Tasks stay on their host, or the simulation says that they do not. Servers from a configuration are simulated too.

use std::{collections::BTreeSet, future::pending, panic::catch_unwind};

use blixard_rpc::{
    ConnectClient as _, Router, Status, connect, runner::ServerConfig, serve, spawn,
    testing::simulate,
};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

use crate::{
    fleet::{Desk as _, DeskClient, desk},
    settings::{MS, SECOND},
};

/// Dials a server from a new task when it is dropped.
struct Farewell(String, bool);

impl Drop for Farewell {
    fn drop(&mut self) {
        let dial = connect(&self.0).into_future();
        if self.1 {
            tokio::spawn(dial)
        } else {
            spawn(dial)
        };
    }
}

#[test]
fn no_task_calls_through_a_fault_of_its_host_in_silence() {
    for case in 0..8 {
        let [is_stray, crashes, is_grpc] = [1, 2, 4].map(|bit| case & bit > 0);
        let result = catch_unwind(|| {
            simulate(case, async |sim| {
                let [hub, agent] = ["hub", "agent"].map(|it| sim.host(it));
                let server = hub
                    .run(serve(Router::new()).bind("any:1").grpc("any:80").spawn())
                    .await?;
                let farewell = Farewell(
                    if is_grpc {
                        "http://hub:80".into()
                    } else {
                        server.ticket()
                    },
                    is_stray,
                );
                let task = agent.spawn(async move {
                    let _kept = farewell;
                    pending::<()>().await
                });
                sleep(SECOND).await;
                if crashes {
                    agent.crash()
                } else {
                    sim.partition(&hub, &agent);
                    task.abort()
                }
                sleep(SECOND).await;
                Ok(sim.timeline())
            })
        });
        match result {
            Ok(timeline) => assert!(!is_stray && !timeline.contains("opens"), "{timeline}"),
            Err(panic) => assert!(
                is_stray
                    && panic
                        .downcast::<String>()
                        .unwrap()
                        .contains("blixard_rpc::spawn")
            ),
        }
    }
}

#[test]
fn the_seed_orders_new_tasks_watchers_and_blocking_work() {
    let run = |seed| {
        simulate(seed, async |sim| {
            let sender = watch::Sender::new(());
            for number in 0..5 {
                let (sim, mut receiver) = (sim.clone(), sender.subscribe());
                spawn(async move {
                    sim.note(number);
                    receiver.changed().await.unwrap();
                    sim.note(spawn_blocking(move || number).await.unwrap());
                });
            }
            sleep(MS).await;
            sender.send_replace(());
            sleep(MS).await;
            Ok(sim.timeline())
        })
    };
    assert_eq!(BTreeSet::from_iter([1; 20].map(run)).len(), 1);
    assert!(
        BTreeSet::from_iter((0..20).map(|it| run(it).lines().next().unwrap().to_owned())).len() > 2
    );
}

#[test]
fn work_that_the_seed_cannot_repeat_is_reported() {
    let timeline = simulate(1, async |sim| {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let work = spawn_blocking(|| receiver.blocking_recv());
        tokio::spawn(async { sender.send(()) });
        work.await.unwrap().unwrap();
        Ok(sim.timeline())
    });
    assert!(
        timeline.contains("`watch`") && timeline.contains("`spawn_blocking`"),
        "{timeline}"
    );
}

#[test]
fn a_server_from_a_configuration_is_simulated_and_admits() {
    simulate(1, async |sim| {
        let config = ServerConfig::parse(
            "mode = 'dual'\n[iroh]\nrelays = 'none'\n[grpc]\nlisten = '127.0.0.1:80'",
            "HUB",
            [],
        )
        .unwrap();
        let opens = tokio::time::Instant::now() + SECOND;
        let admit = async move |_| {
            if opens.elapsed().is_zero() {
                Err(Status::permission_denied("too early"))
            } else {
                Ok(())
            }
        };
        let running = sim
            .host("hub")
            .run(async { config.runner(desk()).await.unwrap().admit(admit).start() })
            .await?;
        for is_open in [false, true] {
            for target in [
                running.iroh_peer().unwrap().ticket(),
                "http://hub:80".to_owned(),
            ] {
                let client = DeskClient::new(connect(target).await?);
                assert_eq!(
                    [client.wait(0).await.is_ok(), !running.peers().is_empty()],
                    [is_open; 2]
                );
            }
            sleep(2 * SECOND).await;
        }
        running.shutdown(SECOND).await;
        Ok(())
    });
}

#[test]
fn a_server_that_waits_for_a_signal_serves() {
    simulate(1, async |sim| {
        let hub = sim.host("hub");
        let server = hub.run(serve(desk()).spawn()).await?;
        let client = DeskClient::connect(server.ticket());
        hub.spawn(server.until_signal());
        sleep(SECOND).await;
        client.await?.wait(1).await
    });
}
