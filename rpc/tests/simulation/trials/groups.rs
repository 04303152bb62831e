//! Which member of a group gets a call.

use std::time::Duration;

use blixard_rpc::{Code, connect, testing::Simulation};
use tokio::time::{sleep, timeout};

use super::rig::{PLAIN, Rig};
use crate::{
    caller::{Outcome, SLACK},
    causes::Kind,
    ledger::Hook,
    nodes::Style,
    plan::{Plan, Shape, Step},
    settings::{MS, SECOND},
};

/// Returns the times at which calls have reached the first server.
fn hits(calls: &[Outcome]) -> Vec<Duration> {
    calls
        .iter()
        .filter(|it| it.runs.iter().any(|run| run.node == 0))
        .map(|it| it.began)
        .collect()
}

/// A member that fails gets three calls, and then one after 3 and after 6 more seconds. It gets its share again when it has recovered.
pub async fn sick_member(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| it.servers = 2).await;
    let (group, caller, _) = rig.group(Style::Group).await;
    let load = async |count, ms: u32| {
        hits(
            &caller
                .steadily(count, ms * MS, || Shape::Once.quick().within(50 * MS))
                .ended()
                .await,
        )
    };
    caller.run(Shape::Once.quick()).await;
    sleep(SLACK).await;
    let step = rig.pick(&[
        Step::Fail(Code::Unavailable),
        Step::Fail(Code::DataLoss),
        Step::Panic,
        Step::Hang,
        Step::Fail(Code::NotFound),
        Step::Answer,
        Step::FailAt(0),
    ]);
    let [first, second] = [0, 1].map(|it| caller.through(group.members().remove(it).1));
    let slow = first.start(Shape::Once.taking(SECOND));
    sleep(MS).await;
    assert_eq!(load(6, 10).await, [MS; 0], "the busier member gets calls");
    // From now on, the first member is the less busy one, and gets every call unless it is avoided.
    let busy = second.burst(3, || Shape::Once.taking(25 * SECOND));
    rig.facts().moods.insert(0, step);
    sleep(MS).await;
    match step {
        Step::Fail(Code::NotFound) => assert_eq!(
            load(8, 100).await.len(),
            8,
            "errors of the application eject a member"
        ),
        Step::FailAt(_) => assert_eq!(
            hits(
                &caller
                    .steadily(8, 100 * MS, || Shape::Download.quick())
                    .ended()
                    .await
            )
            .len(),
            3
        ),
        Step::Answer => {
            let recovers = rig.trouble(
                [0; 2],
                Kind::Sick {
                    fails: false,
                    reports: true,
                },
            );
            assert!(
                load(10, 250).await.len() <= 3,
                "a member that is not serving gets calls"
            );
            recovers();
            assert!(
                load(10, 250).await.len() >= 7,
                "a member that serves again is avoided"
            );
            assert!(rig.facts().health_checks < 30);
        }
        _ => {
            let times = load(40, 250).await;
            assert!(
                times.len() == 5
                    && [3, 4].map(|it| (times[it] - times[it - 1]).as_secs()) == [3, 6],
                "a failing member gets calls at {times:?}"
            );
            rig.facts().moods.clear();
            sleep(12 * SECOND).await;
            assert_eq!(
                load(4, 100).await.len(),
                4,
                "a member that has recovered is avoided"
            );
        }
    }
    slow.await.unwrap().is_as_planned();
    busy.ended().await;
    // If all members are sick, they still get calls.
    rig.facts()
        .moods
        .extend([0, 1].map(|it| (it, Step::Fail(Code::Internal))));
    caller
        .steadily(9, 20 * MS, || Shape::Once.quick())
        .each(|it| it.is(Code::Internal, MS))
        .await;
    rig
}

/// A member gets no call until it has admitted the client and is known to serve, even if it is the first to answer.
pub async fn unready_member(sim: &Simulation) -> Rig {
    let mut rig = Rig::cold(sim, PLAIN, |it| it.servers = 2).await;
    let (fault, hook) = (
        rig.below(4),
        if rig.settings.has_logins && rig.one_in(2) {
            Hook::Login
        } else {
            Hook::Admit
        },
    );
    match fault {
        0 => drop(rig.trouble(
            [0; 2],
            Kind::Sick {
                fails: false,
                reports: true,
            },
        )),
        1 => rig.partition(&rig.hosts[0], rig.host()),
        _ => {
            _ = rig.facts().hooks.insert(
                (0, hook),
                if fault == 2 {
                    Step::Hang
                } else {
                    Step::Fail(Code::PermissionDenied)
                },
            )
        }
    }
    rig.delay(&rig.hosts[1], rig.host(), MS * rig.pick(&[1, 20]));
    let (_, caller, _) = rig.group(Style::Group).await;
    for call in caller
        .steadily(12, MS * rig.pick(&[1, 400]), || rig.shape().quick())
        .ended()
        .await
    {
        assert_eq!(rig.nodes(call.is_within(Code::Ok, ..SECOND / 2).id), [1]);
    }
    if fault == 2 && hook == Hook::Admit {
        // A client that balances over a name relies on the handshake alone.
        let connecting = rig.host().run(connect(rig.target(0, true)).into_future());
        timeout(SECOND, Box::pin(connecting)).await.unwrap_err();
    }
    if fault == 3 {
        // The refusal of one member is not the answer of the group.
        rig.shut_down(1).await.unwrap();
        caller
            .run(Shape::Once.quick())
            .await
            .is_within(Code::Unavailable, ..);
        rig.replace(1, Duration::ZERO).await;
    }
    rig.heal();
    rig.facts().hooks.clear();
    rig.facts().troubles.clear();
    sleep(21 * SECOND).await;
    assert!(
        !hits(
            &caller
                .steadily(30, 100 * MS, || Shape::Once.quick())
                .ended()
                .await
        )
        .is_empty(),
        "a member never returns"
    );
    rig
}

/// Calls to all members count each once. A member that stays keeps its connection, and a removed one loses the offer for good.
pub async fn membership(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| it.servers = 3).await;
    let style = rig.pick(&[Style::Group, Style::AgentOfGroup]);
    let (group, caller, targets) = rig.group(style).await;
    let all = || {
        group.call_all(async |to| {
            caller
                .through(to)
                .make(Shape::Once.taking(SECOND))
                .await
                .result
        })
    };
    rig.host()
        .run(Box::pin(async {
            let (began, width) = (rig.elapsed(), rig.below(3) + 1);
            assert_eq!(all().concurrency(width).quorum(3).await.unwrap().len(), 3);
            assert_eq!(
                (rig.elapsed() - began).as_secs() as usize,
                3_usize.div_ceil(width)
            );
            rig.facts()
                .moods
                .extend([(0, Step::Hang), (1, Step::Fail(Code::NotFound))]);
            timeout(2 * SECOND, all().first()).await.unwrap().unwrap();
            timeout(2 * SECOND, all().quorum(3))
                .await
                .unwrap()
                .unwrap_err();
            timeout(2 * SECOND, all().quorum(2)).await.unwrap_err();
        }))
        .await;
    rig.settle().await;
    rig.facts().moods.clear();
    let removed = caller.through(group.members().remove(0).1);
    let in_flight = removed.start(rig.lasting(2 * SECOND));
    let post = removed.run(Shape::Post.taking(SECOND)).await;
    sleep(SLACK).await;
    group.set(&targets[1..]).unwrap();
    assert_eq!(
        hits(&caller.burst(8, || Shape::Once.quick()).ended().await),
        [MS; 0]
    );
    caller.channel.flush().await.unwrap();
    assert!(
        rig.runs(post.id)[0].is_complete
            && rig.nodes[0]
                .peers
                .sessions()
                .iter()
                .all(|it| !it.is_callable())
    );
    in_flight.await.unwrap().is_as_planned();
    if style.offers() {
        removed.run(Shape::Once.quick()).await.is_refused("removed");
    }
    sleep(3 * SECOND).await;
    assert_eq!((rig.nodes[0].peers.len(), rig.dials()), (0, 3));
    group.set(&targets[..1]).unwrap();
    sleep(SLACK).await;
    assert_eq!(rig.nodes[0].peers.len(), 1, "a new member is not dialled");
    assert_eq!(hits(&[caller.run(Shape::Once.quick()).await]).len(), 1);
    // Calls leave a member that falls silent.
    group.set(&targets[..2]).unwrap();
    sleep(SLACK).await;
    rig.partition(&rig.hosts[0], rig.host());
    drop(rig.trouble([0, 3], Kind::Silence));
    caller
        .steadily(20, 400 * MS, || Shape::Once.quick().within(SECOND))
        .ended()
        .await[13..]
        .iter()
        .for_each(|it| _ = it.is_as_planned());
    rig.heal();
    rig
}

/// Callers that drop their calls also eject a member that hangs. A server calls its group with its own key.
pub async fn impatient_member(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| (it.servers, it.has_logins) = (2, false)).await;
    let own = blixard_rpc::serve(blixard_rpc::Router::new()).key(rig.host().key());
    let own = rig.host().run(own.spawn()).await.unwrap();
    let group = rig
        .host()
        .run(
            own.connect_group([0, 1].map(|it| rig.target(it, false)))
                .lazy(),
        )
        .await
        .unwrap();
    let caller = rig.forward().through(group.channel());
    rig.facts().moods.insert(0, Step::Hang);
    let plan = || Plan {
        cancel_after: Some(900 * MS),
        ..Shape::Once.quick()
    };
    let calls = caller.steadily(90, SECOND, plan).ended().await;
    assert!(
        hits(&calls[60..]).len() <= 5,
        "a member that hangs gets calls at {:?}",
        hits(&calls)
    );
    assert_eq!(rig.nodes[1].peers.sessions()[0].peer(), &rig.names()[0]);
    own.shutdown().await;
    rig
}
