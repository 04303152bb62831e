//! The server of the chat.

use std::{collections::VecDeque, env, error::Error, time::UNIX_EPOCH};

use blixard_rpc::{Result, Status, Streaming, peers::ConnectedPeers, serve};
use chat::{Guest as _, GuestClient, Line, Room, RoomServer};
use chat_server::{start_relay, start_site};
use tokio::sync::watch;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let [_, site, key_file, page_port, relay_port] = &env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: chat-server SITE KEY_FILE PAGE_PORT RELAY_PORT".into());
    };
    let port = |text: &str| text.parse().map_err(|_| format!("{text} is not a port"));
    let (_relay, reach) = start_relay(port(relay_port)?).await?;
    // With the same key and relay, open pages find the server again after a restart.
    let server = serve(RoomServer::new(History::default()))
        .key_file(key_file)
        .bind("127.0.0.1:0")
        .reach(reach)
        .spawn()
        .await?;
    tokio::spawn(count_pages(server.peers().clone()));
    start_site(port(page_port)?, site, server.ticket()).await?;
    println!("Open the page in two tabs. Ctrl-C stops the server.");
    Ok(server.until_signal().await?)
}

/// The most recent lines, oldest first.
#[derive(Default)]
struct History(watch::Sender<VecDeque<Line>>);

impl Room for History {
    async fn say(&self, name: String, text: String) -> Result<()> {
        if name.trim().is_empty() || text.trim().is_empty() {
            return Err(Status::invalid_argument("enter a name and a message"));
        }
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        self.0.send_modify(|lines| {
            let micros = lines.back().map_or(now, |last| now.max(last.micros + 1));
            if lines.len() == MAX_LINES {
                lines.pop_front();
            }
            lines.push_back(Line { micros, name, text });
        });
        Ok(())
    }

    async fn follow(&self, mut after_micros: u64) -> Result<Streaming<Line>> {
        let mut history = self.0.subscribe();
        // Each page reads at its own pace, so a frozen tab delays no other page.
        let lines = Streaming::spawn(1, async move |page| {
            loop {
                let next = history
                    .borrow_and_update()
                    .iter()
                    .find(|line| line.micros > after_micros)
                    .cloned();
                if let Some(line) = next {
                    after_micros = line.micros;
                    page.send(line).await?;
                } else if history.changed().await.is_err() {
                    return Ok(());
                }
            }
        });
        Ok(lines.until_shutdown())
    }
}

/// Calls all pages whenever a page connects or disconnects.
async fn count_pages(peers: ConnectedPeers) {
    let mut events = peers.events();
    while events.next().await.is_some() {
        let pages = peers.len() as u32;
        for session in peers.sessions() {
            GuestClient::new(session.channel()).online(pages).await;
        }
    }
}

/// Number of lines that the server keeps.
const MAX_LINES: usize = 200;
