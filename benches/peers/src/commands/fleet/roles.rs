//! The processes of the benchmark. Each answers every line of its input with a line of its output.

use std::{
    collections::HashMap,
    io::stdin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use blixard_rpc::{
    Channel, Layer as _, Result, Status, connect, iroh_service,
    middleware::{Allow, CallPolicy, MethodPolicy},
    serve,
    transport::iroh::{
        ALPN, AcceptConfig, IrohPeer, IrohServer, SecretKey, presets, transport_config,
    },
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use iroh::{Endpoint, endpoint::Connection};
use tokio::{
    sync::Semaphore,
    task::{JoinSet, spawn_blocking},
    time::sleep,
};

use crate::{
    Outcome,
    driver::process,
    messages::data,
    net::{Net, endpoint},
};

#[iroh_service(package = "fleet.v1")]
trait Echo {
    async fn once(&self, data: Bytes) -> Result<Bytes> {
        Ok(data)
    }

    /// Returns the number of these calls, of which a slow member delays every twentieth.
    async fn uneven(&self) -> Result<u32> {
        static CALLS: AtomicU32 = AtomicU32::new(1);
        let calls = CALLS.fetch_add(1, Relaxed);
        if IS_SLOW.load(Relaxed) && calls.is_multiple_of(20) {
            sleep(Duration::from_millis(200)).await;
        }
        Ok(calls)
    }

    #[rpc(idempotent)]
    async fn repeatable(&self, data: Bytes) -> Result<Bytes> {
        Ok(data)
    }
}

static IS_SLOW: AtomicBool = AtomicBool::new(false);

struct Same;

impl Echo for Same {}

/// Runs one role on one worker.
pub(crate) fn play(args: &[&str]) -> Outcome<()> {
    let args: Vec<_> = args.iter().map(ToString::to_string).collect();
    let runtime = process::runtime(1)?;
    let role = runtime.spawn(async move {
        match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["hub", stack @ ("ours" | "inspected"), key, address] => {
                hub(key.parse()?, address, stack == "inspected").await
            }
            ["hub", "raw", key, address] => raw_hub(key.parse()?, address).await,
            ["agents", stack, ticket, count] => {
                agents(stack == "raw", ticket.parse()?, count.parse()?).await
            }
            ["client", target] => load_on_demand(connect(target).await?).await,
            ["hedger", targets] => hedge_on_demand(connect(targets).await?).await,
            ["witness", ticket] => {
                witness(connect(ticket).offer(EchoServer::new(Same)).await?).await
            }
            ["agent", ticket] => {
                load_on_demand(connect(ticket).offer(EchoServer::new(Same)).await?).await
            }
            _ => Err("unknown role".into()),
        }
    });
    runtime.block_on(role)?
}

/// Prints an answer, and returns the next command with its number.
async fn reply(answer: impl ToString) -> Outcome<(String, usize)> {
    println!("{}", answer.to_string());
    let line = spawn_blocking(|| stdin().lines().next())
        .await?
        .ok_or("the benchmark has ended")??;
    let (command, number) = line.split_once(' ').unwrap_or((&line, "0"));
    Ok((command.to_owned(), number.parse()?))
}

async fn hub(key: u8, address: &str, is_inspected: bool) -> Outcome<()> {
    let config = AcceptConfig {
        max_connections: 1 << 20,
        ..AcceptConfig::default()
    };
    let hub = serve(EchoServer::new(Same))
        .key(SecretKey::from_bytes(&[key; 32]))
        .bind(address);
    let hub = if is_inspected {
        hub.inspect(Allow::peers([SecretKey::generate().public()]))
    } else {
        hub
    };
    let hub = hub
        .iroh_with(move |router| IrohServer::with_config(router, config))
        .spawn()
        .await?;
    let (peers, mut answer) = (hub.peers().clone(), hub.ticket());
    loop {
        let (command, number) = reply(std::mem::take(&mut answer)).await?;
        match &*command {
            "await" => until(|| peers.len() >= number).await,
            "all" => drop(peers.call_all(|to| echo(to, false)).quorum(number).await?),
            "slow" => IS_SLOW.store(true, Relaxed),
            "count" => answer = Same.uneven().await?.to_string(),
            "once" => {
                answer = load(peers.channel(peers.sessions()[0].peer()), false, number).await?
            }
            _ => break,
        }
    }
    hub.shutdown().await;
    std::process::exit(0)
}

async fn raw_hub(key: u8, address: &str) -> Outcome<()> {
    let hub = Endpoint::builder(presets::Minimal)
        .secret_key(SecretKey::from_bytes(&[key; 32]))
        .alpns(vec![ALPN.to_vec()])
        .transport_config(transport_config())
        .clear_ip_transports()
        .bind_addr(address)?
        .bind()
        .await?;
    let agents = Arc::new(Mutex::new(HashMap::new()));
    let (accepting, listed) = (hub.clone(), Arc::clone(&agents));
    tokio::spawn(async move {
        while let Some(incoming) = accepting.accept().await {
            let listed = Arc::clone(&listed);
            tokio::spawn(async move {
                let agent = incoming.await.ok()?;
                listed.lock().ok()?.insert(agent.remote_id(), agent)
            });
        }
    });
    let agents = || agents.lock().unwrap_or_else(PoisonError::into_inner);
    let mut answer = IrohPeer::from(hub.addr()).ticket();
    loop {
        let (command, number) = reply(std::mem::take(&mut answer)).await?;
        match &*command {
            "await" => until(|| agents().len() >= number).await,
            "all" => {
                let all: Vec<_> = agents().values().cloned().collect();
                stream::iter(all)
                    .map(Ok)
                    .try_for_each_concurrent(256, raw_echo)
                    .await?;
            }
            _ => break,
        }
    }
    hub.close().await;
    std::process::exit(0)
}

/// Runs agents with a key and a socket each. They all dial at the first command.
async fn agents(is_raw: bool, hub: IrohPeer, count: usize) -> Outcome<()> {
    let (mut endpoints, mut channels) = (Vec::new(), Vec::new());
    for _ in 0..count {
        endpoints.push(endpoint(Net::LOOPBACK, ALPN).await?);
    }
    reply("").await?;
    // Raw agents take turns, which agents on separate machines could not do.
    let turns = Arc::new(Semaphore::new(16));
    for endpoint in endpoints {
        if is_raw {
            let (hub, turns) = (hub.clone(), Arc::clone(&turns));
            tokio::spawn(async move {
                while raw_agent(&endpoint, &hub, &turns).await.is_err() {
                    sleep(Duration::from_millis(100)).await;
                }
            });
        } else {
            let agent = connect(hub.ticket())
                .endpoint(endpoint)
                .offer(EchoServer::new(Same));
            channels.push(agent.lazy().await?);
        }
    }
    reply("").await.map(drop)
}

async fn raw_agent(endpoint: &Endpoint, hub: &IrohPeer, turns: &Semaphore) -> Outcome<()> {
    let turn = turns.acquire().await?;
    let connection = endpoint.connect(hub.address().clone(), ALPN).await?;
    drop(turn);
    loop {
        let (mut send, mut recv) = connection.accept_bi().await?;
        send.write_all(&recv.read_to_end(1024).await?).await?;
    }
}

async fn raw_echo(agent: Connection) -> Outcome<()> {
    let (mut send, mut recv) = agent.open_bi().await?;
    send.write_all(&data::item()).await?;
    send.finish()?;
    Ok(check(&recv.read_to_end(1024).await?)?)
}

async fn echo(to: Channel, is_idempotent: bool) -> Result<()> {
    let client = EchoClient::new(to);
    check(&if is_idempotent {
        client.repeatable(data::item()).await?
    } else {
        client.once(data::item()).await?
    })
}

fn check(answer: &[u8]) -> Result<()> {
    (answer == data::item())
        .then_some(())
        .ok_or_else(|| Status::data_loss("wrong answer"))
}

/// Calls ten times a second until the next command. Answers with the median and the longest time.
async fn witness(channel: Channel) -> Outcome<()> {
    let (end, mut times) = (tokio::spawn(reply("")), Vec::new());
    while !end.is_finished() {
        let began = Instant::now();
        echo(channel.clone(), false).await?;
        times.push(began.elapsed().as_secs_f64());
        sleep(Duration::from_millis(100)).await;
    }
    channel.close().await?;
    times.sort_by(f64::total_cmp);
    reply(format!(
        "{} {}",
        times[times.len() / 2],
        times[times.len() - 1]
    ))
    .await
    .map(drop)
}

async fn load_on_demand(channel: Channel) -> Outcome<()> {
    let mut answer = String::new();
    loop {
        let (method, millis) = reply(answer).await?;
        answer = load(channel.clone(), method == "repeatable", millis).await?;
    }
}

/// Keeps 64 calls in flight. Returns the answered calls, the failed calls, and the seconds of the slowest.
async fn load(channel: Channel, is_idempotent: bool, millis: usize) -> Outcome<String> {
    let end = Instant::now() + Duration::from_millis(millis.try_into()?);
    let callers = vec![channel; 64].into_iter().map(|channel| async move {
        let (mut counts, mut slowest, mut now) = ([0_u64; 2], Duration::ZERO, Instant::now());
        while now < end {
            counts[usize::from(echo(channel.clone(), is_idempotent).await.is_err())] += 1;
            let began = std::mem::replace(&mut now, Instant::now());
            slowest = slowest.max(now - began);
        }
        (counts, slowest)
    });
    let callers = JoinSet::from_iter(callers).join_all().await;
    let [answered, failed] = [0, 1].map(|at| callers.iter().map(|it| it.0[at]).sum::<u64>());
    let slowest = callers.iter().map(|it| it.1).max().unwrap_or_default();
    Ok(format!("{answered} {failed} {}", slowest.as_secs_f64()))
}

/// Makes a number of calls one after another, with or without hedging, and reports their p99.
async fn hedge_on_demand(plain: Channel) -> Outcome<()> {
    let hedged = CallPolicy::new()
        .all(MethodPolicy::new().hedge(2, Duration::from_millis(20), []))
        .layer(plain.clone());
    let mut answer = String::new();
    loop {
        let (kind, count) = reply(answer).await?;
        let (client, mut times) = (
            EchoClient::new(if kind == "hedged" { &hedged } else { &plain }.clone()),
            Vec::new(),
        );
        for _ in 0..count {
            let began = Instant::now();
            client.uneven().await?;
            times.push(began.elapsed());
        }
        times.sort();
        answer = times[count * 99 / 100].as_secs_f64().to_string();
    }
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(Duration::from_millis(10)).await;
    }
}
