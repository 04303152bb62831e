//! Servers and clients that end their connections on purpose.

use std::time::Duration;

use blixard_rpc::{Code, Streaming, middleware::Limit, peers::ChannelState, testing::Simulation};
use tokio::time::{sleep, timeout};

use super::rig::Rig;
use crate::{
    caller::{Outcome, SLACK},
    nodes::Style,
    plan::Shape,
    service::{Item, Work as _, WorkClient},
    settings::{MS, SECOND},
};

/// Calls in flight have the grace period, subscriptions end at once, and the server stops after its last call.
pub async fn shutdown(sim: &Simulation) -> Rig {
    let mut rig = Rig::warm(sim, &Style::ALL, |it| {
        it.grace = SECOND * sim.random(4..8) as u32
    })
    .await;
    let (grace, longest) = (rig.settings.grace, rig.below(3));
    // An agent gives the calls of its hub five seconds, whatever the hub allows.
    let caller = if grace > 5 * SECOND {
        rig.forward()
    } else {
        rig.caller()
    };
    let times = [SECOND, grace - SECOND / 2, grace + 3 * SECOND];
    let (calls, last) = (
        caller.burst(6, || rig.lasting(rig.pick(&times[..=longest]))),
        caller.start(Shape::Once.taking(times[longest])),
    );
    let client = WorkClient::new(rig.client.channel.clone());
    let mut news = rig.host().run(client.follow(0, 0)).await.unwrap();
    let unread = if rig.one_in(4) {
        rig.host().run(client.follow(0, 90_000)).await.ok()
    } else {
        None
    };
    news.next().await;
    sleep(200 * MS).await;
    let stopping = rig.shut_down(0);
    assert_eq!(
        timeout(2 * SLACK, news.collect())
            .await
            .unwrap()
            .unwrap_err()
            .code(),
        Code::Unavailable
    );
    let (took, expected) = (
        stopping.await.unwrap(),
        grace.min(times[longest] - 200 * MS),
    );
    assert!(
        took + SLACK > expected
            && took < expected + MS * if unread.is_some() { 3000 } else { 1100 },
        "the shutdown takes {took:?}, not {expected:?}"
    );
    rig.settle().await;
    rig.replace(0, Duration::ZERO).await;
    for call in calls
        .ended()
        .await
        .iter()
        .chain([&last.await.unwrap()])
        .filter(|it| it.plan.duration() < grace || !it.plan.may_repeat())
    {
        if call.plan.duration() < grace {
            call.is_as_planned()
        } else {
            call.is(Code::Unavailable, grace + 200 * MS)
        };
    }
    drop(unread);
    rig
}

/// No call fails if the server returns within eight seconds, and a subscription resumes.
pub async fn restart(sim: &Simulation) -> Rig {
    let mut rig = Rig::warm(sim, &Style::ALL, |_| {}).await;
    let (caller, pause, client) = (
        rig.forward(),
        MS * rig.pick(&[0, 300, 6500]),
        WorkClient::new(rig.client.channel.clone()),
    );
    let news = rig.host().spawn(async move {
        let mut items = Streaming::resume(
            0,
            async move |from| client.follow(from, 0).await,
            |it: &Item| it.number + 1,
        );
        for number in 0..3 {
            assert_eq!(items.next().await.unwrap().unwrap().number, number);
        }
    });
    let delay = MS * rig.pick(&[1, 1, 20]);
    rig.delay(&rig.hosts[0], rig.host(), delay);
    let calls = caller.steadily(24, delay / 2, || rig.lasting(MS * rig.pick(&[0, 0, 30])));
    let later = caller.steadily(6, 300 * MS, || rig.shape().quick());
    sleep(delay * rig.below(6) as u32).await;
    rig.shut_down(0).await.unwrap();
    rig.replace(0, pause).await;
    for calls in [calls, later] {
        calls
            .each(|it| it.is_within(Code::Ok, ..pause + 3 * SECOND).ran(1))
            .await;
    }
    timeout(15 * SECOND, news).await.unwrap().unwrap();
    if rig.one_in(3) {
        rig.shut_down(0).await.unwrap();
        caller
            .run(Shape::Once.quick())
            .await
            .is_within(Code::Unavailable, 6 * SECOND..30 * SECOND)
            .is_refused("");
        rig.replace(0, Duration::ZERO).await;
    }
    rig
}

/// No handler begins after a revocation, wherever its call waits.
pub async fn revocation(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &Style::ALL, |it| {
        it.limit = (sim.random(0..2) == 0).then(|| Limit::with_queue("narrow", 6, 100))
    })
    .await;
    let (caller, peers) = (rig.forward(), &rig.nodes[0].peers);
    let (long, session) = (
        rig.caller().burst(2, || rig.lasting(20 * SECOND)),
        peers.sessions().remove(0),
    );
    session.set(7);
    sleep(SLACK).await;
    let calls = caller.steadily(24, MS * rig.pick(&[0, 1]) / 4, || {
        if rig.one_in(3) {
            Shape::Post.quick()
        } else {
            rig.lasting(MS * rig.pick(&[0, 2]))
        }
    });
    sleep(MS * rig.random(1..4) as u32).await;
    for _ in 0..rig.below(8) {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        peers.sessions().len(),
        rig.names()
            .iter()
            .map(|it| peers.revoke(it, "stolen"))
            .sum::<usize>()
    );
    rig.facts().revoked.insert((1, 0), Some(rig.elapsed()));
    assert!(peers.is_empty() && session.get::<i32>().is_none());
    rig.settle().await;
    for call in long.ended().await {
        assert!(
            call.took < SECOND && format!("{:?}", call.result).contains("stolen"),
            "{call:?}"
        );
    }
    calls.ended().await;
    sleep(3 * SECOND).await;
    caller
        .run(Shape::Once.quick().waiting(9 * SECOND))
        .await
        .is_within(Code::PermissionDenied, ..SECOND)
        .is_refused("stolen");
    assert!(peers.is_empty() && rig.names().iter().all(|it| peers.reinstate(it)));
    rig.facts().revoked.clear();
    sleep(11 * SECOND).await;
    rig.caller().run(Shape::Once.quick()).await.is_as_planned();
    rig
}

/// `close` waits for one-way calls, lets other calls finish, refuses new ones, and ends an offer.
pub async fn close(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &Style::ALL, |_| {}).await;
    let (caller, work) = (rig.forward(), SECOND * rig.pick(&[0, 1, 8]));
    let calls = caller.burst(rig.below(3), || rig.lasting(12 * SECOND));
    let offered = rig
        .reverse(0)
        .burst(if caller.is_duplex { rig.below(3) } else { 0 }, || {
            rig.lasting(SECOND * rig.pick(&[4, 20]))
        });
    sleep(SLACK).await;
    let news = rig.hosts[0]
        .run(WorkClient::new(rig.reverse(0).channel).follow(0, 0))
        .await;
    let (post, channel) = (
        caller.run(Shape::Post.taking(work)).await,
        caller.channel.clone(),
    );
    let (ledger, id) = (rig.ledger.clone(), post.is(Code::Ok, MS).id);
    let closing = rig.host().spawn(async move {
        channel.close().await.unwrap();
        assert!(ledger.runs(id)[0].is_complete);
    });
    sleep(MS).await;
    caller
        .run(Shape::Once.quick())
        .await
        .is(Code::FailedPrecondition, MS)
        .is_refused("closed");
    assert_eq!(caller.channel.state(), ChannelState::Closed);
    let withdrawn = work.min(5 * SECOND);
    sleep(withdrawn + SLACK).await;
    if caller.is_duplex {
        timeout(MS, news.unwrap().collect())
            .await
            .unwrap()
            .unwrap_err();
    }
    assert!(
        rig.nodes[0]
            .peers
            .sessions()
            .iter()
            .all(|it| !it.is_callable())
    );
    rig.reverse(0).run(Shape::Once.quick()).await.is_refused("");
    timeout(6 * SECOND, closing).await.unwrap().unwrap();
    calls.each(Outcome::is_as_planned).await;
    offered
        .each(|it| {
            if it.plan.duration() < 5 * SECOND {
                it.is_as_planned()
            } else {
                it.is_within(Code::Unavailable, 5 * SECOND..withdrawn + 6 * SECOND)
            }
        })
        .await;
    sleep(3 * SECOND).await;
    assert!(
        rig.nodes[0].peers.is_empty(),
        "a closed channel keeps its connection"
    );
    rig
}

/// A gRPC server that limits the age of connections fails no call.
pub async fn aged_connections(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &[Style::Grpc], |it| it.max_age = Some(300 * MS)).await;
    if rig.one_in(3) {
        // On a very slow path, calls cross the last GOAWAY.
        rig.delay(&rig.hosts[0], rig.host(), 6 * SECOND);
        sleep(SECOND).await;
        let calls = rig
            .forward()
            .steadily(6, SECOND, || Shape::Once.quick().waiting(60 * SECOND));
        sleep(7 * SECOND).await;
        rig.heal();
        calls.each(|it| it.is_within(Code::Ok, ..)).await;
        return rig;
    }
    rig.delay(&rig.hosts[0], rig.host(), MS * rig.pick(&[1, 15]));
    let calls = rig.forward().steadily(40, MS * rig.pick(&[25, 110]), || {
        rig.shape().taking(MS * rig.pick(&[0, 0, 700]))
    });
    calls
        .each(|it| {
            it.is_within(Code::Ok, ..it.plan.duration() + 400 * MS)
                .ran(1)
        })
        .await;
    assert!(
        (2..20).contains(&rig.dials()),
        "{} connections",
        rig.dials()
    );
    rig
}
