//! `peers relay`: measures the program `blixard`.
//!
//! ```text
//! tonic client --TCP--> blixard proxy --iroh--> blixard expose --TCP--> tonic server
//! ```
//! The two programs are processes of their own, and so are the two ends of a plain `pipe`, which takes their place for comparison. All other
//! ends run in this process.

use std::{env, process::Stdio, time::Instant};

use blixard_rpc::serve;
use iroh::endpoint::Connection;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    runtime::Builder,
};
use tonic::transport::Endpoint;

use crate::{
    Outcome,
    all::Plan,
    data::{self, CHUNK_BYTES, SMALL_BYTES},
    net::{Net, Quic},
    sample::status_bytes,
    stack::Stack as _,
    stacks::{Tonic, router},
    table::print_line,
    work::{self, Kind},
};

pub(crate) fn run(plan: &Plan) -> Outcome<()> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(plan.workers)
        .enable_all()
        .build()?;
    let plan = plan.clone();
    runtime.block_on(runtime.spawn(async move {
        let server = Tonic::<false>::start(Net::LOOPBACK).await?;
        let server = server.0.uri().to_string();
        let (programs, relayed) = relay(blixard, &server).await?;
        let (_pipes, piped) = relay(pipe, &server).await?;
        unary([&relayed, &piped], &plan).await?;
        stream([&relayed, &piped], &plan).await?;
        for (name, program) in ["proxy", "expose"].into_iter().zip(programs) {
            let peak_bytes = status_bytes(
                &program.id().ok_or("a program has ended")?.to_string(),
                "VmHWM:",
            )?;
            print_line(
                &format!("peak memory of {name}, MiB"),
                &[peak_bytes / f64::from(1 << 20)],
            );
        }
        commands().await
    }))?
}

async fn unary([relayed, piped]: [&Endpoint; 2], plan: &Plan) -> Outcome<()> {
    let kind = Kind::Echo {
        bytes: SMALL_BYTES,
        connections: 1,
        callers: 64,
    };
    let relayed = work::prepare(Tonic::<false>(relayed.clone()), kind).await?;
    let piped = work::prepare(Tonic::<false>(piped.clone()), kind).await?;
    let direct = work::prepare(Tonic::<true>::start(Net::LOOPBACK).await?, kind).await?;
    let mut rounds = Vec::new();
    for _ in 0..=plan.rounds {
        rounds.push([
            relayed(plan.time).await?.rate(),
            piped(plan.time).await?.rate(),
            direct(plan.time).await?.rate(),
        ]);
    }
    // The first round is the warm-up.
    compare("64 in flight, calls/s", "tonic over TLS", &rounds[1..]);
    Ok(())
}

async fn stream([relayed, piped]: [&Endpoint; 2], plan: &Plan) -> Outcome<()> {
    let send = |connection: Connection| async move {
        let mut stream = connection.open_uni().await?;
        for _ in 0..CHUNKS {
            stream.write_chunk(data::payload(CHUNK_BYTES)).await?;
        }
        stream.finish()?;
        connection.closed().await;
        Ok(())
    };
    let raw = Quic::serve(Net::LOOPBACK, b"raw/stream", send).await?;
    let relayed = Tonic::<false>(relayed.clone()).connect().await?;
    let piped = Tonic::<false>(piped.clone()).connect().await?;
    let mut rounds = Vec::new();
    for _ in 0..plan.rounds {
        let mut chunks = vec![bytes::Bytes::new(); 64];
        let receive = async {
            let (mut stream, mut bytes) = (raw.connect().await?.accept_uni().await?, 0);
            while let Some(count) = stream.read_many_chunks(&mut chunks).await? {
                bytes += chunks[..count].iter().map(bytes::Bytes::len).sum::<usize>();
            }
            Ok(bytes)
        };
        rounds.push([
            mib_per_second(relayed.chunks(CHUNKS)).await?,
            mib_per_second(piped.chunks(CHUNKS)).await?,
            mib_per_second(receive).await?,
        ]);
    }
    compare("stream of 1 GiB, MiB/s", "a raw iroh stream", &rounds);
    Ok(())
}

async fn mib_per_second(transfer: impl Future<Output = Outcome<usize>>) -> Outcome<f64> {
    let begin = Instant::now();
    match transfer.await? {
        GIB => Ok(1024.0 / begin.elapsed().as_secs_f64()),
        bytes => Err(format!("received {bytes} of {GIB} bytes").into()),
    }
}

async fn commands() -> Outcome<()> {
    let server = serve(router())
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await?;
    let (ticket, url) = (
        server.ticket(),
        format!("http://{}", server.grpc_addr().ok_or("no gRPC address")?),
    );
    let commands = [
        ("blixard --version, ms", vec!["--version"]),
        (
            "blixard call over iroh, ms",
            vec!["call", &ticket, "Bench/Echo", "{}"],
        ),
        (
            "blixard call over gRPC, ms",
            vec!["call", &url, "Bench/Echo", "{}"],
        ),
    ];
    for (name, arguments) in commands {
        let mut times = Vec::new();
        for _ in 0..21 {
            let begin = Instant::now();
            if !blixard()?
                .args(&arguments)
                .stdout(Stdio::null())
                .status()
                .await?
                .success()
            {
                return Err(format!("{name}: the command has failed").into());
            }
            times.push(begin.elapsed().as_secs_f64() * 1000.0);
        }
        print_line(name, &times);
    }
    Ok(())
}

/// Starts `proxy` and `expose` of a program in front of a server. Returns both processes, and the address of the proxy.
async fn relay(program: fn() -> Outcome<Command>, server: &str) -> Outcome<([Child; 2], Endpoint)> {
    let (expose, ticket) =
        start(program()?.args(["expose", server, "--bind", "127.0.0.1:0"])).await?;
    let (proxy, url) = start(program()?.args(["proxy", &ticket, "--listen", "0"])).await?;
    Ok(([proxy, expose], url.parse()?))
}

/// Starts a server, and returns the address that it prints.
async fn start(command: &mut Command) -> Outcome<(Child, String)> {
    let mut child = command
        .kill_on_drop(true)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let line = BufReader::new(child.stdout.take().ok_or("no output")?)
        .lines()
        .next_line()
        .await?;
    Ok((
        child,
        line.ok_or_else(|| format!("{command:?} has failed"))?,
    ))
}

fn blixard() -> Outcome<Command> {
    let program = env::current_exe()?.with_file_name("blixard");
    if !program.exists() {
        return Err("run `cargo build --release -p blixard` first".into());
    }
    Ok(Command::new(program))
}

fn pipe() -> Outcome<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.arg("pipe");
    Ok(command)
}

/// Prints the rates of `blixard`, the pipe and `other`, which each round contains in this order.
fn compare(name: &str, other: &str, rounds: &[[f64; 3]]) {
    let print = |name: &str, value: fn(&[f64; 3]) -> f64| {
        print_line(name, &rounds.iter().map(value).collect::<Vec<_>>());
    };
    print(name, |[ours, ..]| *ours);
    print(&format!("  relative to {other}"), |[ours, _, other]| {
        ours / other
    });
    print("  relative to a pipe", |[ours, pipe, _]| ours / pipe);
    print(&format!("  pipe / {other}"), |[_, pipe, other]| {
        pipe / other
    });
}

const GIB: usize = 1 << 30;
const CHUNKS: u64 = (GIB / CHUNK_BYTES) as u64;
