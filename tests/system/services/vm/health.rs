//! Health checks of running machines, and recovery of failed machines.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, TcpListener as StdTcpListener},
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use blixard_harness::tools::installed;
use blixard_rpc::Code;
use blixard_services::vm::{
    Cause, Change, DesiredState, HealthCheck, HostConfig, PortForward, Probe, RecoveryPolicy, Vm,
    VmHealth, VmSpec, VmState, Vms,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::vm::{
    fake::Fake,
    node::{Folder, Node, QEMU, Terminal, kill, nano, until, until_vm},
};

fn change() -> Change {
    Change::default()
}

fn check(name: &str, probe: Probe) -> HealthCheck {
    HealthCheck {
        name: name.into(),
        probe,
        interval: Duration::from_millis(20),
        timeout: Duration::from_millis(2000),
        failures: 2,
        successes: 1,
        disabled: false,
    }
}

/// Each probe reports a healthy and an unhealthy machine correctly.
#[tokio::test]
async fn every_probe_distinguishes_healthy_from_unhealthy() {
    if !installed(QEMU) {
        return;
    }
    let (served, status, elsewhere) = served().await;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let open = listener.local_addr().unwrap();
    let exceptions = [served.parse().unwrap(), open];
    let host = HostConfig::default().health_check_addresses(exceptions);
    let folder = Folder::new();
    let config = folder.config();
    let node = Node::hosted(folder, config, host).await;
    let vms = &node.vms;
    node.running("a").await;
    let probes = [
        ("process", Probe::Process),
        (
            "tcp",
            Probe::Tcp {
                address: open.to_string(),
            },
        ),
        (
            "boot",
            Probe::Console {
                send: String::new(),
                pattern: "READY".into(),
            },
        ),
        (
            "ping",
            Probe::Console {
                send: "p".into(),
                pattern: "PONG".into(),
            },
        ),
        (
            "http",
            Probe::Http {
                address: served,
                path: "/health".into(),
            },
        ),
    ];
    for (name, probe) in probes.clone() {
        let mut check = check(name, probe);
        check.timeout = Duration::from_millis(500);
        vms.add_health_check("a".into(), check, change())
            .await
            .unwrap();
    }
    let well = until_vm(vms, "a", |vm| vm.health == VmHealth::Healthy).await;
    assert_eq!(well.health_checks.len(), probes.len());

    let of = |name: &'static str, health| {
        until_vm(vms, "a", move |vm| {
            vm.health_checks
                .iter()
                .any(|it| it.check.name == name && it.health == health)
        })
    };
    status.store(503, Ordering::Relaxed);
    let vm = of("http", VmHealth::Unhealthy).await;
    assert_eq!(vm.health, VmHealth::Unhealthy);
    let said = &vm
        .health_checks
        .iter()
        .find(|it| it.check.name == "http")
        .unwrap()
        .message;
    assert!(said.contains("503"), "{said}");
    assert_eq!(
        vm.state,
        VmState::Running,
        "without a policy the machine keeps running"
    );
    status.store(302, Ordering::Relaxed);
    of("http", VmHealth::Healthy).await;
    assert!(is_untouched(&elsewhere), "the redirect was followed");
    drop(listener);
    of("tcp", VmHealth::Unhealthy).await;
    vms.enable_health_check("a".into(), "tcp".into(), false, change())
        .await
        .unwrap();
    until_vm(vms, "a", |vm| vm.health == VmHealth::Healthy).await;
    let terminal = Terminal::of(vms, "a").await;
    terminal.send("h").await;
    of("ping", VmHealth::Unhealthy).await;

    // Checks are suspended while the machine does not run.
    vms.pause("a".into(), change()).await.unwrap();
    let held = until(vms, "a", VmState::Paused).await;
    assert_eq!(held.health, VmHealth::Unspecified);
    vms.resume("a".into(), change()).await.unwrap();
    of("process", VmHealth::Healthy).await;
    vms.stop("a".into(), Some(Duration::ZERO), change())
        .await
        .unwrap();
    let stopped = until(vms, "a", VmState::Stopped).await;
    assert!(
        stopped
            .health_checks
            .iter()
            .all(|it| it.health == VmHealth::Unspecified)
    );
}

/// A check can be stored although its address is not allowed, because an older version or another configuration has accepted it.
#[tokio::test]
async fn health_checks_reach_only_the_forwarded_ports_of_their_machine() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (served, status, elsewhere) = served().await;
    status.store(302, Ordering::Relaxed);
    let foreign = listener();
    let foreign_address = foreign.local_addr().unwrap();
    let http = |address: &str| Probe::Http {
        address: address.into(),
        path: "/health".into(),
    };
    let tcp = Probe::Tcp {
        address: foreign_address.to_string(),
    };
    let (_, port) = served.split_once(':').unwrap();
    let port = PortForward {
        node_port: port.parse().unwrap(),
        guest_port: 80,
    };
    let spec = VmSpec {
        ports: vec![port],
        ..nano()
    };

    let config = HostConfig::default().health_check_addresses([foreign_address]);
    let (host, vms) = fake.host_with(&folder, config).await;
    let a = || "a".to_owned();
    vms.create(a(), spec, change()).await.unwrap();
    let policy = RecoveryPolicy {
        attempts: 5,
        delay: Duration::from_millis(10),
        ..RecoveryPolicy::default()
    };
    let recovered = vms.set_recovery(a(), Some(policy), change());
    recovered.await.unwrap();
    for check in [check("own", http(&served)), check("foreign", tcp.clone())] {
        vms.add_health_check(a(), check, change()).await.unwrap();
    }
    vms.start(a(), change()).await.unwrap();
    let before = until_vm(&vms, "a", |vm| vm.health == VmHealth::Healthy).await;
    assert!(is_untouched(&elsewhere), "the redirect was followed");
    host.close().await;
    while !is_untouched(&foreign) {}

    // The next daemon has no exceptions. It reports the check and does not restart the machine, which would not help.
    let (_host, vms) = fake.host(&folder).await;
    let health = |vm: &Vm, name: &str| {
        let mut checks = vm.health_checks.iter();
        checks.find(|it| it.check.name == name).unwrap().health
    };
    let refused = until_vm(&vms, "a", move |vm| {
        health(vm, "foreign") == VmHealth::Unhealthy
    });
    let message = &refused.await.health_checks.remove(1).message;
    assert!(message.contains("vm.health_check_addresses"), "{message}");
    let later = HealthCheck {
        successes: 5,
        ..check("later", http(&served))
    };
    vms.add_health_check(a(), later, change()).await.unwrap();
    let after = until_vm(&vms, "a", move |vm| {
        health(vm, "later") == VmHealth::Healthy
    });
    let after = after.await;
    assert_eq!((after.process, after.recoveries), (before.process, 0));
    assert_eq!(after.health_checks[0].health, VmHealth::Healthy);

    // New checks are refused, also if the port belongs to another machine.
    vms.create("b".into(), nano(), change()).await.unwrap();
    for (name, probe) in [("a", tcp), ("b", http(&served))] {
        let added = vms.add_health_check(name.into(), check("new", probe), change());
        let status = added.await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
        assert!(
            status.message().contains("vm.health_check_addresses"),
            "{status}"
        );
    }
    assert!(is_untouched(&foreign));
}

/// Opens a listener that counts as untouched until someone has connected to it.
fn listener() -> StdTcpListener {
    let listener = StdTcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    listener.set_nonblocking(true).unwrap();
    listener
}

/// Returns whether no connection is waiting to be accepted.
fn is_untouched(listener: &StdTcpListener) -> bool {
    match listener.accept() {
        Ok(_) => false,
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::WouldBlock);
            true
        }
    }
}

/// Starts an HTTP server that answers with a status that the test can change, and redirects to the returned listener.
async fn served() -> (String, Arc<AtomicU16>, StdTcpListener) {
    let elsewhere = listener();
    let location = elsewhere.local_addr().unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let status = Arc::new(AtomicU16::new(200));
    let answers = Arc::clone(&status);
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; 1024];
            // A check that was suspended has dropped its connection.
            let Ok(read @ 1..) = stream.read(&mut request).await else {
                continue;
            };
            assert!(request[..read].starts_with(b"GET /health HTTP/1.1\r\n"));
            let status = answers.load(Ordering::Relaxed);
            let answer = format!(
                "HTTP/1.1 {status} X\r\nLocation: http://{location}/\r\nContent-Length: 0\r\n\r\n"
            );
            // The check may have given up.
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    (address, status, elsewhere)
}

#[tokio::test]
async fn a_failed_machine_is_restarted_up_to_its_limit() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vms = &node.vms;
    vms.create("a".into(), nano(), change()).await.unwrap();
    let policy = RecoveryPolicy {
        attempts: 2,
        delay: Duration::from_millis(10),
        ..RecoveryPolicy::default()
    };
    vms.set_recovery("a".into(), Some(policy), change())
        .await
        .unwrap();
    vms.start("a".into(), change()).await.unwrap();
    for turn in 0..3_u32 {
        let vm = until_vm(vms, "a", move |vm| {
            vm.state == VmState::Running && vm.recoveries == turn
        })
        .await;
        kill(vm.process.unwrap().pid as i32);
        until_vm(vms, "a", move |vm| {
            vm.state != VmState::Running || vm.recoveries > turn
        })
        .await;
    }
    let failed = until(vms, "a", VmState::Failed).await;
    assert_eq!(
        (failed.recoveries, failed.desired),
        (2, DesiredState::Running)
    );
    // A guest that powers itself off is not restarted. Starting it resets the number of recoveries.
    vms.start("a".into(), change()).await.unwrap();
    let vm = until(vms, "a", VmState::Running).await;
    assert_eq!(vm.recoveries, 0);
    let mut terminal = Terminal::of(vms, "a").await;
    terminal.expect("READY").await;
    terminal.send("o").await;
    let stopped = until(vms, "a", VmState::Stopped).await;
    assert_eq!(stopped.desired, DesiredState::Stopped);
}

#[tokio::test]
async fn an_unhealthy_machine_is_restarted_until_it_is_stopped() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vms = &node.vms;
    vms.create("a".into(), nano(), change()).await.unwrap();
    let policy = RecoveryPolicy {
        attempts: 10,
        delay: Duration::from_millis(10),
        well_after: Duration::from_millis(300),
        ..RecoveryPolicy::default()
    };
    vms.set_recovery("a".into(), Some(policy), change())
        .await
        .unwrap();
    let mut ping = check(
        "ping",
        Probe::Console {
            send: "p".into(),
            pattern: "PONG".into(),
        },
    );
    ping.timeout = Duration::from_millis(1000);
    vms.add_health_check("a".into(), ping, change())
        .await
        .unwrap();
    let before = node.running("a").await;
    let mut terminal = Terminal::of(vms, "a").await;
    terminal.expect("READY").await;
    until_vm(vms, "a", |vm| vm.health == VmHealth::Healthy).await;
    let mut events = vms.watch(Some(before.version)).await.unwrap();
    terminal.send("h").await;
    let process = before.process.clone();
    let after = until_vm(vms, "a", move |vm| {
        vm.state == VmState::Running && vm.process != process
    })
    .await;
    assert_eq!(after.recoveries, 1);
    let why = loop {
        let event = events.next().await.unwrap().unwrap().event;
        if let blixard_services::vm::VmEvent::Changed(vm) = event
            && vm.state == VmState::Failed
        {
            break vm.reason.unwrap();
        }
    };
    assert_eq!(why.cause, Cause::Unhealthy);
    assert!(why.message.contains("ping"), "{}", why.message);
    // The count is reset when the machine has been well for a while.
    until_vm(vms, "a", |vm| vm.recoveries == 0).await;

    // Stopping a machine that waits for its recovery cancels the recovery.
    let later = RecoveryPolicy {
        attempts: 10,
        delay: Duration::from_millis(500),
        ..RecoveryPolicy::default()
    };
    vms.set_recovery("a".into(), Some(later), change())
        .await
        .unwrap();
    loop {
        let vm = until(vms, "a", VmState::Running).await;
        kill(vm.process.unwrap().pid as i32);
        until(vms, "a", VmState::Failed).await;
        let zero = Some(Duration::ZERO);
        let stopped = vms.stop("a".into(), zero, change()).await.unwrap();
        assert!(stopped.changed);
        assert_eq!(stopped.vm.desired, DesiredState::Stopped);
        if stopped.vm.state == VmState::Failed {
            break;
        }
        // This machine is so busy that the recovery happened first.
        until(vms, "a", VmState::Stopped).await;
        vms.start("a".into(), change()).await.unwrap();
    }
    let node = node.reopened().await;
    let vm = node.vms.get("a".into()).await.unwrap().vm;
    let mut events = node.vms.watch(Some(vm.version)).await.unwrap();
    let more = tokio::time::timeout(Duration::from_millis(700), events.next()).await;
    assert!(more.is_err(), "{more:?}");
}

/// A single console message stays valid for the life of the process. Neither a pause nor a new daemon, which did not
/// read the message, may restart a healthy machine.
#[tokio::test]
async fn a_console_message_stays_valid_while_the_process_lives() {
    let Some(node) = Node::new().await else {
        return;
    };
    let once = |name: &str, pattern: &str| {
        let pattern = pattern.into();
        let send = String::new();
        let mut check = check(name, Probe::Console { send, pattern });
        check.timeout = Duration::from_millis(10);
        check
    };
    // This check succeeds only after any of the others would have failed.
    let slow = |name: &str| HealthCheck {
        successes: 30,
        ..check(name, Probe::Process)
    };
    let change = Change::default;
    let healths = |vm: &Vm| {
        let all = vm.health_checks.iter();
        all.map(|it| (it.check.name.clone(), it.health))
            .collect::<std::collections::BTreeMap<_, _>>()
    };
    let well = |name: &'static str| {
        move |vm: &Vm| {
            let mut all = vm.health_checks.iter();
            all.any(|it| it.check.name == name && it.health == VmHealth::Healthy)
        }
    };
    let a = || "a".to_owned();
    let mut before = node.running("a").await;
    Terminal::of(&node.vms, "a").await.expect("READY").await;
    let add = async |node: &Node, check| {
        node.vms
            .add_health_check(a(), check, change())
            .await
            .unwrap();
    };
    add(&node, once("boot", "READY")).await;
    until_vm(&node.vms, "a", well("boot")).await;
    let policy = RecoveryPolicy {
        attempts: 5,
        ..RecoveryPolicy::default()
    };
    node.vms
        .set_recovery(a(), Some(policy), change())
        .await
        .unwrap();
    node.vms.pause(a(), change()).await.unwrap();
    until(&node.vms, "a", VmState::Paused).await;
    node.vms.resume(a(), change()).await.unwrap();
    until(&node.vms, "a", VmState::Running).await;
    until_vm(&node.vms, "a", well("boot")).await;

    let node = node.reopened().await;
    // The message was printed before, and the new daemon cannot know that.
    add(&node, once("late", "READY")).await;
    add(&node, once("later", "PONG")).await;
    add(&node, slow("slow")).await;
    let after = until_vm(&node.vms, "a", well("slow")).await;
    assert_eq!(
        after.process, before.process,
        "the machine was not restarted"
    );
    assert_eq!(healths(&after)["boot"], VmHealth::Healthy);
    assert_eq!(healths(&after)["late"], VmHealth::Unspecified);
    assert_eq!(healths(&after)["later"], VmHealth::Unspecified);
    let mut terminal = Terminal::of(&node.vms, "a").await;
    terminal.send("p").await;
    terminal.expect("PONG").await;
    until_vm(&node.vms, "a", well("later")).await;

    // A restarted machine has to print the messages again, and a missing message fails its check.
    before = until(&node.vms, "a", VmState::Running).await;
    node.vms.set_recovery(a(), None, change()).await.unwrap();
    let zero = Some(Duration::ZERO);
    node.vms.restart(a(), zero, change()).await.unwrap();
    let process = before.process.clone();
    let vm = until_vm(&node.vms, "a", move |vm| {
        vm.state == VmState::Running && vm.process != process
    });
    assert_eq!(healths(&vm.await)["boot"], VmHealth::Unspecified);
    until_vm(&node.vms, "a", well("late")).await;
    until_vm(&node.vms, "a", |vm| {
        let mut all = vm.health_checks.iter();
        all.any(|it| it.check.name == "later" && it.health == VmHealth::Unhealthy)
    })
    .await;
}
