//! `peers relay`: measures the program `blixard`.
//!
//! ```text
//! gRPC client --TCP--> blixard proxy --iroh--> blixard expose --TCP--> gRPC server
//! ```
//! The two programs are processes of their own, and so are the two ends of a plain `pipe`, which takes their place for comparison. All other
//! ends run in this process.

use std::{
    env,
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use blixard_bench::Options;
use blixard_rpc::serve;
use bytes::Bytes;
use iroh::endpoint::Connection;
use tokio::runtime::Runtime;

use super::{TIME, WORKERS, count, time};
use crate::{
    Outcome,
    driver::{Estimate, Process, Sample, Schedule, Side, Turn, process, table::print_line, usage},
    messages::data::{self, CHUNK_BYTES, SMALL_BYTES},
    net::{Net, Quic},
    stacks::{
        blixard::{OursGrpc, router},
        tonic::Tonic,
    },
    workloads::{self, Client as _, Kind, Payload, Stack},
};

pub(super) fn run(args: &[&str]) -> Outcome<()> {
    let own = ["--rounds N", "--time MS", "--workers N"];
    let options = Options::parse(args, &["calls", "stream", "commands"], &own)?;
    let bench = Bench {
        runtime: process::runtime(count(&options, "--workers", WORKERS)?)?,
        rounds: count(&options, "--rounds", 5)?,
        time: time(&options, TIME)?,
        options,
    };
    if bench.options.wants("calls") || bench.options.wants("stream") {
        println!("Between a client and a server of tonic:");
        bench.between::<Tonic<false>>()?;
        println!("\nBetween a client and a server of blixard-rpc:");
        bench.between::<OursGrpc<false>>()?;
        println!();
    }
    if bench.options.wants("commands") {
        bench.commands()?;
    }
    Ok(())
}

struct Bench {
    options: Options,
    runtime: Runtime,
    rounds: usize,
    time: Duration,
}

impl Bench {
    /// Measures both programs between a client and a server of the stack `S`.
    fn between<S: Stack>(&self) -> Outcome<()> {
        let server = self.runtime.block_on(S::start(Net::LOOPBACK))?;
        let (programs, relayed) = relay(blixard, &server.address()?)?;
        let (_pipes, piped) = relay(pipe, &server.address()?)?;
        if self.options.wants("calls") {
            let turns = self.runtime.block_on(calls::<S>(&relayed, &piped))?;
            // These turns are much shorter than those of the stream.
            let schedule = Schedule::warm(3 * self.rounds, self.time);
            self.compare("64 in flight, calls/s", "tonic over TLS", schedule, turns)?;
        }
        if self.options.wants("stream") {
            let turns = self.runtime.block_on(streams::<S>(&relayed, &piped))?;
            let schedule = Schedule::warm(self.rounds, STREAM_TIME);
            let other = "a raw iroh stream";
            self.compare("stream of 1 GiB, MiB/s", other, schedule, turns)?;
        }
        for (name, program) in ["proxy", "expose"].into_iter().zip(programs) {
            let peak_mib = usage::memory_bytes(program.id(), "VmHWM")? / f64::from(1 << 20);
            print_line(
                &format!("peak memory of {name}, MiB"),
                Estimate::of([peak_mib]),
            );
        }
        Ok(())
    }

    /// Prints the rate of `blixard`, and its ratios to the pipe and to `other`. `turns` has this order.
    fn compare(
        &self,
        name: &str,
        other: &str,
        schedule: Schedule,
        turns: [Turn; 3],
    ) -> Outcome<()> {
        let sides = ["blixard", "a pipe", other].into_iter().zip(turns);
        let sides = sides.map(|(label, turn)| Side::local(label, &self.runtime, turn));
        let series = schedule.run(sides.collect())?;
        let (ours, pipe, direct) = (&series[0], &series[1], &series[2]);
        print_line(name, ours.estimate(Sample::rate));
        for side in [direct, pipe] {
            let name = format!("  relative to {}", side.label);
            print_line(&name, ours.ratio(side, Sample::rate));
        }
        let name = format!("  pipe / {other}");
        print_line(&name, pipe.ratio(direct, Sample::rate));
        Ok(())
    }

    /// Prints the durations of whole commands.
    fn commands(&self) -> Outcome<()> {
        let server = self.runtime.block_on(async {
            let server = serve(router()).bind("127.0.0.1:0").grpc("127.0.0.1:0");
            server.spawn().await
        })?;
        let ticket = server.ticket();
        let url = format!("http://{}", server.grpc_addr().ok_or("no gRPC address")?);
        let call = |target| vec!["call", target, "Bench/Echo", "{}"];
        let commands = [
            ("blixard --version, ms", vec!["--version"]),
            ("blixard call over iroh, ms", call(&ticket)),
            ("blixard call over gRPC, ms", call(&url)),
        ];
        let sides = commands.map(|(name, args)| {
            Side::new(name, move |_| {
                let begin = Instant::now();
                let status = blixard()?.args(&args).stdout(Stdio::null()).status()?;
                if !status.success() {
                    return Err("the command has failed".into());
                }
                Ok(Sample::new(1.0, begin.elapsed()))
            })
        });
        for series in Schedule::cold(21, Duration::ZERO).run(sides.into())? {
            print_line(&series.label, series.estimate(|run| run.wall_s * 1000.0));
        }
        Ok(())
    }
}

/// Prepares small calls through `blixard`, through the pipe, and directly with tonic over TLS.
async fn calls<S: Stack>(relayed: &str, piped: &str) -> Outcome<[Turn; 3]> {
    let kind = Kind::Echo {
        payload: Payload::Bytes(SMALL_BYTES),
        connections: 1,
        callers: 64,
    };
    Ok([
        workloads::prepare(clients_of::<S>(relayed).await?, kind).await?,
        workloads::prepare(clients_of::<S>(piped).await?, kind).await?,
        workloads::prepare(Tonic::<true>::start(Net::LOOPBACK).await?, kind).await?,
    ])
}

/// Prepares a long stream through `blixard`, through the pipe, and directly with raw iroh.
async fn streams<S: Stack>(relayed: &str, piped: &str) -> Outcome<[Turn; 3]> {
    let through = async |url| {
        let client = clients_of::<S>(url).await?.connect().await?;
        Outcome::Ok(download(move || {
            let client = client.clone();
            async move { client.chunks(CHUNKS).await }
        }))
    };
    let raw = Arc::new(Quic::serve(Net::LOOPBACK, b"raw/stream", send).await?);
    Ok([
        through(relayed).await?,
        through(piped).await?,
        download(move || receive(Arc::clone(&raw))),
    ])
}

/// Returns a stack whose clients connect to `url`.
async fn clients_of<S: Stack>(url: &str) -> Outcome<S> {
    let mut stack = S::start(Net::LOOPBACK).await?;
    stack.redirect(url)?;
    Ok(stack)
}

/// Creates turns that each download 1 GiB. `transfer` returns the number of received bytes.
fn download<F>(transfer: impl Fn() -> F + Send + Sync + 'static) -> Turn
where
    F: Future<Output = Outcome<usize>> + Send + 'static,
{
    Box::new(move |_| {
        let transfer = transfer();
        Box::pin(async {
            let begin = Instant::now();
            match transfer.await? {
                GIB => Ok(Sample::new(1024.0, begin.elapsed())),
                bytes => Err(format!("received {bytes} of {GIB} bytes").into()),
            }
        })
    })
}

/// Writes a raw stream.
async fn send(connection: Connection) -> Outcome<()> {
    let mut stream = connection.open_uni().await?;
    for _ in 0..CHUNKS {
        stream.write_chunk(data::payload(CHUNK_BYTES)).await?;
    }
    stream.finish()?;
    connection.closed().await;
    Ok(())
}

/// Reads a raw stream, and returns the number of bytes.
async fn receive(raw: Arc<Quic>) -> Outcome<usize> {
    let (mut stream, mut bytes) = (raw.connect().await?.accept_uni().await?, 0);
    let mut chunks = vec![Bytes::new(); 64];
    while let Some(count) = stream.read_many_chunks(&mut chunks).await? {
        bytes += chunks[..count].iter().map(Bytes::len).sum::<usize>();
    }
    Ok(bytes)
}

/// Starts `proxy` and `expose` of a program in front of a server. Returns both processes, and the address of the proxy.
fn relay(program: fn() -> Outcome<Command>, server: &str) -> Outcome<([Process; 2], String)> {
    let start = |args: &[&str]| Process::start_server(program()?.args(args).stderr(Stdio::null()));
    let (expose, ticket) = start(&[
        "expose",
        server,
        "--bind",
        "127.0.0.1:0",
        "--allow-everyone",
    ])?;
    let (proxy, url) = start(&["proxy", &ticket, "--listen", "0"])?;
    Ok(([proxy, expose], url))
}

fn blixard() -> Outcome<Command> {
    let program = env::current_exe()?.with_file_name("blixard");
    if !program.exists() {
        return Err("run `cargo build --release -p blixard` first".into());
    }
    Ok(Command::new(program))
}

fn pipe() -> Outcome<Command> {
    process::this_program(&["role", "pipe"])
}

const GIB: usize = 1 << 30;
const CHUNKS: u64 = (GIB / CHUNK_BYTES) as u64;
/// Expected duration of a stream on a slow machine, from which the driver derives its timeout.
const STREAM_TIME: Duration = Duration::from_secs(30);
