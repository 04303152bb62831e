//! Commands that change, that cannot be replicated, or that exceed a request together.

use std::{io::Cursor, sync::Arc};

use blixard_raft_transport::{
    OutgoingSnapshot,
    openraft::{Clients, MAX_COMMAND_BYTES, StoreOptions, open, start},
};
use blixard_rpc::{Code, runner::Mode};
use openraft::{Config, Raft};
use tokio::time::sleep;

use crate::{
    command::{Put, UNREADABLE, UPGRADED, expiring, put},
    lab::{Lab, Storage, on_both, run, seconds},
    member::{Order, Provided, table},
};

fn padded(bytes: usize) -> Put {
    Put {
        padding: "x".repeat(bytes),
        ..put(0, 0)
    }
}

/// Forms a cluster of two upgraded members, and of a third one that has never run, so that nobody knows its program.
async fn form_with_a_stranger(lab: &Lab) {
    lab.upgrade(1).await;
    lab.upgrade(2).await;
    let founders = (1..=3).map(|id| (id, lab.info(id))).collect();
    lab.order(1, Order::Form(founders)).await.unwrap();
    lab.settle().await;
}

#[test]
fn a_member_stops_before_a_field_that_it_lacks_and_catches_up_after_its_upgrade() {
    on_both(async |lab| {
        form_with_a_stranger(lab).await;
        // All three entries arrive in one request.
        lab.write(put(0, 1)).await.unwrap();
        lab.write(expiring()).await.unwrap();
        let index = lab.member(1).app.status().last_index.unwrap();
        lab.write(put(0, 3)).await.unwrap();
        lab.start(3).await;
        sleep(seconds(15)).await;
        assert_eq!(lab.member(3).app.table().values[&0], 1);
        let expected = format!("member 3 cannot read entry {index}: unknown field `ttl`");
        assert!(lab.problem(3).starts_with(&expected), "{}", lab.problem(3));
        for host in [" m1 ", " m3 "] {
            assert!(
                lab.sim
                    .timeline()
                    .lines()
                    .any(|it| it.contains(host) && it.contains(&expected))
            );
        }
        lab.upgrade(3).await;
        lab.settle().await;
        assert_eq!(lab.member(3).app.table().commands, 3);
    });
}

#[test]
fn a_leader_names_the_entry_that_a_majority_cannot_read() {
    // Nothing checks a command that the application passes to the engine and stores itself.
    run(2, Storage::Own, Mode::Grpc, async |lab| {
        lab.upgrade(1).await;
        lab.form(3).await;
        lab.write(put(0, 1)).await.unwrap();
        let unchecked = Order::WriteUnchecked(expiring());
        lab.order(1, unchecked).await.unwrap_err();
        assert!(
            lab.problem(1).contains("unknown field `ttl`"),
            "{}",
            lab.problem(1)
        );
        assert_eq!(lab.member(2).app.table().commands, 1);
    });
}

#[test]
fn a_late_request_of_a_former_leader_stops_nobody() {
    on_both(async |lab| {
        lab.form(3).await;
        let term = lab.member(1).app.status().term;
        lab.order(1, Order::Transfer(2)).await.unwrap();
        lab.settle().await;
        let sent = lab.on(1, seconds(5), |it| async move {
            let snapshot = OutgoingSnapshot {
                id: "late".to_owned(),
                term,
                payload: "unreadable".into(),
                total_bytes: 1,
                source: Cursor::new([0]),
            };
            Ok(it.transport.peer(3).unwrap().snapshot(snapshot).await)
        });
        sent.await.unwrap().unwrap_err();
        assert!(lab.sim.timeline().contains("member 3 cannot read entry"));
        assert_eq!(lab.problem(3), "");
    });
}

#[test]
fn a_member_can_go_back_until_a_new_field_is_used() {
    run(1, Storage::Provided, Mode::Iroh, async |lab| {
        lab.form(1).await;
        for (command, opens) in [(put(0, 1), true), (expiring(), false)] {
            lab.upgrade(1).await;
            lab.write(command).await.unwrap();
            lab.crash(1);
            UPGRADED.take();
            let started = lab.try_start(1).await;
            assert_eq!(started.is_ok(), opens);
            assert!(started.err().is_none_or(|it| {
                it.message()
                    .contains("of the log cannot be read: unknown field `ttl`")
            }));
        }
    });
}

#[test]
fn an_unfit_command_fails_alone() {
    on_both(async |lab| {
        lab.form(3).await;
        for (command, cause) in [
            (padded(MAX_COMMAND_BYTES), "MAX_COMMAND_BYTES"),
            (put(UNREADABLE, 0), "the key is reserved"),
        ] {
            let last = lab.member(1).app.status().last_index;
            let error = lab.write(command.clone()).await.unwrap_err();
            assert!(
                error.code() == Code::InvalidArgument && error.message().contains(cause),
                "{error}"
            );
            assert_eq!(lab.member(1).app.status().last_index, last);
            if lab.storage == Storage::Provided {
                assert_eq!(
                    lab.order(1, Order::WriteUnchecked(command))
                        .await
                        .unwrap_err()
                        .code(),
                    Code::Unknown
                );
            }
        }
        lab.write(padded(MAX_COMMAND_BYTES - 32)).await.unwrap();
        lab.crash(1);
        lab.start(1).await;
        lab.settle().await;
        assert_eq!(lab.member(1).app.table().commands, 1);
    });
}

#[test]
fn a_leader_names_an_unfit_command_in_the_log_of_the_application() {
    run(1, Storage::Own, Mode::Iroh, async |lab| {
        lab.form(3).await;
        lab.order(1, Order::WriteUnchecked(put(UNREADABLE, 0)))
            .await
            .unwrap_err();
        assert!(
            lab.problem(1).contains("entry 2 cannot be sent"),
            "{}",
            lab.problem(1)
        );
        lab.crash(1);
        lab.write(put(0, 1)).await.unwrap();
        lab.start(1).await;
        lab.settle().await;
    });
}

#[test]
fn a_backlog_above_the_limit_for_messages_arrives() {
    on_both(async |lab| {
        lab.form(3).await;
        lab.crash(3);
        for bytes in [400 << 10; 17]
            .into_iter()
            .chain([MAX_COMMAND_BYTES - 32, 0])
        {
            lab.write(padded(bytes)).await.unwrap();
        }
        lab.start(3).await;
        lab.settle().await;
    });
}

#[test]
fn a_restarted_leader_needs_an_election_with_any_settings() {
    run(1, Storage::Provided, Mode::Iroh, async |lab| {
        lab.form(3).await;
        lab.write(put(0, 1)).await.unwrap();
        (1..=3).for_each(|id| lab.crash(id));
        let refused = start(
            &lab.transport(1),
            Config::default(),
            lab.folder(1),
            Provided,
        )
        .await
        .unwrap_err();
        assert!(
            refused.message().contains("enable_leader_restore"),
            "{refused}"
        );

        let (log, state) = open(lab.folder(1), Provided, &StoreOptions::default()).unwrap();
        let commands = table(state.reader().view().unwrap().get(b"").unwrap()).commands;
        assert_eq!(
            commands, 0,
            "the disk has lost the state, which was not synced"
        );
        let raft = Raft::new(
            1,
            Arc::default(),
            Clients::new(lab.transport(1)),
            log,
            state,
        )
        .await
        .unwrap();
        sleep(seconds(1)).await;
        assert!(!raft.is_leader());
    });
}

#[test]
fn a_transfer_to_a_member_that_has_stopped_does_not_stop_the_cluster() {
    on_both(async |lab| {
        form_with_a_stranger(lab).await;
        lab.write(expiring()).await.unwrap();
        lab.start(3).await;
        sleep(seconds(5)).await;
        lab.crash(2);
        lab.order(1, Order::Transfer(3)).await.unwrap_err();
        lab.start(2).await;
        sleep(seconds(10)).await;
        lab.write(put(0, 1)).await.unwrap();
    });
}
