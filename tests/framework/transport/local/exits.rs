//! A program that ends with the code 0 has lost no one-way call.

use std::process::Output;

use blixard_rpc::ConnectClient as _;

use crate::{
    peer,
    service::{Worker as _, WorkerClient, server},
    socket, soon,
};

async fn run(steps: &[&str]) -> Output {
    let mut command = peer(steps);
    soon(tokio::task::spawn_blocking(move || command.output()))
        .await
        .unwrap()
        .unwrap()
}

fn has_named_the_remedy(output: &Output) -> bool {
    output.status.code() == Some(1)
        && String::from_utf8_lossy(&output.stderr).contains("call `close`")
}

#[tokio::test]
async fn the_calls_arrive_or_the_program_fails() {
    let (_folder, path) = socket();
    let server = server().local(&path).spawn().await.unwrap();
    let (target, client) = (
        server.ticket(),
        WorkerClient::connect(server.ticket()).await.unwrap(),
    );

    // Workers complete the calls while `main` drops its client.
    let output = run(&["workers", &format!("note {target}")]).await;
    assert!(output.status.success(), "{output:?}");
    assert_eq!(client.notes().await.unwrap(), 100);

    // So they do for a group, and a synchronous program waits at its exit.
    for (step, notes) in [
        (format!("note-to-group {target}"), 1),
        (format!("note-blocking {target}"), 100),
    ] {
        let output = run(&["workers", &step]).await;
        assert!(output.status.success(), "{step}: {output:?}");
        assert_eq!(client.notes().await.unwrap(), notes);
    }

    for steps in [
        &[&*format!("note {target}")][..],
        &["workers", &format!("note-in-task {target}")],
        &["named-thread", &format!("note {target}")],
        &["workers", &format!("note {target}"), "exit 0"],
    ] {
        let output = run(steps).await;
        let is_complete = output.status.success() && client.notes().await.unwrap() >= 100;
        assert!(is_complete || has_named_the_remedy(&output), "{output:?}");
    }
}

#[tokio::test]
async fn refused_calls_fail_the_program_unless_it_has_learnt_of_them() {
    let (_folder, path) = socket();
    let nobody = format!("local:{}", path.display());
    for runtime in ["workers", "print one thread"] {
        let output = run(&[runtime, &format!("note {nobody}")]).await;
        assert!(has_named_the_remedy(&output), "{output:?}");

        let output = run(&[runtime, &format!("note-and-close {nobody}")]).await;
        assert!(
            output.status.success() && output.stdout.ends_with(b"closed: false\n"),
            "{output:?}"
        );
    }
}

#[tokio::test]
async fn no_way_of_connecting_hides_a_loss() {
    let ((_first, one), (_second, other)) = (socket(), socket());
    let [one, other] = [one, other].map(|path| format!("local:{}", path.display()));
    // The flush of one member does not cover the other.
    for step in [
        format!("note-blocking {one}"),
        format!("all-in-task {one}"),
        format!("note-to-group {one}|{other}"),
    ] {
        let output = run(&["workers", &step]).await;
        assert!(has_named_the_remedy(&output), "{step}: {output:?}");
    }
}

#[tokio::test]
async fn an_explicit_exit_keeps_its_code_only_without_a_loss() {
    let (_folder, path) = socket();
    let note = format!("note local:{}", path.display());
    for steps in [["workers", "static", &note], ["workers", &note, "exit 0"]] {
        let output = run(&steps).await;
        assert!(has_named_the_remedy(&output), "{output:?}");
    }
    let checked = format!("note-and-close local:{}", path.display());
    let output = run(&["workers", &checked, "exit 7"]).await;
    assert_eq!(output.status.code(), Some(7));
}
