//! Decides from the reports of the members whether a step of a move has made things worse.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::api::{Contact, Move, Report, Traffic};

/// Values by the ids of the members that have answered.
pub(super) type ByMember<T> = BTreeMap<u64, T>;

/// Returns the calls of each service between two rounds of reports.
pub(super) fn traffic(
    before: &ByMember<Report>,
    after: &ByMember<Report>,
) -> BTreeMap<String, Traffic> {
    let mut all = BTreeMap::<_, Traffic>::new();
    for (id, report) in after {
        for (service, now) in &report.services {
            let Some(then) = before.get(id).and_then(|it| it.services.get(service)) else {
                continue;
            };
            for (now, then) in [(&now.iroh, &then.iroh), (&now.grpc, &then.grpc)] {
                // The counters of a member that has restarted are lower.
                all.entry(service.clone()).or_default().add(&Traffic {
                    calls: now.calls.saturating_sub(then.calls),
                    errors: now.errors.saturating_sub(then.errors),
                    time: now.time.saturating_sub(then.time),
                });
            }
        }
    }
    all
}

/// Returns whether a member has stopped between two rounds of reports, or has started within `recently`.
pub(super) fn has_restarted(
    before: &ByMember<Report>,
    after: &ByMember<Report>,
    recently: Duration,
) -> bool {
    !before.keys().eq(after.keys())
        || after
            .values()
            .any(|it| it.uptime.is_some_and(|it| it < recently))
}

/// Names a pair of running members that the target does not connect.
pub(super) fn unreachable(to: &str, probes: &ByMember<Vec<Contact>>) -> Option<String> {
    over(probes, |it| it == to)
        .filter(|(_, it)| probes.contains_key(&it.node))
        .find_map(|(from, it)| {
            Some(format!(
                "node {from} does not reach node {} over {to}: {}",
                it.node,
                it.error.as_ref()?
            ))
        })
}

/// Names a figure that is worse than the baseline, or than the old transport.
pub(super) fn worse(
    moving: &Move,
    traffic: &BTreeMap<String, Traffic>,
    probes: &ByMember<Vec<Contact>>,
) -> Option<String> {
    let is_slow = |now: Duration, then: Duration| now > then * MAX_SLOWDOWN + NOISE;
    if let [Some(new), Some(old)] = round_trips(&moving.to, probes)
        && is_slow(new, old)
    {
        return Some(format!(
            "a round trip takes {new:.1?} over {} instead of {old:.1?}",
            moving.to
        ));
    }
    let rate = |it: &Traffic| it.errors as f64 / it.calls.max(1) as f64;
    traffic.iter().find_map(|(service, now)| {
        let then = moving.baseline.get(service).cloned().unwrap_or_default();
        if now.errors >= MIN_ERRORS && rate(now) > rate(&then) + MAX_MORE_ERRORS {
            return Some(format!(
                "{} of {} calls of {service} fail instead of {} of {}",
                now.errors, now.calls, then.errors, then.calls
            ));
        }
        (now.calls.min(then.calls) >= MIN_CALLS && is_slow(now.latency(), then.latency())).then(
            || {
                format!(
                    "calls of {service} take {:.1?} instead of {:.1?}",
                    now.latency(),
                    then.latency()
                )
            },
        )
    })
}

/// Returns the longest round trip over the target, and over the other transport.
pub(super) fn round_trips(to: &str, probes: &ByMember<Vec<Contact>>) -> [Option<Duration>; 2] {
    [true, false].map(|is_target| {
        let probes = over(probes, |it| (it == to) == is_target);
        probes
            .filter(|it| it.1.error.is_none())
            .map(|it| it.1.round_trip)
            .max()
    })
}

fn over(
    probes: &ByMember<Vec<Contact>>,
    is_meant: impl Fn(&str) -> bool,
) -> impl Iterator<Item = (u64, &Contact)> {
    let all = probes
        .iter()
        .flat_map(|(from, all)| all.iter().map(|it| (*from, it)));
    all.filter(move |it| is_meant(&it.1.transport))
}

/// Names the recent gRPC callers that the move would cut off without a confirmation.
pub(super) fn cut_off(moving: &Move, reports: &ByMember<Report>) -> Option<String> {
    let has_iroh = |key| reports.values().any(|it| it.iroh_callers.contains(key));
    let callers: BTreeSet<_> = reports
        .values()
        .flat_map(|it| &it.grpc_callers)
        .filter(|it| moving.services.contains(&it.service) && !(it.follows && has_iroh(&it.key)))
        .map(|it| it.description.as_str())
        .collect();
    (moving.to == "iroh" && !moving.is_confirmed && !callers.is_empty()).then(|| {
        format!(
            "the move would cut off recent gRPC callers ({}), such as {}; see `blixard transport \
             status`, and add --yes to cut them off",
            callers.len(),
            Vec::from_iter(callers.into_iter().take(5)).join(", ")
        )
    })
}

const MAX_SLOWDOWN: u32 = 3;
const NOISE: Duration = Duration::from_millis(20);
const MAX_MORE_ERRORS: f64 = 0.01;
/// Smallest numbers that allow a conclusion.
const MIN_ERRORS: u64 = 3;
const MIN_CALLS: u64 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_stops_or_starts_disturbs_a_step() {
        let up = |seconds: &[u64]| {
            ByMember::from_iter((1..).zip(seconds.iter().map(|it| Report {
                uptime: Some(Duration::from_secs(*it)),
                ..Report::default()
            })))
        };
        for (after, expected) in [
            (up(&[61, 61]), false),
            (up(&[61, 2]), true),
            (up(&[61]), true),
        ] {
            assert_eq!(
                has_restarted(&up(&[60, 60]), &after, Duration::from_secs(10)),
                expected
            );
        }
    }

    #[test]
    fn errors_and_latency_are_compared_with_the_baseline() {
        let ms = Duration::from_millis;
        let kv = |errors, millis: u64| {
            [(
                "kv".into(),
                Traffic {
                    calls: 100,
                    errors,
                    time: ms(100 * millis),
                },
            )]
            .into()
        };
        let moving = Move {
            to: "iroh".into(),
            baseline: kv(5, 10),
            ..Move::default()
        };
        for (errors, latency, round_trip, expected) in [
            (5, 40, 20, None),
            (9, 10, 1, Some("9 of")),
            (0, 60, 1, Some("calls")),
            (0, 10, 30, Some("a round")),
        ] {
            let probes = [("iroh", round_trip), ("grpc", 1)].map(|(name, time)| Contact {
                transport: name.into(),
                round_trip: ms(time),
                ..Contact::default()
            });
            let found = worse(
                &moving,
                &kv(errors, latency),
                &[(1, probes.to_vec())].into(),
            );
            assert_eq!(
                found.as_ref().map(|it| &it[..expected.map_or(0, str::len)]),
                expected
            );
        }
    }
}
