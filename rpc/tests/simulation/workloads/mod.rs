//! An oracle for flow control: generated workloads with real sizes and crowds run on each transport, and the transports check each other.
//!
//! No call may fail, the responses must stay near the total of the server, a bystander must not wait, and no group of calls may take much
//! longer than over the best transport. `WORKLOADS=0..1000` selects other seeds, and `WORKLOADS=7` prints the figures of one.

mod changes;
mod plan;
mod service;

use std::{env, sync::Arc, time::Duration};

use blixard_rpc::{
    Channel, Memory, Result, Router, Status, Streaming, connect, serve,
    testing::{self, Simulation, simulate},
};
use futures_util::future::{join_all, try_join_all};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex, split},
    time::{Instant, sleep, timeout},
};

use self::{
    plan::{Group, MIB, Shape, Workload},
    service::{Job, Pace, Reader, Work as _, WorkClient, WorkServer, Worker, data},
};
use crate::settings::{MS, SECOND};

/// Bytes that a line carries in each direction and millisecond.
const LINE_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Iroh,
    Grpc,
    ByteStream,
    Memory,
}

#[derive(Debug)]
struct Figures {
    /// The time of each group, or its first failure.
    groups: Vec<Result<Duration>>,
    /// The longest time of a bystander's call.
    probe: Result<Duration>,
    unread_bytes: usize,
}

#[test]
fn generated_workloads_end_alike_on_all_transports() {
    let text = env::var("WORKLOADS").unwrap_or_else(|_| "0..4".to_owned());
    let seeds = crate::parse_seeds(&text);
    let faults = Vec::from_iter(seeds.flat_map(|seed| check(seed, &Workload::generate(seed))));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Workloads that have failed before.
#[test]
fn heavy_workloads_end_alike_on_all_transports() {
    let group = |shape, calls, parts, (request_bytes, response_bytes), handler| Group {
        shape,
        calls,
        parts,
        request_bytes,
        response_bytes,
        handler,
        client: Pace::Quick,
    };
    for group in [
        group(Shape::Upload, 300, 6, (256 << 10, 0), Pace::Few(4)),
        group(Shape::Start, 30, 1, (MIB, 0), Pace::Paused(600 * SECOND)),
        group(Shape::Once, 150, 1, (0, 8 * MIB), Pace::Slow(20 * MS)),
        group(Shape::Once, 150, 1, (0, 8 * MIB), Pace::Paused(20 * SECOND)),
        group(Shape::Once, 150, 1, (8 * MIB, 0), Pace::Few(1)),
        group(Shape::Post, 300, 1, (16, 0), Pace::Slow(MS)),
    ] {
        let workload = Workload {
            total_bytes: None,
            groups: vec![group],
        };
        assert_eq!(check(0, &workload), Vec::<String>::new());
    }
}

/// Runs a workload on all transports, and returns what is wrong.
fn check(seed: u64, workload: &Workload) -> Vec<String> {
    let runs = [
        Transport::Iroh,
        Transport::Grpc,
        Transport::ByteStream,
        Transport::Memory,
    ]
    .map(|transport| {
        (
            transport,
            simulate(seed, async |sim| run(&sim, workload, transport).await),
        )
    });
    println!("seed {seed}: {workload:?}");
    // The groups share the line, and no transport promises in which order.
    let line_time =
        MS * (workload.groups.iter().map(Group::bytes).sum::<usize>() / LINE_BYTES) as u32;
    let mut faults = Vec::new();
    for (transport, figures) in &runs {
        println!("  {transport:?}: {figures:?}");
        // HTTP/2 has one window for all streams, which shrinks to an eighth while many are unread. A round trip then limits the rate.
        let line_time = line_time * if *transport == Transport::Grpc { 24 } else { 1 };
        let mut fault = |what: String| faults.push(format!("seed {seed}, {transport:?}: {what}"));
        for (at, (group, time)) in workload.groups.iter().zip(&figures.groups).enumerate() {
            let on_lines = runs.iter().filter(|it| it.0 != Transport::Memory);
            let best = on_lines
                .filter_map(|it| it.1.groups[at].as_ref().ok())
                .min();
            match (time, best) {
                (Err(status), _) => fault(format!("{group:?} failed: {status}")),
                // Memory has no buffers, so a handler keeps its semaphore during the pause of its reader.
                (Ok(_), _)
                    if *transport == Transport::Memory
                        && matches!(group.client, Pace::Paused(_)) => {}
                (Ok(time), Some(best)) if *time > 2 * *best + line_time + 2 * SECOND => {
                    fault(format!("{group:?} took {time:?}, and {best:?} elsewhere"));
                }
                (Ok(_), _) => {}
            }
        }
        if !figures
            .probe
            .as_ref()
            .is_ok_and(|it| *it < line_time + 2 * SECOND)
        {
            fault(format!("a bystander's call took {:?}", figures.probe));
        }
        let uncounted_bytes: usize = workload.groups.iter().map(Group::uncounted_bytes).sum();
        // Memory queues nothing.
        if *transport != Transport::Memory
            && figures.unread_bytes > workload.total_bytes() + uncounted_bytes
        {
            fault(format!(
                "{} MiB of responses were unread",
                figures.unread_bytes / MIB
            ));
        }
    }
    faults
}

async fn run(sim: &Simulation, workload: &Workload, transport: Transport) -> Result<Figures> {
    let worker = Worker {
        readers: workload
            .groups
            .iter()
            .map(|it| Reader::new(it.handler))
            .collect(),
        books: Arc::default(),
    };
    let router = Router::from(WorkServer::new(worker.clone()));
    let router = workload
        .total_bytes
        .into_iter()
        .fold(router, Router::max_inbound_bytes);
    let work = WorkClient::new(open(sim, router, transport).await?);
    work.probe(data(0)).await?;
    let groups = (0..).zip(&workload.groups).map(async |(at, group)| {
        let (began, calls) = (Instant::now(), run_group(&work, &worker, at, group));
        let ended = timeout(3600 * SECOND, calls).await;
        ended.map_err(|_| Status::deadline_exceeded("the calls are stuck"))??;
        Ok(began.elapsed())
    });
    let mut probe = Ok(Duration::ZERO);
    let probing = async {
        while let Ok(longest) = probe {
            for bytes in [0, MIB] {
                let began = Instant::now();
                probe = probe.clone().and(
                    work.probe(data(bytes))
                        .await
                        .map(|_| began.elapsed().max(longest)),
                );
            }
            sleep(SECOND.max(sim.elapsed() / 4)).await;
        }
        std::future::pending().await
    };
    let groups = tokio::select! {
        biased;
        groups = join_all(groups) => groups,
        () = probing => unreachable!(),
    };
    let unread_bytes = worker.books.lock().unwrap().peak_unread_bytes;
    Ok(Figures {
        groups,
        probe,
        unread_bytes,
    })
}

async fn run_group(work: &WorkClient, worker: &Worker, at: u32, group: &Group) -> Result<()> {
    let job = |number| Job {
        group: at,
        number,
        responses: group.parts as u32,
        response_bytes: group.response_bytes as u32,
    };
    let (numbers, request) = (0..group.calls as u32, data(group.request_bytes));
    if matches!(group.shape, Shape::Post | Shape::Start) {
        for number in numbers.clone() {
            match group.shape {
                Shape::Post => work.post(job(number), request.clone()).await,
                _ => work.start(job(number), request.clone()).await,
            }
        }
        work.flush().await?;
        let mut posted = worker
            .books
            .lock()
            .unwrap()
            .posted
            .remove(&at)
            .unwrap_or_default();
        if group.shape == Shape::Start {
            posted.sort_unstable();
        }
        return expect(posted, numbers.collect());
    }
    let reader = Reader::new(group.client);
    let on_response = |response: bytes::Bytes| {
        worker.books.lock().unwrap().unread_bytes -= response.len();
        expect(response.len(), group.response_bytes)
    };
    let calls = numbers.map(async |number| {
        let parts = || Streaming::from_iter(vec![request.clone(); group.parts]);
        let mut responses = match group.shape {
            Shape::Download => work.download(job(number)).await?,
            Shape::Chat => work.chat(job(number), parts()).await?,
            Shape::Upload => {
                return expect(
                    work.upload(job(number), parts()).await?,
                    (group.parts * request.len()) as u64,
                );
            }
            _ => return on_response(work.once(job(number), request.clone()).await?),
        };
        let (_place, mut count) = (reader.begin().await, 0);
        while let Some(response) = responses.next().await.transpose()? {
            on_response(response)?;
            reader.after_message().await;
            count += 1;
        }
        expect(count, group.parts)
    });
    try_join_all(calls).await.map(drop)
}

fn expect<T: PartialEq + std::fmt::Debug>(got: T, expected: T) -> Result<()> {
    (got == expected)
        .ok_or_else(|| Status::data_loss(format!("got {got:?}, expected {expected:?}")))
}

async fn open(sim: &Simulation, router: Router, transport: Transport) -> Result<Channel> {
    let host = sim.host("server");
    sim.throttle(&sim.host("test"), &host, LINE_BYTES as u64 * 1000);
    match transport {
        Transport::Iroh => {
            connect(
                host.run(serve(router).bind("server:0").spawn())
                    .await?
                    .ticket(),
            )
            .await
        }
        Transport::Grpc => {
            host.run(serve(router).grpc("server:80").spawn()).await?;
            connect("http://server:80").await
        }
        Transport::ByteStream => {
            let (client_end, server_end) = line();
            serve(router).stream(server_end).spawn().await?;
            connect("the server").stream(client_end).await
        }
        Transport::Memory => Ok(Channel::new(Memory::new(router))),
    }
}

/// Returns the two ends of a byte stream with the rate of [`LINE_BYTES`].
fn line() -> (DuplexStream, DuplexStream) {
    let ((client_end, near), (far, server_end)) = (duplex(LINE_BYTES), duplex(LINE_BYTES));
    let ((from_client, to_client), (from_server, to_server)) = (split(near), split(far));
    for (mut from, mut to) in [(from_client, to_server), (from_server, to_client)] {
        testing::spawn(async move {
            let (mut part, mut bytes) = (vec![0; LINE_BYTES], 0);
            while let Ok(count @ 1..) = from.read(&mut part).await
                && to.write_all(&part[..count]).await.is_ok()
            {
                bytes += count;
                if bytes >= LINE_BYTES {
                    bytes -= LINE_BYTES;
                    sleep(MS).await;
                }
            }
        });
    }
    (client_end, server_end)
}
