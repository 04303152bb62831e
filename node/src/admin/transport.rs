//! Commands that show and change the transports of a cluster.

use std::{collections::BTreeMap, time::Duration};

use blixard_rpc::{Code, Context, Result, Status, runner::Transport};
use futures_util::future::join_all;

use super::status::Admin;
use crate::control::{Control as _, Move, Report, SERVICES, Traffic, service_named};

/// Transports and traffic of one service in the whole cluster.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// Short name of the service.
    pub name: &'static str,
    /// The nodes for each of `iroh`, `grpc` and `both`.
    pub carried_by: BTreeMap<String, Vec<u64>>,
    /// Calls over iroh since the starts of the nodes.
    pub iroh: Traffic,
    /// Calls over gRPC in that time.
    pub grpc: Traffic,
}

/// Returns the report of each member.
pub async fn reports(admin: &Admin) -> Vec<(u64, Result<Report>)> {
    let ask = async |id| {
        admin
            .control(id)?
            .with(admin.patience().await)
            .report(&Context::background())
            .await
    };
    let explain = |status: Status| {
        if status.code() == Code::DeadlineExceeded {
            Status::unavailable("it does not answer; check that the node runs")
        } else {
            status
        }
    };
    join_all(
        admin
            .channels
            .keys()
            .map(async |id| (*id, ask(*id).await.map_err(explain))),
    )
    .await
}

/// Adds up the reports for each service, in the order of a move.
#[must_use]
pub fn services(reports: &[(u64, Report)]) -> Vec<ServiceStatus> {
    let all = SERVICES.map(|(name, _)| {
        let mut status = ServiceStatus {
            name,
            ..ServiceStatus::default()
        };
        for (id, usage) in reports
            .iter()
            .filter_map(|it| Some((it.0, it.1.services.get(name)?)))
        {
            status
                .carried_by
                .entry(usage.carried_by.clone())
                .or_default()
                .push(id);
            status.iroh.add(&usage.iroh);
            status.grpc.add(&usage.grpc);
        }
        status
    });
    all.into_iter()
        .filter(|it| !it.carried_by.is_empty())
        .collect()
}

/// Describes a move of these services, or of all if there are none.
///
/// # Errors
///
/// Returns `INVALID_ARGUMENT` with the known names if a service is unknown.
pub fn new_move(to: Transport, services: &[String], observe: Duration) -> Result<Move> {
    let services = services.iter().map(|name| {
        service_named(name).map(str::to_owned).ok_or_else(|| {
            Status::invalid_argument(format!(
                "there is no service {name:?}, but {}",
                SERVICES.map(|it| it.0).join(", ")
            ))
        })
    });
    Ok(Move {
        to: to.name().to_owned(),
        services: services.collect::<Result<_>>()?,
        observe,
        ..Move::default()
    })
}

/// Begins a move, and passes its progress to `print` until it ends. The cluster continues the move if
/// the future is dropped.
///
/// # Errors
///
/// Returns `FAILED_PRECONDITION` if a check fails, and `ABORTED` if the cluster has gone back.
pub async fn run(
    admin: &Admin,
    wanted: &Move,
    dry_run: bool,
    mut print: impl FnMut(&str),
) -> Result<()> {
    let begin = async |it: crate::control::ControlClient| {
        it.begin_move(&Context::background(), wanted.clone(), dry_run)
            .await
    };
    let (mut plan, mut printed) = (admin.on_leader(begin).await?, 0);
    loop {
        plan.log.iter().skip(printed).for_each(|line| print(line));
        printed = plan.log.len();
        match (&plan.moving, &plan.failure) {
            (Some(moving), _) if dry_run => {
                moving
                    .steps()
                    .iter()
                    .skip(moving.step as usize)
                    .for_each(|line| print(line));
                print("nothing was changed");
                return Ok(());
            }
            (Some(_), _) => tokio::time::sleep(PAUSE).await,
            (None, _) => break,
        }
        plan = admin
            .on_leader(async |it| it.plan().await)
            .await
            .map_err(|status| {
                Status::unavailable(format!(
                    "{}; the move continues with a leader: repeat the command to follow it",
                    status.message()
                ))
            })?;
    }
    if let Some(why) = plan.failure {
        return Err(Status::aborted(format!(
            "the move was taken back, because {why}"
        )));
    }
    print(&format!("the move to {} is complete", wanted.to));
    Ok(())
}

/// Takes back the move in progress. With `reset`, makes the configuration files apply again instead.
///
/// # Errors
///
/// Fails without a leader, or if there is nothing to cancel.
pub async fn cancel(admin: &Admin, reset: bool) -> Result<()> {
    admin
        .on_leader(async |it| it.cancel_move(&Context::background(), reset).await)
        .await
}

const PAUSE: Duration = Duration::from_millis(200);
