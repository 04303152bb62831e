//! The order and the accounts of one-way calls.

use blixard_rpc::{
    Code, Priority,
    middleware::Limit,
    runner::Carry,
    testing::{Simulation, simulate},
};
use tokio::time::{sleep, timeout};

use super::rig::{DIRECT, DUAL, Rig};
use crate::{
    caller::SLACK,
    causes::Kind,
    nodes::Style,
    plan::{Plan, Shape},
    settings::{MS, SECOND},
};

/// One-way calls of all sizes begin in order and run beside each other, also across a restart, a migration or a new connection.
pub async fn order(sim: &Simulation) -> Rig {
    let mut rig = Rig::warm(sim, &[DIRECT, DIRECT, DUAL].concat(), |it| {
        it.max_calls = [4, 1024][sim.random(0..2) as usize];
        it.limit = (sim.random(0..3) == 0).then(|| Limit::with_queue("narrow", 8, 100));
        it.subscribes = false;
        it.max_age = (sim.random(0..4) == 0).then_some(200 * MS);
    })
    .await;
    let (caller, event) = (rig.caller(), rig.below(7));
    if rig.client.style != Style::Grpc
        && !rig.client.style.is_dual()
        && !rig.settings.has_slow_layer
        && rig.settings.max_calls > 4
    {
        // Over iroh, a small one-way call also begins before a later call with a response.
        let pair = async {
            [
                caller.make(Shape::Post.quick()).await.id,
                caller
                    .make(rig.pick(&[Shape::Once, Shape::Inline]).quick())
                    .await
                    .id,
            ]
        };
        let pair = rig.hosts[caller.from].run(Box::pin(pair)).await;
        sleep(SLACK).await;
        assert!(
            rig.are_in_order(&pair),
            "a call has overtaken a one-way call"
        );
    }
    rig.delay(&rig.hosts[0], rig.host(), MS * rig.pick(&[1, 12]));
    let (sender, work, priority) = (
        caller.clone(),
        MS * rig.pick(&[0, 5, 400]),
        rig.one_in(4).then_some(Priority::Bulk),
    );
    let may_cancel = rig.settings.max_bytes > 1_000_000;
    let sending = rig.hosts[caller.from].spawn(async move {
        let (ledger, mut ids) = (&sender.ledger, Vec::new());
        for _ in 0..30 {
            ids.push(
                sender
                    .make(Plan {
                        request_bytes: ledger.pick(&[0, 0, 0, 0, 0, 90_000]),
                        priority,
                        ..Shape::Post.taking(work)
                    })
                    .await
                    .id,
            );
            if ledger.one_in(30) {
                let given_up = Plan {
                    request_bytes: 1_000_000,
                    priority,
                    ..Shape::Post.quick()
                };

                if may_cancel {
                    futures_util::FutureExt::now_or_never(Box::pin(sender.make(given_up)));
                }
            }
            crate::service::pause(MS * ledger.pick(&[0, 0, 0, 1, 20])).await;
        }
        (sender.channel.flush().await, ids)
    });
    sleep(MS * rig.below(60) as u32).await;
    let mut began = rig.elapsed();
    match event {
        0 | 1 if caller.from == 1 => {
            rig.shut_down(0).await.unwrap();
            rig.replace(0, SLACK).await;
        }
        2 if rig.client.style.is_dual() => {
            rig.nodes[0].carry(&rig, 0, rig.pick(&[Carry::Iroh, Carry::Grpc]))
        }
        3 => rig.reset(&rig.hosts[0], rig.host()),
        4 | 5 if rig.settings.max_age.is_none() && !rig.client.style.is_dual() => {
            rig.partition(&rig.hosts[0], rig.host());
            sleep(12 * SECOND).await;
            rig.heal();
            began += 16 * SECOND;
        }
        _ => {}
    }
    let (flushed, ids) = sending.await.unwrap();
    assert!(
        rig.elapsed()
            < began
                + 30 * work
                + MS * if rig.settings.max_calls > 4 {
                    4000
                } else {
                    8000
                },
        "the calls wait for more than the earlier handlers"
    );
    assert!(flushed.is_ok() || event == 3, "{flushed:?}");
    assert!(
        flushed.is_err()
            || rig.are_in_order(&ids) && ids.iter().all(|it| rig.runs(*it)[0].is_complete),
        "calls are lost or out of order"
    );
    rig
}

/// A stalled agent delays its hub once. Its calls wait in a limited backlog, and `flush` reports those beyond it.
pub async fn stalled_peer(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &[Style::Agent], |it| {
        (it.max_calls, it.encoding) = (4, None)
    })
    .await;
    let (caller, other) = (rig.reverse(0), rig.reverse(0));
    for _ in 0..2 {
        let (began, mut ids, overflows) = (rig.elapsed(), Vec::new(), rig.one_in(5));
        for number in 0..if overflows { 60 } else { 16 } {
            let plan = Plan {
                request_bytes: usize::from(overflows) * 90_000,
                ..Shape::Post.taking(if number < 4 { 7 * SECOND } else { MS })
            };
            ids.push(caller.run(plan).await.id);
        }
        assert!(
            rig.elapsed().abs_diff(began + 5 * SECOND) < SLACK,
            "the sender has waited for {:?}",
            rig.elapsed() - began
        );
        assert_eq!(
            [
                caller.channel.flush().await.is_err(),
                other.channel.flush().await.is_err()
            ],
            [overflows; 2]
        );
        assert!(
            rig.are_in_order(&ids) && ids.iter().take(45).all(|it| rig.runs(*it)[0].is_complete)
        );
    }
    caller
        .run(Shape::Post.taking(2 * SECOND).within(SECOND))
        .await;
    let (flush, later) = (
        rig.hosts[0].spawn(async move { other.channel.flush().await }),
        caller.steadily(2, SLACK, || Shape::Once.quick()),
    );
    later.ended().await;
    // A flush does not wait for later calls.
    caller.run(Shape::Post.taking(3 * SECOND)).await;
    assert_eq!(
        timeout(SECOND, flush)
            .await
            .unwrap()
            .unwrap()
            .unwrap_err()
            .code(),
        Code::DeadlineExceeded
    );
    caller.channel.flush().await.unwrap_err();
    rig
}

/// A burst waits for the server instead of failing. Calls that cannot leave end at their deadline, and so does their `flush`.
pub async fn undelivered(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |_| {}).await;
    let caller = rig.caller();
    if rig.one_in(8) {
        let burst = async {
            for _ in 0..1100 {
                caller.make(Shape::Post.quick()).await;
            }
            caller.channel.flush().await
        };
        rig.hosts[caller.from].run(Box::pin(burst)).await.unwrap();
    }
    rig.partition(&rig.hosts[0], rig.host());
    drop(rig.trouble([0, 1], Kind::Silence));
    sleep(SECOND * rig.pick(&[0, 7])).await;
    caller
        .burst(3, || Shape::Post.quick().within(SECOND))
        .ended()
        .await;
    timeout(SECOND + SLACK, caller.channel.flush())
        .await
        .unwrap()
        .unwrap_err();
    rig.heal();
    rig
}

/// Large calls have their own streams, so small ones overtake them on the way. A server that stops taking calls
/// just then must not take only the later ones.
#[test]
fn a_restart_or_a_migration_amid_a_burst_keeps_the_order() {
    for seed in 0..40 {
        simulate(seed, async |sim| {
            let rig = Box::pin(interrupted_burst(&sim, seed % 4 == 0)).await;
            assert_eq!(rig.finish().await.facts().violations, [""; 0]);
            Ok(())
        });
    }
}

async fn interrupted_burst(sim: &Simulation, migrates: bool) -> Rig {
    let styles: &[_] = if migrates {
        &[Style::IrohOrGrpc]
    } else {
        &[Style::Iroh, Style::Agent]
    };
    let mut rig = Rig::warm(sim, styles, |it| {
        (it.max_calls, it.limit, it.subscribes) = (1024, None, false);
    })
    .await;
    rig.delay(&rig.hosts[0], rig.host(), 12 * MS);
    let sender = rig.forward();
    let sending = rig.host().spawn(async move {
        let mut ids = Vec::new();
        for _ in 0..20 {
            for request_bytes in [90_000, 0] {
                let plan = Plan {
                    request_bytes,
                    ..Shape::Post.quick()
                };
                ids.push(sender.make(plan).await.id);
            }
            sleep(MS).await;
        }
        (sender.channel.flush().await, ids)
    });
    sleep(MS * (12 + rig.below(20) as u32)).await;
    if migrates {
        rig.nodes[0].carry(&rig, 0, Carry::Grpc);
    } else {
        rig.shut_down(0).await.unwrap();
        rig.replace(0, SLACK).await;
    }
    let (flushed, ids) = sending.await.unwrap();
    flushed.unwrap();
    assert!(rig.are_in_order(&ids), "calls are lost or out of order");
    rig
}
