//! A daemon with a local command line and remote peers, which shares its iroh endpoint with iroh-gossip.
//!
//! Each daemon keeps a board of notes. Its owner posts through a local socket, gossip spreads the notes, and a daemon that joins
//! fetches the earlier notes with a call. `cargo run --example daemon --features gossip` shows two daemons. With arguments:
//!
//! ```sh
//! daemon NAME serve        # prints the ticket
//! daemon NAME join TICKET
//! daemon NAME post TEXT
//! daemon NAME notes
//! ```

use std::{collections::VecDeque, error::Error, sync::Arc, time::Duration};

use blixard_rpc::{
    Peer, Reach, Result, Router, Status, connect, iroh_service,
    middleware::{Authorize, Caller},
    serve,
    setup::Serve,
    transport::iroh::{Endpoint, IrohPeer, IrohServer, address_lookup::MemoryLookup},
};
use futures_util::StreamExt as _;
use iroh_gossip::{
    Gossip, TopicId,
    api::{Event, GossipSender},
};
use tokio::sync::Mutex;

/// The service for everyone who has the ticket.
#[iroh_service(package = "daemon.v1")]
trait Board {
    async fn notes(&self) -> Result<Vec<String>>;
}

/// The service for the owner of the daemon.
#[iroh_service(package = "daemon.v1")]
trait Control {
    #[rpc(deadline = "30s")]
    async fn join(&self, ticket: String) -> Result<()>;
    async fn post(&self, text: String) -> Result<()>;
}

#[derive(Clone)]
struct Daemon {
    endpoint: Endpoint,
    addresses: MemoryLookup,
    gossip: Gossip,
    topic: GossipSender,
    notes: Arc<Mutex<VecDeque<String>>>,
}

impl Daemon {
    async fn add(&self, text: String) {
        let mut notes = self.notes.lock().await;
        if !notes.contains(&text) {
            notes.push_front(text);
            notes.truncate(MAX_NOTES);
        }
    }
}

impl Board for Daemon {
    async fn notes(&self) -> Result<Vec<String>> {
        Ok(self.notes.lock().await.iter().rev().cloned().collect())
    }
}

impl Control for Daemon {
    async fn join(&self, ticket: String) -> Result<()> {
        // Gossip dials keys, so the endpoint must know their addresses.
        let peer: IrohPeer = ticket.parse()?;
        self.addresses.add_endpoint_info(peer.address().clone());
        let board = BoardClient::connect(ticket)
            .endpoint(self.endpoint.clone())
            .await?;
        self.gossip
            .subscribe_and_join(TOPIC, vec![peer.id()])
            .await
            .map_err(unavailable)?;
        for text in board.notes().await? {
            self.add(text).await;
        }
        Ok(())
    }

    async fn post(&self, text: String) -> Result<()> {
        if text.len() > MAX_NOTE_BYTES {
            return Err(Status::invalid_argument(format!(
                "a note has at most {MAX_NOTE_BYTES} bytes"
            )));
        }
        self.add(text.clone()).await;
        self.topic.broadcast(text.into()).await.map_err(unavailable)
    }
}

async fn daemon(name: &str) -> Result<Serve, Box<dyn Error>> {
    let addresses = MemoryLookup::new();
    let endpoint = Reach::Direct
        .endpoint()
        .address_lookup(addresses.clone())
        .bind()
        .await?;
    let gossip = Gossip::builder().spawn(endpoint.clone());
    let (topic, mut events) = gossip.subscribe(TOPIC, Vec::new()).await?.split();
    let daemon = Daemon {
        endpoint: endpoint.clone(),
        addresses,
        gossip: gossip.clone(),
        topic,
        notes: Arc::default(),
    };
    let router = Router::new()
        .add(BoardServer::new(daemon.clone()))
        .add(ControlServer::new(daemon.clone()))
        .layer(Authorize::new(rule));
    tokio::spawn(async move {
        while let Some(Ok(event)) = events.next().await {
            if let Event::Received(message) = event {
                daemon
                    .add(String::from_utf8_lossy(&message.content).into())
                    .await;
            }
        }
    });
    Ok(serve(router)
        .local(name)
        .endpoint(endpoint)
        .iroh_with(|it| IrohServer::new(it).beside(iroh_gossip::ALPN, gossip)))
}

/// All transports serve the same router. Only the owner can open the local socket, so every local caller may control the daemon.
fn rule(caller: &Caller<'_>) -> Result<()> {
    if matches!(caller.peer(), Peer::Local { .. }) || caller.path().starts_with("/daemon.v1.Board/")
    {
        return Ok(());
    }
    Err(Status::permission_denied("peers can only read the board"))
}

async fn command(name: &str, words: &[&str]) -> Result<Vec<String>> {
    let channel = connect(format!("local:{name}")).await?;
    let control = ControlClient::new(channel.clone());
    match *words {
        ["join", ticket] => control.join(ticket.into()).await?,
        ["post", text] => control.post(text.into()).await?,
        ["notes"] => {}
        _ => return Err(Status::invalid_argument(USAGE)),
    }
    BoardClient::new(channel).notes().await
}

async fn two_daemons() -> Result<(), Box<dyn Error>> {
    let [ash, birch] = ["ash", "birch"].map(|it| format!("{it}-{}", std::process::id()));
    let (first, second) = (
        daemon(&ash).await?.spawn().await?,
        daemon(&birch).await?.spawn().await?,
    );
    command(&ash, &["post", "early"]).await?;
    println!(
        "birch, by a call: {:?}",
        command(&birch, &["join", &first.ticket()]).await?
    );
    command(&birch, &["post", "late"]).await?;
    while command(&ash, &["notes"]).await?.len() < 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("ash, by gossip: {:?}", command(&ash, &["notes"]).await?);
    if let Err(status) = ControlClient::connect(first.ticket())
        .await?
        .post("spam".into())
        .await
    {
        println!("a remote peer: {status}");
    }
    tokio::join!(first.shutdown(), second.shutdown());
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => two_daemons().await?,
        [_] => return Err(USAGE.into()),
        [name, "serve"] => daemon(name).await?.await?,
        [name, ref words @ ..] => println!("{:#?}", command(name, words).await?),
    }
    Ok(())
}

fn unavailable(error: impl Error) -> Status {
    Status::unavailable(format!("gossip has stopped: {error}"))
}

const USAGE: &str = "usage: daemon [NAME serve | NAME join TICKET | NAME post TEXT | NAME notes]";

const TOPIC: TopicId = TopicId::from_bytes([1; 32]);

/// The board keeps only the newest notes.
const MAX_NOTES: usize = 1000;

/// A message of iroh-gossip has at most 4096 bytes by default, including its header.
const MAX_NOTE_BYTES: usize = 3000;
