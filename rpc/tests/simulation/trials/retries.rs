//! Which calls are sent again, when, and to whom.

use blixard_rpc::{
    Backoff, Code,
    middleware::{CallPolicy, MethodPolicy, Retry},
    testing::Simulation,
};
use tokio::time::sleep;

use super::rig::{DIRECT, PLAIN, Rig};
use crate::{
    caller::{Outcome, SLACK},
    nodes::Style,
    plan::{Plan, Shape, Step},
    settings::{MS, SECOND},
};

/// The pool, `Retry` and `CallPolicy` each make exactly their attempts, and not those of each other too.
pub async fn repetitions(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |_| {}).await;
    for _ in 0..4 {
        let (caller, shape, max) = (
            rig.forward().through(rig.channel(0, rig.is_grpc()).await),
            rig.pick(&[rig.shape(), Shape::Again]),
            rig.random(2..6) as usize,
        );
        let (has_policy, has_retry) =
            rig.pick(&[(false, false), (true, false), (false, !shape.uploads())]);
        let backoff = Backoff {
            first: 400 * MS,
            longest: SECOND,
        };
        let (caller, max, backoff, jitter) = if has_policy {
            let policy = MethodPolicy::new()
                .retry(max as u32, [Code::Unavailable, Code::Aborted])
                .backoff(backoff.first, backoff.longest, 2.0);
            let (none, method) = (
                CallPolicy::new().all(MethodPolicy::new().timeout(MS)),
                format!("{shape:?}"),
            );
            (
                caller.layer(&if rig.one_in(2) {
                    none.service("Work", policy)
                } else {
                    none.service("Work", MethodPolicy::new())
                        .method("Work", &method, policy)
                }),
                max,
                backoff,
                [8, 12],
            )
        } else if has_retry {
            (
                caller.layer(
                    &Retry::new()
                        .max_attempts(max as u32)
                        .on(Code::Aborted)
                        .backoff(backoff),
                ),
                max,
                backoff,
                [5, 10],
            )
        } else {
            (
                caller,
                4,
                Backoff {
                    first: 100 * MS,
                    longest: 2 * SECOND,
                },
                [5, 10],
            )
        };
        let lazy = if shape.downloads() {
            Step::FailAt(rig.random(0..2))
        } else {
            Step::Fail(Code::Unavailable)
        };
        let step = rig.pick(&[
            lazy,
            lazy,
            Step::PassOnRefusal,
            Step::Fail(Code::Aborted),
            Step::Fail(Code::Internal),
            Step::PushBack(700),
            Step::PushBack(-1),
            Step::PushBack(90_000),
        ]);
        let plan = Plan {
            steps: vec![step; rig.pick(&[1, 3, 9])],
            has_policy,
            ..shape.quick().within(60 * SECOND)
        };
        let is_repeated = plan.may_repeat()
            && match step {
                Step::Fail(Code::Aborted) => has_policy || has_retry,
                Step::Fail(Code::Internal) | Step::PushBack(-1 | 90_000) | Step::FailAt(1) => false,
                _ => true,
            };
        let (runs, failures) = (
            if is_repeated {
                max.min(plan.steps.len() + 1)
            } else {
                1
            },
            plan.steps.len(),
        );
        let call = caller.run(plan).await;
        let code = match step {
            _ if runs > failures => Code::Ok,
            Step::Fail(code) => code,
            _ => Code::Unavailable,
        };
        call.ran(runs)
            .is(code, call.runs[runs - 1].began - call.began);
        for (number, pair) in call.runs.windows(2).enumerate() {
            let [least, most] = jitter.map(|it| {
                if step == Step::PushBack(700) {
                    700 * MS
                } else {
                    backoff.longest.min(backoff.first * (1 << number)) * it / 10
                }
            });
            assert!(
                (least..most + 10 * MS).contains(&(pair[1].began - pair[0].began))
                    && pair[1].previous_attempts == number + 1,
                "{call:?}"
            );
        }
    }
    rig
}

/// A stream of requests is sent again only if all of it was kept.
pub async fn replay(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &Style::ALL, |it| it.max_bytes = 1 << 20).await;
    let caller = if rig.one_in(2) {
        rig.forward()
    } else {
        rig.forward()
            .layer(&CallPolicy::new().all(MethodPolicy::new().retry(3, [Code::Unavailable])))
    };
    for _ in 0..2 {
        let (request_bytes, items, fits) = rig.pick(&[
            (20_000, 12, true),
            (20_000, 16, false),
            (400_000, 1, true),
            (300_000, 2, false),
            (2000, 100, true),
            (0, 0, true),
        ]);
        let call = caller
            .run(Plan {
                request_bytes,
                items,
                gap: MS * rig.pick(&[0, 1]),
                steps: vec![Step::Fail(Code::Unavailable)],
                ..Shape::Store.quick()
            })
            .await;
        if fits {
            call.is_within(Code::Ok, ..).ran(2)
        } else {
            call.is_within(Code::Unavailable, ..).ran(1)
        };
    }
    // The next attempt also gets the requests that the caller had not produced yet.
    let plan = Plan {
        items: 9,
        gap: MS * rig.pick(&[10, 100]),
        steps: vec![Step::FailAt(rig.random(1..6))],
        ..Shape::Store.quick()
    };
    caller.run(plan).await.is_within(Code::Ok, ..).ran(2);
    rig
}

/// Each attempt of a policy goes to another member, and the first answer cancels the others.
pub async fn hedging(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| it.servers = 3).await;
    let (_, caller, _) = rig.group(Style::Group).await;
    caller.run(Shape::Once.quick()).await;
    sleep(SLACK).await;
    let (new, codes) = (|| MethodPolicy::new().timeout(SECOND), [Code::Aborted]);
    let [hedged, retried] = [
        new().hedge(3, 200 * MS, codes),
        new().retry(3, codes).backoff(MS, MS, 1.0),
    ]
    .map(|it| caller.layer(&CallPolicy::new().all(it)));
    let [hang, abort, fatal] = [
        Step::Hang,
        Step::Fail(Code::Aborted),
        Step::Fail(Code::NotFound),
    ];
    for (caller, steps, code, ms, runs) in [
        (&hedged, vec![], Code::Ok, 0, 1),
        (&hedged, vec![hang, hang], Code::Ok, 400, 3),
        (&hedged, vec![hang, abort], Code::Ok, 200, 3),
        (&hedged, vec![hang, fatal], Code::NotFound, 200, 2),
        (&hedged, vec![abort; 3], Code::Aborted, 0, 3),
        (&retried, vec![abort; 2], Code::Ok, 0, 3),
        (
            &hedged,
            vec![hang, Step::PushBack(-1)],
            Code::Unavailable,
            200,
            2,
        ),
        (
            &hedged,
            vec![hang, abort, abort],
            Code::DeadlineExceeded,
            1000,
            3,
        ),
    ] {
        let call = caller
            .run(Plan {
                steps,
                has_policy: true,
                ..rig.shape().quick()
            })
            .await;
        let members =
            std::collections::BTreeSet::from_iter(rig.nodes(call.is(code, ms * MS).ran(runs).id));
        assert_eq!(members.len(), runs, "{call:?}");
        rig.settle().await;
    }
    rig
}

/// Retries stop while most calls fail, and return with the successes.
pub async fn budget(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |_| {}).await;
    let policy = CallPolicy::new()
        .all(MethodPolicy::new().retry(4, [Code::Unavailable]))
        .retry_budget(10, 0.1);
    let caller = if rig.one_in(2) {
        rig.forward()
    } else {
        rig.forward().layer(&policy)
    };
    // Successes fill the budget only up to its maximum. A further attempt needs more than five of the ten tokens.
    for (successes, runs) in [(12, 4), (0, 1), (5, 1), (17, 2)] {
        caller
            .burst(successes, || Shape::Once.quick())
            .each(Outcome::is_as_planned)
            .await;
        caller
            .run(Plan {
                steps: vec![Step::Fail(Code::Unavailable); 9],
                ..Shape::Again.quick()
            })
            .await
            .ran(runs);
    }
    rig
}
