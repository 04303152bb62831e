//! Silent peers, and connections that are lost.

use std::time::Duration;

use blixard_rpc::{
    Code, connect,
    observe::Metrics,
    testing::Simulation,
    transport::grpc::{GrpcConnector, KeepAlive},
};
use tokio::time::sleep;

use super::rig::{DIRECT, Rig};
use crate::{
    caller::{Outcome, SLACK},
    causes::Kind,
    nodes::{Client, Style},
    plan::Shape,
    settings::{MS, SECOND},
};

/// Calls in flight survive a silence up to `max_silence`, and end on both sides then.
pub async fn silence(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |it| {
        it.max_silence = SECOND * if sim.random(0..4) == 0 { 75 } else { 30 }
    })
    .await;
    let (caller, limit, [server, client]) = (
        rig.caller(),
        rig.settings.max_silence,
        [&rig.hosts[0], rig.host()],
    );
    let length = rig.pick(&[
        2 * SECOND,
        6 * SECOND,
        limit - 8 * SECOND,
        limit + 15 * SECOND,
    ]);
    let calls = caller.burst(4, || rig.lasting(length + 3 * SECOND));
    sleep(SECOND / 2).await;
    let freezes = length < limit && rig.one_in(3);
    drop(rig.trouble([caller.to[0]; 2], Kind::Silence));
    if freezes {
        rig.hosts[caller.to[0]].freeze()
    } else {
        rig.partition(server, client)
    }
    sleep(length - SECOND / 2).await;
    let (state, suspect_after) = (
        rig.client.channel.state(),
        SECOND * if rig.is_grpc() { 25 } else { 5 },
    );
    assert!(
        freezes
            || if length > suspect_after {
                !state.is_connected()
            } else {
                length > 6 * SECOND || state.is_connected()
            },
        "{state:?} after {length:?}"
    );
    if length > limit {
        assert_eq!(
            (rig.running(), rig.nodes[0].peers.len()),
            (0, 0),
            "the server keeps a silent client"
        );
        rig.heal();
        calls
            .each(|it| {
                if it.plan.may_repeat() {
                    it
                } else {
                    it.is_within(Code::Unavailable, limit - 2 * SECOND..limit + 12 * SECOND)
                }
            })
            .await;
        caller
            .run(Shape::Once.quick().waiting(15 * SECOND))
            .await
            .is_within(Code::Ok, ..);
    } else {
        let late = caller.burst(2, || Shape::Once.quick());
        sleep(SECOND / 2).await;
        rig.heal();
        rig.hosts[caller.to[0]].thaw();
        late.each(|it| it.is_within(Code::Ok, ..16 * SECOND)).await;
        calls.each(|it| it.is_within(Code::Ok, ..).ran(1)).await;
        assert!(
            rig.dials() == 1 || length > 2 * SECOND,
            "a short silence has cost the connection"
        );
    }
    sleep(2 * SECOND).await;
    caller.run(rig.shape().quick()).await.is_as_planned();
    assert!(caller.channel.state().is_connected());
    rig
}

/// The end of a connection ends its calls on both sides. Only idempotent calls run again.
pub async fn lost_connection(sim: &Simulation) -> Rig {
    let mut rig = Rig::warm(sim, DIRECT, |it| {
        it.peer_connections = if sim.random(0..3) == 0 { 1 } else { 16 }
    })
    .await;
    let caller = rig.caller();
    let calls = caller.burst(8, || rig.lasting(30 * SECOND));
    caller.run(Shape::Post.taking(30 * SECOND)).await;
    let (began, mut noticed, fault) = (rig.elapsed(), SLACK, rig.below(4));
    sleep(SECOND).await;
    let victim = rig.below(2);
    match fault {
        0 => rig.reset(&rig.hosts[0], rig.host()),
        1 => rig.nodes[0].peers.sessions()[0].close("kicked"),
        _ => {
            drop(rig.trouble([victim; 2], Kind::Crash));
            // A hub also recognises the crash of a hidden agent, when its key connects again.
            if victim == 1 && caller.is_duplex && rig.one_in(2) {
                rig.host().firewall();
            }
            noticed = if rig.is_grpc() { SLACK } else { 9 * SECOND };
            if victim == 0 {
                rig.replace(0, Duration::ZERO).await;
            } else {
                rig.host().crash();
                rig.client = Client::start(&rig, 1, rig.client.style, &rig.nodes).await;
                // At the limit of its key, the new connection displaces the silent one.
                rig.forward().run(Shape::Once.quick()).await.is_within(
                    Code::Ok,
                    ..if rig.settings.peer_connections > 1 {
                        SLACK
                    } else {
                        1500 * MS
                    },
                );
                rig.caller().run(Shape::Once.quick()).await.is_as_planned();
            }
        }
    }
    sleep(noticed).await;
    assert!(
        rig.facts()
            .calls
            .iter()
            .flat_map(|it| &it.runs)
            .all(|it| it.ended.is_some() || it.began >= began + SECOND),
        "a handler outlasts its connection"
    );
    if fault < 2 || victim != caller.from {
        caller.channel.flush().await.unwrap_err();
        caller.channel.flush().await.unwrap();
        for call in calls.ended().await {
            // The channels of a hub do not retry. A stream of requests in postcard cannot be encoded again for a new connection.
            if call.plan.may_repeat() && caller.from == 1 {
                call.is_within(Code::Ok, ..).ran(2);
            } else {
                call.is_within(Code::Unavailable, ..SECOND + noticed);
                assert!(
                    fault != 1 || rig.is_grpc() || format!("{:?}", call.result).contains("kicked"),
                    "{call:?}"
                );
            }
        }
    }
    sleep(SECOND).await;
    rig.caller().run(rig.shape().quick()).await.is_as_planned();
    rig
}

/// Pings keep a quiet connection open, however long its calls take. A keep-alive of gRPC also finds a frozen server.
pub async fn quiet_connection(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |it| {
        if sim.random(0..2) == 0 {
            it.is_quiet = true
        } else {
            it.max_silence = 20 * SECOND
        }
    })
    .await;
    let pings = rig.is_grpc() && rig.one_in(2);
    let connector = GrpcConnector::new()
        .permitted_ping_interval(10 * SECOND)
        .keep_alive(KeepAlive {
            interval: 10 * SECOND,
            timeout: 4 * SECOND,
        });
    let caller = if pings {
        rig.forward().through(
            crate::nodes::open(
                connect(rig.target(0, true)).grpc(connector),
                &rig,
                1,
                Style::Grpc,
                &Metrics::new(),
            )
            .await,
        )
    } else {
        rig.caller()
    };
    caller
        .burst(2, || rig.lasting(rig.settings.max_silence * 3))
        .each(Outcome::is_as_planned)
        .await;
    sleep(30 * SECOND).await;
    assert!(rig.dials() == 1 + usize::from(pings) && caller.channel.state().is_connected());
    let (call, limit) = (
        caller.start(Shape::Once.taking(900 * SECOND)),
        rig.settings.max_silence,
    );
    sleep(SECOND).await;
    // Only pings of HTTP/2 reveal a frozen process, because its kernel answers for TCP.
    let frozen = &rig.hosts[if pings { 0 } else { 1 }];
    drop(rig.trouble([usize::from(!pings); 2], Kind::Silence));
    if rig.is_grpc() && !pings {
        rig.partition(&rig.hosts[0], frozen);
    }
    frozen.freeze();
    sleep(if pings {
        15 * SECOND
    } else {
        limit + 25 * SECOND
    })
    .await;
    assert!(
        if pings {
            call.is_finished()
        } else {
            rig.nodes[0].peers.is_empty()
        },
        "a frozen peer is kept"
    );
    rig.heal();
    frozen.thaw();
    // The interval counts from the last received byte, so the unanswered ping can leave directly after the freeze.
    let earliest = SECOND * if pings { 1 + 4 } else { 10 };
    call.await.unwrap().is_within(Code::Unavailable, earliest..);
    rig
}

/// A call that begins during an outage waits for its end, although that takes several attempts to connect.
pub async fn long_outage(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &[Style::Iroh], |it| {
        it.pool.connect_timeout = SECOND * sim.random(5..21) as u32
    })
    .await;
    let busy = rig.forward().start(Shape::Once.taking(SECOND));
    rig.partition(&rig.hosts[0], rig.host());
    drop(rig.trouble([0, 1], Kind::Silence));
    sleep(6 * SECOND).await;
    let late = rig.forward().burst(2, || rig.shape().quick());
    sleep(SECOND * rig.pick(&[8, 22])).await;
    rig.heal();
    late.each(|it| it.is_within(Code::Ok, ..).ran(1)).await;
    busy.await.unwrap().is_within(Code::Ok, ..);
    rig
}
