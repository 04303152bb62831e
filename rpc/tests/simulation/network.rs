//! Tests of the simulation itself: the conformance suite, each fault, and the report of a failure.

use std::{panic::catch_unwind, time::Duration};

use blixard_rpc::{
    Code, Result, Router, Status,
    codec::Codec,
    connect, iroh_service, serve,
    testing::{
        Simulation,
        conformance::{self, Connected, Queued},
        simulate,
    },
};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::settings::SECOND;

/// Size of the queues of a call on a stream of its own.
const MAX_CALL_QUEUE_BYTES: usize = 4 * ((64 << 10) + 4);

const SEND_BUFFER_BYTES: usize = 64 << 10;
const STREAM_WINDOW_BYTES: usize = 512 << 10;

#[iroh_service]
pub trait Echo {
    async fn echo(&self, data: Bytes) -> Result<Bytes>;
}

pub struct Mirror;

impl Echo for Mirror {
    async fn echo(&self, data: Bytes) -> Result<Bytes> {
        Ok(data)
    }
}

#[test]
fn simulated_quic_conforms() {
    conform(Codec::Postcard);
}

#[test]
fn simulated_tcp_conforms() {
    conform(Codec::Protobuf);
}

fn conform(codec: Codec) {
    for (seed, name) in (0..).zip(conformance::names()) {
        println!("{name}");
        simulate(seed, async |sim| {
            // These cases send as fast as they can until a deadline.
            if name.starts_with("deadlines::over") {
                sim.throttle(&sim.host("test"), &sim.host("server"), 100_000);
                sim.delay(&sim.host("test"), &sim.host("server"), SECOND / 100);
            }
            let connected = async |router: Router| {
                let server = sim
                    .host("server")
                    .run(serve(router).bind("server:0").grpc("server:80").spawn())
                    .await
                    .unwrap();
                let (target, window) = match codec {
                    Codec::Postcard => (server.ticket(), STREAM_WINDOW_BYTES),
                    Codec::Protobuf => (
                        server.grpc_url().unwrap(),
                        STREAM_WINDOW_BYTES + SEND_BUFFER_BYTES,
                    ),
                };
                let channel = connect(target).await.unwrap();
                sleep(SECOND).await;
                Connected {
                    channel,
                    codec,
                    client: server.peers().sessions()[0].peer().clone(),
                    ahead_bytes: window + MAX_CALL_QUEUE_BYTES,
                    queued: Queued::Unknown("`connect` hides its connections"),
                    keep: Box::new(server),
                }
            };
            conformance::run_async(name, connected).await;
            Ok(())
        });
    }
}

#[test]
fn each_fault_has_its_effect_on_both_transports() {
    for is_grpc in [false, true] {
        simulate(1, async |sim| {
            let (here, there) = (sim.host("test"), sim.host("server"));
            let server = there
                .run(
                    serve(EchoServer::new(Mirror))
                        .bind("server:0")
                        .grpc("server:80")
                        .spawn(),
                )
                .await?;
            let client = EchoClient::connect(if is_grpc {
                "http://server".to_owned()
            } else {
                server.ticket()
            })
            .await?;
            let millis = async |bytes| {
                let began = sim.elapsed();
                client
                    .echo(vec![0; bytes].into())
                    .await
                    .map(|_| (sim.elapsed() - began).as_millis())
            };
            assert_eq!(millis(1).await?, 2);
            sim.delay(&here, &there, Duration::from_millis(100));
            assert!((200..=250).contains(&millis(1).await?));
            sim.heal();
            sim.throttle(&here, &there, 10_000);
            assert!((2000..2300).contains(&millis(10_000).await?));
            sim.heal();

            let outages: [&dyn Fn(); 4] = [
                &|| sim.partition(&here, &there),
                &|| sim.block(&here, &there),
                &|| sim.block(&there, &here),
                &|| there.freeze(),
            ];
            for outage in outages {
                outage();
                let mut call = Box::pin(millis(1));
                timeout(10 * SECOND, &mut call).await.unwrap_err();
                sim.heal();
                there.thaw();
                assert!(call.await? < 12_000);
                millis(1).await?;
            }
            for end in [&|| sim.reset(&here, &there), &|| there.crash()] as [&dyn Fn(); 2] {
                millis(1).await?;
                let (call, ()) = tokio::join!(timeout(5 * SECOND, millis(1)), async { end() });
                // A request that was not written yet is sent again.
                assert!(
                    call.unwrap()
                        .map_or_else(|it| it.code() == Code::Unavailable, |took| took > 2)
                );
            }
            assert_eq!((there.tasks().len(), there.connections()), (0, 0));
            Ok(())
        });
    }
}

#[test]
fn errors_panics_and_hangs_fail_the_test() {
    let test = async |case, sim: Simulation| {
        match case {
            0 => return Err(Status::not_found("lost")),
            1 => drop(sim.host("hub").spawn(async { panic!("boom") })),
            _ => {}
        }
        std::future::pending::<Result<()>>().await
    };
    for (case, says) in [
        "seed 9: NOT_FOUND",
        "\"hub\" has panicked",
        "seed 9: the test has not ended",
    ]
    .into_iter()
    .enumerate()
    {
        let panic = catch_unwind(|| simulate(9, async |sim| test(case, sim).await)).unwrap_err();
        assert!(
            panic.downcast_ref::<String>().unwrap().contains(says),
            "{says}"
        );
    }
}

/// With `--release --nocapture`, this measures the speed of the simulation.
#[test]
fn a_hub_calls_ten_agents_for_a_minute() {
    let began = std::time::Instant::now();
    simulate(1, async |sim| {
        let (hub, mut agents) = (serve(EchoServer::new(Mirror)).spawn().await?, Vec::new());
        for number in 0..10 {
            let agent = EchoClient::connect(hub.ticket()).offer(EchoServer::new(Mirror));
            agents.push(sim.host(&format!("agent{number}")).run(agent).await?);
        }
        for _ in 0..60 {
            hub.peers()
                .call_all(async |to| EchoClient::new(to).echo(Bytes::new()).await)
                .quorum(10)
                .await?;
            for agent in &agents {
                assert_eq!(agent.echo("up".into()).await?, "up");
            }
            sleep(SECOND).await;
        }
        Ok(())
    });
    println!("a simulated minute took {:?}", began.elapsed());
}

#[test]
fn a_timer_fires_after_a_nested_future_was_woken() {
    simulate(1, async |sim| {
        let (host, hangs) = (sim.host("a"), async {
            sleep(SECOND).await;
            std::future::pending::<()>().await
        });
        timeout(2 * SECOND, host.run(hangs)).await.unwrap_err();
        assert_eq!(sim.elapsed(), 2 * SECOND);
        Ok(())
    });
}
