//! Commits of members in one process with logs in memory. They show the cost of the transport and the engine without a disk.

use std::time::{Duration, Instant};

use blixard_bench::quantile;
use blixard_node::replica::Command;
use blixard_rpc::runner::Mode;
use futures_util::future::try_join_all;
use rustix::time::{ClockId, clock_gettime};

use crate::{
    Outcome, Plan,
    nodes::{Cluster, Consensus, Sites},
    report::{
        Report,
        Unit::{Micros, Millis, PerSecond, Times},
        millis,
    },
};

pub(crate) const CLIENTS: usize = 256;
/// Election timeout that prevents elections while the processors are fully loaded.
const ELECTION: Duration = Duration::from_secs(2);

pub(crate) fn command(number: usize) -> Command {
    Command::Put {
        key: format!("{:08}", number % 10_000),
        value: "x".repeat(56),
    }
}

/// Runs clients that write without a pause. Returns the duration of each write in milliseconds.
pub(crate) async fn load(raft: &Consensus, clients: usize, time: Duration) -> Outcome<Vec<f64>> {
    let until = Instant::now() + time;
    load_while(raft, clients, move || Instant::now() < until).await
}

/// Runs clients that write until `goes_on` returns false.
pub(crate) async fn load_while(
    raft: &Consensus,
    clients: usize,
    goes_on: impl Fn() -> bool + Clone + Send + 'static,
) -> Outcome<Vec<f64>> {
    let writing = (0..clients).map(|client| {
        let (raft, goes_on) = (raft.clone(), goes_on.clone());
        tokio::spawn(async move {
            let (mut took, mut number) = (Vec::new(), client);
            while goes_on() {
                let asked = Instant::now();
                raft.client_write(command(number)).await?;
                took.push(millis(asked.elapsed()));
                number += clients;
            }
            Outcome::Ok(took)
        })
    });
    let mut all = Vec::new();
    for took in try_join_all(writing).await? {
        all.extend(took?);
    }
    Ok(all)
}

async fn clusters(plan: &Plan) -> Outcome<Vec<(Mode, Cluster)>> {
    let mut clusters = Vec::new();
    for mode in &plan.over {
        clusters.push((*mode, Cluster::start(*mode, ELECTION, |_| {}).await?));
    }
    Ok(clusters)
}

async fn stop(clusters: Vec<(Mode, Cluster)>) {
    for (_, cluster) in clusters {
        cluster.stop().await;
    }
}

/// Measurements of the clients with one transport.
struct Load {
    mode: Mode,
    time: Duration,
    /// Processor time of all members and clients.
    cpu: Duration,
    /// Duration of each commit, in milliseconds.
    took: Vec<f64>,
}

impl Load {
    /// Returns the number of commits per second.
    fn rate(&self) -> f64 {
        self.took.len() as f64 / self.time.as_secs_f64()
    }
}

/// Returns the processor time that this process has used.
fn process_cpu() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime)
        .try_into()
        .unwrap_or_default()
}

/// Lets the same clients write with each transport for `time` in total, in eight turns.
///
/// Short turns are needed because the speed of a shared machine changes within seconds. Every other turn runs in reverse order, so that no
/// transport benefits from its position.
async fn by_turns(
    clusters: &[(Mode, Cluster)],
    clients: usize,
    time: Duration,
) -> Outcome<Vec<Load>> {
    const TURNS: u32 = 8;
    let loads = clusters.iter().map(|(mode, _)| Load {
        mode: *mode,
        time: Duration::ZERO,
        cpu: Duration::ZERO,
        took: Vec::new(),
    });
    let mut loads: Vec<_> = loads.collect();
    for turn in 0..TURNS {
        for place in 0..clusters.len() {
            let place = if turn % 2 == 0 {
                place
            } else {
                clusters.len() - 1 - place
            };
            let leader = clusters[place].1.leader().await?;
            let (began, cpu) = (Instant::now(), process_cpu());
            let took = load(&leader.raft, clients, time / TURNS).await?;
            loads[place].time += began.elapsed();
            loads[place].cpu += process_cpu() - cpu;
            loads[place].took.extend(took);
        }
    }
    Ok(loads)
}

/// Adds the results per transport and their ratio to gRPC. The rate becomes the line `what`, and the other results follow as `details`.
fn compare(report: &mut Report, what: &str, details: &str, loads: &[Load]) {
    let grpc = loads.iter().find(|load| load.mode == Mode::Grpc);
    for load in loads {
        let mut add = |what: &str, unit, value| {
            report.add(what, unit, load.mode.name(), value);
        };
        let detail = |name| format!("{details}, {name}");
        add(what, PerSecond, load.rate());
        add(&detail("p50"), Millis, quantile(&load.took, 0.5));
        add(&detail("p99"), Millis, quantile(&load.took, 0.99));
        let cpu = load.cpu.as_secs_f64() * 1e6 / load.took.len() as f64;
        add(&detail("CPU per commit"), Micros, cpu);
        if let Some(grpc) = grpc
            && load.mode != Mode::Grpc
        {
            let times = load.rate() / grpc.rate();
            add(&detail("compared with gRPC"), Times, times);
        }
    }
}

/// Measures the commits of many clients.
pub(crate) async fn many(plan: &Plan, report: &mut Report) -> Outcome<()> {
    let clusters = clusters(plan).await?;
    for (_, cluster) in &clusters {
        load(&cluster.leader().await?.raft, CLIENTS, plan.time / 2).await?;
    }
    let what = "commits, one process, 256 clients, 64 B";
    for _ in 0..plan.rounds {
        let loads = by_turns(&clusters, CLIENTS, plan.time).await?;
        compare(report, what, "- one process", &loads);
    }
    stop(clusters).await;
    Ok(())
}

/// Measures one client and many clients over the link with a delay of 10 ms per direction and a loss of one percent.
pub(crate) async fn lossy(plan: &Plan, report: &mut Report) -> Outcome<()> {
    let mut clusters = Vec::new();
    for mode in &plan.over {
        let cluster = Cluster::start_at(Sites::over_link()?, *mode, ELECTION, |_| {}).await?;
        load(&cluster.leader().await?.raft, CLIENTS, plan.time / 2).await?;
        clusters.push((*mode, cluster));
    }
    for _ in 0..plan.rounds {
        for (clients, named) in [(1, "1 client"), (CLIENTS, "256 clients")] {
            // Random losses need more time to average out.
            let loads = by_turns(&clusters, clients, 2 * plan.time).await?;
            let what = format!("commits, 1 % loss, 20 ms, {named}");
            compare(report, &what, &what, &loads);
        }
    }
    stop(clusters).await;
    Ok(())
}

/// Measures a single client that waits for each commit.
pub(crate) async fn one(plan: &Plan, report: &mut Report) -> Outcome<()> {
    let clusters = clusters(plan).await?;
    for _ in 0..plan.rounds {
        for (mode, cluster) in &clusters {
            let took = load(&cluster.leader().await?.raft, 1, plan.time).await?;
            report.add(
                "one client, commit p50",
                Millis,
                mode.name(),
                quantile(&took, 0.5),
            );
            report.add(
                "one client, commit p99",
                Millis,
                mode.name(),
                quantile(&took, 0.99),
            );
        }
    }
    stop(clusters).await;
    Ok(())
}

/// Measures different batching windows for append requests.
pub(crate) async fn windows(plan: &Plan, report: &mut Report) -> Outcome<()> {
    let mut clusters = Vec::new();
    for window in [0, 1, 5, 10] {
        for mode in &plan.over {
            let window_time = Duration::from_millis(window);
            let cluster =
                Cluster::start(*mode, ELECTION, |config| config.append_window = window_time)
                    .await?;
            clusters.push((window, *mode, cluster));
        }
    }
    let time = plan.time / 2;
    for _ in 0..plan.rounds.div_ceil(2) {
        for (window, mode, cluster) in &clusters {
            for clients in [1, 16, CLIENTS] {
                let began = Instant::now();
                let took = load(&cluster.leader().await?.raft, clients, time).await?;
                let rate = took.len() as f64 / began.elapsed().as_secs_f64();
                let what = format!("window {window} ms, {clients} clients");
                report.add(&what, PerSecond, mode.name(), rate);
                report.add(
                    &format!("{what}, p50"),
                    Millis,
                    mode.name(),
                    quantile(&took, 0.5),
                );
            }
        }
    }
    for (.., cluster) in clusters {
        cluster.stop().await;
    }
    Ok(())
}

/// Transfers the leadership repeatedly under a light load. Measures the time until the new leader has committed an entry.
pub(crate) async fn transfer(plan: &Plan, report: &mut Report) -> Outcome<()> {
    let clusters = clusters(plan).await?;
    for (mode, cluster) in &clusters {
        let mut took = Vec::new();
        for number in 0..plan.times {
            let leader = cluster.leader().await?;
            let from = *leader.raft.node_id();
            // The new leader needs the complete log. With a single client, the log is replicated quickly.
            leader.raft.client_write(command(number)).await?;
            let to = from % 3 + 1;
            let next = &cluster.members[to as usize - 1].raft;
            let began = Instant::now();
            leader.raft.trigger().transfer_leader(to).await?;
            while next.client_write(command(number)).await.is_err() {
                tokio::task::yield_now().await;
            }
            took.push(millis(began.elapsed()));
        }
        report.add(
            "leader transfer, p50",
            Millis,
            mode.name(),
            quantile(&took, 0.5),
        );
        report.add(
            "leader transfer, p99",
            Millis,
            mode.name(),
            quantile(&took, 0.99),
        );
    }
    stop(clusters).await;
    Ok(())
}
