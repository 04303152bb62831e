//! One limit of silence governs both transports.

use std::time::Duration;

use blixard_rpc::{Code, Result, connect, iroh_service, serve, testing::simulate};
use tokio::time::sleep;

use crate::settings::SECOND;

#[iroh_service]
pub trait Sleeper {
    async fn wait(&self, time: Duration) -> Result<()> {
        sleep(time).await;
        Ok(())
    }
}

struct Handler;

impl Sleeper for Handler {}

#[test]
fn calls_survive_a_silence_up_to_the_limit() {
    for (limit, outage, survives) in [
        (None, 70, true),
        (None, 85, false),
        (Some(600), 590, true),
        (Some(600), 610, false),
        (Some(10), 5, true),
        (Some(10), 18, false),
    ] {
        for (is_grpc, before) in [(false, 1), (true, 1), (true, 19), (true, 39)] {
            println!("{limit:?} {outage} {is_grpc} {before}");
            simulate(0, async |sim| {
                let serving = serve(SleeperServer::new(Handler))
                    .bind("server:0")
                    .grpc("server:80");
                let serving = limit
                    .into_iter()
                    .fold(serving, |it, limit| it.max_silence(limit * SECOND));
                let server = sim.host("server").run(serving.spawn()).await?;
                let connecting = connect(if is_grpc {
                    server.grpc_url().unwrap()
                } else {
                    server.ticket()
                });
                let channel = limit
                    .into_iter()
                    .fold(connecting, |it, limit| it.max_silence(limit * SECOND))
                    .await?;
                let client = SleeperClient::new(channel.clone());
                let fault = async {
                    sleep(before * SECOND).await;
                    sim.partition(&sim.host("test"), &sim.host("server"));
                    sleep(outage.min(21) * SECOND).await;
                    assert!(
                        outage < 21 || !channel.state().is_connected(),
                        "new calls avoid the server"
                    );
                    sleep(outage.saturating_sub(21) * SECOND).await;
                    sim.heal();
                };
                let (result, ()) = tokio::join!(client.wait((before + outage + 5) * SECOND), fault);
                assert_eq!(
                    result.err().map(|it| it.code()),
                    (!survives).then_some(Code::Unavailable)
                );
                client.wait(SECOND).await
            });
        }
    }
}
