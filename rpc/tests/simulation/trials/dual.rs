//! Channels over both transports.

use blixard_rpc::{
    Channel, Code, connect,
    observe::Metrics,
    runner::{Carry, DualChannel, Prefer},
    testing::Simulation,
};
use tokio::time::sleep;

use super::rig::{DUAL, PLAIN, Rig};
use crate::{
    caller::{Outcome, SLACK},
    causes::Kind,
    nodes::Style,
    plan::Shape,
    settings::{MS, SECOND},
};

/// Calls follow their service, and return to the preferred transport within two seconds.
pub async fn migration(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DUAL, |_| {}).await;
    let (caller, prefers_grpc) = (rig.forward(), rig.client.style == Style::GrpcOrIroh);
    let check_preference = async || {
        for call in caller.burst(3, || rig.shape().quick()).ended().await {
            assert_eq!(call.is_as_planned().runs[0].is_grpc, prefers_grpc);
        }
    };
    check_preference().await;
    let pace = MS * rig.pick(&[1, 100]);
    let calls = caller.steadily(24, pace, || rig.lasting(MS * rig.pick(&[0, 0, 600])));
    let mut carry = Carry::default();
    for _ in 0..4 {
        sleep(pace * rig.random(1..7) as u32).await;
        carry = rig.pick(&[Carry::Iroh, Carry::Grpc]);
        rig.nodes[0].carry(&rig, 0, carry);
    }
    calls.each(Outcome::is_as_planned).await;
    let left_behind = caller.through(rig.channel(0, carry == Carry::Iroh).await);
    left_behind
        .run(rig.shape().quick())
        .await
        .is(Code::Unavailable, MS)
        .ran(0);
    rig.nodes[0].carry(&rig, 0, Carry::default());
    caller
        .steadily(9, 300 * MS, || Shape::Once.quick())
        .each(Outcome::is_as_planned)
        .await;
    check_preference().await;
    rig
}

/// A dead side delays calls by less than a second. Two servers stand for the two transports of one, so that one side can fail.
pub async fn failover(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| {
        (it.servers, it.max_calls, it.subscribes) = (2, 6, false)
    })
    .await;
    let (first, is_adaptive) = (rig.below(2), rig.one_in(5));
    let prefer = if is_adaptive {
        Prefer::Adaptive
    } else {
        [Prefer::Iroh, Prefer::Grpc][first]
    };
    let dual = rig
        .host()
        .run(async {
            DualChannel::preferring(
                prefer,
                rig.channel(0, false).await,
                rig.channel(1, true).await,
            )
        })
        .await;
    let caller = rig.forward().through(Channel::new(dual.clone()));
    let sides = async |count| {
        Vec::from_iter(
            caller
                .steadily(count, 250 * MS, || Shape::Once.quick())
                .ended()
                .await
                .iter()
                .map(|it| it.is_within(Code::Ok, ..SECOND).runs[0].node),
        )
    };
    if is_adaptive {
        for fast in [first, 1 - first] {
            rig.heal();
            rig.delay(&rig.hosts[1 - fast], rig.host(), 30 * MS);
            assert_eq!(sides(30).await[24..], [fast; 6]);
        }
        return rig;
    }
    assert_eq!(sides(2).await, [first; 2]);
    if rig.one_in(4) {
        // One-way calls do not wait for ever for those on a dead side, and `flush` reports that.
        rig.partition(&rig.hosts[first], rig.host());
        caller.run(Shape::Post.quick()).await;
        sleep(SECOND).await;
        let later = caller.start(Shape::Post.quick());
        sides(24).await;
        assert!(
            rig.nodes(later.await.unwrap().id) == [1 - first]
                && caller.channel.state().is_connected()
        );
        rig.heal();
        assert_eq!(
            caller.channel.flush().await.unwrap_err().code(),
            Code::Aborted
        );
        return rig;
    }
    if rig.one_in(4) {
        // A call that waits keeps the channel from becoming idle, so it moves as quickly after any time.
        let (long, delay) = (
            caller.start(Shape::Again.taking(20 * SECOND)),
            SECOND * rig.pick(&[1, 8, 15]),
        );
        sleep(delay).await;
        rig.partition(&rig.hosts[first], rig.host());
        drop(rig.trouble([first, 2], Kind::Silence));
        long.await
            .unwrap()
            .is_within(Code::Ok, ..delay + 20_750 * MS)
            .ran(2);
        rig.heal();
        return rig;
    }
    // A side that is busy is not dead. Six calls that move would fill the other side, so at least one stays.
    let mut first_shape = Some(Shape::Once);
    let sent = caller.burst(6, || {
        let drawn = rig.pick(&[Shape::Once, Shape::Once, Shape::Again]);
        first_shape.take().unwrap_or(drawn).taking(2 * SECOND)
    });
    sleep(SECOND).await;
    let unsent = caller.start(Shape::Once.quick());
    rig.partition(&rig.hosts[first], rig.host());
    drop(rig.trouble([first, 2], Kind::Silence));
    assert_eq!(
        unsent.await.unwrap().is_within(Code::Ok, ..SECOND).runs[0].node,
        1 - first
    );
    assert_eq!(sides(6).await, [1 - first; 6]);
    rig.heal();
    let back = sides(20).await;
    assert!(
        back[..3] == [1 - first; 3] && back[16..] == [first; 4],
        "{back:?}"
    );
    sent.each(|it| {
        it.is_within(Code::Ok, ..)
            .ran(1 + usize::from(it.plan.may_repeat()))
    })
    .await;
    assert_eq!(dual.stats().switches, 2);
    // An idle channel sends no probes, and probes before its next call.
    sleep(6 * SECOND).await;
    let checks = rig.facts().health_checks;
    sleep(6 * SECOND).await;
    assert_eq!(rig.facts().health_checks, checks);
    if rig.one_in(2) {
        rig.partition(&rig.hosts[first], rig.host())
    } else {
        drop(rig.trouble(
            [first; 2],
            Kind::Sick {
                fails: false,
                reports: true,
            },
        ))
    }
    assert_eq!(sides(2).await, [1 - first; 2]);
    rig.heal();
    rig
}

/// A side that fails again soon after its return stays away for twice as long. If both sides fail, the first that returns is used.
pub async fn flapping(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| it.servers = 2).await;
    let first = rig.below(2);
    let settings = connect(rig.target(first, first == 1)).or(rig.target(1 - first, first == 0));
    let caller = rig
        .forward()
        .through(crate::nodes::open(settings, &rig, 2, Style::Iroh, &Metrics::new()).await);
    let side = async || {
        caller
            .run(Shape::Again.quick())
            .await
            .is_within(Code::Ok, ..SECOND)
            .runs
            .last()
            .unwrap()
            .node
    };
    assert_eq!(side().await, first);
    for seconds in [1, 2, 4, 8] {
        rig.partition(&rig.hosts[first], rig.host());
        assert_eq!(side().await, 1 - first);
        rig.heal();
        let healed = rig.elapsed();
        while side().await != first && rig.elapsed() < healed + 20 * SECOND {
            sleep(400 * MS).await;
        }
        assert!(
            (seconds * SECOND / 2 - SLACK..(seconds + 2) * SECOND)
                .contains(&(rig.elapsed() - healed)),
            "the side is back after {:?}",
            rig.elapsed() - healed
        );
    }
    (0..2).for_each(|it| rig.partition(&rig.hosts[it], rig.host()));
    drop(rig.trouble([2; 2], Kind::Silence));
    caller
        .run(Shape::Again.quick().within(2 * SECOND))
        .await
        .is(Code::DeadlineExceeded, 2 * SECOND);
    rig.heal();
    rig.partition(&rig.hosts[first], rig.host());
    sleep(SECOND).await;
    assert_eq!(side().await, 1 - first);
    rig.heal();
    rig
}
