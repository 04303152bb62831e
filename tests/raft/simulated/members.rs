//! Changes of the members, their addresses and fields, and the channel to the leader.

use std::{fs, time::Duration};

use blixard_raft_transport::openraft::MemberInfo;
use blixard_rpc::{Code, runner::Mode};
use tokio::time::sleep;

use crate::{
    command::put,
    lab::{MODES, Storage, on_both, run, seconds},
    member::{Order, Store as _},
};

#[test]
fn a_member_that_missed_a_change_follows_the_new_leader() {
    on_both(async |lab| {
        lab.form(3).await;
        lab.crash(3);
        lab.start(4).await;
        lab.order(1, Order::Add(4, lab.info(4))).await.unwrap();
        lab.order(1, Order::Transfer(4)).await.unwrap();
        lab.write(put(0, 1)).await.unwrap();
        lab.start(3).await;
        lab.settle().await;
        assert_eq!(lab.leader(), Some(4));

        lab.order(4, Order::Remove(4)).await.unwrap();
        lab.until("the removed member is forgotten", || {
            lab.member(3).transport.peer(4).is_none()
        })
        .await;
    });
}

#[test]
fn configured_addresses_complete_a_recorded_key() {
    on_both(async |lab| {
        lab.form_with(3, |id| {
            MemberInfo::new("").with_field("key", lab.host(id).key().public().to_string())
        })
        .await;
        lab.write(put(0, 1)).await.unwrap();
        lab.settle().await;
    });
}

#[test]
fn fields_of_the_application_survive() {
    on_both(async |lab| {
        lab.form_with(3, |_| {
            MemberInfo::new("https://shop/?a=1").with_field("zone", "a&b")
        })
        .await;
        assert_eq!(
            lab.member(2).app.members()[&3].info.address(),
            "https://shop/?a=1"
        );
        let invalid = lab
            .order(
                1,
                Order::Relocate(3, lab.info(3).with_field("grpc", "no address")),
            )
            .await;
        assert_eq!(invalid.unwrap_err().code(), Code::InvalidArgument);
        lab.order(1, Order::Relocate(3, lab.info(3))).await.unwrap();
        lab.crash(3);
        if lab.storage == Storage::Provided {
            fs::remove_dir_all(lab.folder(3)).unwrap();
        }
        lab.start(3).await;
        lab.order(1, Order::Replace(3, lab.info(3))).await.unwrap();
        lab.settle().await;
        assert!(
            lab.member(3)
                .app
                .members()
                .values()
                .all(|it| it.info.field("zone") == Some("a&b"))
        );
        if lab.storage == Storage::Own {
            assert_eq!(
                lab.own[2]
                    .content()
                    .applied
                    .last_membership
                    .get_node(&3)
                    .unwrap()
                    .rack,
                Some(3)
            );
        }
    });
}

#[test]
fn nodes_of_the_application_arrive_in_a_snapshot_that_is_the_first_request() {
    for mode in MODES {
        let timeline = run(1, Storage::Own, mode, async |lab| {
            lab.form(3).await;
            lab.crash(3);
            lab.order(1, Order::Transfer(2)).await.unwrap();
            lab.write(put(0, 1)).await.unwrap();
            lab.order(2, Order::Snapshot).await.unwrap();
            sleep(seconds(10)).await;
            // The responses to heartbeats come too late.
            let delay = Duration::from_millis(280);
            lab.sim.delay(&lab.host(2), &lab.host(3), delay);
            lab.start(3).await;
            lab.until("the snapshot arrives", || {
                lab.member(3).app.table().commands == 1
            })
            .await;
        });
        assert!(!timeline.contains("cannot read"), "{timeline}");
    }
}

#[test]
fn the_channel_to_the_leader_follows_an_election_on_the_same_connections() {
    run(1, Storage::Own, Mode::Iroh, async |lab| {
        lab.form(3).await;
        lab.order(1, Order::Transfer(2)).await.unwrap();
        sleep(seconds(1)).await;
        let connections = lab.host(1).connections();
        for id in 1..=2 {
            lab.on(id, seconds(1), |it| async move {
                it.leader.put(put(0, id)).await
            })
            .await
            .unwrap();
        }
        assert_eq!(lab.host(1).connections(), connections);
        lab.host(2).freeze();
        assert_eq!(
            lab.on(1, seconds(15), |it| async move { it.leader.get(0).await })
                .await
                .unwrap(),
            Some(2)
        );
    });
}

#[test]
fn a_read_survives_the_crash_of_the_leader() {
    on_both(async |lab| {
        lab.form(3).await;
        lab.write(put(0, 1)).await.unwrap();
        lab.crash(1);
        assert_eq!(
            lab.on(2, seconds(15), |it| async move { it.leader.get(0).await })
                .await
                .unwrap(),
            Some(1)
        );
    });
}

#[test]
fn a_snapshot_arrives_in_the_data_folder() {
    run(1, Storage::Provided, Mode::Iroh, async |lab| {
        lab.form(3).await;
        lab.write(put(0, 1)).await.unwrap();
        lab.order(1, Order::Snapshot).await.unwrap();
        sleep(seconds(2)).await;
        lab.start(4).await;
        lab.order(1, Order::Add(4, lab.info(4))).await.unwrap();
        lab.settle().await;
        assert!(lab.folder(4).join("incoming").is_dir());
    });
}
