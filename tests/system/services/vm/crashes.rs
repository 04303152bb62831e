//! When a guest or its process ends, watchers learn the end and its cause at once.

use std::{
    io::{Read as _, Write as _},
    os::unix::net::UnixStream,
    time::{Duration, Instant},
};

use blixard_harness::net::soon;
use blixard_rpc::Streaming;
use blixard_services::vm::{Cause, Change, DesiredState, VmEvent, VmState, Vms, WatchResponse};

use crate::vm::{
    adopted::greeting,
    node::{Node, Terminal, kill, nano, until, within_a_minute},
};

/// Maximum of the median time. The limit allows for a busy machine, since the event usually arrives much sooner.
const AT_ONCE: Duration = Duration::from_secs(2);

async fn next_state(
    events: &mut Streaming<WatchResponse>,
    name: &str,
    after: VmState,
) -> (VmState, Cause, String) {
    loop {
        if let VmEvent::Changed(vm) = soon(events.next()).await.unwrap().unwrap().event
            && vm.name == name
            && vm.state != after
        {
            let reason = vm.reason.unwrap_or_default();
            return (vm.state, reason.cause, reason.message);
        }
    }
}

#[tokio::test]
async fn watchers_learn_the_cause_at_once() {
    let Some(node) = Node::new().await else {
        return;
    };
    let kinds = [
        ("x", VmState::Failed, Cause::GuestPanic),
        ("o", VmState::Stopping, Cause::GuestShutdown),
        ("kill", VmState::Failed, Cause::Killed),
        ("term", VmState::Failed, Cause::Killed),
    ];
    let mut took = Vec::new();
    for (how, state, cause) in kinds {
        for turn in 0..3 {
            let name = format!("{how}{turn}");
            let vm = node.running(&name).await;
            let mut terminal = Terminal::of(&node.vms, &name).await;
            terminal.expect("READY").await;
            let mut events = node.vms.watch(Some(vm.version)).await.unwrap();
            let pid = vm.process.unwrap().pid as i32;
            let before = Instant::now();
            match how {
                "kill" => kill(pid),
                "term" => rustix::process::kill_process(
                    rustix::process::Pid::from_raw(pid).unwrap(),
                    rustix::process::Signal::TERM,
                )
                .unwrap(),
                how => terminal.send(how).await,
            }
            let (seen, why, message) = next_state(&mut events, &name, VmState::Running).await;
            took.push(before.elapsed());
            assert_eq!((seen, why), (state, cause), "{how}: {message}");
            if how == "kill" {
                assert!(message.contains("signal 9"), "{message}");
            }
            if cause == Cause::GuestShutdown {
                let stopped = until(&node.vms, &name, VmState::Stopped).await;
                assert_eq!(stopped.desired, DesiredState::Stopped);
                assert_eq!(stopped.reason.unwrap().cause, Cause::GuestShutdown);
            }
            assert!(terminal.end().await.len() < 64, "the console ends as well");
            // The machine can be started again.
            if turn == 0 {
                node.vms
                    .start(name.clone(), Change::default())
                    .await
                    .unwrap();
                until(&node.vms, &name, VmState::Running).await;
                node.vms
                    .delete(name, true, Change::default())
                    .await
                    .unwrap();
            }
        }
    }
    took.sort();
    println!(
        "from the crash to the watch event: median {:?}, worst {:?} of {}",
        took[took.len() / 2],
        took[took.len() - 1],
        took.len()
    );
    assert!(took[took.len() / 2] < AT_ONCE, "{took:?}");
}

/// The last output of a failed guest must be readable, even if no one was reading the console.
#[tokio::test]
async fn the_last_output_of_a_guest_stays_readable() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vm = node.running("a").await;
    let never = node.vms.create("b".into(), nano(), Change::default());
    soon(never).await.unwrap();
    let none = soon(node.vms.console(greeting("b"))).await;
    let none = none.map(drop).unwrap_err();
    assert!(none.message().contains("has never run"), "{none}");
    Terminal::of(&node.vms, "a").await.expect("READY").await;

    // The guest prints while no daemon runs.
    node.host.close().await;
    let folder = node.folder.0.join("run").join(vm.uuid.replace('-', ""));
    let mut stream = UnixStream::connect(folder.join("console")).unwrap();
    stream.write_all(b"p").unwrap();
    let mut said = [0; 4];
    stream.read_exact(&mut said).unwrap();
    drop(stream);
    let node = Node::of(node.folder).await;
    until(&node.vms, "a", VmState::Running).await;
    while node.vms.console(greeting("a")).await.is_err() {
        tokio::task::yield_now().await;
    }
    let mut terminal = Terminal::of(&node.vms, "a").await;
    terminal.expect("PONG").await;
    terminal.send("x").await;
    until(&node.vms, "a", VmState::Failed).await;
    terminal.end().await;
    let said = Terminal::of(&node.vms, "a").await.end().await;
    assert_eq!(said, b"READY\r\nPONG\r\n");
}

#[tokio::test]
async fn a_stop_kills_a_process_that_does_not_answer() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vm = node.running("a").await;
    let pid = rustix::process::Pid::from_raw(vm.process.unwrap().pid as i32).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::STOP).unwrap();
    node.vms
        .stop("a".into(), Some(Duration::ZERO), Change::default())
        .await
        .unwrap();
    until(&node.vms, "a", VmState::Stopped).await;
    assert_eq!(node.folder.processes(), Vec::<i32>::new());
}

/// A process that does not answer has an unknown state until it answers again, also for a daemon that starts in
/// between.
#[tokio::test]
async fn a_process_that_answers_again_is_known_again() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vm = node.running("a").await;
    let pid = rustix::process::Pid::from_raw(vm.process.clone().unwrap().pid as i32).unwrap();
    let signal = |signal| rustix::process::kill_process(pid, signal).unwrap();
    signal(rustix::process::Signal::STOP);
    node.vms.pause("a".into(), Change::default()).await.unwrap();
    until(&node.vms, "a", VmState::Unspecified).await;
    signal(rustix::process::Signal::CONT);
    // The pause request was in flight, and the desired state is reached.
    let paused = until(&node.vms, "a", VmState::Paused).await;
    assert_eq!(paused.process, vm.process);
    node.vms
        .resume("a".into(), Change::default())
        .await
        .unwrap();
    until(&node.vms, "a", VmState::Running).await;

    signal(rustix::process::Signal::STOP);
    let node = node.reopened().await;
    until(&node.vms, "a", VmState::Unspecified).await;
    signal(rustix::process::Signal::CONT);
    let running = until(&node.vms, "a", VmState::Running).await;
    assert_eq!(running.process, vm.process);
    let mut terminal = Terminal::of(&node.vms, "a").await;
    terminal.send("p").await;
    terminal.expect("PONG").await;
}

/// A guest can make QEMU write errors without end. The log has a maximum size, and QEMU can continue to write.
#[tokio::test]
async fn the_log_of_qemu_does_not_fill_the_disk() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vm = node.running("a").await;
    let folder = node.folder.0.join("run").join(vm.uuid.replace('-', ""));
    let log = folder.join("log");
    let much = vec![b'x'; 2 << 20];
    std::fs::OpenOptions::new()
        .append(true)
        .open(&log)
        .and_then(|mut log| std::io::Write::write_all(&mut log, &much))
        .unwrap();
    // The daemon checks the size every few seconds.
    let cut = async {
        while std::fs::metadata(&log).unwrap().len() > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    within_a_minute(cut).await.unwrap();
    // QEMU must append to the shortened file, and not write at its previous offset.
    let pid = vm.process.unwrap().pid;
    let flags = std::fs::read_to_string(format!("/proc/{pid}/fdinfo/2")).unwrap();
    let flags = flags.lines().find_map(|line| line.strip_prefix("flags:"));
    let flags = u32::from_str_radix(flags.unwrap().trim(), 8).unwrap();
    assert_ne!(flags & 0o2000, 0, "QEMU appends to its log");
}
