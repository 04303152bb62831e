//! Members report that they serve exactly when they do.

use std::time::Duration;

use blixard_rpc::runner::Mode;
use futures_util::future::join;
use tokio::time::sleep;

use crate::{
    command::put,
    lab::{Storage, on_both, run, seconds},
    member::Order,
};

#[test]
fn no_member_of_a_minority_serves() {
    on_both(async |lab| {
        lab.form(5).await;
        (3..=5).for_each(|id| lab.crash(id));
        sleep(seconds(3)).await;
        for _ in 0..120 {
            assert!((1..=2).all(|id| lab.problem(id).contains("majority")));
            sleep(Duration::from_millis(250)).await;
        }
        let logged = |it: &str| {
            it.contains("fail repeatedly") && it.contains("peer=3") && it.contains("status=")
        };
        assert!(lab.sim.timeline().lines().any(logged));
        lab.start(3).await;
        lab.settle().await;
    });
}

#[test]
fn a_member_that_returns_serves_only_with_the_data() {
    on_both(async |lab| {
        lab.form(3).await;
        for value in 0..2 {
            if value == 0 {
                lab.crash(3)
            } else {
                lab.sim.partition(&lab.host(1), &lab.host(3))
            }
            sleep(seconds(10)).await;
            lab.write(put(0, value)).await.unwrap();
            lab.order(1, Order::Snapshot).await.unwrap();
            sleep(seconds(5)).await;
            lab.sim.heal();
            lab.sim
                .delay(&lab.host(1), &lab.host(3), Duration::from_millis(100));
            if value == 0 {
                lab.start(3).await;
            }
            lab.until("the member serves", || lab.problem(3).is_empty())
                .await;
            assert_eq!(lab.member(3).app.table().values.get(&0), Some(&value));
        }
    });
}

#[test]
fn a_member_whose_state_machine_hangs_does_not_serve() {
    run(1, Storage::Own, Mode::Iroh, async |lab| {
        lab.form(3).await;
        for id in [1, 2] {
            lab.own[id as usize].content().is_stuck = true;
            assert_eq!(lab.write(put(0, id)).await.is_ok(), id != 1);
            sleep(seconds(6)).await;
            assert!(
                lab.problem(id).contains("state machine"),
                "{}",
                lab.problem(id)
            );
            assert_eq!(lab.problem(3), "");
            lab.own[id as usize].content().is_stuck = false;
            lab.settle().await;
        }
        lab.order(3, Order::ShutDown).await.unwrap();
        assert!(lab.problem(3).contains("has stopped"));
    });
}

#[test]
fn busy_members_serve_all_the_time() {
    on_both(async |lab| {
        lab.form(3).await;
        sleep(seconds(1)).await;
        let writes = async {
            for value in 0..100 {
                lab.write(put(0, value)).await.unwrap();
            }
        };
        let probes = async {
            for _ in 0..1000 {
                (1..=3).for_each(|id| assert_eq!(lab.problem(id), ""));
                sleep(Duration::from_millis(7)).await;
            }
        };
        join(writes, probes).await;
    });
}
