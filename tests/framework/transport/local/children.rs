//! Child processes: their start, their output, and the end of either side.

use std::{
    io::{pipe, read_to_string},
    process::Command,
    time::Duration,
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
    let (parent, first_item) = start(&mut command);
    assert!(first_item.starts_with("Some(Ok("), "{first_item}");
    drop((parent, command));
    let log = log.await;
    assert!(log.starts_with("saved\nwarning: exiting"), "{log}");
    assert_eq!(log.lines().count(), 2, "{log}");
}

#[tokio::test]
async fn calls_end_with_their_child_and_the_next_call_may_start_another() {
    let client = soon(WorkerClient::connect("worker").restarting_child(peer(&["stdio"])))
        .await
        .unwrap();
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

#[tokio::test]
async fn a_child_is_not_replaced_without_consent() {
    let client = worker(peer(&["stdio"])).await.unwrap();
    soon(client.exit(42)).await.unwrap_err();
    fails(
        soon(client.process()).await,
        Code::Unavailable,
        "`restarting_child`",
    );
    fails(soon(client.close()).await, Code::Unknown, "42");
}

#[tokio::test]
async fn close_reports_how_the_child_has_ended() {
    for (step, says) in [("fail", "has ended"), ("hang", "was killed")] {
        let (command, _log) = logged(&["stdio", step]);
        fails(
            soon(worker(command).await.unwrap().close()).await,
            Code::Unknown,
            says,
        );
    }
    let never_serves = WorkerClient::connect("worker")
        .child(peer(&["fail"]))
        .lazy()
        .await
        .unwrap();
    never_serves.process().await.unwrap_err();
    fails(soon(never_serves.close()).await, Code::Unknown, "has ended");
}

#[cfg(unix)]
#[tokio::test]
async fn a_child_leaves_ctrl_c_to_its_parent() {
    let client = worker(peer(&["stdio"])).await.unwrap();
    let process = client.process().await.unwrap();
    let interrupt = Command::new("sh")
        .args(["-c", &format!("kill -INT {process}")])
        .status();
    assert!(interrupt.unwrap().success());
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(client.process().await.unwrap(), process);
    soon(client.close()).await.unwrap();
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

#[tokio::test]
async fn blocking_work_does_not_silence_a_child() {
    let connecting = WorkerClient::connect("worker")
        .child(peer(&["stdio"]))
        .max_silence(Duration::from_secs(2));
    let client = soon(connecting).await.unwrap();
    soon(client.block(Duration::from_secs(5))).await.unwrap();
    soon(client.occupy()).await.unwrap();
    soon(client.process()).await.unwrap();
    soon(client.exit(0)).await.unwrap_err();
}

#[tokio::test]
async fn any_number_of_calls_may_reach_their_deadline_at_a_busy_child() {
    let client = worker(peer(&["stdio"])).await.unwrap();
    let mut items = client.watch().await.unwrap();
    let process = items.next().await.unwrap().unwrap();
    let late = async {
        let mut callers = tokio::task::JoinSet::new();
        for _ in 0..500 {
            let client = client.with(Duration::from_millis(50));
            callers.spawn(async move {
                for _ in 0..20 {
                    let _ = client.process().await;
                }
            });
        }
        callers.join_all().await
    };
    let (blocked, _) = tokio::join!(client.block(Duration::from_secs(5)), late);
    blocked.unwrap();
    assert_eq!(soon(client.process()).await.unwrap(), process);
    assert!(
        tokio::time::timeout(Duration::from_millis(50), items.next())
            .await
            .is_err()
    );
}
