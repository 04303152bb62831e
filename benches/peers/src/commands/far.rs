//! `peers far`: one upload at 100 Mbit/s over links with distance and loss, and small calls beside it on the same connection.
//! Over iroh, Raft heartbeats also share the link.
//!
//! Client and server are processes at two sites of the lab. The client is behind NAT. The bottleneck queues packets for one round trip.

use std::{env, net::Ipv4Addr, process::Command, sync::Arc, time::Duration};

use blixard_bench::{
    Options,
    lab::{Nat, Site, wire::Link},
    quantile,
};
use blixard_rpc::{NetworkConfig, connect, serve, transport::grpc::ClientTls};
use tokio::{
    runtime::Runtime,
    task::JoinSet,
    time::{Instant, interval, timeout},
};

use super::count;
use crate::{
    Outcome,
    driver::{Process, Sample, Schedule, Side, Turn, answer_turns, lab, process, run_turn, table},
    messages::data,
    net::{
        Net,
        tls::{self, Secrets},
    },
    stacks::{
        blixard::{
            BenchClient, OursGrpc,
            raft::{self, Leader},
            router,
        },
        tonic::Tonic,
    },
    workloads::{Client, Stack as _},
};

pub(super) fn run(args: &[&str]) -> Outcome<()> {
    let (names, links): (Vec<_>, Vec<_>) = links().unzip();
    let own = ["--stacks STACK,..", "--seconds N", "--rounds N"];
    let options = Options::parse(args, &names, &own)?;
    let stacks: Option<String> = options.value("--stacks")?;
    let stacks: Vec<_> = stacks.as_deref().unwrap_or(STACKS).split(',').collect();
    for stack in &stacks {
        Variant::parse(stack)?;
    }
    let time = Duration::from_secs(count(&options, "--seconds", 20)? as u64);
    let schedule = Schedule::cold(count(&options, "--rounds", 1)?, time);
    if options.has("--list") {
        return Ok(());
    }
    lab::enter()?;
    for (name, link) in names.iter().zip(links) {
        if options.wants(name) {
            let sides = stacks
                .iter()
                .map(|stack| Side::new(stack, move |time| on_new_sites(stack, link, time)));
            let title = format!("{name}: an upload, and the durations of small calls");
            table::print(&title, "MiB", &schedule.run(sides.collect())?);
        }
    }
    Ok(())
}

/// Runs the process of a server or of a client.
pub(super) fn play(args: &[&str]) -> Outcome<()> {
    match *args {
        ["server", stack, address] => server(Variant::parse(stack)?, address.parse()?),
        ["client", stack, target] => {
            let runtime = Runtime::new()?;
            let turn = runtime.block_on(client(Variant::parse(stack)?, target))?;
            answer_turns(|time| run_turn(&runtime, &turn, time))
        }
        _ => Err("unknown role".into()),
    }
}

/// A stack with its congestion control.
#[derive(Clone, Copy)]
struct Variant<'a> {
    stack: Kind,
    congestion: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    OursIroh,
    OursGrpc,
    Tonic { window_bytes: Option<u32> },
}

impl<'a> Variant<'a> {
    /// Parses a name such as `ours-auto`, `grpc-bbr` or `tonic-bbr-wide`.
    fn parse(name: &'a str) -> Outcome<Self> {
        let tonic = |window_bytes| Kind::Tonic { window_bytes };
        let (stack, congestion) = match name.split_once('-') {
            Some(("ours", congestion)) => (Kind::OursIroh, congestion),
            Some(("grpc", congestion)) => (Kind::OursGrpc, congestion),
            Some(("tonic", rest)) => match rest.split_once('-') {
                None => (tonic(None), rest),
                Some((congestion, "wide")) => (tonic(Some(WIDE_BYTES)), congestion),
                Some((congestion, "narrow")) => (tonic(Some(NARROW_BYTES)), congestion),
                Some(_) => return Err(format!("`{name}` must end in -wide or -narrow").into()),
            },
            _ => {
                return Err(
                    format!("unknown stack `{name}`; expected names such as {STACKS}").into(),
                );
            }
        };
        Ok(Self { stack, congestion })
    }
}

/// Returns the links with their names.
fn links() -> impl Iterator<Item = (String, Link)> {
    ROUND_TRIP_MILLIS.into_iter().flat_map(|millis| {
        LOSS_PERCENTS.map(|loss_percent| {
            let link = Link {
                loss_percent,
                bottleneck: Some((100, Duration::from_millis(millis))),
                ..Link::of_millis(millis)
            };
            (format!("{millis}ms-{loss_percent}%"), link)
        })
    })
}

/// Takes a turn with new sites and processes, so that each upload includes the slow start.
fn on_new_sites(stack: &str, link: Link, time: Duration) -> Outcome<Sample> {
    let (client_site, server_site) = (Site::new(Nat::Cone, link), Site::public());
    let variant = Variant::parse(stack)?;
    if variant.stack != Kind::OursIroh {
        for site in [&client_site, &server_site] {
            site.run(&format!(
                "ip route replace default via {}.1 congctl {}",
                site.network, variant.congestion
            ));
        }
    }
    let address = server_site.address().to_string();
    let mut server = role_at(&server_site, ["server", stack, &address])?;
    let (_server, target) = Process::start_server(&mut server)?;
    Side::process("client", role_at(&client_site, ["client", stack, &target])?).turn(time)
}

/// Returns the command that runs [`play`] at a site.
fn role_at(site: &Site, args: [&str; 3]) -> Outcome<Command> {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", site.name()]);
    command.arg(env::current_exe()?);
    command.args(["role", "far"]).args(args);
    Ok(command)
}

fn server(variant: Variant<'_>, address: Ipv4Addr) -> Outcome<()> {
    let net = Net {
        own: address.into(),
        seen: address.into(),
    };
    match variant.stack {
        Kind::OursIroh => process::serve(async {
            let network = NetworkConfig::new().congestion(variant.congestion.parse()?);
            let endpoint = network.endpoint().bind().await?;
            let (router, follower) = raft::follow(router(), endpoint.clone())?;
            let server = serve(router).endpoint(endpoint).network(network);
            let server = server.spawn().await?;
            Ok((server.ticket(), (server, follower)))
        }),
        Kind::OursGrpc => process::serve(async {
            let server = OursGrpc::<true>::start(net).await?;
            Ok((server.address()?, server))
        }),
        Kind::Tonic { window_bytes } => process::serve(async {
            let server = Tonic::<true>::with_window(net, window_bytes)?;
            Ok((server.address()?, server))
        }),
    }
}

async fn client(variant: Variant<'_>, target: &str) -> Outcome<Turn> {
    Ok(match variant.stack {
        Kind::OursIroh => {
            let network = NetworkConfig::new().congestion(variant.congestion.parse()?);
            let client = BenchClient::new(connect(target).network(network.clone()).await?);
            let leader = Arc::new(Leader::connect(target, network).await?);
            Box::new(move |time| {
                let (upload, leader) = (upload(client.clone(), time), Arc::clone(&leader));
                Box::pin(async move {
                    let heartbeats = leader.measure(SMALL_EVERY, time);
                    let (mut sample, heartbeats_ms) = tokio::try_join!(upload, heartbeats)?;
                    sample.heartbeats_p99_us = Some(quantile(&heartbeats_ms, 0.99) * 1000.0);
                    Ok(sample)
                })
            })
        }
        Kind::OursGrpc => {
            let certificate = Secrets::shared()?.certificate.as_bytes();
            let tls = ClientTls::new(certificate)?.server_name(tls::NAME)?;
            let client = BenchClient::new(connect(target).tls(tls).await?);
            Box::new(move |time| Box::pin(upload(client.clone(), time)))
        }
        Kind::Tonic { .. } => {
            let client = Tonic::<true>::to(target)?.connect().await?;
            Box::new(move |time| Box::pin(upload(client.clone(), time)))
        }
    })
}

/// Measures the rate of an upload, and the durations of small calls beside it.
async fn upload(client: impl Client, time: Duration) -> Outcome<Sample> {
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
                Outcome::Ok(began.elapsed())
            });
        }
        calls
            .join_all()
            .await
            .into_iter()
            .collect::<Outcome<Vec<_>>>()
    };
    let (bytes, times) = tokio::try_join!(client.pour(time), small)?;
    Ok(Sample::new(bytes as f64 / f64::from(1 << 20), time).times(times))
}

const ROUND_TRIP_MILLIS: [u64; 3] = [20, 100, 300];
const LOSS_PERCENTS: [u64; 3] = [0, 1, 5];

/// Default of `--stacks`.
const STACKS: &str = "ours-auto,tonic-cubic-wide,tonic-bbr-wide,tonic-bbr";

/// The window of a stream on a far iroh connection. The default of tonic is 1 MiB.
const WIDE_BYTES: u32 = 4 << 20;
/// The window of a stream in our gRPC transport.
const NARROW_BYTES: u32 = 512 << 10;

const SMALL_EVERY: Duration = Duration::from_millis(50);
const MAX_CALL_TIME: Duration = Duration::from_secs(10);
