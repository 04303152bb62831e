//! `peers relay`: measures the program `blixard`.
//!
//! ```text
//! tonic client --TCP--> blixard proxy --iroh--> blixard expose --TCP--> tonic server
//! ```
//! The two programs are processes of their own. All other ends, and the stacks for comparison, run in this process.

use std::{env, process::Stdio, time::Instant};

use blixard_rpc::serve;
use iroh::endpoint::Connection;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    runtime::Builder,
};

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
        let (expose, ticket) = start(&[
            "expose",
            &server.0.uri().to_string(),
            "--bind",
            "127.0.0.1:0",
        ])
        .await?;
        let (proxy, url) = start(&["proxy", &ticket, "--listen", "0"]).await?;
        unary(Tonic(url.parse()?), &plan).await?;
        stream(Tonic(url.parse()?), &plan).await?;
        for (name, program) in [("proxy", proxy), ("expose", expose)] {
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

async fn unary(relayed: Tonic<false>, plan: &Plan) -> Outcome<()> {
    let kind = Kind::Echo {
        bytes: SMALL_BYTES,
        connections: 1,
        callers: 64,
    };
    let relayed = work::prepare(relayed, kind).await?;
    let direct = work::prepare(Tonic::<true>::start(Net::LOOPBACK).await?, kind).await?;
    let mut rounds = Vec::new();
    for _ in 0..=plan.rounds {
        rounds.push((
            relayed(plan.time).await?.rate(),
            direct(plan.time).await?.rate(),
        ));
    }
    // The first round is the warm-up.
    compare("64 in flight, calls/s", "tonic over TLS", &rounds[1..]);
    Ok(())
}

async fn stream(relayed: Tonic<false>, plan: &Plan) -> Outcome<()> {
    let send = |connection: Connection| async move {
        let mut stream = connection.open_uni().await?;
        for _ in 0..CHUNKS {
            stream.write_chunk(data::payload(CHUNK_BYTES)).await?;
        }
        stream.finish()?;
        connection.closed().await;
        Ok(())
    };
    let (raw, relayed) = (
        Quic::serve(Net::LOOPBACK, b"raw/stream", send).await?,
        relayed.connect().await?,
    );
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
        rounds.push((
            mib_per_second(relayed.chunks(CHUNKS)).await?,
            mib_per_second(receive).await?,
        ));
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
            if !command(&arguments)?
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

/// Starts a server, and returns the address that it prints.
async fn start(arguments: &[&str]) -> Outcome<(Child, String)> {
    let mut child = command(arguments)?
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let line = BufReader::new(child.stdout.take().ok_or("no output")?)
        .lines()
        .next_line()
        .await?;
    Ok((
        child,
        line.ok_or_else(|| format!("blixard {arguments:?} has failed"))?,
    ))
}

fn command(arguments: &[&str]) -> Outcome<Command> {
    let program = env::current_exe()?.with_file_name("blixard");
    if !program.exists() {
        return Err("run `cargo build --release -p blixard` first".into());
    }
    let mut command = Command::new(program);
    command.args(arguments).kill_on_drop(true);
    Ok(command)
}

fn compare(name: &str, other: &str, rounds: &[(f64, f64)]) {
    print_line(
        name,
        &rounds.iter().map(|(ours, _)| *ours).collect::<Vec<_>>(),
    );
    print_line(
        &format!("  relative to {other}"),
        &rounds
            .iter()
            .map(|(ours, other)| ours / other)
            .collect::<Vec<_>>(),
    );
}

const GIB: usize = 1 << 30;
const CHUNKS: u64 = (GIB / CHUNK_BYTES) as u64;
