//! One upload at 100 Mbit/s over links with distance and loss, and small calls beside it on the same connection.
//! Over iroh, Raft heartbeats also share the link.
//!
//! Client and server are processes at two sites of the lab. The client is behind NAT. The bottleneck queues packets for one round trip.

use std::{env, future::pending, net::Ipv4Addr, time::Duration};

use blixard_bench::{
    Options,
    lab::{self, Nat, Site, wire::Link},
    median, quantile,
};
use blixard_rpc::{NetworkConfig, connect, serve, transport::grpc::ClientTls};
use tokio::{
    runtime::Runtime,
    task::JoinSet,
    time::{Instant, interval, timeout},
};

use crate::{
    Outcome, data,
    heartbeats::{self, Leader},
    link,
    net::Net,
    stack::{Client, Stack as _},
    stacks::{BenchClient, OursGrpc, Tonic, router},
    tls::{self, Secrets},
};

const STREAM_WINDOW_BYTES: u32 = 512 << 10;

/// Runs `peers far`.
pub(crate) fn run(args: &[&str]) -> Outcome<()> {
    match *args {
        ["serve", stack, address] => Runtime::new()?.block_on(server(stack, address.parse()?)),
        ["call", stack, target, seconds] => {
            let time = Duration::from_secs(seconds.parse()?);
            println!(
                "{:?}",
                Runtime::new()?.block_on(client(stack, target, time))?
            );
            Ok(())
        }
        _ => compare(args),
    }
}

fn compare(args: &[&str]) -> Outcome<()> {
    let words: Vec<_> = args.iter().map(ToString::to_string).collect();
    let own = ["--stacks STACK,..", "--seconds N", "--rounds N"];
    let links =
        ROUND_TRIPS.map(|millis| LOSSES.map(|loss| (format!("{millis}ms-{loss}%"), millis, loss)));
    let names: Vec<_> = links
        .as_flattened()
        .iter()
        .map(|it| it.0.as_str())
        .collect();
    let options = Options::parse(&words, &names, &own)?;
    let stacks: Option<String> = options.value("--stacks")?;
    let stacks: Vec<_> = stacks.as_deref().unwrap_or(STACKS).split(',').collect();
    if let Some(stack) = stacks
        .iter()
        .find(|it| !matches!(it.split_once('-'), Some(("ours" | "grpc" | "tonic", _))))
    {
        return Err(format!("unknown stack `{stack}`; expected names such as {STACKS}").into());
    }
    let seconds: u64 = options.value("--seconds")?.unwrap_or(20);
    let rounds: usize = options.value("--rounds")?.unwrap_or(1);
    if !options.has("--list") && !lab::open() {
        return link::run(&[&["far"], args].concat());
    }
    for (name, millis, loss) in links
        .as_flattened()
        .iter()
        .filter(|it| options.wants(&it.0))
    {
        let link = Link {
            loss_percent: *loss,
            bottleneck: Some((100, Duration::from_millis(*millis))),
            ..Link::of_millis(*millis)
        };
        let mut samples = vec![Vec::new(); stacks.len()];
        for _ in 0..rounds {
            for (stack, samples) in stacks.iter().zip(&mut samples) {
                samples.push(sample(stack, link, seconds)?);
            }
        }
        for (stack, samples) in stacks.iter().zip(samples) {
            let of = |at: usize| median(samples.iter().map(|it| it[at]));
            let [rate, p50, p99] = [0, 1, 2].map(of);
            print!(
                "{name:<10} {stack:<18} {rate:>6.2} MiB/s; small calls: p50 {p50:>6.0} ms, p99 {p99:>6.0} ms"
            );
            if stack.starts_with("ours-") {
                print!("; heartbeats: p99 {:>6.0} ms", of(3));
            }
            println!();
        }
    }
    Ok(())
}

/// Returns MiB/s, two quantiles of the small calls and one of any heartbeats, in milliseconds.
fn sample(stack: &str, link: Link, seconds: u64) -> Outcome<Vec<f64>> {
    let (client, server) = (Site::new(Nat::Cone, link), Site::public());
    if let ["tonic" | "grpc", tcp, ..] = stack.split('-').collect::<Vec<_>>()[..] {
        for site in [&client, &server] {
            site.run(&format!(
                "ip route replace default via {}.1 congctl {tcp}",
                site.network
            ));
        }
    }
    let secrets = serde_json::to_string(Secrets::shared()?)?;
    let program = format!(
        "{}='{secrets}' '{}' far",
        tls::VARIABLE,
        env::current_exe()?.display()
    );
    let serving = server.start(&format!("{program} serve {stack} {}", server.address()));
    let calling = client.start(&format!(
        "{program} call {stack} {} {seconds}",
        serving.line()
    ));
    Ok(serde_json::from_str(&calling.line())?)
}

async fn server(stack: &str, address: Ipv4Addr) -> Outcome<()> {
    if let Some(congestion) = stack.strip_prefix("ours-") {
        let network = NetworkConfig::new().congestion(congestion.parse()?);
        let endpoint = network.endpoint().bind().await?;
        let (router, _follower) = heartbeats::follow(router(), endpoint.clone())?;
        let serving = serve(router)
            .endpoint(endpoint)
            .network(network)
            .spawn()
            .await?;
        println!("{}", serving.ticket());
        return pending().await;
    }
    let net = Net {
        own: address.into(),
        seen: address.into(),
    };
    if stack.starts_with("grpc-") {
        let server = OursGrpc::<true>::start(net).await?;
        println!("{}", server.address()?);
        return pending().await;
    }
    let window = WINDOWS
        .iter()
        .find(|it| stack.ends_with(it.0))
        .map(|it| it.1);
    println!("{}", Tonic::<true>::with_window(net, window)?.address()?);
    pending().await
}

async fn client(stack: &str, target: &str, time: Duration) -> Outcome<Vec<f64>> {
    if stack.starts_with("grpc-") {
        let tls =
            ClientTls::new(Secrets::shared()?.certificate.as_bytes())?.server_name(tls::NAME)?;
        return measure(BenchClient::new(connect(target).tls(tls).await?), time).await;
    }
    let Some(congestion) = stack.strip_prefix("ours-") else {
        return measure(Tonic::<true>::to(target)?.connect().await?, time).await;
    };
    let network = NetworkConfig::new().congestion(congestion.parse()?);
    let client = BenchClient::new(connect(target).network(network.clone()).await?);
    let leader = Leader::connect(target, network).await?;
    let (mut figures, beats) =
        tokio::try_join!(measure(client, time), leader.measure(SMALL_EVERY, time))?;
    figures.push(quantile(&beats, 0.99));
    Ok(figures)
}

async fn measure(client: impl Client, time: Duration) -> Outcome<Vec<f64>> {
    client.echo(data::item()).await?;
    let small = async {
        let (began, mut every, mut calls) = (Instant::now(), interval(SMALL_EVERY), JoinSet::new());
        while every.tick().await < began + time {
            let client = client.clone();
            calls.spawn(async move {
                let began = Instant::now();
                // A call that takes longer counts with this time.
                timeout(MAX_CALL_TIME, client.echo(data::item()))
                    .await
                    .ok()
                    .transpose()?;
                Outcome::Ok(began.elapsed().as_secs_f64() * 1000.0)
            });
        }
        calls
            .join_all()
            .await
            .into_iter()
            .collect::<Outcome<Vec<_>>>()
    };
    let (bytes, times) = tokio::try_join!(client.pour(time), small)?;
    let rate = bytes as f64 / f64::from(1 << 20) / time.as_secs_f64();
    Ok(vec![rate, quantile(&times, 0.5), quantile(&times, 0.99)])
}

const ROUND_TRIPS: [u64; 3] = [20, 100, 300];
const LOSSES: [u64; 3] = [0, 1, 5];

/// Each name continues with the congestion control. `grpc-bbr` is our gRPC transport.
const STACKS: &str = "ours-auto,tonic-cubic-wide,tonic-bbr-wide,tonic-bbr";

/// Endings of tonic's stacks with the windows of a far iroh connection, and of our gRPC. Its default is 1 MiB.
const WINDOWS: [(&str, u32); 2] = [("-wide", 4 << 20), ("-narrow", STREAM_WINDOW_BYTES)];

const SMALL_EVERY: Duration = Duration::from_millis(50);
const MAX_CALL_TIME: Duration = Duration::from_secs(10);
