//! When a channel dials, and how often.

use std::time::Duration;

use blixard_rpc::{
    Backoff, Channel, Code,
    middleware::{CallPolicy, MethodPolicy, Retry},
    observe::Metrics,
    peers::ChannelState,
    testing::Simulation,
};
use tokio::time::{sleep, timeout};

use super::rig::{DIRECT, PLAIN, Rig};
use crate::{
    caller::{Outcome, SLACK},
    ledger::Hook,
    nodes::Style,
    plan::{Shape, Step},
    settings::{MS, SECOND},
};

/// Callers learn why a hook fails. The channel backs off, keeps no connection, and begins anew after a success.
pub async fn locked_door(sim: &Simulation) -> Rig {
    let backoff = Backoff {
        first: 200 * MS,
        longest: 3200 * MS,
    };
    let rig = Rig::warm(sim, DIRECT, |it| {
        (it.pool.backoff, it.pool.connect_timeout) = (backoff, 6 * SECOND)
    })
    .await;
    let (caller, hook) = (
        rig.forward(),
        if rig.settings.has_logins {
            rig.pick(&[Hook::Admit, Hook::Login, Hook::Login])
        } else {
            Hook::Admit
        },
    );
    let step = rig.pick(&[
        Step::Fail(Code::Unavailable),
        Step::Fail(Code::Internal),
        Step::Fail(Code::Unauthenticated),
        Step::Panic,
        Step::Hang,
    ]);
    let code = if step == Step::Fail(Code::Unauthenticated) {
        Code::Unauthenticated
    } else {
        Code::Unavailable
    };
    let lock = async || {
        sleep(4 * SECOND).await;
        rig.facts().hooks.insert((0, hook), step);
        rig.facts().dials.clear();
        rig.reset(&rig.hosts[0], rig.host());
        sleep(MS).await;
    };
    lock().await;
    if step == Step::Hang {
        caller
            .run(Shape::Once.quick())
            .await
            .is(code, SECOND * if hook == Hook::Admit { 4 } else { 6 })
            .is_refused("");
    } else {
        // An agent dials without calls.
        let calls = caller.steadily(
            if caller.is_duplex && rig.one_in(2) {
                1
            } else {
                70
            },
            200 * MS,
            || Shape::Once.quick(),
        );
        sleep(14 * SECOND).await;
        calls
            .each(|it| {
                it.is_within(code, ..2 * SLACK)
                    .is_refused(if step == Step::Panic {
                        "panick"
                    } else {
                        "locked"
                    })
            })
            .await;
        let dials = rig.facts().dials.clone();
        let gaps = Vec::from_iter(dials.windows(2).map(|it| it[1] - it[0]));
        assert!(
            gaps.len() >= 6
                && gaps[5..]
                    .iter()
                    .all(|it| (1600 * MS..3500 * MS).contains(it)),
            "the pauses between dials are {gaps:?}"
        );
        assert!(
            rig.nodes[0].peers.sessions().len() <= 1,
            "failed connections stay open"
        );
    }
    let waiting = caller.start(rig.shape().quick().waiting(60 * SECOND));
    let (before, outage) = (rig.dials(), rig.pick(&[2, 12]));
    sleep(outage * SECOND).await;
    assert!(
        rig.dials() - before <= outage as usize * 2 + 2,
        "a waiting call dials in a loop"
    );
    rig.facts().hooks.clear();
    let (waiting, attempt) = (
        waiting.await.unwrap(),
        MS * if step == Step::Hang { 7200 } else { 1200 },
    );
    if code == Code::Unavailable {
        waiting.is_within(Code::Ok, ..outage * SECOND + attempt)
    } else {
        waiting.is_within(code, ..SECOND)
    };
    sleep(backoff.longest).await;
    caller.run(Shape::Once.quick()).await.is_as_planned();
    lock().await;
    caller.run(Shape::Once.quick()).await.is_refused("");
    rig.facts().hooks.clear();
    sleep(backoff.first * 2).await;
    caller.run(Shape::Once.quick()).await.is_as_planned();
    rig
}

/// Only calls that wait survive the absence of their server, and only until their deadline.
pub async fn absent_server(sim: &Simulation) -> Rig {
    let mut rig = Rig::cold(sim, &Style::ALL, |_| {}).await;
    rig.hosts[0].crash();
    let caller = rig.forward();
    let patient = match rig.below(3) {
        0 => caller.start(rig.shape().quick().waiting(60 * SECOND)),
        1 => caller
            .layer(&Retry::new())
            .start(rig.shape().quick().within(60 * SECOND)),
        _ => caller
            .layer(&CallPolicy::new().all(MethodPolicy::new().wait_for_server()))
            .start(rig.shape().quick()),
    };
    let (short, hasty) = (
        caller.start(Shape::Once.quick().waiting(3 * SECOND)),
        caller.start(Shape::Again.quick()),
    );
    let closed = caller.through(rig.channel(0, rig.one_in(2)).await);
    let abandoned = closed.start(Shape::Once.quick().waiting(60 * SECOND));
    short.await.unwrap().is(Code::DeadlineExceeded, 3 * SECOND);
    closed.channel.close().await.unwrap();
    abandoned
        .await
        .unwrap()
        .is(Code::FailedPrecondition, 3 * SECOND);
    assert!(!caller.channel.state().is_connected());
    rig.replace(0, 27 * SECOND).await;
    let reverse = rig.reverse(0).burst(caller.is_duplex.into(), || {
        rig.shape().quick().waiting(20 * SECOND)
    });
    hasty
        .await
        .unwrap()
        .is_within(
            Code::Unavailable,
            ..MS * if rig.is_grpc() { 100 } else { 25_000 },
        )
        .is_refused("");
    patient
        .await
        .unwrap()
        .is_within(Code::Ok, 30 * SECOND..32 * SECOND);
    reverse
        .each(|it| it.is_within(Code::Ok, ..2 * SECOND))
        .await;
    rig
}

/// The idle time begins after the last call or stream, and does not apply to an offer.
pub async fn idle_connection(sim: &Simulation) -> Rig {
    let idle = SECOND * sim.random(3..12) as u32;
    let rig = Rig::warm(sim, DIRECT, |it| {
        (it.pool.idle_timeout, it.subscribes) = (idle, false)
    })
    .await;
    let caller = rig.forward();
    for time in [idle * 5 / 2, Duration::ZERO] {
        caller.run(rig.lasting(time)).await.is_as_planned();
        sleep(idle - SECOND / 2).await;
        assert!(
            rig.dials() == 1 && caller.channel.state().is_connected(),
            "a connection in use was given up"
        );
    }
    sleep(SECOND).await;
    assert_eq!(
        (
            rig.nodes[0].peers.is_empty(),
            caller.channel.state() == ChannelState::Idle
        ),
        (!caller.is_duplex, !caller.is_duplex)
    );
    caller.run(rig.shape().quick()).await.is_as_planned();
    rig
}

/// A full pool gives up the connection that has been idle for the longest time, and never a busy one.
pub async fn small_pool(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| {
        (it.servers, it.pool.max_connections, it.has_logins) = (3, 2, false)
    })
    .await;
    let pool = blixard_rpc::Pool::with_config(rig.host().iroh_connector(), rig.settings.pool);
    let members = Vec::from_iter(rig.nodes.iter().map(|it| {
        rig.forward()
            .through(Channel::new(pool.channel(it.ticket.parse().unwrap())))
    }));
    for member in [0, 1, 0, 2] {
        members[member]
            .run(rig.shape().quick())
            .await
            .is_as_planned();
        sleep(SECOND).await;
    }
    assert_eq!(
        Vec::from_iter(rig.nodes.iter().map(|it| it.peers.len())),
        [1, 0, 1]
    );
    let busy = [0, 2].map(|it| members[it].burst(1, || rig.lasting(SECOND)));
    sleep(SLACK).await;
    members[1]
        .run(Shape::Once.quick())
        .await
        .is(Code::ResourceExhausted, MS)
        .is_refused("max_connections");
    for calls in busy {
        calls.each(Outcome::is_as_planned).await;
    }
    rig
}

/// `states` reports each change at once, in both directions.
pub async fn states(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &Style::ALL, |_| {}).await;
    let caller = rig.caller();
    let (handle, _) = crate::nodes::layered(&rig, caller.channel.clone(), &Metrics::new());
    let mut states = handle.states();
    let mut until = async |limit, is_wanted: fn(&ChannelState) -> bool| {
        timeout(limit, async {
            while !is_wanted(&states.next().await.unwrap()) {}
        })
        .await
        .unwrap()
    };
    until(MS, ChannelState::is_connected).await;
    rig.facts()
        .hooks
        .insert((0, Hook::Admit), Step::Fail(Code::Unauthenticated));
    rig.reset(&rig.hosts[0], rig.host());
    until(MS, |it| !it.is_connected()).await;
    caller.run(Shape::Once.quick()).await.is_refused("");
    assert!(
        rig.client.style.is_dual() || matches!(caller.channel.state(), ChannelState::Failed(_)),
        "{:?}",
        caller.channel.state()
    );
    rig.facts().hooks.clear();
    sleep(2 * SECOND).await;
    caller.run(Shape::Once.quick()).await.is_as_planned();
    until(MS, ChannelState::is_connected).await;
    rig.client.channel.close().await.unwrap();
    until(SLACK, |it| {
        matches!(it, ChannelState::Closed | ChannelState::Failed(_))
    })
    .await;
    rig
}
