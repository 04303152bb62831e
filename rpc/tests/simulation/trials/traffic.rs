//! Calls on a healthy network.

use blixard_rpc::{
    Channel, Code, Priority, Relay,
    middleware::{Deadline, Measure},
    observe::Metrics,
    testing::Simulation,
};
use tokio::time::sleep;

use super::rig::{DIRECT, Rig};
use crate::{
    caller::Outcome,
    causes::Kind,
    nodes::Style,
    plan::{Plan, Shape, Step},
    settings::{MS, SECOND},
};

/// Concurrent calls end as each is planned, and the metrics count them.
pub async fn mixed_calls(sim: &Simulation) -> Rig {
    let (rig, metrics) = (Rig::warm(sim, &Style::ALL, |_| {}).await, Metrics::new());
    let (caller, dials) = (rig.caller().layer(&Measure::client(&metrics)), rig.dials());
    let calls = caller.steadily(14, MS * rig.pick(&[0, 1, 50]), || {
        let mut plan = Plan {
            priority: rig.one_in(3).then(|| rig.pick(&Priority::ALL)),
            reply_bytes: rig.pick(&[0, 0, 900, 70_000]),
            ..rig.lasting(MS * rig.pick(&[0, 0, 600, 600, 1200]))
        };
        match rig.below(10) {
            0 => plan.steps = vec![rig.pick(&[Step::Fail(Code::NotFound), Step::Panic])],
            1 if plan.shape.downloads() => plan.steps = vec![Step::FailAt(rig.random(0..3))],
            1 => plan.breaks = plan.shape.uploads(),
            2 | 3 => plan.cancel_after = Some(MS * rig.pick(&[0, 1, 2, 300, 900])),
            4..7 => plan.deadline = Some(MS * rig.pick(&[300, 900, 100_000, 3_000_000])),
            _ => {}
        }
        plan
    });
    let calls = calls.ended().await;
    rig.settle().await;
    for call @ Outcome { plan, .. } in &calls {
        match (plan.steps.first(), plan.cancel_after, plan.deadline) {
            (Some(Step::Panic), ..) => call.is_within(Code::Unknown, ..).ran(1),
            (Some(Step::FailAt(at)), ..) => {
                assert_eq!(call.items, *at, "{call:?}");
                call.is_within(Code::Unavailable, ..)
            }
            (Some(_), ..) => call.is_within(Code::NotFound, ..).ran(1),
            (_, Some(_), _) if call.code() == Code::Cancelled => call,
            (.., Some(deadline)) if deadline < plan.duration() => {
                call.is(Code::DeadlineExceeded, deadline)
            }
            _ if plan.breaks => call.is_within(Code::DataLoss, ..),
            _ => call.is_as_planned(),
        };
        for run in rig.runs(call.id) {
            assert!(
                run.ended <= Some(call.began + call.took + 10 * MS),
                "a handler outlasts {call:?}"
            );
            assert!(
                plan.deadline
                    .is_none_or(|it| run.deadline.unwrap().abs_diff(call.began + it) < 10 * MS),
                "a handler has another deadline: {call:?}"
            );
        }
    }
    for code in [
        Code::Ok,
        Code::NotFound,
        Code::Unknown,
        Code::Unavailable,
        Code::DeadlineExceeded,
    ] {
        let counted = metrics
            .render()
            .lines()
            .filter_map(|it| {
                it.split_once(&format!("code=\"{}\"}} ", code.name()))?
                    .1
                    .parse::<usize>()
                    .ok()
            })
            .sum::<usize>();
        assert_eq!(
            counted,
            calls.iter().filter(|it| it.code() == code).count(),
            "the metrics of {code:?}"
        );
    }
    assert_eq!(
        (rig.dials(), metrics.calls_in_flight()),
        (dials, 0),
        "the calls have cost a connection or a place"
    );
    rig
}

/// Messages arrive whole, at the edges of frames, windows and the limit.
pub async fn sizes(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |_| {}).await;
    let (caller, max) = (rig.caller(), rig.settings.max_bytes);
    let size = || {
        rig.pick(&[
            300,
            300,
            16 << 10,
            64 << 10,
            64 << 10,
            max.min(512 << 10) - 60,
            max - 60,
            max + max / 100,
        ]) + rig.below(200)
            - 170
    };
    let small = Plan {
        items: rig.pick(&[0, 1, 300]),
        request_bytes: rig.pick(&[0, 500]),
        reply_bytes: rig.pick(&[0, 500]),
        ..rig.shape().quick()
    };
    let small = caller.start(small);
    let calls = caller.burst(3, || Plan {
        request_bytes: size(),
        reply_bytes: size(),
        items: rig.random(1..3),
        has_metadata: rig.one_in(2),
        ..rig.shape().quick()
    });
    calls
        .each(|it| {
            if it.plan.request_bytes.max(it.plan.reply_bytes) > max {
                it.is(Code::ResourceExhausted, MS)
            } else {
                it.is_as_planned()
            }
        })
        .await;
    small.await.unwrap().is_as_planned();
    assert_eq!(rig.dials(), 1);
    rig
}

/// Streams that nobody reads stop their sources, delay no other call, and continue later.
pub async fn backpressure(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |it| it.encoding = None).await;
    let (caller, shape) = (rig.caller(), rig.pick(&[Shape::Download, Shape::Upload]));
    let (bytes, items) = rig.pick(&[(90_000, 60), (30_000, 60), (4000, 250)]);
    let plan = Plan {
        request_bytes: bytes,
        reply_bytes: bytes,
        items,
        stall: SECOND * rig.pick(&[4, 12]),
        ..shape.quick()
    };
    let complete = caller.start(plan.clone());
    let expiring = caller.burst(rig.below(3), || plan.clone().within(SECOND));
    sleep(SECOND / 2).await;
    assert!(
        rig.facts()
            .calls
            .iter()
            .all(|it| it.produced * bytes < 3 << 20),
        "a source runs far ahead of its reader"
    );
    caller
        .burst(2, || Plan {
            reply_bytes: 90_000,
            request_bytes: 90_000,
            ..rig.shape().quick()
        })
        .each(Outcome::is_as_planned)
        .await;
    complete.await.unwrap().is_as_planned();
    expiring
        .each(|it| it.is_within(Code::DeadlineExceeded, SECOND..))
        .await;
    rig
}

/// On a narrow link, an urgent call overtakes bulk data, and slow progress is no silence.
pub async fn priorities(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |it| it.encoding = None).await;
    let caller = rig.caller();
    rig.throttle(&rig.hosts[0], rig.host(), 50_000);
    let sizes = |bytes, is_up| if is_up { (bytes, 0) } else { (0, bytes) };
    let is_up = rig.one_in(2);
    let plan = |bytes, priority, shape: Shape| {
        let (request_bytes, reply_bytes) = sizes(bytes, is_up);
        Plan {
            request_bytes,
            reply_bytes,
            items: 1,
            priority: Some(priority),
            ..shape.quick()
        }
    };
    let (bytes, at) = (rig.pick(&[60_000, 90_000]), rig.below(2));
    let [low, high] = [
        [Priority::Bulk, Priority::Normal],
        [Priority::High, Priority::Critical],
    ][at];
    let bulk = caller.burst(8, || plan(bytes, low, rig.shape()));
    sleep(SECOND).await;
    let urgent = caller
        .run(plan(rig.pick(&[50_000, 70_000]), high, rig.shape()))
        .await;
    // TCP has one queue.
    urgent.is_within(Code::Ok, ..MS * if rig.is_grpc() { 20_000 } else { 1800 });
    bulk.each(|it| it.is_within(Code::Ok, ..20 * SECOND)).await;
    assert_eq!(rig.dials(), 1);
    rig
}

/// Handlers call back while their calls hold all places. A chain that can never get a place fails.
pub async fn nested_calls(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &[Style::Agent], |it| {
        (it.max_calls, it.subscribes) = (4, false)
    })
    .await;
    let caller = rig.caller();
    let plan = |depth| Plan {
        calls_back: Some(depth),
        ..Shape::Once.taking(100 * MS).within(60 * SECOND)
    };
    caller
        .burst(4, || plan(3))
        .each(Outcome::is_as_planned)
        .await;
    if rig.one_in(3) {
        caller
            .run(plan(60))
            .await
            .is_within(Code::ResourceExhausted, 10 * SECOND..11 * SECOND);
        caller
            .burst(4, || plan(3))
            .each(Outcome::is_as_planned)
            .await;
    } else {
        // A long queue is no deadlock, if it moves or if this side handles no call.
        let (count, seconds) = rig.pick(&[(5, 12), (20, 3)]);
        let other = if caller.from == 0 {
            rig.forward()
        } else {
            rig.reverse(0)
        }
        .burst(usize::from(count > 5), || Shape::Once.taking(15 * SECOND));
        caller
            .burst(count, || Shape::Once.taking(seconds * SECOND))
            .each(|it| it.is_within(Code::Ok, ..))
            .await;
        other.each(Outcome::is_as_planned).await;
    }
    rig
}

/// The earliest deadline applies, whoever sets it, also while the server is silent.
pub async fn deadline_layer(sim: &Simulation) -> Rig {
    let (layer, is_on_server) = (
        Deadline::default_of(2 * SECOND).and_at_most(3 * SECOND),
        sim.random(0..2) == 0,
    );
    let rig = Rig::warm(sim, DIRECT, |it| {
        (it.deadline, it.subscribes) = (is_on_server.then_some(layer), false)
    })
    .await;
    let caller = rig.caller();
    let caller = if rig.one_in(3) {
        caller.through(Channel::new(Relay::new(caller.channel.clone())))
    } else {
        caller
    };
    let has_layer = is_on_server || rig.below(3) > 0;
    let caller = if is_on_server || !has_layer {
        caller
    } else {
        caller.layer(&layer)
    };
    let calls = caller.burst(8, || Plan {
        deadline: rig
            .pick(&[None, Some(SECOND), Some(2500 * MS), Some(9 * SECOND)])
            .filter(|_| has_layer)
            .or_else(|| (!has_layer).then_some(SECOND)),
        ..rig.lasting(30 * SECOND)
    });
    let stream = caller.burst(has_layer.into(), || Plan {
        gap: 9 * SECOND,
        ..Shape::Download.quick()
    });
    let own = caller.start(Shape::Urgent.taking(40 * SECOND));
    sleep(SECOND / 2).await;
    if !is_on_server && rig.one_in(2) {
        rig.partition(&rig.hosts[0], rig.host());
        drop(rig.trouble([0, 1], Kind::Silence));
    }
    calls
        .each(|it| {
            it.is(
                Code::DeadlineExceeded,
                it.plan.deadline.unwrap_or(2 * SECOND).min(3 * SECOND),
            )
        })
        .await;
    stream
        .each(|it| it.is(Code::DeadlineExceeded, 2 * SECOND))
        .await;
    own.await.unwrap().is(
        Code::DeadlineExceeded,
        SECOND * if has_layer { 3 } else { 30 },
    );
    rig.settle().await;
    rig.heal();
    rig
}
