//! Logins, admissions, revocations and inspection, with the hooks and rights that scenarios lack.

use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use blixard_rpc::{
    CallOptions, Channel, Code, Context, Dispatch, Group, Layer, Peer, Result, Router, Status,
    Streaming,
    call::Standing,
    connect,
    inspect::{Inspect as _, InspectClient, Query},
    iroh_service,
    middleware::Allow,
    peers::{ConnectedPeers, Session},
    serve,
    setup::{Serve, Serving},
    testing::{Simulation, simulate},
    transport::{
        grpc::{GrpcConfig, GrpcServer},
        iroh::{AcceptConfig, IrohServer},
    },
};
use futures_util::future::{join_all, try_join_all};
use tokio::time::{sleep, timeout};

use crate::settings::SECOND;

#[iroh_service]
pub trait Desk {
    async fn login(&self, cx: &Context, password: String) -> Result<()>;
    async fn private(&self, cx: &Context) -> Result<Streaming<u32>>;
    async fn ticks(&self) -> Result<Streaming<u32>>;
    async fn wait(&self, seconds: u32) -> Result<()>;
    #[rpc(oneway)]
    async fn hang(&self);
}

struct Clerk;

impl Desk for Clerk {
    async fn login(&self, cx: &Context, password: String) -> Result<()> {
        if password != "right" {
            return Err(Status::unauthenticated(format!(
                "{password} is not the password"
            )));
        }
        sleep(SECOND / 10).await;
        cx.session().map(|it| it.set(Self))
    }

    async fn private(&self, cx: &Context) -> Result<Streaming<u32>> {
        cx.session()?
            .get::<Self>()
            .ok_or_else(|| Status::unauthenticated("log in first"))?;
        self.ticks().await
    }

    async fn ticks(&self) -> Result<Streaming<u32>> {
        Ok(Streaming::spawn(1, async |out| {
            loop {
                out.send(1).await?;
                sleep(SECOND / 5).await;
            }
        }))
    }

    async fn wait(&self, seconds: u32) -> Result<()> {
        sleep(SECOND * seconds).await;
        Ok(())
    }

    async fn hang(&self) {
        pending().await
    }
}

pub fn desk() -> Router {
    DeskServer::new(Clerk).into()
}

/// Starts a server with 16 calls on each connection, and returns it with its two targets.
async fn start(sim: &Simulation, settings: Serve) -> (Serving, [String; 2]) {
    let mut iroh = AcceptConfig::default();
    iroh.connection.max_calls = 16;
    let grpc = GrpcConfig {
        max_calls_per_connection: 16,
        ..GrpcConfig::default()
    };
    let settings = settings
        .iroh_with(move |it| IrohServer::with_config(it, iroh))
        .grpc_with("any:80", move |it| GrpcServer::with_config(it, grpc));
    let hub = sim
        .host("hub")
        .run(settings.bind("any:1").spawn())
        .await
        .unwrap();
    let targets = [hub.ticket(), "http://hub:80".to_owned()];
    (hub, targets)
}

async fn log_in(to: Channel, password: &str) -> Result<()> {
    DeskClient::new(to)
        .login(&Context::background(), password.into())
        .await
}

#[track_caller]
fn fails<T>(result: Result<T>, code: Code, text: &str) {
    let status = result.err().unwrap();
    assert!(
        status.code() == code && status.message().contains(text),
        "{status}"
    );
    let chain = std::iter::successors(Some(&status as &dyn std::error::Error), |error| {
        error.source()
    });
    let texts = Vec::from_iter(chain.map(ToString::to_string));
    assert!(
        texts.windows(2).all(|pair| pair[0] != pair[1]),
        "an error repeats its cause: {texts:?}"
    );
}

#[test]
fn a_burst_before_the_hello_respects_a_low_limit() {
    simulate(1, async |sim| {
        for target in start(&sim, serve(desk())).await.1 {
            let client = DeskClient::connect(target).lazy().await?;
            try_join_all((0..200).map(|_| client.wait(1))).await?;
        }
        Ok(())
    });
}

#[test]
fn further_connections_under_load_log_in_too() {
    simulate(1, async |sim| {
        let ((hub, targets), cx) = (start(&sim, serve(desk())).await, Context::background());
        for target in targets {
            let group = Group::connect([&target])
                .on_connect(|to| log_in(to, "right"))
                .await?;
            for channel in [
                group.channel(),
                connect(&target)
                    .on_connect(|to| log_in(to, "right"))
                    .await?,
            ] {
                let (client, before) = (DeskClient::new(channel), hub.peers().sessions());
                let _streams = try_join_all((0..60).map(|_| client.private(&cx))).await?;
                assert!(
                    hub.peers()
                        .sessions()
                        .iter()
                        .filter(|it| !before.contains(it))
                        .count()
                        >= 3
                );
            }
        }
        Ok(())
    });
}

#[test]
fn a_failed_login_reaches_the_callers_and_backs_off() {
    for (fault, code, text) in [
        ("wrong", Code::Unauthenticated, "not the password"),
        ("panic", Code::Unavailable, "panicked"),
        ("hang", Code::Unavailable, "connect_timeout"),
    ] {
        simulate(1, async |sim| {
            let (_hub, [ticket, url]) = start(&sim, serve(desk())).await;
            for settings in [
                connect(&ticket),
                connect(&url),
                connect(&ticket).offer(desk()),
                connect(&ticket).or(&url),
                connect(format!("{ticket},{url}")),
            ] {
                let state = Arc::new(Mutex::new((fault, 0)));
                let shared = Arc::clone(&state);
                let login = async move |to| {
                    shared.lock().unwrap().1 += 1;
                    let password = shared.lock().unwrap().0;
                    assert_ne!(password, "panic");
                    if password == "hang" {
                        pending().await
                    } else {
                        log_in(to, password).await
                    }
                };
                let (client, end) = (
                    DeskClient::new(settings.on_connect(login).lazy().await?),
                    sim.elapsed() + 30 * SECOND,
                );
                while sim.elapsed() < end {
                    fails(client.wait(0).await, code, text);
                    sleep(SECOND / 20).await;
                }
                let (_, attempts) = std::mem::replace(&mut *state.lock().unwrap(), ("right", 0));
                // Calls of a dual channel wait for a restart, and try each side once a second.
                assert!(
                    attempts <= if fault == "panic" { 80 } else { 25 },
                    "{attempts} attempts"
                );
                sleep(35 * SECOND).await;
                client.private(&Context::background()).await?;
            }
            Ok(())
        });
    }
}

#[test]
fn a_failed_admission_affects_only_its_connection() {
    for (code, text) in [
        (Code::Unauthenticated, "who are you"),
        (Code::Unavailable, "panicked"),
        (Code::Unavailable, "ADMISSION_TIMEOUT"),
    ] {
        simulate(1, async |sim| {
            let (stranger, attempts) = (sim.host("stranger"), Arc::new(AtomicUsize::new(0)));
            let (key, ip, counted) = (
                Peer::from(stranger.key().public()),
                stranger.ip(),
                Arc::clone(&attempts),
            );
            let admit = async move |session: Session| {
                if *session.peer() != key
                    && !matches!(session.peer(), Peer::Address(it) if it.ip() == ip)
                {
                    session.set(Clerk);
                    return Ok(());
                }
                counted.fetch_add(1, Relaxed);
                assert_ne!(text, "panicked");
                if code == Code::Unavailable {
                    pending().await
                } else {
                    Err(Status::new(code, text))
                }
            };
            let (hub, [ticket, url]) = start(&sim, serve(desk()).admit(admit)).await;
            for (target, settings) in [
                (&ticket, connect(&ticket)),
                (&url, connect(&url)),
                (&ticket, connect(&ticket).offer(desk())),
            ] {
                let refused =
                    DeskClient::new(stranger.run(settings.key(stranger.key()).lazy()).await?);
                let refused = async {
                    let end = sim.elapsed() + 10 * SECOND;
                    while sim.elapsed() < end {
                        fails(
                            timeout(8 * SECOND, refused.wait(0)).await.unwrap(),
                            code,
                            text,
                        );
                        sleep(SECOND / 20).await;
                    }
                };
                let welcome = async {
                    DeskClient::connect(target)
                        .await?
                        .private(&Context::background())
                        .await
                };
                let (_, welcome) =
                    futures_util::join!(stranger.run(refused), timeout(SECOND / 10, welcome));
                assert_eq!(
                    (
                        welcome.unwrap().as_mut().unwrap().next().await.unwrap()?,
                        hub.peers().len()
                    ),
                    (1, 1)
                );
                assert!(attempts.swap(0, Relaxed) < 12);
            }
            Ok(())
        });
    }
}

#[test]
fn a_group_avoids_a_member_that_refuses_it() {
    for code in [Code::Internal, Code::PermissionDenied] {
        simulate(1, async |sim| {
            let (_hub, targets) = start(
                &sim,
                serve(desk()).admit(async move |_| Err(Status::new(code, "no"))),
            )
            .await;
            let other = sim.host("other").run(serve(desk()).spawn()).await?;
            for target in targets {
                let expected = if code == Code::Internal {
                    Code::Unavailable
                } else {
                    code
                };
                fails(
                    DeskClient::connect(&target).lazy().await?.wait(0).await,
                    expected,
                    "refuses this client: no",
                );
                let client = DeskClient::connect(format!("{target},{}", other.ticket())).await?;
                for _ in 0..500 {
                    client.wait(0).await?;
                    sleep(SECOND / 50).await;
                }
            }
            Ok(())
        });
    }
}

#[test]
fn a_server_logs_in_at_itself() {
    simulate(1, async |sim| {
        let (hub, [ticket, _]) = start(&sim, serve(desk())).await;
        fails(
            hub.connect(&ticket).on_connect(|_| pending()).await,
            Code::Unavailable,
            "connect_timeout",
        );
        let channel = hub
            .connect(ticket)
            .on_connect(|to| log_in(to, "right"))
            .await?;
        DeskClient::new(channel)
            .private(&Context::background())
            .await
            .map(drop)
    });
}

#[test]
fn a_key_is_listed_when_it_enrols_and_stays_out_when_it_is_revoked() {
    for enrols in [true, false] {
        simulate(1, async |sim| {
            let (enrolled, key) = (Arc::new(AtomicBool::new(false)), sim.host("agent").key());
            let (known, id) = (Arc::clone(&enrolled), key.public());
            let peers = ConnectedPeers::only(move |_| known.load(Relaxed));
            let (_hub, [ticket, _]) = start(&sim, serve(desk().peers(&peers))).await;
            let client = DeskClient::connect(ticket).key(key).offer(desk()).await?;
            let mut streams = vec![client.ticks().await?];
            enrolled.store(enrols, Relaxed);
            sleep(SECOND).await;
            streams.extend(DeskClient::new(peers.channel(id)).ticks().await);
            assert_eq!(
                (peers.len(), streams.len() - 1),
                (enrols.into(), enrols.into())
            );
            assert_eq!(peers.revoke(id, "stolen"), 1);
            for end in timeout(
                SECOND,
                join_all(streams.into_iter().map(Streaming::collect)),
            )
            .await
            .unwrap()
            {
                fails(end, Code::Unavailable, "stolen");
            }
            sleep(60 * SECOND).await;
            fails(client.wait(0).await, Code::PermissionDenied, "stolen");
            assert!(peers.is_empty() && peers.reinstate(id));
            sleep(11 * SECOND).await;
            client.wait(0).await
        });
    }
}

#[test]
fn a_revocation_overtakes_a_slow_admission_and_a_long_grace_period() {
    for after in [1, 4] {
        simulate(1, async |sim| {
            let (hub, targets) = start(
                &sim,
                serve(desk()).grace(60 * SECOND).admit(|_| Clerk.wait(2)),
            )
            .await;
            let (agent, peers) = (sim.host("agent"), hub.peers().clone());
            let calls = targets.map(|it| {
                let settings = DeskClient::connect(it).key(agent.key());
                agent.spawn(async { settings.await?.wait(100).await })
            });
            sleep(after * SECOND).await;
            if after > 2 {
                timeout(2 * SECOND, hub.shutdown()).await.unwrap_err();
            }
            assert_eq!(
                peers.revoke(agent.key().public(), "stolen")
                    + peers.revoke(Peer::Address((agent.ip(), 0).into()), "stolen"),
                2
            );
            for end in timeout(SECOND, join_all(calls)).await.unwrap() {
                fails(
                    end.unwrap(),
                    if after > 2 {
                        Code::Unavailable
                    } else {
                        Code::PermissionDenied
                    },
                    "stolen",
                );
            }
            Ok(())
        });
    }
}

/// Gives all peers one standing.
#[derive(Clone)]
pub struct Everyone(pub Arc<Mutex<Standing>>);

impl Layer for Everyone {
    type Dispatch<D: Dispatch> = D;

    fn layer<D: Dispatch>(&self, inner: D) -> D {
        inner
    }

    fn standing(&self, _: &Peer) -> Option<Standing> {
        Some(*self.0.lock().unwrap())
    }
}

#[test]
fn gaining_a_role_ends_no_stream_and_losing_it_ends_those_of_the_hub() {
    for before in [Standing::Unknown, Standing::Guest, Standing::Member] {
        simulate(1, async |sim| {
            let (roles, key) = (Everyone(Arc::new(before.into())), sim.host("agent").key());
            let (hub, [ticket, url]) = start(&sim, serve(desk().layer(roles.clone()))).await;
            let clients = [
                connect(&ticket).key(key.clone()).offer(desk()).await?,
                connect(ticket).await?,
                connect(url).await?,
            ]
            .map(DeskClient::new);
            sleep(SECOND / 2).await;
            *roles.0.lock().unwrap() = Standing::Operator;
            try_join_all(clients.iter().map(|it| it.wait(25))).await?;
            let reverse = DeskClient::new(hub.peers().channel(key.public()))
                .ticks()
                .await?;
            *roles.0.lock().unwrap() = Standing::Unknown;
            fails(
                timeout(SECOND, reverse.collect()).await.unwrap(),
                Code::Unavailable,
                "roles",
            );
            Ok(())
        });
    }
}

#[test]
fn inspection_shows_calls_of_both_directions_and_no_secrets() {
    simulate(1, async |sim| {
        let [operator, agent] = ["operator", "agent"].map(|it| sim.host(it).key());
        let (hub, [ticket, url]) = start(
            &sim,
            serve(desk()).inspect(Allow::peers([operator.public()])),
        )
        .await;
        let inspect = InspectClient::new(connect(&ticket).key(operator).await?);
        let (channel, grpc) = (
            connect(ticket).key(agent.clone()).offer(desk()).await?,
            connect(url).await?,
        );
        fails(
            InspectClient::new(grpc.clone())
                .overview(Query::default())
                .await,
            Code::PermissionDenied,
            "not among",
        );
        for _ in 0..3 {
            log_in(channel.clone(), "secret").await.unwrap_err();
        }
        let options = CallOptions::new()
            .deadline(60 * SECOND)
            .metadata("token", "secret");
        let mut streams = Vec::new();
        for to in [channel.clone(), grpc, hub.peers().channel(agent.public())] {
            let client = DeskClient::new(to).with(options.clone());
            streams.push(client.ticks().await?);
            client.hang().await;
            sleep(10 * SECOND).await;
        }
        let mut query = Query::default();
        let calls = inspect.calls(query.clone()).await?;
        assert_eq!(calls.total, 6);
        query.method = "hang".into();
        let hung = inspect.calls(query.clone()).await?.calls;
        let hung = hung.iter().map(|it| {
            (
                it.is_outgoing,
                it.age.as_secs(),
                it.time_left.unwrap().as_secs(),
            )
        });
        assert_eq!(
            Vec::from_iter(hung),
            [(false, 30, 29), (false, 20, 39), (true, 10, 49)]
        );
        query.min_age = 25 * SECOND;
        let connections = inspect.connections(query).await?.connections;
        assert_eq!(
            Vec::from_iter(
                connections
                    .iter()
                    .map(|it| (it.incoming_calls, it.outgoing_calls))
            ),
            [(2, 2)]
        );
        hub.peers().revoke(agent.public(), "stolen");
        sleep(SECOND).await;
        let overview = inspect.overview(Query::default()).await?;
        let [revoked, login, _] = &overview.refusals[..] else {
            panic!("{overview:?}")
        };
        assert_eq!(
            [&revoked.reason, &overview.disconnects[0].reason],
            ["revoked: stolen"; 2]
        );
        assert_eq!(
            (&*login.reason, login.count),
            ("UNAUTHENTICATED for /Desk/Login", 3)
        );
        assert!(
            overview
                .limits
                .iter()
                .any(|it| (&*it.name, it.used, it.limit)
                    == ("GrpcConfig::max_calls_per_connection", 2, 16))
        );
        assert!(!format!("{calls:?}{connections:?}{overview:?}").contains("secret"));
        Ok(())
    });
}

#[test]
fn all_agents_return_after_a_crash_and_log_in_once() {
    simulate(1, async |sim| {
        let (host, logins) = (sim.host("hub"), Arc::new(AtomicUsize::new(0)));
        let (_, [ticket, _]) = start(&sim, serve(desk()).key(host.key())).await;
        let counted = Arc::clone(&logins);
        let login = move |to| {
            counted.fetch_add(1, Relaxed);
            log_in(to, "right")
        };
        let _agents = try_join_all((0..200).map(|_| {
            connect(&ticket)
                .offer(desk())
                .on_connect(login.clone())
                .into_future()
        }))
        .await?;
        host.crash();
        sleep(15 * SECOND).await;
        let (hub, _) = start(&sim, serve(desk()).key(host.key())).await;
        sleep(20 * SECOND).await;
        assert_eq!(
            (
                hub.peers()
                    .sessions()
                    .iter()
                    .filter_map(Session::get::<Clerk>)
                    .count(),
                logins.load(Relaxed)
            ),
            (200, 400)
        );
        Ok(())
    });
}
