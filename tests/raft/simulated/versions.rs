//! A leader refuses the commands that a member with another program could not read, and accepts all others.

use blixard_rpc::{Code, Result, runner::Mode};
use futures_util::future::join_all;
use tokio::time::{Duration, Instant, sleep};

use crate::{
    command::{UPGRADED, expiring, put},
    lab::{Lab, Storage, on_both, run, seconds},
    member::{Order, QUESTIONS, Store as _},
};

/// Forms a cluster in which the first members are upgraded.
async fn form(lab: &Lab, upgraded: u64, count: u64) {
    for id in 1..=upgraded {
        lab.upgrade(id).await;
    }
    lab.form(count).await;
    sleep(seconds(2)).await;
}

#[track_caller]
fn assert_refused(written: Result<()>) {
    let status = written.unwrap_err();
    let text = "cannot read it: unknown field `ttl`";
    assert!(
        status.code() == Code::InvalidArgument && status.message().contains(text),
        "{status}"
    );
}

/// Checks that the running members have applied this many commands, and that no member has ever stopped.
async fn assert_applied(lab: &Lab, commands: u64) {
    lab.settle().await;
    let leader = lab.member(lab.leader().unwrap());
    assert_eq!(leader.app.table().commands, commands);
    assert!(!lab.sim.timeline().contains("cannot read entry"));
}

#[test]
fn members_with_one_program_are_never_asked() {
    on_both(async |lab| {
        form(lab, 0, 3).await;
        QUESTIONS.set(0);
        for down in [3, 1] {
            lab.write(put(0, 1)).await.unwrap();
            lab.crash(down);
            lab.settle().await;
            let began = Instant::now();
            lab.write(put(0, 2)).await.unwrap();
            assert!(began.elapsed() < Duration::from_millis(300));
            lab.start(down).await;
            lab.settle().await;
        }
        assert_eq!(QUESTIONS.get(), 0);
    });
}

#[test]
fn a_new_field_is_refused_until_the_last_member_has_it() {
    on_both(async |lab| {
        form(lab, 1, 3).await;
        for next in [2, 3] {
            let last = lab.member(1).app.status().last_index;
            assert_refused(lab.write(expiring()).await);
            assert_eq!(lab.member(1).app.status().last_index, last);
            lab.write(put(0, 1)).await.unwrap();
            lab.upgrade(next).await;
            lab.settle().await;
        }
        lab.write(expiring()).await.unwrap();
        assert_applied(lab, 3).await;
    });
}

#[test]
fn a_forwarded_write_is_refused() {
    on_both(async |lab| {
        form(lab, 2, 3).await;
        let forwarded = lab.on(2, seconds(5), |it| async move {
            it.leader.put(expiring()).await
        });
        assert_refused(forwarded.await);
        assert_applied(lab, 0).await;
    });
}

#[test]
fn each_write_is_decided_once_and_alone() {
    on_both(async |lab| {
        form(lab, 2, 3).await;
        QUESTIONS.set(0);
        let commands = [put(0, 1), expiring(), put(0, 1), put(1, 1)];
        let written = join_all(commands.map(|it| lab.write(it))).await;
        assert!(
            written
                .iter()
                .map(Result::is_ok)
                .eq([true, false, true, true])
        );
        assert_eq!(QUESTIONS.get(), 4);
        assert_applied(lab, 3).await;
    });
}

#[test]
fn the_log_refuses_a_command_that_was_passed_to_the_engine() {
    run(1, Storage::Provided, Mode::Iroh, async |lab| {
        form(lab, 1, 3).await;
        let unchecked = Order::WriteUnchecked(expiring());
        lab.order(1, unchecked).await.unwrap_err();
        let batch = vec![put(0, 1), expiring(), put(1, 1)];
        lab.order(1, Order::WriteMany(batch)).await.unwrap();
        assert_applied(lab, 2).await;
        assert!(lab.sim.timeline().contains("cannot read it: unknown field"));
    });
}

#[test]
fn a_member_that_is_down_is_protected_and_blocks_nothing() {
    on_both(async |lab| {
        form(lab, 2, 3).await;
        lab.crash(3);
        for limit_ms in [1500, 300] {
            let began = Instant::now();
            lab.write(put(0, 1)).await.unwrap();
            assert!(began.elapsed() < Duration::from_millis(limit_ms));
        }
        assert_refused(lab.write(expiring()).await);
        lab.start(3).await;
        assert_applied(lab, 2).await;
    });
}

#[test]
fn each_leader_knows_a_member_that_was_down_during_the_upgrade() {
    on_both(async |lab| {
        form(lab, 0, 3).await;
        lab.crash(3);
        for id in [1, 2] {
            lab.upgrade(id).await;
            lab.settle().await;
            sleep(seconds(2)).await;
        }
        for id in [1, 2] {
            let transfer = Order::Transfer(id);
            lab.order(lab.leader().unwrap(), transfer).await.unwrap();
            lab.settle().await;
            assert_refused(lab.write(expiring()).await);
            lab.write(put(0, 1)).await.unwrap();
        }
        lab.order(2, Order::Remove(3)).await.unwrap();
        lab.write(expiring()).await.unwrap();
        assert_applied(lab, 3).await;
    });
}

#[test]
fn the_programs_of_the_members_outlast_a_restart_of_all() {
    run(1, Storage::Provided, Mode::Iroh, async |lab| {
        form(lab, 0, 3).await;
        (1..=3).for_each(|id| lab.crash(id));
        lab.upgrade(1).await;
        lab.upgrade(2).await;
        lab.settle().await;
        assert_refused(lab.write(expiring()).await);
        lab.write(put(0, 1)).await.unwrap();
        lab.start(3).await;
        assert_applied(lab, 1).await;
    });
}

#[test]
fn a_member_that_has_gone_back_is_asked_again() {
    on_both(async |lab| {
        form(lab, 3, 3).await;
        lab.crash(3);
        UPGRADED.with_borrow_mut(|it| it.remove("m3"));
        lab.start(3).await;
        lab.settle().await;
        assert_refused(lab.write(expiring()).await);
    });
}

#[test]
fn a_command_needs_the_answers_of_a_majority() {
    on_both(async |lab| {
        form(lab, 1, 3).await;
        let last = lab.member(1).app.status().last_index;
        [2, 3].into_iter().for_each(|id| lab.crash(id));
        let status = lab.order(1, Order::Write(put(0, 1))).await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
        assert_eq!(lab.member(1).app.status().last_index, last);
    });
}

#[test]
fn a_member_joins_only_if_it_can_read_the_log() {
    on_both(async |lab| {
        form(lab, 3, 3).await;
        let add = async |id| lab.order(1, Order::Add(id, lab.info(id))).await;
        lab.start(4).await;
        add(4).await.unwrap();
        assert_refused(lab.write(expiring()).await);
        lab.upgrade(4).await;
        lab.settle().await;
        lab.write(expiring()).await.unwrap();

        lab.start(5).await;
        let status = add(5).await.unwrap_err();
        assert!(
            status.code() == Code::FailedPrecondition && status.message().contains("`ttl`"),
            "{status}"
        );
        assert!(!lab.member(1).app.members().contains_key(&5));
        lab.write(expiring()).await.unwrap();
        lab.upgrade(5).await;
        add(5).await.unwrap();
        lab.settle().await;
    });
}
