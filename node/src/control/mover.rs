//! Checks a move and takes its steps, on the leader. Each step is stored, so any leader continues.

use std::time::Duration;

use blixard_rpc::{CallOptions, Result, Status, runner::Transport, status::OneLine};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{
    api::{Contact, Control as _, ControlClient, Move, Plan, Report, Traffic},
    plan::{self, SERVICES},
    shared::Shared,
    verdict::{self, ByMember},
};

/// Returns the report of this member.
pub(super) type OwnReport<'a> = &'a (dyn Fn() -> Result<Report> + Sync);

/// Checks a move, and stores it unless this is a dry run. The plan has no move if nothing is to do.
pub(super) async fn begin(
    shared: &Shared,
    own: OwnReport<'_>,
    wanted: Move,
    dry_run: bool,
) -> Result<Plan> {
    shared.confirm().await?;
    let mut plan: Plan = shared.get(plan::KEY)?;
    let is_wanted =
        |name: &str| wanted.services.is_empty() || wanted.services.iter().any(|it| it == name);
    let services: Vec<_> = SERVICES
        .iter()
        .map(|it| it.0.to_owned())
        .filter(|it| is_wanted(it))
        .collect();
    let mut moving = Move {
        services,
        step: 0,
        ..wanted
    };

    if plan::transport(&moving.to).name() != moving.to || moving.observe > MAX_OBSERVE {
        return Err(Status::invalid_argument(
            "a move goes to iroh or grpc, and observes a step for at most 1h",
        ));
    }
    let wanted = moving.services.clone();
    moving
        .services
        .retain(|it| plan.moved.get(it) != Some(&moving.to));
    match &plan.moving {
        Some(it) if (&it.to, &it.services) == (&moving.to, &moving.services) => return Ok(plan),
        Some(it) => {
            return Err(refused(format!(
                "a move to {} is in progress: wait for its end, or run `blixard transport cancel`",
                it.to
            )));
        }
        None => {}
    }
    let reports = reports(shared, own).await;
    let other = plan::transport(&moving.to).other().name();
    let is_closed = |report: &Report, service| {
        report
            .services
            .get(service)
            .is_some_and(|it| it.carried_by == other)
    };
    let problems = reports.iter().filter_map(|(id, report)| {
        Some(match report {
            Ok(report) if report.is_pinned && wanted.iter().any(|it| is_closed(report, it)) => format!(
                "node {id} has `transport.pinned`, and its file closes {}: move the cluster to {other}, \
                 and only then remove that setting", moving.to
            ),
            Ok(_) => return None,
            Err(_) if moving.services.is_empty() => return None,
            Err(status) => format!(
                "node {id} does not answer: start or remove it ({})",
                status.message()
            ),
        })
    });
    let problems = Vec::from_iter(problems);
    if !problems.is_empty() {
        return Err(refused(problems.join("; ")));
    }
    for member in shared.directory.members() {
        let channel = shared
            .directory
            .dialler()
            .connect_over(&member, plan::transport(&moving.to));
        channel.map_err(|_| {
            refused(format!(
                "node {} has no address for {}: set mode = \"dual\" on all nodes, and use `blixard member address`",
                member.id, moving.to
            ))
        })?;
    }
    let probes = probes(shared, Duration::ZERO).await;
    let unreachable = verdict::unreachable(&moving.to, &probes)
        .map(|why| format!("{why}; check the firewall, and that both have mode = \"dual\""));
    if let Some(why) = unreachable.or_else(|| verdict::cut_off(&moving, &answered(reports))) {
        return Err(refused(why));
    }
    // The checks also run for a complete move, because its transport may have failed since.
    if moving.services.is_empty() {
        return Ok(Plan::default());
    }
    plan.log = vec![format!(
        "all {} members reach each other over {}",
        probes.len(),
        moving.to
    )];
    (plan.moving, plan.failure) = (Some(moving), None);
    if !dry_run {
        store(shared, plan.clone()).await?;
    }
    Ok(plan)
}

/// Checks that the files of all members keep the current transports open.
pub(super) async fn check_files(shared: &Shared, own: OwnReport<'_>) -> Result<()> {
    for (id, report) in reports(shared, own).await {
        let why = match report {
            Ok(report) if report.is_pinned || report.overridden.is_empty() => continue,
            Ok(report) => format!(
                "the file of node {id} names another transport for {}: change and reload it, or move back first",
                report.overridden.join(", ")
            ),
            Err(_) => format!("node {id} does not answer: start or remove it"),
        };
        return Err(refused(why));
    }
    Ok(())
}

fn refused(why: String) -> Status {
    Status::failed_precondition(why + "; nothing was changed")
}

/// Stores a changed plan, unless another change has come first.
pub(super) async fn store(shared: &Shared, mut plan: Plan) -> Result<()> {
    shared
        .change(|shared| async move {
            if shared.get::<Plan>(plan::KEY)?.revision != plan.revision {
                return Err(Status::unavailable(
                    "another command has changed the transports",
                ));
            }
            plan.revision += 1;
            shared.put(plan::KEY, &plan).await
        })
        .await
}

/// Takes the steps of moves whenever this member leads, until the node stops.
pub(crate) async fn drive(shared: &Shared, own: OwnReport<'_>) {
    loop {
        let plan = shared
            .get::<Plan>(plan::KEY)
            .ok()
            .filter(|it| it.moving.is_some());
        let Some(plan) = plan.filter(|_| shared.leader() == Some(shared.id)) else {
            sleep(5 * PAUSE).await;
            continue;
        };
        let revision = plan.revision;
        let outdated = async {
            while shared
                .get::<Plan>(plan::KEY)
                .is_ok_and(|it| it.revision == revision)
            {
                sleep(5 * PAUSE).await;
            }
        };
        let next = tokio::select! {
            next = step(shared, own, plan) => next,
            () = outdated => continue,
        };
        let what = next.log.last().cloned().unwrap_or_default();
        match store(shared, next).await {
            Ok(()) => tracing::info!(kind = "transport", "{}", OneLine(&what)),
            // The next leader repeats the step.
            Err(_) => sleep(PAUSE).await,
        }
    }
}

/// Observes the step that is in effect, and returns the next plan.
async fn step(shared: &Shared, own: OwnReport<'_>, mut plan: Plan) -> Plan {
    let Some(moving) = &mut plan.moving else {
        return plan;
    };
    let title = moving
        .steps()
        .into_iter()
        .nth(moving.step as usize)
        .unwrap_or_default();
    let mut first_failure = None;
    let observed = loop {
        let (began, before) = (Instant::now(), answered(reports(shared, own).await));
        let observed = observe(shared, own, plan.revision, moving, before.clone()).await;
        // A restart breaks connections and fails calls on any transport. The step is then observed again.
        if observed.is_ok()
            || first_failure.get_or_insert_with(Instant::now).elapsed() > MAX_UNREST
            || !verdict::has_restarted(
                &before,
                &answered(reports(shared, own).await),
                began.elapsed() + 5 * shared.replica.patience(),
            )
        {
            break observed;
        }
        sleep(10 * PAUSE).await;
    };
    match observed {
        Ok(figures) => {
            plan.log.push(format!("{title}: {figures}"));
            plan.advance();
        }
        Err(why) => {
            plan.log.push(format!("{title}: going back, because {why}"));
            (plan.moving, plan.failure) = (None, Some(why));
        }
    }
    plan
}

/// Returns the figures of a step, or the reason to go back. `first` has the reports from the start of the step.
async fn observe(
    shared: &Shared,
    own: OwnReport<'_>,
    revision: u64,
    moving: &mut Move,
    first: ByMember<Report>,
) -> Result<String, String> {
    let (began, mut was_worse, mut first) = (Instant::now(), false, Some(first));
    loop {
        let before = match first.take() {
            Some(first) => first,
            None => answered(reports(shared, own).await),
        };
        if let Some((id, _)) = before.iter().find(|it| it.1.plan.revision < revision) {
            if began.elapsed() > 5 * shared.replica.patience() {
                return Err(format!("node {id} has not received the step"));
            }
            sleep(PAUSE).await;
            continue;
        }
        let probes = probes(shared, moving.observe).await;
        if verdict::unreachable(&moving.to, &probes).is_some() {
            // A member that has just restarted answers the second time.
            verdict::unreachable(&moving.to, &self::probes(shared, Duration::ZERO).await)
                .map_or(Ok(()), Err)?;
        }
        let after = answered(reports(shared, own).await);
        let traffic = verdict::traffic(&before, &after);
        if moving.step == 0 {
            moving.baseline.clone_from(&traffic);
        }
        verdict::cut_off(moving, &after).map_or(Ok(()), Err)?;
        match verdict::worse(moving, &traffic, &probes) {
            Some(why) if was_worse => return Err(why),
            // One bad interval may be an election.
            Some(_) => {
                was_worse = true;
                continue;
            }
            None => {}
        }
        let mut all = Traffic::default();
        traffic.values().for_each(|it| all.add(it));
        let mut text = format!(
            "{} calls, {} errors, {:.1?}",
            all.calls,
            all.errors,
            all.latency()
        );
        if let [Some(new), Some(old)] = verdict::round_trips(&moving.to, &probes) {
            text += &format!(
                "; round trip {new:.1?} ({}: {old:.1?})",
                plan::transport(&moving.to).other().name()
            );
        }
        for member in shared
            .directory
            .members()
            .iter()
            .filter(|it| !after.contains_key(&it.id))
        {
            text += &format!("; node {} is down, and follows when it returns", member.id);
        }
        return Ok(text);
    }
}

async fn reports(shared: &Shared, own: OwnReport<'_>) -> ByMember<Result<Report>> {
    let cx = &blixard_rpc::Context::with_deadline(2 * shared.replica.patience());
    let asked = shared.directory.members().into_iter().map(|it| async move {
        let remote = async { shared.client(it.id)?.report(cx).await };
        (
            it.id,
            if it.id == shared.id {
                own()
            } else {
                remote.await
            },
        )
    });
    join_all(asked).await.into_iter().collect()
}

async fn probes(shared: &Shared, during: Duration) -> ByMember<Vec<Contact>> {
    let deadline = during + 4 * shared.replica.patience();
    let asked = shared.directory.members().into_iter().map(|it| async move {
        let remote = async { shared.client(it.id)?.with(deadline).probe(during).await };
        (
            it.id,
            if it.id == shared.id {
                Ok(probe(shared, during).await)
            } else {
                remote.await
            },
        )
    });
    answered(join_all(asked).await)
}

fn answered<T>(all: impl IntoIterator<Item = (u64, Result<T>)>) -> ByMember<T> {
    all.into_iter()
        .filter_map(|(id, it)| Some((id, it.ok()?)))
        .collect()
}

/// Calls all other members over both transports.
pub(super) async fn probe(shared: &Shared, during: Duration) -> Vec<Contact> {
    let (end, patience) = (
        Instant::now() + during.min(MAX_OBSERVE),
        shared.replica.patience(),
    );
    let mut probes = Vec::new();
    for member in shared.others() {
        for transport in Transport::ALL {
            let (node, channel) = (
                member.id,
                shared.directory.dialler().connect_over(&member, transport),
            );
            let measured = async move {
                let (client, mut times) = (ControlClient::new(channel?), Vec::new());
                while times.len() < 3 || Instant::now() < end {
                    let began = Instant::now();
                    // Only the checks that can stop a move wait. A member that is down would delay each step.
                    ask(&client, patience, during.is_zero() && times.is_empty()).await?;
                    times.push(began.elapsed());
                    sleep(PAUSE.min(during)).await;
                }
                times.sort_unstable();
                Ok::<_, Status>(times[times.len() / 2])
            };
            probes.push(async move {
                let result = measured.await;
                Contact {
                    node,
                    transport: transport.name().to_owned(),
                    error: result.as_ref().err().map(|it| it.message().to_owned()),
                    round_trip: result.unwrap_or_default(),
                }
            });
        }
    }
    // A cluster of one node has nobody to call.
    tokio::join!(join_all(probes), tokio::time::sleep_until(end)).0
}

/// Calls a member. With `may_wait`, the back-off after an outage that has ended does not fail the call.
async fn ask(client: &ControlClient, patience: Duration, may_wait: bool) -> Result<Option<u64>> {
    let silent = |cause: &str| Status::unavailable(format!("no answer within {patience:?}{cause}"));
    match timeout(patience, client.leader())
        .await
        .map_err(|_| silent(""))?
    {
        Err(status) if may_wait && !status.was_accepted() => {
            let waiting = client.with(CallOptions::new().wait_for_server());
            timeout(patience, waiting.leader())
                .await
                .map_err(|_| silent(&format!(": {}", status.message())))?
        }
        answer => answer,
    }
}

const PAUSE: Duration = Duration::from_millis(50);
const MAX_OBSERVE: Duration = Duration::from_secs(3600);

/// Time after which a step fails although members keep restarting.
const MAX_UNREST: Duration = Duration::from_secs(120);
