//! The rule of the router covers the calls of members and of strangers, on the leader and on followers.

use blixard_rpc::{Code, ConnectClient as _, Status, runner::Mode};

use crate::{
    command::put,
    lab::{Storage, run, seconds},
    member::{FORBIDDEN, Store as _, StoreClient},
};

#[test]
fn the_leader_passes_the_same_rule_as_its_followers() {
    run(1, Storage::Provided, Mode::Iroh, async |lab| {
        lab.form(3).await;
        for forbidden in 1..=3 {
            FORBIDDEN.set(Some(*lab.host(forbidden).key().public().as_bytes()));
            for id in 1..=3 {
                let write = lab.on(id, seconds(15), async |member| {
                    member.leader.put(put(1, 1)).await
                });
                let expected = (id == forbidden).then_some(Code::PermissionDenied);
                assert_eq!(
                    write.await.err().as_ref().map(Status::code),
                    expected,
                    "member {id}"
                );
            }
        }
        FORBIDDEN.set(None);
    });
}

#[test]
fn a_stranger_reaches_no_service_of_a_member() {
    run(1, Storage::Provided, Mode::Iroh, async |lab| {
        lab.form(3).await;
        for id in 1..=3 {
            let key = lab.host(id).key().public();
            let read = async { StoreClient::connect(key).await?.get(1).await };
            let status = lab
                .sim
                .host("stranger")
                .run(Box::pin(read))
                .await
                .unwrap_err();
            assert_eq!(status.code(), Code::PermissionDenied, "{status}");
            assert!(status.message().contains("members_only"), "{status}");
        }
    });
}
