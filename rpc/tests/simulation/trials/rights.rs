//! Who may call, and who is listed.

use blixard_rpc::{
    Code, Peer,
    call::Standing,
    connect,
    inspect::{Inspect as _, InspectClient, Query},
    middleware::{Allow, Authorize},
    observe::Metrics,
    peers::{ConnectedPeers, PeerEvent},
    serve,
    testing::Simulation,
};
use tokio::time::{sleep, timeout};

use super::rig::{PLAIN, Rig};
use crate::{
    caller::{Outcome, SLACK},
    plan::Shape,
    settings::{MS, SECOND},
};

/// Hooks run in order, strangers reach no handler and no list, and a hub reaches each listed key once.
pub async fn permissions(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |_| {}).await;
    let ([friend, stranger], router) = (
        ["friend", "stranger"].map(|it| sim.host(it).key()),
        |node| crate::nodes::router(&rig, node, &Metrics::new()),
    );
    let (known, enrolment) = (
        Peer::from(friend.public()),
        tokio::time::Instant::now() + 2 * SECOND,
    );
    let peers =
        ConnectedPeers::only(move |it| *it == known && tokio::time::Instant::now() > enrolment);
    let settings = serve(
        router(0)
            .layer(Authorize::new(Allow::peers([friend.public()])))
            .peers(&peers),
    )
    .inspect(Allow::peers([friend.public()]))
    .admit(async |it| {
        sleep(MS).await;
        it.set(1);
        Ok(())
    })
    .admit(async |it| {
        it.set(*it.get::<i32>().unwrap() + 1);
        Ok(())
    });
    let hub = rig.hosts[0].run(settings.spawn()).await.unwrap();
    let mut callers = Vec::new();
    for key in [&friend, &friend, &stranger] {
        callers.push(
            rig.forward().through(
                rig.host()
                    .run(connect(hub.ticket()).key(key.clone()).offer(router(1)))
                    .await
                    .unwrap(),
            ),
        );
    }
    callers[2]
        .burst(3, || rig.shape().quick())
        .each(|it| it.is(Code::PermissionDenied, MS).ran(0))
        .await;
    callers[2].run(Shape::Post.quick()).await;
    assert_eq!(
        (
            callers[2].channel.close().await.unwrap_err().code(),
            peers.len()
        ),
        (Code::PermissionDenied, 0)
    );
    let running = callers[0].burst(2, || rig.lasting(9 * SECOND));
    sleep(3 * SECOND).await;
    let (mut events, sessions) = (peers.events(), peers.sessions());
    assert_eq!(
        (
            peers.len(),
            Vec::from_iter(sessions.iter().map(|it| *it.get::<i32>().unwrap()))
        ),
        (1, vec![2, 2])
    );
    let (inspect, mut query) = (
        InspectClient::new(callers[1].channel.clone()),
        Query::default(),
    );
    query.min_age = SECOND;
    assert_eq!(inspect.calls(query).await.unwrap().total, 2);
    assert_eq!(
        peers
            .call_all(async |to| rig
                .reverse(0)
                .through(to)
                .run(Shape::Once.quick())
                .await
                .result)
            .collect()
            .await
            .len(),
        1
    );
    // Two channels can share a key, and the older one remains when the newer one ends.
    running.each(Outcome::is_as_planned).await;
    rig.partition(&rig.hosts[0], rig.host());
    sleep(6 * SECOND).await;
    rig.heal();
    sleep(3 * SECOND).await;
    assert_eq!(peers.sessions(), sessions);
    callers[1].channel.close().await.unwrap();
    sleep(SLACK).await;
    rig.reverse(0)
        .through(peers.channel(friend.public()))
        .run(rig.shape().quick())
        .await
        .is_as_planned();
    rig.reverse(0)
        .through(sessions[1].channel())
        .run(Shape::Once.quick())
        .await
        .is(Code::FailedPrecondition, MS);
    assert_eq!(peers.close(friend.public(), "kicked"), 1);
    for is_start in [true, true, false, false, true] {
        assert_eq!(
            matches!(
                timeout(SECOND, events.next()).await.unwrap(),
                Some(PeerEvent::Connected(_))
            ),
            is_start
        );
    }
    hub.shutdown().await;
    rig
}

/// A server calls others with its own key and one pool, and itself in memory until it stops.
pub async fn own_calls(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| it.has_logins = false).await;
    let own = rig
        .host()
        .run(serve(crate::nodes::router(&rig, 1, &Metrics::new())).spawn())
        .await
        .unwrap();
    let mut callers = Vec::new();
    for target in [own.ticket(), rig.target(0, false), rig.target(0, false)] {
        callers.push(
            rig.forward()
                .through(rig.host().run(own.connect(target)).await.unwrap()),
        );
    }
    for caller in &callers {
        caller
            .burst(3, || rig.lasting(MS * rig.pick(&[0, 600])))
            .each(Outcome::is_as_planned)
            .await;
        caller
            .run(rig.lasting(3 * SECOND).within(SECOND))
            .await
            .is(Code::DeadlineExceeded, SECOND);
    }
    assert_eq!(
        Vec::from_iter(
            rig.nodes[0]
                .peers
                .sessions()
                .iter()
                .map(|it| it.peer().clone())
        ),
        [Peer::from(own.id())]
    );
    let mut ids = Vec::new();
    for _ in 0..20 {
        ids.push(callers[0].make(Shape::Post.taking(SECOND)).await.id);
    }
    timeout(21 * SECOND, callers[0].channel.flush())
        .await
        .unwrap()
        .unwrap();
    assert!(rig.are_in_order(&ids) && rig.running() == 0);
    // Closing one channel of a pool leaves the others.
    callers[1].channel.close().await.unwrap();
    callers[2].run(Shape::Once.quick()).await.is_as_planned();
    rig.host()
        .run(connect(rig.target(0, false)).or("http://server0:9"))
        .await
        .unwrap();
    rig.host()
        .run(connect("http://server0:9"))
        .await
        .unwrap_err();
    own.shutdown().await;
    callers[0]
        .run(Shape::Once.quick())
        .await
        .is_refused("shut down");
    rig
}

/// A caller gets half of a limit, an operator gets a reserve, and a peer without a role loses its connection.
pub async fn roles(sim: &Simulation) -> Rig {
    let rig = Rig::cold(sim, PLAIN, |it| it.server_calls = 8).await;
    let (roles, [iroh, grpc]) = (
        crate::fleet::Everyone(std::sync::Arc::new(Standing::Member.into())),
        [(); 2].map(|()| rig.settings.clone()),
    );
    let settings = serve(crate::nodes::router(&rig, 0, &Metrics::new()).layer(roles.clone()))
        .bind("any:8")
        .iroh_with(move |it| iroh.iroh(it))
        .grpc_with("any:81", move |it| grpc.grpc(it));
    let hub = rig.hosts[0].run(settings.spawn()).await.unwrap();
    let (target, mut calls) = (
        if rig.is_grpc() {
            "http://server0:81".to_owned()
        } else {
            hub.ticket()
        },
        Vec::new(),
    );
    for (name, standing, running) in [
        ("a", Standing::Member, 4),
        ("b", Standing::Member, 6),
        ("c", Standing::Guest, 6),
        ("d", Standing::Operator, 12),
    ] {
        *roles.0.lock().unwrap() = standing;
        let caller = rig
            .forward()
            .through(sim.host(name).run(connect(&target)).await.unwrap());
        calls.push((caller.burst(6, || Shape::Once.taking(SECOND)), caller));
        sleep(SLACK).await;
        assert_eq!(rig.running(), running, "with {name}");
    }
    *roles.0.lock().unwrap() = Standing::Unknown;
    sleep(12 * SECOND).await;
    let _stranger = rig.host().run(connect(target)).await.unwrap();
    sleep(4 * SECOND).await;
    assert_eq!(rig.hosts[0].connections(), 0);
    hub.shutdown().await;
    rig
}
