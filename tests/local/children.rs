//! Child processes: their start, their output, and the end of either side.

use std::{
    io::{pipe, read_to_string},
    process::Command,
};

use blixard_rpc::{Code, ConnectClient as _, Result};
use tokio::sync::oneshot;

use crate::{
    fails, peer,
    service::{Worker as _, WorkerClient},
    soon, start,
};

async fn worker(command: Command) -> Result<WorkerClient> {
    soon(WorkerClient::connect("worker").child(command)).await
}

/// Returns a command and its standard error, which ends when the command is dropped and all its processes have exited.
fn logged(steps: &[&str]) -> (Command, impl Future<Output = String> + use<>) {
    let (mut command, (reader, writer), (sender, log)) =
        (peer(steps), pipe().unwrap(), oneshot::channel());
    command.stderr(writer);
    std::thread::spawn(|| sender.send(read_to_string(reader).unwrap()));
    (command, async { soon(log).await.unwrap() })
}

#[tokio::test]
async fn a_child_saves_its_state_and_is_killed_if_it_stays() {
    for steps in [&["stdio", "log saved"][..], &["stdio", "log saved", "hang"]] {
        let (command, log) = logged(steps);
        worker(command).await.unwrap().process().await.unwrap();
        assert_eq!(log.await, "saved\n");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_closed_channel_leaves_no_zombie() {
    let client = worker(peer(&["stdio"])).await.unwrap();
    let entry = format!("/proc/{}", client.process().await.unwrap());
    client.close().await.unwrap();
    assert!(!std::fs::exists(entry).unwrap());
}

#[tokio::test]
async fn even_a_child_that_hangs_ends_with_its_killed_parent() {
    let (mut command, log) = logged(&["parent"]);
    drop((start(&mut command), command));
    let log = log.await;
    assert!(log.starts_with("saved\nwarning: exiting"), "{log}");
    assert_eq!(log.lines().count(), 2, "{log}");
}

#[tokio::test]
async fn calls_end_with_their_child_and_the_next_call_starts_another() {
    let client = worker(peer(&["stdio"])).await.unwrap();
    let mut items = client.watch().await.unwrap();
    let first = items.next().await.unwrap().unwrap();
    fails(
        soon(client.exit(42)).await,
        Code::Unavailable,
        "the program has",
    );
    fails(
        soon(items.next()).await.unwrap(),
        Code::Unavailable,
        "the program has",
    );
    assert_ne!(client.process().await.unwrap(), first);
}

#[cfg(unix)]
#[tokio::test]
async fn a_grandchild_with_the_pipe_does_not_hide_the_end() {
    let (reader, _writer) = pipe().unwrap();
    let mut command = Command::new("sh");
    command
        .args(["-c", r#"cat <&2 & exec "$0" stdio"#])
        .arg(peer(&[]).get_program())
        .stderr(reader);
    fails(
        soon(worker(command).await.unwrap().exit(42)).await,
        Code::Unavailable,
        "exit status: 42",
    );
}

#[tokio::test]
async fn a_failed_start_is_explained_and_leaves_no_process() {
    for (steps, reason) in [
        (&["print Welcome!", "stdio"][..], r#""Welcome!\n""#),
        (&["print x", "hang"], r#""x\n""#),
        (&["print \x1b[2JUsage"], r"\u{1b}[2JUsage"),
        (&["unknown"], "the program has"),
    ] {
        let (command, log) = logged(steps);
        fails(worker(command).await, Code::Unavailable, reason);
        log.await;
    }
    fails(
        worker(Command::new("no-such-program")).await,
        Code::Unavailable,
        r#"cannot start "no-such-program""#,
    );
}

#[tokio::test]
async fn printed_text_is_never_taken_for_a_response() {
    let (command, log) = logged(&["stdio"]);
    let printed = worker(command)
        .await
        .unwrap()
        .print("debugging".into())
        .await;
    if cfg!(unix) {
        printed.unwrap();
        assert_eq!(log.await, "debugging\n");
    } else {
        fails(printed, Code::Unavailable, "debugging");
    }
}
