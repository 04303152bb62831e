//! Members in separate processes that sync their logs to disk: write rate, leader failure, and changes of the transport.

use std::{env, sync::Arc, time::Duration};

use blixard_bench::quantile;
use blixard_harness::folder::Folder;
use blixard_node::{layout::Layout, replica::api::Node as _};
use blixard_raft_cluster::{
    client::Client,
    load::Load,
    process::Processes,
    show::{applied, check, elected},
};
use blixard_rpc::{runner::Mode, transport::iroh::LivenessConfig};

use crate::{
    Outcome, Plan,
    commits::CLIENTS,
    report::{
        Report,
        Unit::{Millis, PerSecond, Times},
        millis,
    },
};

struct Cluster {
    mode: Mode,
    layout: Layout,
    client: Arc<Client>,
    processes: Processes,
    _folder: Folder,
}

impl Cluster {
    async fn start(mode: Mode) -> Outcome<Self> {
        let folder = Folder::new("bench-raft");
        let layout = Layout::create(folder.path(), 3)?;
        let this = env::current_exe()?.to_string_lossy().into_owned();
        let mut processes = Processes::new(vec![this, "node".to_owned()]);
        for member in &layout.members {
            processes.start(&layout, member.id).await?;
        }
        // With the default, a client would notice a killed node, and its restart, only after seconds.
        let liveness = LivenessConfig {
            interval: Duration::from_millis(100),
            timeout: Duration::from_millis(400),
        };
        let client = Client::with_liveness(&layout, liveness).await;
        let client = Arc::new(client.map_err(plain)?);
        let cluster = Self {
            mode,
            layout,
            client,
            processes,
            _folder: folder,
        };
        cluster.carry(mode).await?;
        cluster.client.node(1)?.begin(vec![1, 2, 3]).await?;
        elected(&cluster.client, None).await.map_err(plain)?;
        Ok(cluster)
    }

    async fn carry(&self, mode: Mode) -> Outcome<()> {
        for member in &self.layout.members {
            self.carry_one(member.id, mode).await?;
        }
        Ok(())
    }

    /// Retries, because the client may not have noticed yet that the node runs again.
    async fn carry_one(&self, id: u64, mode: Mode) -> Outcome<()> {
        let node = self.client.node(id)?;
        while node.carry(mode.name().to_owned()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }
}

fn plain(error: Box<dyn std::error::Error>) -> String {
    error.to_string()
}

/// Measures the writes of many clients, and checks at the end that no acknowledged write is lost.
pub(crate) async fn writes(plan: &Plan, report: &mut Report) -> Outcome<()> {
    let mut clusters = Vec::new();
    for mode in &plan.over {
        clusters.push(Cluster::start(*mode).await?);
    }
    for _ in 0..plan.rounds {
        let mut grpc = None;
        for cluster in &clusters {
            let load = Load::start(&cluster.client, CLIENTS, 64);
            tokio::time::sleep(plan.time / 4).await;
            let from = load.book().now();
            tokio::time::sleep(plan.time).await;
            let measured = load.book().measured(from, load.book().now());
            load.stop().await;
            let (name, rate) = (cluster.mode.name(), measured.rate());
            report.add(
                "writes, three processes, fsync, 256 clients",
                PerSecond,
                name,
                rate,
            );
            report.add("- fsync, p50", Millis, name, millis(measured.median));
            report.add("- fsync, p99", Millis, name, millis(measured.p99));
            match (cluster.mode, grpc) {
                (Mode::Grpc, _) => grpc = Some(rate),
                (_, Some(grpc)) => {
                    report.add("- fsync, compared with gRPC", Times, name, rate / grpc)
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Kills the leader repeatedly. Measures the time until a write that was submitted afterwards is acknowledged.
pub(crate) async fn kill(plan: &Plan, report: &mut Report) -> Outcome<()> {
    for mode in &plan.over {
        let mut cluster = Cluster::start(*mode).await?;
        let load = Load::start(&cluster.client, 8, 64);
        let mut took = Vec::new();
        for _ in 0..plan.times {
            let leader = elected(&cluster.client, None).await.map_err(plain)?;
            let moment = load.book().now();
            cluster.processes.kill(leader).await?;
            // Acknowledgements that are already on their way to a client do not prove that a new leader exists.
            let gone = load.book().now() + Duration::from_millis(20);
            let first = loop {
                if let Some(first) = load.book().first_after(gone) {
                    break first;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            };
            took.push(millis(first - moment));
            cluster.processes.start(&cluster.layout, leader).await?;
            cluster.carry_one(leader, *mode).await?;
            let next = elected(&cluster.client, None).await.map_err(plain)?;
            let end = cluster.client.node(next)?.status().await?.committed;
            applied(&cluster.client, leader, end).await.map_err(plain)?;
        }
        let book = load.stop().await;
        check(&cluster.client, &cluster.layout, &book)
            .await
            .map_err(plain)?;
        let name = mode.name();
        report.add(
            "leader killed, first commit, p50",
            Millis,
            name,
            quantile(&took, 0.5),
        );
        report.add(
            "leader killed, first commit, max",
            Millis,
            name,
            quantile(&took, 1.0),
        );
    }
    Ok(())
}

/// Switches all members to another transport while clients write. Measures the longest time without an acknowledgement.
pub(crate) async fn switch(plan: &Plan, report: &mut Report) -> Outcome<()> {
    let cluster = Cluster::start(Mode::Iroh).await?;
    let load = Load::start(&cluster.client, 16, 64);
    tokio::time::sleep(plan.time / 2).await;
    for _ in 0..plan.times.div_ceil(10) {
        for mode in [Mode::Dual, Mode::Grpc, Mode::Iroh] {
            let from = load.book().now();
            cluster.carry(mode).await?;
            tokio::time::sleep(plan.time / 2).await;
            let gap = load.book().measured(from, load.book().now()).longest_gap;
            report.add(
                "switch to this transport, longest gap in commits",
                Millis,
                mode.name(),
                millis(gap),
            );
        }
    }
    let book = load.stop().await;
    check(&cluster.client, &cluster.layout, &book)
        .await
        .map_err(plain)?;
    Ok(())
}
