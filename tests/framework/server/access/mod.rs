//! Who may call a server, and whom it calls: tickets, rules, revocations and sessions.

mod known;
mod paths;
mod revocations;
mod sessions;
mod tickets;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use blixard_rpc::{
    Channel, Code, Context, Result, Router, Status, Streaming, iroh_service, serve,
    setup::{Serve, Serving},
    transport::iroh::IrohPeer,
};

#[iroh_service(package = "access.v1")]
trait Vault {
    async fn open(&self, text: String) -> Result<u64>;
    async fn follow(&self) -> Result<Streaming<u32>>;
    async fn upload(&self, items: Streaming<u32>) -> Result<()>;
    #[rpc(oneway)]
    async fn knock(&self);
    async fn login(&self, cx: &Context, name: String) -> Result<()>;
    async fn user(&self, cx: &Context) -> Result<String>;
}

/// Counts the handlers that have begun, and the items that they have received.
#[derive(Clone, Default)]
struct Safe(Arc<AtomicU32>);

struct Login(String);

impl Safe {
    fn router(&self) -> Router {
        Router::new().add(VaultServer::new(self.clone()))
    }

    fn count(&self) -> u32 {
        self.0.load(SeqCst)
    }
}

impl Vault for Safe {
    async fn open(&self, text: String) -> Result<u64> {
        self.0.fetch_add(1, SeqCst);
        if text == "wait" {
            std::future::pending::<()>().await;
        }
        Ok(text.len() as u64)
    }

    async fn follow(&self) -> Result<Streaming<u32>> {
        self.0.fetch_add(1, SeqCst);
        Ok(ticks())
    }

    async fn upload(&self, mut items: Streaming<u32>) -> Result<()> {
        while items.next().await.transpose()?.is_some() {
            self.0.fetch_add(1, SeqCst);
        }
        Ok(())
    }

    async fn knock(&self) {
        self.0.fetch_add(1, SeqCst);
    }

    async fn login(&self, cx: &Context, name: String) -> Result<()> {
        cx.session()?.set(Login(name));
        Ok(())
    }

    async fn user(&self, cx: &Context) -> Result<String> {
        let login = cx.session()?.get::<Login>();
        Ok(login
            .ok_or_else(|| Status::unauthenticated("log in first"))?
            .0
            .clone())
    }
}

/// Returns a stream without an end.
fn ticks() -> Streaming<u32> {
    Streaming::spawn(1, |sender| async move {
        loop {
            sender.send(7).await?;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
}

fn on_loopback(router: Router) -> Serve {
    serve(router).bind("127.0.0.1:0")
}

/// Returns what each peer and relay of a server knows: its key and its addresses.
fn public_part(server: &Serving) -> IrohPeer {
    server.endpoint().addr().into()
}

/// Makes one call. A refusal of the connection can fail `connect` or the call.
async fn outcome(connecting: impl IntoFuture<Output = Result<Channel>>) -> Code {
    let call = async { VaultClient::new(connecting.await?).open("a".into()).await };
    blixard_harness::net::soon(call)
        .await
        .map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Waits for a state that no event announces.
async fn until(mut holds: impl FnMut() -> bool) {
    blixard_harness::net::soon(async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
