//! Several groups on one server and one pool.

use std::sync::Arc;

use blixard_raft_transport::{
    Groups, Transport,
    openraft::{Started, start},
};
use blixard_rpc::{Code, Router, middleware::Authorize, runner::Mode};
use blixard_services::status::ClusterSource as _;
use tokio::time::sleep;

use crate::{
    command::put,
    lab::{Lab, Storage, run, seconds},
    member::{Provided, config, table},
};

/// Starts a member of three groups.
async fn start_groups(lab: &Lab, id: u64) -> (Groups, Vec<(Transport, Started<Provided>)>) {
    let started = async {
        let (first, groups, mut members) = (lab.transport(id), Groups::new(), Vec::new());
        let rule = Authorize::new(groups.members_only());
        lab.serve(id, Router::new().add(groups.server()).layer(rule))
            .await;
        for name in ["a", "b", "c"] {
            let mut settings = first.config().clone();
            name.clone_into(&mut settings.cluster);
            let transport = first.group(settings).unwrap();
            transport.set_members(first.members()).unwrap();
            let member = start(
                &transport,
                config(&transport),
                lab.folder(id).join(name),
                Provided,
            )
            .await
            .unwrap();
            groups.add(&transport, Arc::clone(&member.inbound)).unwrap();
            assert_eq!(
                groups
                    .add(&transport, Arc::clone(&member.inbound))
                    .unwrap_err()
                    .code(),
                Code::AlreadyExists
            );
            members.push((transport, member));
        }
        (groups, members)
    };
    lab.host(id).run(Box::pin(started)).await
}

fn commands(members: &[(Transport, Started<Provided>)]) -> Vec<u64> {
    members
        .iter()
        .map(|it| table(it.1.state.view().unwrap().get(b"").unwrap()).commands)
        .collect()
}

#[test]
fn groups_share_a_server_and_their_connections() {
    for mode in [Mode::Iroh, Mode::Grpc] {
        run(1, Storage::Provided, mode, async |lab| {
            let ((_, leaders), (groups, followers)) =
                (start_groups(lab, 1).await, start_groups(lab, 2).await);
            let write =
                async |group: usize| leaders[group].1.cluster.write(put(0, 0)).await.unwrap();
            for (group, (_, leader)) in leaders.iter().enumerate() {
                lab.host(1)
                    .run(
                        leader
                            .membership
                            .form((1..=2).map(|id| (id, lab.info(id))).collect()),
                    )
                    .await
                    .unwrap();
                lab.until("the group has a leader", || {
                    leader.cluster.leader() == Some(1)
                })
                .await;
                for _ in 0..=group {
                    write(group).await;
                }
                leader.raft.trigger().snapshot().await.unwrap();
            }
            sleep(seconds(10)).await;
            assert_eq!(commands(&followers), [1, 2, 3]);
            assert!(
                lab.host(2).connections() <= 2,
                "one connection in each direction"
            );
            assert!(
                groups.metrics().contains(
                    "blixard_raft_standing{cluster=\"b\",peer=\"1\",class=\"heartbeat\"} 0"
                )
            );
            let (_, late) = start_groups(lab, 3).await;
            for (_, leader) in &leaders {
                lab.host(1)
                    .run(leader.membership.add(3, lab.info(3)))
                    .await
                    .unwrap();
            }
            lab.until("the snapshots arrive", || commands(&late) == [1, 2, 3])
                .await;
            assert!(
                late.iter()
                    .all(|it| it.1.cluster.raft().unwrap().snapshot_index.is_some())
            );

            let connections = lab.host(2).connections();
            assert!(groups.remove("a"));
            lab.host(1)
                .run(leaders[1].1.membership.remove(2))
                .await
                .unwrap();
            leaders[1].0.remove_member(2);
            sleep(seconds(1)).await;
            for group in 0..3 {
                write(group).await;
            }
            sleep(seconds(1) / 2).await;
            assert_eq!(commands(&followers), [1, 2, 4]);
            assert_eq!(lab.host(2).connections(), connections);
        });
    }
}
