//! Tests on virtual time that an agent logs in again after its hub has crashed.
//!
//! ```sh
//! cargo run --example simulation --features testing
//! ```

use std::time::Duration;

use blixard_rpc::{
    Context, Result, Router, Status, iroh_service, serve,
    testing::{Simulation, simulate},
};
use tokio::time::sleep;

#[iroh_service]
trait Hub {
    async fn login(&self, cx: &Context, name: String) -> Result<()>;
}

struct MyHub;

impl Hub for MyHub {
    async fn login(&self, cx: &Context, name: String) -> Result<()> {
        cx.session()?.set(name);
        Ok(())
    }
}

/// The program under test. It knows nothing about the simulation.
async fn agent(ticket: String) -> Result<()> {
    let login = async |to| {
        HubClient::new(to)
            .login(&Context::background(), "ash".into())
            .await
    };
    // A channel with an offer reconnects on its own, for as long as the client exists.
    let _hub = HubClient::connect(ticket)
        .offer(Router::new())
        .on_connect(login)
        .lazy()
        .await?;
    std::future::pending().await
}

async fn logs_in_again(sim: Simulation) -> Result<String> {
    let hub = sim.host("hub");
    let start = || hub.run(serve(HubServer::new(MyHub)).key(hub.key()).spawn());
    sim.host("agent").spawn(agent(start().await?.ticket()));
    sleep(Duration::from_millis(sim.random(0..10))).await;

    hub.crash();
    sleep(Duration::from_secs(sim.random(0..60))).await;
    let server = start().await?;
    sleep(Duration::from_secs(30)).await;

    let name = server
        .peers()
        .sessions()
        .iter()
        .find_map(|it| it.get::<String>());
    let name = name.ok_or_else(|| Status::internal("the agent has not logged in"))?;
    sim.note(format!("{name} is logged in"));
    Ok(sim.timeline())
}

fn main() {
    let timelines = Vec::from_iter((0..100).map(|seed| simulate(seed, logs_in_again)));
    println!(
        "100 seeds have passed. The timeline of the last one:\n{}",
        timelines[99]
    );
}
