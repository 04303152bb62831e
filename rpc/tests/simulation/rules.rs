//! Rules of `docs/CONNECTIONS.md` whose cases the generated scenarios do not reach.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use blixard_rpc::{
    CallOptions, Channel, Code, Group, Layer as _, Memory, Peer, Result, Router, SizeLimits,
    Status, Streaming, connect, iroh_service,
    middleware::{Measure, Retry},
    observe::Metrics,
    peers::ConnectedPeers,
    serve,
    setup::Serving,
    testing::{Faults, Simulation, simulate},
};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::settings::SECOND;

#[iroh_service]
pub trait Store {
    #[rpc(idempotent)]
    async fn read(&self, bytes: u32) -> Result<String>;
    async fn get(&self) -> Result<()>;
    #[rpc(oneway, concurrent)]
    async fn post(&self, seconds: u32);
    async fn watch(&self, bytes: u32) -> Result<Streaming<String>>;
}

/// The number of finished calls, and the code with which `get` fails.
#[derive(Clone, Default)]
struct State(Arc<Mutex<(usize, Option<Code>)>>);

impl State {
    fn take_calls(&self) -> usize {
        std::mem::take(&mut self.0.lock().unwrap().0)
    }

    fn router(&self) -> Router {
        StoreServer::new(self.clone()).into()
    }

    async fn start(&self, sim: &Simulation, name: &str) -> Serving {
        let host = sim.host(name);
        host.run(
            serve(self.router())
                .key(host.key())
                .bind("any:1")
                .grpc("any:80")
                .grace(30 * SECOND)
                .spawn(),
        )
        .await
        .unwrap()
    }
}

impl Store for State {
    async fn read(&self, bytes: u32) -> Result<String> {
        Ok("x".repeat(bytes as usize))
    }

    async fn get(&self) -> Result<()> {
        let mut state = self.0.lock().unwrap();
        state.0 += 1;
        state
            .1
            .map_or(Ok(()), |code| Err(Status::new(code, "as planned")))
    }

    async fn post(&self, seconds: u32) {
        sleep(SECOND * seconds).await;
        self.0.lock().unwrap().0 += 1;
    }

    async fn watch(&self, bytes: u32) -> Result<Streaming<String>> {
        Ok(Streaming::spawn(1, async move |out| {
            loop {
                out.send("x".repeat(bytes as usize)).await?;
                sleep(SECOND / 50).await;
            }
        })
        .until_shutdown())
    }
}

#[test]
fn every_handle_of_a_destination_reports_a_loss() {
    simulate(1, async |sim| {
        let hub = State::default().start(&sim, "hub").await;
        let group = Group::connect([hub.ticket()])
            .offer(State::default().router())
            .await?;
        let session = hub.peers().sessions().remove(0);
        let (member, key) = (
            || group.members().remove(0).1,
            || hub.peers().channel(session.peer()),
        );
        let pairs: [[&dyn Fn() -> Channel; 2]; 2] = [
            [&member, &|| group.channel()],
            [&key, &|| session.channel()],
        ];
        for [posts, flushes] in pairs
            .into_iter()
            .flat_map(|[one, other]| [[one, other], [other, one]])
        {
            let kept = posts();
            StoreClient::new(kept.clone()).with(SECOND).post(2).await;
            flushes().flush().await.unwrap_err();
            kept.flush().await.unwrap_err();
            kept.flush().await?;
        }
        group.channel().close().await.unwrap_err();
        Ok(())
    });
}

#[test]
fn a_sender_is_slowed_down_again_after_a_stall() {
    simulate(1, async |sim| {
        let (hub, state, host) = (
            State::default().start(&sim, "hub").await,
            State::default(),
            sim.host("agent"),
        );
        let _agent = host
            .run(connect(hub.ticket()).offer(state.router()))
            .await?;
        let agent = StoreClient::new(hub.peers().sessions()[0].channel());
        host.freeze();
        for _ in 0..3000 {
            agent.post(1).await;
        }
        assert!(sim.elapsed() < 6 * SECOND);
        host.thaw();
        assert!(
            agent
                .flush()
                .await
                .unwrap_err()
                .message()
                .contains("MAX_BACKLOG_BYTES")
        );
        // 768 calls were in flight, and about a thousand in the backlog.
        assert!(state.take_calls() > 1750);
        for _ in 0..3000 {
            agent.post(1).await;
        }
        agent.flush().await?;
        assert_eq!(state.take_calls(), 3000);
        Ok(())
    });
}

#[test]
fn only_faults_of_the_server_eject_a_member_and_never_all() {
    simulate(1, async |sim| {
        let states = [(); 3].map(|()| State::default());
        for (state, name) in states.iter().zip(["a", "b", "c"]) {
            state.start(&sim, name).await;
        }
        let client = StoreClient::connect("http://a,http://b,http://c").await?;
        let (missing, sick) = (Some(Code::NotFound), Some(Code::Unavailable));
        for (codes, share) in [
            ([missing, None, None], 25..80),
            ([sick, None, None], 3..5),
            ([None; 3], 25..80),
            ([sick; 3], 25..80),
        ] {
            sleep(30 * SECOND).await;
            states
                .iter()
                .zip(codes)
                .for_each(|(state, code)| state.0.lock().unwrap().1 = code);
            for _ in 0..150 {
                drop(client.get().await);
            }
            let calls = states.each_ref().map(State::take_calls);
            assert!(
                share.contains(&calls[0]) && calls.iter().sum::<usize>() == 150,
                "{codes:?}: {calls:?}"
            );
        }
        Ok(())
    });
}

#[test]
fn a_frozen_member_without_a_health_service_is_avoided_until_it_thaws() {
    simulate(1, async |sim| {
        let state = State::default();
        let _servers = (
            state.start(&sim, "a").await,
            State::default().start(&sim, "b").await,
        );
        let client = StoreClient::connect("http://a,http://b")
            .await?
            .with(SECOND);
        let failures = async || {
            let mut count = 0;
            for _ in 0..100 {
                count += u32::from(client.get().await.is_err());
                sleep(SECOND / 10).await;
            }
            count
        };
        assert_eq!(failures().await, 0);
        sim.host("a").freeze();
        assert!(failures().await <= 5);
        sim.host("a").thaw();
        state.take_calls();
        assert!(failures().await == 0 && state.take_calls() > 25);
        Ok(())
    });
}

#[test]
fn a_server_counts_once_also_if_it_answers_with_a_status() {
    simulate(1, async |sim| {
        let server = State(Arc::new(Mutex::new((0, Some(Code::NotFound)))))
            .start(&sim, "a")
            .await;
        let group = Group::connect([&server.ticket(), "http://a"]).await?;
        let mut answers =
            group.call_all(async |to| Ok::<_, Status>(StoreClient::new(to).get().await.ok()));
        assert!(
            answers
                .quorum(2)
                .await
                .unwrap_err()
                .message()
                .contains("the same server")
        );
        Ok(())
    });
}

#[test]
fn a_slow_handler_does_not_keep_its_hub_in_command() {
    simulate(1, async |sim| {
        let hub = State::default().start(&sim, "hub").await;
        let agent = StoreClient::connect(hub.ticket())
            .offer(State::default().router())
            .await?;
        agent.post(60).await;
        timeout(6 * SECOND, agent.close()).await.unwrap_err();
        assert!(!hub.peers().sessions()[0].is_callable());
        agent.close().await
    });
}

#[test]
fn a_waiting_call_dials_again_while_other_handles_come_and_go() {
    simulate(1, async |sim| {
        let (_host, group) = (sim.host("a"), Group::connect(["http://a"]).lazy().await?);
        let client = StoreClient::new(group.channel())
            .with(CallOptions::new().deadline(5 * SECOND).wait_for_server());
        sim.host("test").spawn(async move {
            while !group.channel().state().is_connected() {
                sleep(SECOND / 50).await;
            }
        });
        tokio::join!(client.get(), async {
            sleep(2 * SECOND).await;
            State::default().start(&sim, "a").await
        })
        .0
    });
}

#[test]
fn no_subscriber_holds_up_a_shutdown() {
    for case in 0..8 {
        let [is_grpc, is_behind, is_asleep] = [1, 2, 4].map(|bit| case & bit > 0);
        simulate(case, async |sim| {
            let (server, host) = (State::default().start(&sim, "a").await, sim.host("reader"));
            let client = host
                .run(StoreClient::connect(if is_grpc {
                    "http://a".into()
                } else {
                    server.ticket()
                }))
                .await?;
            let items = client.watch(if is_behind { 200_000 } else { 1 }).await?;
            if is_asleep {
                host.freeze();
            }
            sleep(6 * SECOND).await;
            timeout(SECOND * 5 / 2, server.shutdown()).await.unwrap();
            host.thaw();
            assert_eq!(items.collect().await.unwrap_err().code(), Code::Unavailable);
            Ok(())
        });
    }
}

#[test]
fn reverse_calls_have_the_limits_of_a_later_server_and_are_counted_once() {
    simulate(1, async |sim| {
        let (peers, key, metrics) = (
            ConnectedPeers::new(),
            sim.host("test").key(),
            Metrics::new(),
        );
        let early = peers.channel(key.public());
        let router = State::default()
            .router()
            .limits(SizeLimits::new().max_message_bytes(32 << 20));
        let hub = serve(
            router
                .clone()
                .peers(&peers)
                .layer(Measure::server(&metrics)),
        )
        .spawn()
        .await?;
        let _agent = connect(hub.ticket()).key(key).offer(router).await?;
        for channel in [
            early.clone(),
            Channel::new(Measure::client(&metrics).layer(early)),
            peers.sessions()[0].channel(),
        ] {
            let agent = StoreClient::new(channel);
            assert_eq!(agent.read(11 << 20).await?.len(), 11 << 20);
            let _open = agent.watch(1).await?;
            assert_eq!(metrics.calls_in_flight(), 1);
        }
        Ok(())
    });
}

#[tokio::test(start_paused = true)]
async fn injected_faults_have_one_outcome_for_a_seed() {
    let mut outcomes = BTreeSet::new();
    for _ in 0..10 {
        let (router, peers) = (
            State::default().router().layer(Faults::new(7).lose(600)),
            ConnectedPeers::new(),
        );
        let _agents = Vec::from_iter((0..8).map(|key| {
            Memory::new(Router::new())
                .offer(router.clone())
                .join(&peers, Peer::Key([key; 32]))
        }));
        let all = peers
            .call_all(async |to| StoreClient::new(to).read(1).await)
            .collect()
            .await;
        let client = StoreClient::new(Retry::new().layer(Memory::new(router)));
        outcomes.insert(format!(
            "{all:?} {:?}",
            join_all((0..8).map(|_| client.read(1))).await
        ));
    }
    assert_eq!(outcomes.len(), 1);
}
