//! Tests of calls in both directions, of connection events, of groups, and of calls that wait.

mod groups;
mod presence;
mod reverse;
mod streams;
mod waiting;

use std::{future::pending, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{
    Channel, Code, Context, Memory, Peer, Result, Router, Streaming, connect, iroh_service,
    peers::{ChannelState, Events, PeerEvent, Session},
    serve,
    setup::{Serve, Serving},
    transport::iroh::SecretKey,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

/// Both sides serve this service.
#[iroh_service(package = "peers.v1")]
trait Node {
    async fn name(&self) -> Result<String>;

    async fn sleep(&self, time: Duration) -> Result<()> {
        sleep(time).await;
        Ok(())
    }

    /// Passes the data back and forth this number of times.
    async fn bounce(&self, cx: &Context, times: u32, data: Bytes) -> Result<Bytes> {
        match times.checked_sub(1) {
            Some(times) => NodeClient::new(cx.caller()).bounce(cx, times, data).await,
            None => Ok(data),
        }
    }

    /// Returns the number of calls of this method on the connection.
    async fn visit(&self, cx: &Context) -> Result<u32> {
        let session = cx.session()?;
        let visits = session.get::<u32>().map_or(1, |it| *it + 1);
        session.set(visits);
        Ok(visits)
    }

    /// Sends three numbers, and stays open.
    async fn follow(&self, from: u32) -> Result<Streaming<u32>> {
        let numbers = stream::iter(from..from + 3).chain(stream::once(pending()));
        Ok(Streaming::new(numbers.map(Ok)).until_shutdown())
    }

    async fn echo(&self, parts: Streaming<Bytes>) -> Result<Streaming<Bytes>> {
        Ok(parts)
    }

    #[rpc(oneway)]
    async fn note(&self) {}
}

struct Named(&'static str);

impl Node for Named {
    async fn name(&self) -> Result<String> {
        Ok(self.0.to_owned())
    }
}

fn node(name: &'static str) -> Router {
    NodeServer::new(Named(name)).into()
}

fn on_both(router: Router) -> Serve {
    serve(router).bind("127.0.0.1:0").grpc("127.0.0.1:0")
}

async fn start(name: &'static str) -> Serving {
    on_both(node(name)).spawn().await.unwrap()
}

/// Shuts a server down. The returned future starts it again with the same key and ports.
async fn stop(server: Serving) -> impl Future<Output = Serving> {
    let again = serve(node("restarted"))
        .key(server.endpoint().secret_key().clone())
        .bind(server.endpoint().bound_sockets()[0])
        .grpc(server.grpc_addr().unwrap());
    server.shutdown().await;
    async { again.spawn().await.unwrap() }
}

/// Runs a test of timers in the simulation. Its function starts a server with the same key and ports each time.
fn on_virtual_time(test: impl AsyncFn(&dyn Fn(&'static str) -> Serve)) {
    for seed in 0..3 {
        blixard_rpc::testing::simulate(seed, async |sim| {
            test(&|name| {
                serve(node(name))
                    .key(sim.host("test").key())
                    .bind("test:1")
                    .grpc("test:1")
            })
            .await;
            Ok(())
        });
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Iroh,
    Grpc,
    Memory,
}

impl Way {
    const ALL: [Self; 3] = [Self::Iroh, Self::Grpc, Self::Memory];

    async fn connect(self, hub: &Serving, offer: Option<Router>) -> Channel {
        let (offer, key) = (
            offer.into_iter(),
            Peer::from(SecretKey::generate().public()),
        );
        match self {
            Self::Iroh => offer
                .fold(connect(hub.ticket()), |it, offer| it.offer(offer))
                .await
                .unwrap(),
            Self::Grpc => connect(hub.grpc_url().unwrap()).await.unwrap(),
            Self::Memory => Channel::new(
                offer
                    .fold(Memory::new(node("hub")), Memory::offer)
                    .join(hub.peers(), key),
            ),
        }
    }
}

async fn name(channel: Channel) -> Result<String> {
    NodeClient::new(channel).name().await
}

async fn connected(events: &mut Events<PeerEvent>) -> Session {
    match soon(events.next()).await {
        Some(PeerEvent::Connected(session)) => session,
        other => panic!("{other:?}"),
    }
}

async fn disconnected(events: &mut Events<PeerEvent>) -> (Session, String) {
    match soon(events.next()).await {
        Some(PeerEvent::Disconnected(session, why)) => (session, why.message().to_owned()),
        other => panic!("{other:?}"),
    }
}

async fn until_state(channel: &Channel, holds: impl Fn(&ChannelState) -> bool) {
    assert!(
        soon(
            channel
                .states()
                .any(|state| std::future::ready(holds(&state)))
        )
        .await
    );
}

#[track_caller]
fn fails<T: std::fmt::Debug>(result: Result<T>, code: Code, says: &str) {
    let status = result.unwrap_err();
    assert!(
        status.code() == code && status.message().contains(says),
        "{status}"
    );
}
