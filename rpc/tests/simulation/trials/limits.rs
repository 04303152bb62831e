//! Limits hold exactly, also after calls have ended in every possible way.

use blixard_rpc::{
    Code, Priority, connect, middleware::Limit, observe::Metrics, testing::Simulation,
};
use tokio::time::sleep;

use super::rig::{DIRECT, PLAIN, Rig};
use crate::{
    caller::{Caller, Outcome, SLACK},
    nodes::Style,
    plan::{Plan, Shape, Step},
    settings::{MS, SECOND},
};

/// Makes calls that end in all ways, so that a leaked place shows afterwards.
async fn wear(rig: &Rig, caller: &Caller) {
    let calls = caller.steadily(16, MS * rig.pick(&[0, 15]), || {
        let plan = Plan {
            reply_bytes: rig.pick(&[0, 0, 70_000]),
            ..rig.lasting(MS * rig.pick(&[0, 60]))
        };
        match rig.below(6) {
            0 | 1 => Plan {
                cancel_after: Some(MS * rig.pick(&[0, 1, 2, 20])),
                ..plan
            },
            2 => plan.within(20 * MS),
            3 => Plan {
                steps: vec![rig.pick(&[Step::Panic, Step::Fail(Code::NotFound)])],
                ..plan
            },
            _ => plan,
        }
    });
    calls.ended().await;
    rig.settle().await;
}

/// Calls wait for a place on their connection, in order. Critical calls do not, and streams get further connections.
pub async fn connection_places(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |it| {
        (it.max_calls, it.subscribes) = (16, false)
    })
    .await;
    let caller = rig.caller();
    wear(&rig, &caller).await;
    let first = caller.steadily(16, 20 * MS, || Shape::Once.taking(2 * SECOND));
    sleep(350 * MS).await;
    let queued = caller.steadily(4, 20 * MS, || Shape::Once.taking(SECOND));
    caller
        .run(Shape::Once.quick().within(SECOND))
        .await
        .is(Code::DeadlineExceeded, SECOND)
        .is_refused("max_calls");
    caller.run(Shape::Urgent.quick()).await.is_as_planned();
    first.each(Outcome::is_as_planned).await;
    let queued = Vec::from_iter(
        queued
            .ended()
            .await
            .iter()
            .map(|it| it.is(Code::Ok, 2650 * MS).id),
    );
    assert!(rig.are_in_order(&queued));

    let streams = caller.burst(if caller.is_duplex { 16 } else { 30 }, || Plan {
        gap: SECOND,
        ..Shape::Download.quick()
    });
    sleep(SECOND).await;
    caller
        .steadily(6, 10 * MS, || Shape::Once.quick())
        .each(Outcome::is_as_planned)
        .await;
    streams.each(|it| it.is_within(Code::Ok, ..3200 * MS)).await;
    assert_eq!(rig.dials(), if caller.is_duplex { 1 } else { 3 });
    rig
}

/// A server refuses the calls above its limit, and has a reserve for critical methods.
pub async fn server_places(sim: &Simulation) -> Rig {
    let is_of_peer = sim.random(0..2) == 0;
    let rig = Rig::warm(sim, DIRECT, |it| {
        *if is_of_peer {
            &mut it.peer_calls
        } else {
            &mut it.server_calls
        } = 6;
        it.subscribes = false;
    })
    .await;
    let caller = rig.caller();
    wear(&rig, &caller).await;
    if rig.one_in(2) {
        let lost = caller.burst(5, || rig.lasting(SECOND));
        sleep(SLACK).await;
        rig.reset(&rig.hosts[0], rig.host());
        lost.ended().await;
        sleep(SECOND).await;
    }
    let first = caller.burst(6, || rig.lasting(SECOND));
    sleep(2 * SLACK).await;
    caller
        .burst(3, || Plan {
            priority: rig.one_in(2).then_some(Priority::Critical),
            ..rig
                .pick(&[Shape::Once, Shape::Download, Shape::Upload])
                .quick()
        })
        .each(|it| it.is(Code::ResourceExhausted, MS).is_refused("max_calls"))
        .await;
    if !is_of_peer {
        caller.run(Shape::Urgent.quick()).await.is_as_planned();
    }
    first.each(Outcome::is_as_planned).await;
    rig
}

pub async fn limit_layer(sim: &Simulation) -> Rig {
    let (limit, is_on_server) = (Limit::with_queue("narrow", 3, 2), sim.random(0..2) == 0);
    let rig = Rig::warm(sim, DIRECT, |it| {
        (it.limit, it.subscribes) = (is_on_server.then(|| limit.clone()), false)
    })
    .await;
    let caller = if is_on_server {
        rig.caller()
    } else {
        // The login passes the limit too, which the first calls have filled.
        let settings = connect(rig.target(0, rig.is_grpc())).layer(limit.clone());
        let caller = rig
            .forward()
            .through(crate::nodes::open(settings, &rig, 1, Style::Iroh, &Metrics::new()).await);
        caller
            .burst(5, || Shape::Once.quick())
            .each(Outcome::is_as_planned)
            .await;
        caller
    };
    wear(&rig, &caller).await;
    let first = caller.burst(3, || rig.lasting(SECOND));
    sleep(SLACK).await;
    caller
        .run(Shape::Once.quick().within(200 * MS))
        .await
        .is(Code::DeadlineExceeded, 200 * MS)
        .ran(0);
    sleep(20 * MS).await;
    let queued = caller.burst(2, || rig.shape().quick());
    sleep(SLACK).await;
    caller
        .run(Shape::Once.quick())
        .await
        .is(Code::ResourceExhausted, MS)
        .is_refused("narrow");
    assert_eq!((limit.running(), limit.waiting(), rig.running()), (3, 2, 3));
    first.each(Outcome::is_as_planned).await;
    queued.each(|it| it.is(Code::Ok, 700 * MS)).await;
    rig
}

/// A connection above the limit waits for a place, and learns the limit if it gets none.
pub async fn connections(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, PLAIN, |it| {
        *if sim.random(0..2) == 0 {
            &mut it.connections
        } else {
            &mut it.peer_connections
        } = 2
    })
    .await;
    let open = async || rig.forward().through(rig.channel(0, rig.is_grpc()).await);
    let mut second = open().await;
    second.run(Shape::Once.quick()).await.is_as_planned();
    let first = rig.forward().start(rig.lasting(6 * SECOND));
    let refused = open()
        .await
        .run(Shape::Once.quick().within(10 * SECOND))
        .await;
    assert!(
        refused
            .result
            .as_ref()
            .is_err_and(|it| !it.was_accepted() || it.code() == Code::DeadlineExceeded)
            && refused.took >= 2 * SECOND,
        "{refused:?}"
    );
    sleep(6 * SECOND).await;
    for _ in 0..2 {
        let third = open().await;
        let waiting = third.start(Shape::Once.quick());
        sleep(SECOND).await;
        if rig.one_in(2) {
            rig.host().run(second.channel.close()).await.unwrap();
        }
        second = third;
        waiting.await.unwrap().is(Code::Ok, SECOND);
    }
    first.await.unwrap().is_as_planned();
    rig
}

/// Requests that handlers are done with and responses that are read do not count against the limits on memory.
pub async fn memory(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |it| {
        (it.max_bytes, it.inbound_bytes, it.unread_bytes) = (1 << 20, 700_000, 300_000)
    })
    .await;
    let (caller, large) = (
        rig.caller(),
        Plan {
            request_bytes: 200_000,
            items: 1,
            ..Shape::Upload.quick()
        },
    );
    if rig.settings.encoding.is_none() {
        let unread = caller.burst(usize::from(rig.one_in(2)), || Plan {
            reply_bytes: 1_000_000,
            items: 5,
            // The server looks every five seconds whether the client has read since then.
            stall: 12 * SECOND,
            ..Shape::Download.quick()
        });
        assert!(
            unread.ended().await.iter().all(|it| it.result.is_err()),
            "an unread response exceeds the limit"
        );
        rig.throttle(&rig.hosts[0], rig.host(), 1_000_000);
        caller
            .steadily(4, 300 * MS, || Plan {
                cancel_after: Some(150 * MS),
                ..large.clone()
            })
            .ended()
            .await;
        // A response that is read slowly does not count.
        caller
            .run(Plan {
                reply_bytes: 600_000,
                ..Shape::Download.quick()
            })
            .await
            .is_within(Code::Ok, ..);
        caller
            .run(Plan {
                request_bytes: 900_000,
                ..Shape::Once.quick()
            })
            .await
            .is_within(Code::ResourceExhausted, ..);
        rig.heal();
    }
    caller
        .steadily(6, 100 * MS, || Plan {
            gap: SECOND,
            ..large.clone()
        })
        .each(Outcome::is_as_planned)
        .await;
    rig
}
