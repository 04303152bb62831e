//! `blixard transport`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use blixard_node::{
    admin::{status::Admin, transport},
    control::Traffic,
};
use blixard_rpc::runner::{self, Prefer};
use clap::Subcommand;
use serde_json::{Value, json};

use super::{
    format::age,
    nodes::{ClusterArgs, close, failure, of_node},
};
use crate::{
    duration,
    error::{Error, Result},
    output::{Output, table},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Transport {
    /// Print the transport and the traffic of each service, and the recent gRPC callers
    #[command(after_help = "Examples:\n  blixard transport status")]
    Status,
    /// Move services and Raft to a transport, and go back if errors or latency get worse
    ///
    /// The leader takes the steps, also after Ctrl-C. Repeat the command to follow them again.
    #[command(
        after_help = "Examples:\n  blixard transport move iroh --dry-run\n  blixard transport move grpc kv raft"
    )]
    Move {
        /// The new transport
        #[arg(value_parser = ["iroh", "grpc"])]
        to: String,
        /// Services as `transport status` names them [default: all, and Raft]
        services: Vec<String>,
        /// Only run the checks, and print the steps
        #[arg(long)]
        dry_run: bool,
        /// Cut off clients that have called over gRPC in the last 15 minutes
        #[arg(long)]
        yes: bool,
        /// Time for which each step is observed
        #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration::parse)]
        observe: Duration,
    },
    /// Take back the move that is in progress
    #[command(after_help = "Examples:\n  blixard transport cancel")]
    Cancel,
    /// Forget all moves, so that the configuration files apply again; they must allow the current transports
    #[command(after_help = "Examples:\n  blixard transport reset")]
    Reset,
}

impl Transport {
    pub(super) async fn run(self, cluster: ClusterArgs, output: Output) -> Result<()> {
        // Calls over iroh show the cluster that a move does not cut off this client.
        let (admin, _) = Admin::updated(Prefer::Iroh, &cluster.folder()?)
            .await
            .map_err(failure)?;
        let result = self.run_with(&admin, output).await;
        close(admin).await;
        result
    }

    async fn run_with(self, admin: &Admin, output: Output) -> Result<()> {
        let print = |line: &str| output.result(&json!({ "result": line }), [line]);
        match self {
            Self::Status => status(admin, output).await,
            Self::Move {
                to,
                services,
                dry_run,
                yes,
                observe,
            } => {
                let to = if to == "iroh" {
                    runner::Transport::Iroh
                } else {
                    runner::Transport::Grpc
                };
                let mut wanted =
                    transport::new_move(to, &services, observe).map_err(Error::rejected)?;
                wanted.is_confirmed = yes;
                // The exit code tells the result even if nobody reads the progress.
                Ok(transport::run(admin, &wanted, dry_run, |line| drop(print(line))).await?)
            }
            Self::Cancel => {
                transport::cancel(admin, false).await?;
                print("the move was taken back")
            }
            Self::Reset => {
                transport::cancel(admin, true).await?;
                print("the configuration files choose the transports")
            }
        }
    }
}

async fn status(admin: &Admin, output: Output) -> Result<()> {
    let (mut reports, mut errors) = (Vec::new(), Vec::new());
    for (id, report) in transport::reports(admin).await {
        match report {
            Ok(report) => reports.push((id, report)),
            Err(status) => errors.push(of_node(id, status)),
        }
    }
    let columns = [
        "SERVICE",
        "CARRIED BY",
        "IROH CALLS",
        "ERRORS",
        "LATENCY",
        "GRPC CALLS",
        "ERRORS",
        "LATENCY",
    ];
    let (mut rows, mut services) = (vec![columns.map(str::to_owned)], Vec::new());
    for it in transport::services(&reports) {
        let is_uniform = it.carried_by.len() == 1;
        let carriers = it.carried_by.iter().map(|(name, ids)| {
            if is_uniform {
                name.clone()
            } else {
                format!("{name} on {ids:?}")
            }
        });
        let ([a, b, c], [d, e, f]) = (cells(&it.iroh), cells(&it.grpc));
        rows.push([
            it.name.to_owned(),
            Vec::from_iter(carriers).join(", "),
            a,
            b,
            c,
            d,
            e,
            f,
        ]);
        services.push(json!({ "name": it.name, "carriedBy": it.carried_by, "iroh": to_json(&it.iroh), "grpc": to_json(&it.grpc) }));
    }
    let mut lines = table(rows);

    let mut callers = BTreeMap::new();
    for it in reports.iter().flat_map(|it| &it.1.grpc_callers) {
        let (idle, services) = callers
            .entry((&it.description, &it.key))
            .or_insert_with(|| (it.idle, BTreeSet::new()));
        *idle = it.idle.min(*idle);
        services.insert(it.service.as_str());
    }
    let (mut rows, mut list) = (
        vec![["GRPC CALLER", "IDLE", "SERVICES"].map(str::to_owned)],
        Vec::new(),
    );
    for ((caller, key), (idle, services)) in callers {
        list.push(json!({ "caller": caller, "key": key, "idleSeconds": idle.as_secs(), "services": services }));
        rows.push([
            caller.clone(),
            age(SystemTime::now().checked_sub(idle)),
            Vec::from_iter(services).join(", "),
        ]);
    }
    lines.push(String::new());
    lines.extend(if list.is_empty() {
        vec!["no client has called over gRPC in the last 15 minutes".to_owned()]
    } else {
        table(rows)
    });

    let pinned = reports.iter().filter(|it| it.1.is_pinned);
    let mut notes: Vec<_> = pinned
        .map(|it| format!("node {} ignores moves (`transport.pinned`)", it.0))
        .collect();
    if let Some(plan) = reports
        .iter()
        .map(|it| &it.1.plan)
        .max_by_key(|it| it.revision)
    {
        notes.extend(
            plan.moving
                .iter()
                .zip(plan.log.last())
                .map(|(it, step)| format!("a move to {} is in progress: {step}", it.to)),
        );
        notes.extend(
            plan.failure
                .iter()
                .map(|why| format!("the last move was taken back, because {why}")),
        );
    }
    if !reports.is_empty() {
        output.result(
            &json!({ "services": services, "grpcCallers": list, "notes": notes }),
            lines.iter().chain(&notes),
        )?;
    }
    let joined = errors.into_iter().reduce(|all, it| Error {
        message: format!("{}; {}", all.message, it.message),
        ..all
    });
    joined.map_or(Ok(()), Err)
}

fn cells(traffic: &Traffic) -> [String; 3] {
    let latency = if traffic.calls == 0 {
        "-".to_owned()
    } else {
        format!("{:.2} ms", traffic.latency().as_secs_f64() * 1e3)
    };
    [
        traffic.calls.to_string(),
        traffic.errors.to_string(),
        latency,
    ]
}

fn to_json(traffic: &Traffic) -> Value {
    json!({ "calls": traffic.calls, "errors": traffic.errors, "latencySeconds": traffic.latency().as_secs_f64() })
}
