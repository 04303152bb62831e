//! Agents dial a hub, and the hub calls them. The agents need no open port, so they work behind NAT.
//!
//! `cargo run --example fleet` runs a hub and three agents. To run them as processes, which you can
//! stop and start in any order, add `-- hub` or `-- agent TICKET NAME`. `blixard inspect TICKET` answers
//! the keys that follow `hub`.

use std::{
    env,
    time::{Duration, Instant},
};

use blixard_rpc::{
    Context, Result, Status, Streaming, iroh_service,
    middleware::Allow,
    peers::{ConnectedPeers, PeerEvent, Session},
    serve,
    status::OneLine,
    transport::iroh::EndpointId,
};
use tokio::time::{sleep, timeout};

/// Served by the hub.
#[iroh_service(package = "fleet.v1")]
trait Hub {
    async fn login(&self, cx: &Context) -> Result<String>;
}

/// Offered by each agent.
#[iroh_service(package = "fleet.v1")]
trait Agent {
    #[rpc(deadline = "5s")]
    async fn name(&self) -> Result<String>;
    #[rpc(deadline = "2s")]
    async fn uptime(&self) -> Result<Duration>;
    async fn logs(&self) -> Result<Streaming<String>>;
}

struct Reception;

impl Hub for Reception {
    async fn login(&self, cx: &Context) -> Result<String> {
        // A handler can call its caller.
        let name = AgentClient::new(cx.caller()).with(cx).name().await?;
        cx.session()?.set(Name(OneLine(&name).to_string()));
        Ok(format!("welcome, {name}"))
    }
}

struct Machine {
    name: String,
    started: Instant,
}

impl Agent for Machine {
    async fn name(&self) -> Result<String> {
        Ok(self.name.clone())
    }

    async fn uptime(&self) -> Result<Duration> {
        Ok(self.started.elapsed())
    }

    async fn logs(&self) -> Result<Streaming<String>> {
        let started = self.started;
        let lines = Streaming::spawn(16, move |lines| async move {
            loop {
                let line = format!("running for {} s", started.elapsed().as_secs());
                lines.send(line).await?;
                sleep(Duration::from_secs(1)).await;
            }
        });
        Ok(lines.until_shutdown())
    }
}

/// Runs an agent. Its channel reconnects on its own for as long as it exists.
async fn agent(ticket: String, name: String) -> Result<()> {
    let machine = AgentServer::new(Machine {
        name: name.clone(),
        started: Instant::now(),
    });
    let own = name.clone();
    // This runs on each new connection, before any other call.
    let login = async move |to| {
        let greeting = HubClient::new(to).login(&Context::background()).await?;
        println!("{own}: the hub says {greeting:?}");
        Ok(())
    };
    let hub = HubClient::connect(ticket)
        .offer(machine)
        .on_connect(login)
        .lazy()
        .await?;
    let mut states = hub.channel().states();
    while let Some(state) = states.next().await {
        println!("{name}: {state}");
    }
    Ok(())
}

/// State that the hub keeps with a connection.
struct Name(String);

/// Follows the log of each agent that connects.
async fn watch(peers: ConnectedPeers) {
    let mut events = peers.events();
    while let Some(event) = events.next().await {
        match event {
            PeerEvent::Connected(session) => drop(tokio::spawn(follow(session))),
            PeerEvent::Disconnected(session, why) => {
                println!("hub: {} has left: {}", session.peer(), why.message());
            }
            missed => println!("hub: {missed:?}"),
        }
    }
}

/// Prints a log until its connection ends. `OneLine` escapes what a peer has sent.
async fn follow(session: Session) -> Result<()> {
    let agent = AgentClient::new(session.channel());
    let name = OneLine(agent.name().await?).to_string();

    let mut lines = agent.logs().await?;
    while let Some(line) = lines.next().await {
        println!("hub: log of {name}: {}", OneLine(line?));
    }
    Ok(())
}

/// Lists and calls all agents every second.
async fn survey(peers: ConnectedPeers) {
    loop {
        sleep(Duration::from_secs(1)).await;
        let sessions = peers.sessions();
        let names = sessions.iter().filter_map(Session::get::<Name>);
        let mut names: Vec<_> = names.map(|name| name.0.clone()).collect();
        names.sort();
        let mut answers = peers.call_all(async |to| AgentClient::new(to).uptime().await);
        let mut uptimes = Vec::new();
        while let Some((peer, answer)) = answers.next().await {
            match answer {
                Ok(uptime) => uptimes.push(uptime),
                Err(status) => println!("hub: {peer}: {status}"),
            }
        }
        println!(
            "hub: agents {names:?}, {} answers: {uptimes:.0?}",
            uptimes.len()
        );
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    // This hub lists everyone who has its ticket. `ConnectedPeers::only` restricts that.
    let hub = serve(HubServer::new(Reception));
    match &env::args().skip(1).collect::<Vec<_>>()[..] {
        [role, ticket, name] if role == "agent" => agent(ticket.clone(), name.clone()).await,
        [role, operators @ ..] if role == "hub" => {
            let key = |it: &String| {
                it.parse()
                    .map_err(|_| Status::invalid_argument(format!("{it:?} is not a key")))
            };
            let operators: Vec<EndpointId> = operators.iter().map(key).collect::<Result<_>>()?;
            let hub = hub
                .inspect(Allow::peers(operators))
                .key_file("fleet-hub.key")
                .spawn()
                .await?;
            println!("{}", hub.ticket());
            tokio::spawn(watch(hub.peers().clone()));
            tokio::spawn(survey(hub.peers().clone()));
            hub.until_signal().await
        }
        [] => {
            let hub = hub.bind("127.0.0.1:0").spawn().await?;
            tokio::spawn(watch(hub.peers().clone()));
            for name in ["ash", "birch", "cedar"] {
                tokio::spawn(agent(hub.ticket(), name.to_owned()));
            }
            let _ = timeout(Duration::from_millis(3500), survey(hub.peers().clone())).await;
            hub.shutdown().await;
            Ok(())
        }
        _ => Err(Status::invalid_argument(
            "usage: fleet [hub [OPERATOR_KEY..] | agent TICKET NAME]",
        )),
    }
}
