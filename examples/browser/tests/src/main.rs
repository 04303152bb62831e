//! The native server of the tests and benchmarks. `/ticket` has its ticket, and that of the bare echo.

use std::{env, error::Error, future::pending, sync::Arc};

use blixard_rpc::{Context, Result, Router, Streaming, serve};
use browser_tests::{
    BARE_ALPN, Echo as _, EchoClient, EchoServer, Echoing, PAYLOAD, Probe, ProbeServer,
};
use chat_server::{start_relay, start_site};
use iroh::{
    SecretKey,
    endpoint::Connection,
    protocol::{self, AcceptError, ProtocolHandler},
};
use iroh_tickets::endpoint::EndpointTicket;
use tokio::sync::Notify;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let site = env::args().nth(1).ok_or("usage: browser-tests SITE")?;
    let (_relay, reach) = start_relay(0).await?;
    let bare = reach.endpoint().clear_ip_transports().bind().await?;
    bare.online().await;
    let bare_ticket = EndpointTicket::new(bare.addr());
    let _bare = protocol::Router::builder(bare)
        .accept(BARE_ALPN, BareEcho)
        .spawn();

    let (key, handlers) = (SecretKey::generate(), Handlers::default());
    let restart = Arc::clone(&handlers.restart);
    let router = Router::new()
        .add(EchoServer::new(Echoing))
        .add(ProbeServer::new(handlers));
    let start = || {
        serve(router.clone())
            .key(key.clone())
            .bind("127.0.0.1:0")
            .reach(reach.clone())
            .spawn()
    };
    let mut server = start().await?;
    start_site(0, &site, format!("{} {bare_ticket}", server.ticket())).await?;
    loop {
        restart.notified().await;
        server.shutdown().await;
        server = start().await?;
    }
}

#[derive(Default)]
struct Handlers {
    guard: Arc<()>,
    restart: Arc<Notify>,
}

impl Probe for Handlers {
    async fn count(&self, end: u32) -> Result<Streaming<u32>> {
        Ok(Streaming::from_iter(0..end))
    }

    async fn sum(&self, numbers: Streaming<u32>) -> Result<u32> {
        Ok(numbers.collect().await?.iter().sum())
    }

    async fn mirror(&self, numbers: Streaming<u32>) -> Result<Streaming<u32>> {
        Ok(numbers)
    }

    async fn call_back(&self, cx: &Context, data: Vec<u8>) -> Result<Vec<u8>> {
        EchoClient::new(cx.caller()).echo(data).await
    }

    async fn hang(&self) -> Result<()> {
        let _guard = Arc::clone(&self.guard);
        pending().await
    }

    async fn linger(&self) {
        let _ = self.hang().await;
    }

    async fn guards(&self) -> Result<u32> {
        Ok(Arc::strong_count(&self.guard) as u32 - 1)
    }

    async fn restart(&self) -> Result<()> {
        self.restart.notify_one();
        Ok(())
    }
}

#[derive(Debug)]
struct BareEcho;

impl ProtocolHandler for BareEcho {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        while let Ok((mut send, mut receive)) = connection.accept_bi().await {
            tokio::spawn(async move {
                let data = receive.read_to_end(PAYLOAD.len()).await.ok()?;
                send.write_all(&data).await.ok()?;
                send.finish().ok()
            });
        }
        Ok(())
    }
}
