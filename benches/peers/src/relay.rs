//! `peers relay`: measures the program `blixard`.
//!
//! ```text
//! gRPC client --TCP--> blixard proxy --iroh--> blixard expose --TCP--> gRPC server
//! ```
//! The two programs are processes of their own, and so are the two ends of a plain `pipe`, which takes their place for comparison. All other
//! ends run in this process.

use std::{env, process::Stdio, time::Instant};

use blixard_rpc::serve;
use futures_util::future::BoxFuture;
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
    stack::{Client as _, Stack},
    stacks::{OursGrpc, Tonic, router},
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
        println!("Between a client and a server of tonic:");
        between::<Tonic<false>>(&plan).await?;
        println!("\nBetween a client and a server of blixard-rpc:");
        between::<OursGrpc<false>>(&plan).await?;
        println!();
        commands().await
    }))?
}

/// Measures both programs between a client and a server of the stack `S`.
async fn between<S: Stack>(plan: &Plan) -> Outcome<()> {
    let server = S::start(Net::LOOPBACK).await?;
    let (programs, relayed) = relay(blixard, &server.address()?).await?;
    let (_pipes, piped) = relay(pipe, &server.address()?).await?;
    unary::<S>([&relayed, &piped], plan).await?;
    stream::<S>([&relayed, &piped], plan).await?;
    for (name, program) in ["proxy", "expose"].into_iter().zip(programs) {
        let id = program.id().ok_or("a program has ended")?;
        let peak_bytes = status_bytes(&id.to_string(), "VmHWM:")?;
        print_line(
            &format!("peak memory of {name}, MiB"),
            &[peak_bytes / f64::from(1 << 20)],
        );
    }
    Ok(())
}

/// Returns a stack whose clients connect to `url`.
async fn clients_of<S: Stack>(url: &str) -> Outcome<S> {
    let mut stack = S::start(Net::LOOPBACK).await?;
    stack.redirect(url)?;
    Ok(stack)
}

async fn unary<S: Stack>([relayed, piped]: [&str; 2], plan: &Plan) -> Outcome<()> {
    let kind = Kind::Echo {
        payload: work::Payload::Bytes(SMALL_BYTES),
        connections: 1,
        callers: 64,
    };
    let sides = [
        work::prepare(clients_of::<S>(relayed).await?, kind).await?,
        work::prepare(clients_of::<S>(piped).await?, kind).await?,
        work::prepare(Tonic::<true>::start(Net::LOOPBACK).await?, kind).await?,
    ];
    // These rounds are much shorter than those of the stream.
    compare(
        "64 in flight, calls/s",
        "tonic over TLS",
        3 * plan.rounds,
        |side| {
            let round = sides[side](plan.time);
            Box::pin(async { Ok(round.await?.rate()) })
        },
    )
    .await
}

async fn stream<S: Stack>([relayed, piped]: [&str; 2], plan: &Plan) -> Outcome<()> {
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
    let clients = [
        clients_of::<S>(relayed).await?.connect().await?,
        clients_of::<S>(piped).await?.connect().await?,
    ];
    compare(
        "stream of 1 GiB, MiB/s",
        "a raw iroh stream",
        plan.rounds,
        |side| match clients.get(side) {
            Some(client) => Box::pin(mib_per_second(client.chunks(CHUNKS))),
            None => Box::pin(mib_per_second(receive(&raw))),
        },
    )
    .await
}

/// Reads a raw stream, and returns the number of bytes.
async fn receive(raw: &Quic) -> Outcome<usize> {
    let (mut stream, mut bytes) = (raw.connect().await?.accept_uni().await?, 0);
    let mut chunks = vec![bytes::Bytes::new(); 64];
    while let Some(count) = stream.read_many_chunks(&mut chunks).await? {
        bytes += chunks[..count].iter().map(bytes::Bytes::len).sum::<usize>();
    }
    Ok(bytes)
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
async fn relay(program: fn() -> Outcome<Command>, server: &str) -> Outcome<([Child; 2], String)> {
    let (expose, ticket) = start(program()?.args([
        "expose",
        server,
        "--bind",
        "127.0.0.1:0",
        "--allow-everyone",
    ]))
    .await?;
    let (proxy, url) = start(program()?.args(["proxy", &ticket, "--listen", "0"])).await?;
    Ok(([proxy, expose], url))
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

/// Measures three sides in turn, and prints their ratios. The sides of `rate` are `blixard`, the pipe and `other`.
async fn compare<'a>(
    name: &str,
    other: &str,
    count: usize,
    rate: impl Fn(usize) -> BoxFuture<'a, Outcome<f64>>,
) -> Outcome<()> {
    let mut rounds = vec![[0.0; 3]; 1 + count];
    for (number, round) in rounds.iter_mut().enumerate() {
        for side in (number..number + 3).map(|turn| turn % 3) {
            round[side] = rate(side).await?;
        }
    }
    // The first round is the warm-up.
    rounds.remove(0);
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
    Ok(())
}

const GIB: usize = 1 << 30;
const CHUNKS: u64 = (GIB / CHUNK_BYTES) as u64;
