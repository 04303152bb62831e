//! Calls from a server to its clients. `transports.rs` runs the conformance suite on them.

use std::sync::{Arc, Mutex};

use blixard_rpc::{
    Dispatch, Layer, PoolConfig,
    call::Standing,
    transport::iroh::{AcceptConfig, IrohServer},
};
use blixard_services::auth::{Access, Peers, Policy, Role};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::*;

async fn bounce(channel: Channel, times: u32, bytes: usize) -> Result<()> {
    let (client, data) = (NodeClient::new(channel), Bytes::from(vec![7; bytes]));
    assert!(
        client
            .bounce(&Context::background(), times, data.clone())
            .await?
            == data
    );
    Ok(())
}

#[tokio::test]
async fn handlers_of_both_sides_call_their_caller() {
    for way in [Way::Iroh, Way::Memory] {
        let hub = start("hub").await;
        let to_hub = way.connect(&hub, Some(node("agent"))).await;
        let to_agent = hub.peers().sessions()[0].channel();
        assert_eq!(name(to_agent.clone()).await.unwrap(), "agent");
        for bytes in [1, 1 << 20] {
            bounce(to_hub.clone(), 3, bytes).await.unwrap();
            bounce(to_agent.clone(), 3, bytes).await.unwrap();
        }
        to_agent.close().await.unwrap();
        bounce(to_hub, 1, 1).await.unwrap();
    }
}

#[test]
fn an_agent_answers_during_its_login_and_calls_back_only_after_it() {
    const LOGIN: Duration = Duration::from_secs(2);
    on_virtual_time(async |serve| {
        let hub = serve("hub").spawn().await.unwrap();
        let (mut events, began) = (hub.peers().events(), Instant::now());
        let login = async |to| {
            name(to).await?;
            sleep(LOGIN).await;
            Ok(())
        };
        let connecting = connect(hub.ticket()).offer(node("agent")).on_connect(login);
        let calls = async {
            let to_agent = connected(&mut events).await.channel();
            assert_eq!(name(to_agent.clone()).await?, "agent");
            assert!(began.elapsed() < LOGIN, "the agent has not answered");
            bounce(to_agent, 1, 1).await?;
            assert!(began.elapsed() >= LOGIN, "a call has overtaken the login");
            Ok(())
        };
        let _: (Channel, ()) = tokio::try_join!(connecting.into_future(), calls).unwrap();
    });
}

#[tokio::test]
async fn peers_that_cannot_be_called_say_why() {
    let hub = start("hub").await;
    for (way, says) in [
        (Way::Iroh, "`connect(..).offer(..)`"),
        (Way::Grpc, "uses gRPC"),
        (Way::Memory, "offers no services"),
    ] {
        let channel = way.connect(&hub, None).await;
        fails(
            bounce(channel.clone(), 1, 1).await,
            Code::FailedPrecondition,
            says,
        );
        assert_eq!(hub.peers().call_all(name).remaining(), 0);
    }
    fails(
        bounce(Channel::new(node("bare")), 1, 1).await,
        Code::FailedPrecondition,
        "is unknown",
    );
    fails(
        name(hub.peers().channel(hub.id())).await,
        Code::Unavailable,
        "is not connected",
    );
}

/// Returns the channels of both directions, each with two places.
async fn narrow() -> [Channel; 2] {
    let limited = |router| {
        let mut config = AcceptConfig::default();
        config.connection.max_calls = 2;
        IrohServer::with_config(router, config)
    };
    let hub = on_both(node("hub"))
        .iroh_with(limited)
        .spawn()
        .await
        .unwrap();
    let to_hub = connect(hub.ticket())
        .offer_with(limited(node("agent")))
        .await
        .unwrap();
    [to_hub, hub.peers().sessions()[0].channel()]
}

#[tokio::test]
async fn nested_calls_complete_while_outer_calls_hold_all_places() {
    let channels = narrow().await;
    for bytes in [1, 70_000] {
        let calls = channels
            .iter()
            .cycle()
            .take(40)
            .map(|it| bounce(it.clone(), 3, bytes));
        for result in soon(join_all(calls)).await {
            result.unwrap();
        }
    }
}

#[tokio::test]
async fn a_chain_beyond_all_places_ends_with_the_name_of_the_limit() {
    let [channel, _] = narrow().await;
    fails(
        bounce(channel.clone(), 100, 1).await,
        Code::ResourceExhausted,
        "Limits::max_calls",
    );
    bounce(channel, 3, 1).await.unwrap();
}

#[test]
fn an_agent_connects_without_a_call_and_returns_after_each_end() {
    on_virtual_time(async |same| {
        let hub = same("hub").spawn().await.unwrap();
        let (ticket, key) = (hub.ticket(), SecretKey::generate());
        hub.shutdown().await;
        let pool = PoolConfig {
            idle_timeout: Duration::from_millis(1),
            ..PoolConfig::default()
        };
        let agent = connect(ticket)
            .key(key.clone())
            .pool(pool)
            .offer(node("agent"));
        let agent = agent.lazy().await.unwrap();
        let hub = same("hub").spawn().await.unwrap();
        connected(&mut hub.peers().events()).await;
        hub.shutdown().await;
        let hub = same("hub").spawn().await.unwrap();
        let (mut events, by_key) = (hub.peers().events(), hub.peers().channel(key.public()));
        for _ in 0..2 {
            connected(&mut events).await;
            assert_eq!(name(by_key.clone()).await.unwrap(), "agent");
            assert_eq!(hub.peers().close(key.public(), "go"), 1);
            assert_eq!(disconnected(&mut events).await.1, "go");
        }
        agent.close().await.unwrap();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(hub.peers().sessions(), []);
    });
}

#[tokio::test]
async fn a_side_that_leaves_completes_calls_and_ends_subscriptions() {
    for end in ["close", "drop", "shutdown"] {
        let hub = start("hub").await;
        let channel = Way::Iroh.connect(&hub, Some(node("agent"))).await;
        let session = hub.peers().sessions().remove(0);
        let agent = NodeClient::new(session.channel());
        let numbers = agent.follow(0).await.unwrap();
        let (slept, ()) = tokio::join!(biased; agent.sleep(Duration::from_millis(500)), async {
            agent.name().await.unwrap();
            match end {
                "close" => channel.close().await.unwrap(),
                "shutdown" => hub.shutdown().await,
                _ => {}
            }
            drop(channel);
        });
        slept.unwrap();
        fails(numbers.collect().await, Code::Unavailable, "shutting down");
        let why = soon(session.closed()).await;
        assert!(
            end == "shutdown" || why.message() == "the peer closed the connection",
            "{why}"
        );
        fails(agent.name().await, Code::FailedPrecondition, "has ended");
    }
}

#[tokio::test]
async fn roles_apply_in_both_directions() {
    let for_viewer = |key: &SecretKey| {
        let file = format!(
            "[peers.other]\nkey = \"{}\"\nroles = [\"viewer\"]",
            key.public()
        );
        let policy = Policy::new().needs("/peers.v1.Node/Name", Role::Viewer);
        node("guarded").layer(Access::new(
            Peers::parse(&file, "peers.toml").unwrap(),
            policy,
        ))
    };
    let (hub_key, agent_key) = (SecretKey::generate(), SecretKey::generate());
    let hub = on_both(for_viewer(&agent_key))
        .key(hub_key.clone())
        .spawn()
        .await
        .unwrap();
    let _agent = connect(hub.ticket())
        .key(agent_key.clone())
        .offer(for_viewer(&hub_key))
        .await
        .unwrap();
    let _stranger = Way::Iroh.connect(&hub, Some(node("stranger"))).await;
    assert_eq!(hub.peers().sessions().len(), 1);
    let agent = NodeClient::new(hub.peers().channel(agent_key.public()));
    assert_eq!(agent.name().await.unwrap(), "guarded");
    fails(agent.follow(0).await, Code::PermissionDenied, "admin");
    let in_memory = Memory::new(node("hub")).offer_to(hub.id(), for_viewer(&hub_key));
    let in_memory = Channel::new(in_memory.join(hub.peers(), Peer::Memory));
    let agent = NodeClient::new(hub.peers().channel(Peer::Memory));
    assert_eq!(agent.name().await.unwrap(), "guarded");
    fails(agent.follow(0).await, Code::PermissionDenied, "admin");
    in_memory.close().await.unwrap();
    fails(agent.name().await, Code::Unavailable, "is not connected");
}

/// Gives a role to one peer.
#[derive(Clone)]
struct Favourite(Arc<Mutex<Peer>>);

impl Layer for Favourite {
    type Dispatch<D: Dispatch> = D;

    fn layer<D: Dispatch>(&self, inner: D) -> D {
        inner
    }

    fn standing(&self, peer: &Peer) -> Option<Standing> {
        Some(if *self.0.lock().unwrap() == *peer {
            Standing::Member
        } else {
            Standing::Guest
        })
    }
}

#[test]
fn the_list_follows_the_roles_of_connected_agents() {
    on_virtual_time(async |_| {
        let keys = [SecretKey::generate(), SecretKey::generate()];
        let favourite = Favourite(Arc::new(Mutex::new(keys[0].public().into())));
        let hub = on_both(node("hub").layer(favourite.clone()))
            .spawn()
            .await
            .unwrap();
        let dial = async |key| {
            connect(hub.ticket())
                .key(key)
                .offer(node("agent"))
                .await
                .unwrap()
        };
        let _agents = join_all(keys.clone().map(dial)).await;
        let revoked = hub.peers().sessions().remove(0);
        *favourite.0.lock().unwrap() = keys[1].public().into();
        // The server checks the roles every ten seconds.
        sleep(Duration::from_secs(9)).await;
        assert!(soon(revoked.closed()).await.message().contains("roles"));
        let enrolled = connected(&mut hub.peers().events()).await;
        assert_eq!(*enrolled.peer(), keys[1].public().into());
    });
}
