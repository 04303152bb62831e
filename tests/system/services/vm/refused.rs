//! Requests that cannot be fulfilled: they return a code and a message with the solution, and change nothing.

use std::{fs, os::unix::fs::symlink};

use blixard_harness::net::soon;
use blixard_rpc::{Code, Status};
use blixard_services::vm::{
    Change, Disk, DiskFormat, Hardware, HealthCheck, HostConfig, KernelBoot, MigrationMode,
    PortForward, Probe, RecoveryPolicy, Vm, VmSpec, VmState, Vms,
};

use crate::vm::node::{Node, nano, until};

fn change() -> Change {
    Change::default()
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code) -> String {
    let status = result.unwrap_err();
    assert_eq!(status.code(), code, "{status}");
    assert!(!status.message().is_empty() && status.message().len() < 1000);
    status.message().to_owned()
}

#[tokio::test]
async fn invalid_names_are_refused() {
    let Some(node) = Node::new().await else {
        return;
    };
    let long = "x".repeat(64);
    let huge = "x".repeat(200_000);
    let bad = [
        "", "-a", "a-", "A", "a b", "../a", "a/b", "/", ".", "..", "a\0b", "a,b", "a=b", "ä",
        "%2e", &long, &huge,
    ];
    for name in bad {
        let name = || name.to_owned();
        refused(
            node.vms.create(name(), nano(), change()).await,
            Code::InvalidArgument,
        );
        refused(
            node.vms.start(name(), change()).await,
            Code::InvalidArgument,
        );
        refused(
            node.vms.delete(name(), true, change()).await,
            Code::InvalidArgument,
        );
        refused(node.vms.get(name()).await, Code::InvalidArgument);
        refused(
            node.vms.list_health_checks(name()).await,
            Code::InvalidArgument,
        );
        let vms = &node.vms;
        let snapshot = || "s".to_owned();
        let mode = MigrationMode::Cold;
        for result in [
            vms.stop(name(), None, change()).await.map(drop),
            vms.pause(name(), change()).await.map(drop),
            vms.resume(name(), change()).await.map(drop),
            vms.restart(name(), None, change()).await.map(drop),
            vms.edit(name(), nano(), Hardware::default(), change())
                .await
                .map(drop),
            vms.get_hardware(name()).await.map(drop),
            vms.set_recovery(name(), None, change()).await.map(drop),
            vms.migrate(name(), "b".into(), mode, change())
                .await
                .map(drop),
            vms.cancel_migration(name(), false, change())
                .await
                .map(drop),
            vms.create_snapshot(name(), snapshot(), change())
                .await
                .map(drop),
            vms.restore_snapshot(name(), snapshot(), change())
                .await
                .map(drop),
            vms.delete_snapshot(name(), snapshot(), change())
                .await
                .map(drop),
            vms.list_snapshots(name()).await.map(drop),
        ] {
            let said = refused(result, Code::InvalidArgument);
            assert!(said.contains("1 to 63 of a-z, 0-9 and -"), "{said}");
        }
        if !name().is_empty() {
            refused(node.vms.list(name()).await, Code::InvalidArgument);
        }
    }
    // A message that exceeds the maximum size of requests is refused before the server reads it.
    let megabyte = "x".repeat(1 << 20);
    let made = node.vms.create(megabyte, nano(), change()).await;
    refused(made, Code::ResourceExhausted);
    for name in ["a", "0", "a-b", &"x".repeat(63)] {
        node.vms
            .create(name.into(), nano(), change())
            .await
            .unwrap();
    }
    assert_eq!(node.vms.list(String::new()).await.unwrap().vms.len(), 4);
    refused(node.vms.get("nobody".into()).await, Code::NotFound);
    refused(
        node.vms.start("nobody".into(), change()).await,
        Code::NotFound,
    );
}

#[tokio::test]
async fn invalid_sizes_and_images_are_refused() {
    let Some(node) = Node::new().await else {
        return;
    };
    let images = node.folder.0.join("images");
    fs::create_dir(images.join("folder")).unwrap();
    fs::write(node.folder.0.join("secret"), "secret").unwrap();
    symlink("../secret", images.join("link")).unwrap();
    fs::write(images.join("raw"), vec![0; 1 << 20]).unwrap();
    fs::write(images.join("text"), "not a kernel\n".repeat(100)).unwrap();
    fs::write(images.join("empty"), "").unwrap();
    fs::write(images.join("two,files"), "").unwrap();
    fs::write(images.join("two words"), "").unwrap();
    let huge = fs::File::create(images.join("huge")).unwrap();
    huge.set_len(1 << 40).unwrap();
    for (name, arguments) in [
        ("good", vec!["-f", "qcow2"]),
        ("backed", vec!["-f", "qcow2", "-b", "raw", "-F", "raw"]),
        ("split", vec!["-f", "qcow2", "-o", "data_file=data"]),
    ] {
        let mut command = std::process::Command::new("qemu-img");
        command.arg("create").args(arguments).args([name, "1M"]);
        let output = command.current_dir(&images).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let with = |edit: fn(&mut VmSpec)| {
        let mut spec = nano();
        edit(&mut spec);
        spec
    };
    let kernel = |kernel: &str| VmSpec {
        kernel: Some(KernelBoot {
            kernel: kernel.into(),
            ..KernelBoot::default()
        }),
        ..nano()
    };
    let initrd = |initrd: &str| VmSpec {
        kernel: Some(KernelBoot {
            kernel: "nano.elf".into(),
            initrd: initrd.into(),
            ..KernelBoot::default()
        }),
        ..nano()
    };
    let disk = |image: &str, format| VmSpec {
        disks: vec![Disk {
            image: image.into(),
            format,
            ..Disk::default()
        }],
        ..nano()
    };
    use Code::{InvalidArgument, NotFound};
    let port = |node_port, guest_port| PortForward {
        node_port,
        guest_port,
    };
    let ports = |ports: Vec<PortForward>| VmSpec { ports, ..nano() };
    let bad: Vec<(VmSpec, Code)> = vec![
        (VmSpec::default(), InvalidArgument),
        (with(|spec| spec.cpus = 0), InvalidArgument),
        (with(|spec| spec.cpus = 100_000), InvalidArgument),
        (with(|spec| spec.cpus = u32::MAX), InvalidArgument),
        (with(|spec| spec.memory_bytes = 0), InvalidArgument),
        (with(|spec| spec.memory_bytes = 1), InvalidArgument),
        (
            with(|spec| spec.memory_bytes = (32 << 20) + 1),
            InvalidArgument,
        ),
        (with(|spec| spec.memory_bytes = 1 << 50), InvalidArgument),
        // A negative number that a client in another language has converted to an unsigned one.
        (
            with(|spec| spec.memory_bytes = -(1_i64 << 20) as u64),
            InvalidArgument,
        ),
        (with(|spec| spec.kernel = None), InvalidArgument),
        (kernel(""), InvalidArgument),
        (kernel("none"), NotFound),
        (kernel("folder"), InvalidArgument),
        (kernel("text"), InvalidArgument),
        (kernel("empty"), InvalidArgument),
        (kernel("good"), InvalidArgument),
        (kernel("../secret"), InvalidArgument),
        (kernel("folder/../../secret"), InvalidArgument),
        (kernel("/etc/passwd"), InvalidArgument),
        (kernel("link"), InvalidArgument),
        (kernel("nano.elf\0"), InvalidArgument),
        (kernel(&"x/".repeat(1000)), InvalidArgument),
        // QEMU would read the whole file into memory.
        (kernel("huge"), InvalidArgument),
        (initrd("huge"), InvalidArgument),
        (initrd("../secret"), InvalidArgument),
        // QEMU would treat the name as two files, and the second could be any file on the node.
        (initrd("two,files"), InvalidArgument),
        (initrd("two words"), InvalidArgument),
        (disk("raw", DiskFormat::Unspecified), InvalidArgument),
        (disk("raw", DiskFormat::Other(9)), InvalidArgument),
        (disk("raw", DiskFormat::Qcow2), InvalidArgument),
        (disk("good", DiskFormat::Raw), InvalidArgument),
        (disk("empty", DiskFormat::Raw), InvalidArgument),
        (disk("empty", DiskFormat::Qcow2), InvalidArgument),
        (disk("folder", DiskFormat::Raw), InvalidArgument),
        (disk("none", DiskFormat::Raw), NotFound),
        (
            VmSpec {
                disks: vec![disk("raw", DiskFormat::Raw).disks.remove(0); 2],
                ..nano()
            },
            InvalidArgument,
        ),
        (disk("backed", DiskFormat::Qcow2), InvalidArgument),
        (disk("split", DiskFormat::Qcow2), InvalidArgument),
        (disk("../secret", DiskFormat::Raw), InvalidArgument),
        (ports(vec![port(0, 1)]), InvalidArgument),
        (ports(vec![port(1, 0)]), InvalidArgument),
        (ports(vec![port(9, 1), port(9, 2)]), InvalidArgument),
        (ports(vec![port(9, 1); 100]), InvalidArgument),
        (
            VmSpec {
                disks: vec![Disk::default(); 9],
                ..nano()
            },
            InvalidArgument,
        ),
        (
            with(|spec| spec.kernel.as_mut().unwrap().command_line = "a\0b".into()),
            InvalidArgument,
        ),
        (
            with(|spec| spec.kernel.as_mut().unwrap().command_line = "a".repeat(100_000)),
            InvalidArgument,
        ),
    ];
    let valid = node.create("valid", nano()).await;
    for (spec, code) in bad {
        let edited = node.edit("valid", Hardware::default(), |it| *it = spec.clone());
        refused(edited.await, code);
        let said = refused(
            node.vms.create("a".into(), spec.clone(), change()).await,
            code,
        );
        assert!(!said.contains("secret\n"), "{said}");
    }
    assert_eq!(node.vms.list(String::new()).await.unwrap().vms, [valid]);

    // QEMU must treat special characters as part of the file name, and must find the disks.
    fs::copy(
        images.join("raw"),
        images.join("a,readonly=on,b='c' {\"d\"}"),
    )
    .unwrap();
    let mut spec = disk("good", DiskFormat::Qcow2);
    spec.disks.push(Disk {
        image: "a,readonly=on,b='c' {\"d\"}".into(),
        format: DiskFormat::Raw,
        read_only: true,
        ..Disk::default()
    });
    node.vms
        .create("disks".into(), spec.clone(), change())
        .await
        .unwrap();
    node.vms.start("disks".into(), change()).await.unwrap();
    until(&node.vms, "disks", VmState::Running).await;
    let other = node.vms.create("disks".into(), nano(), change()).await;
    refused(other, Code::AlreadyExists);
    assert!(
        !node
            .vms
            .create("disks".into(), spec, change())
            .await
            .unwrap()
            .changed
    );
}

/// A request that is not allowed in the current state changes nothing of the machine, not even its version.
#[tokio::test]
async fn requests_in_wrong_states_change_nothing() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vms = &node.vms;
    let a = || "a".to_owned();
    let now = async || -> Vm { vms.get(a()).await.unwrap().vm };
    let check = async |wrong: &[&str]| {
        let before = now().await;
        for request in wrong {
            let code = match *request {
                "pause" => refused(vms.pause(a(), change()).await, Code::FailedPrecondition),
                "resume" => refused(vms.resume(a(), change()).await, Code::FailedPrecondition),
                "restart" => refused(
                    vms.restart(a(), None, change()).await,
                    Code::FailedPrecondition,
                ),
                "start" => refused(vms.start(a(), change()).await, Code::FailedPrecondition),
                "delete" => refused(
                    vms.delete(a(), false, change()).await,
                    Code::FailedPrecondition,
                ),
                "edit" => {
                    let edited = node.edit("a", Hardware::default(), |it| it.memory_bytes *= 2);
                    refused(edited.await, Code::FailedPrecondition)
                }
                "cancel" => refused(
                    vms.cancel_migration(a(), false, change()).await,
                    Code::FailedPrecondition,
                ),
                "console" => {
                    let input =
                        blixard_rpc::Streaming::from_iter([blixard_services::vm::ConsoleRequest {
                            name: a(),
                            ..Default::default()
                        }]);
                    refused(vms.console(input).await.map(drop), Code::FailedPrecondition)
                }
                other => panic!("{other}"),
            };
            assert!(code.starts_with("a "), "{code}");
        }
        assert_eq!(now().await, before);
    };
    vms.create(a(), nano(), change()).await.unwrap();
    check(&["pause", "resume", "restart", "console", "cancel"]).await;
    node.running("a").await;
    check(&["delete", "edit", "cancel"]).await;
    vms.pause(a(), change()).await.unwrap();
    until(vms, "a", VmState::Paused).await;
    check(&["start", "delete", "edit", "cancel"]).await;
    vms.resume(a(), change()).await.unwrap();
    let running = until(vms, "a", VmState::Running).await;
    let mut terminal = crate::vm::node::Terminal::of(vms, "a").await;
    terminal.expect("READY").await;
    terminal.send("h").await;
    let minute = Some(std::time::Duration::from_secs(60));
    vms.stop(a(), minute, change()).await.unwrap();
    check(&["start", "pause", "resume", "restart", "delete", "edit"]).await;
    vms.stop(a(), Some(std::time::Duration::ZERO), change())
        .await
        .unwrap();
    until(vms, "a", VmState::Stopped).await;
    check(&["pause", "resume", "restart"]).await;
    vms.start(a(), change()).await.unwrap();
    let again = until(vms, "a", VmState::Running).await;
    assert_ne!(again.process, running.process);
    crate::vm::node::kill(again.process.unwrap().pid as i32);
    until(vms, "a", VmState::Failed).await;
    check(&["pause", "resume", "restart"]).await;
}

#[tokio::test]
async fn a_change_is_made_once_per_id_and_only_at_its_version() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vms = &node.vms;
    let created = vms
        .create("a".into(), nano(), Change::id("1"))
        .await
        .unwrap();
    // Only one of two concurrent starts changes something. Below, a stop is sent twice.
    let (one, two) = tokio::join!(
        vms.start("a".into(), change()),
        vms.start("a".into(), change())
    );
    assert_ne!(one.unwrap().changed, two.unwrap().changed);
    until(vms, "a", VmState::Running).await;
    let zero = Some(std::time::Duration::ZERO);
    let stopped = vms.stop("a".into(), zero, Change::id("2")).await.unwrap();
    until(vms, "a", VmState::Stopped).await;
    let started = vms.start("a".into(), Change::id("3")).await.unwrap();
    assert!(started.changed);
    until(vms, "a", VmState::Running).await;
    // The stop arrives again with a delay. It was done before, and is not repeated.
    assert_eq!(
        vms.stop("a".into(), zero, Change::id("2")).await.unwrap(),
        stopped
    );
    assert_eq!(
        vms.create("a".into(), nano(), Change::id("1"))
            .await
            .unwrap(),
        created
    );
    assert_eq!(
        vms.get("a".into()).await.unwrap().vm.state,
        VmState::Running
    );
    // The same id must not be used for another change.
    refused(
        vms.stop("a".into(), None, Change::id("2")).await,
        Code::InvalidArgument,
    );
    refused(
        vms.pause("a".into(), Change::id("3")).await,
        Code::InvalidArgument,
    );
    let long = "x".repeat(65);
    refused(
        vms.pause("a".into(), Change::id(long)).await,
        Code::InvalidArgument,
    );

    let version = vms.get("a".into()).await.unwrap().vm.version;
    let stale = change().if_version(version - 1);
    let said = refused(vms.pause("a".into(), stale).await, Code::Aborted);
    assert!(said.contains(&version.to_string()), "{said}");
    assert!(
        vms.pause("a".into(), change().if_version(version))
            .await
            .unwrap()
            .changed
    );

    // The ids of changes are kept over a restart.
    let node = node.reopened().await;
    assert_eq!(
        node.vms
            .stop("a".into(), zero, Change::id("2"))
            .await
            .unwrap(),
        stopped
    );
    let deleted = node
        .vms
        .delete("a".into(), true, Change::id("4"))
        .await
        .unwrap();
    crate::vm::node::until_gone(&node.vms, "a").await;
    assert_eq!(
        node.vms
            .delete("a".into(), true, Change::id("4"))
            .await
            .unwrap(),
        deleted
    );
    refused(
        node.vms.delete("a".into(), true, change()).await,
        Code::NotFound,
    );
}

/// A repeated request gets the same answer, whatever has happened to the machine and its files since.
#[tokio::test]
async fn a_repeated_creation_gets_the_same_answer_without_its_image() {
    let Some(node) = Node::new().await else {
        return;
    };
    let create = || node.vms.create("a".into(), nano(), Change::id("1"));
    let created = create().await.unwrap();
    fs::remove_file(node.folder.0.join("images/nano.elf")).unwrap();
    assert_eq!(create().await.unwrap(), created);
    node.vms.delete("a".into(), true, change()).await.unwrap();
    crate::vm::node::until_gone(&node.vms, "a").await;
    assert_eq!(create().await.unwrap(), created);
    refused(
        node.vms.create("a".into(), nano(), Change::id("2")).await,
        Code::NotFound,
    );
}

/// A guest has only the forwarded ports, and cannot reach services on the node.
#[tokio::test]
async fn a_guest_cannot_reach_the_node() {
    let Some(node) = Node::new().await else {
        return;
    };
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node_port = free.local_addr().unwrap().port();
    drop(free);
    let ports = vec![PortForward {
        node_port,
        guest_port: 80,
    }];
    let spec = VmSpec { ports, ..nano() };
    node.vms.create("a".into(), spec, change()).await.unwrap();
    node.vms.start("a".into(), change()).await.unwrap();
    let vm = until(&node.vms, "a", VmState::Running).await;
    std::net::TcpStream::connect(("127.0.0.1", node_port)).unwrap();
    let pid = vm.process.unwrap().pid;
    let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
    let networks: Vec<&str> = arguments
        .split('\0')
        .skip_while(|argument| *argument != "-netdev")
        .skip(1)
        .step_by(2)
        .take(1)
        .collect();
    let expected = format!("user,id=net0,restrict=on,hostfwd=tcp:127.0.0.1:{node_port}-:80");
    assert_eq!(networks, [expected]);
}

/// A wrapper script that starts QEMU would be taken for QEMU itself, and could end without it.
#[tokio::test]
async fn a_wrapper_of_qemu_is_refused_and_leaves_no_process() {
    if !blixard_harness::tools::installed(crate::vm::node::QEMU) {
        return;
    }
    let folder = crate::vm::node::Folder::new();
    let mut config = folder.config();
    config.binary = folder.0.join("wrapper");
    let script = "#!/bin/sh\nqemu-system-x86_64 \"$@\"\nexit 0\n";
    fs::write(&config.binary, script).unwrap();
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(&config.binary, mode).unwrap();
    let node = Node::with(folder, config).await;
    node.vms.create("a".into(), nano(), change()).await.unwrap();
    // The second start shows that the first one has left nothing behind.
    for _ in 0..2 {
        node.vms.start("a".into(), change()).await.unwrap();
        let failed = until(&node.vms, "a", VmState::Failed).await;
        let message = failed.reason.unwrap().message;
        assert!(message.contains("is to be QEMU itself"), "{message}");
    }
    node.vms.delete("a".into(), false, change()).await.unwrap();
    crate::vm::node::until_gone(&node.vms, "a").await;
}

#[tokio::test]
async fn invalid_health_checks_and_policies_are_refused() {
    let Some(node) = Node::new().await else {
        return;
    };
    let vms = &node.vms;
    vms.create("a".into(), nano(), change()).await.unwrap();
    let check = |name: &str, probe: Probe| HealthCheck {
        name: name.into(),
        probe,
        interval: std::time::Duration::ZERO,
        timeout: std::time::Duration::ZERO,
        failures: 0,
        successes: 0,
        disabled: false,
    };
    let http = |address: &str, path: &str| Probe::Http {
        address: address.into(),
        path: path.into(),
    };
    let tcp = |address: &str| Probe::Tcp {
        address: address.into(),
    };
    let console = |send: &str, pattern: &str| Probe::Console {
        send: send.into(),
        pattern: pattern.into(),
    };
    for probe in [
        http("", "/"),
        http("host", "/"),
        http("host:0", "/"),
        http("127.0.0.1:80", "no-slash"),
        http("127.0.0.1:80", "/ HTTP/1.1\r\nX: y"),
        http("ho\nst:80", "/"),
        http("127.0.0.1:80", &format!("/{}", "x".repeat(1000))),
        tcp("127.0.0.1:70000"),
        // A name lookup may block for a long time.
        tcp("localhost:80"),
        http("example.org:80", "/"),
        console("p", ""),
        console("p", &"x".repeat(1000)),
        Probe::Unknown,
    ] {
        let added = vms.add_health_check("a".into(), check("c", probe), change());
        refused(added.await, Code::InvalidArgument);
    }
    let mut hasty = check("c", Probe::Process);
    hasty.interval = std::time::Duration::from_nanos(1);
    refused(
        vms.add_health_check("a".into(), hasty, change()).await,
        Code::InvalidArgument,
    );
    refused(
        vms.enable_health_check("a".into(), "c".into(), true, change())
            .await,
        Code::NotFound,
    );
    let added = vms.add_health_check("a".into(), check("c", Probe::Process), change());
    assert!(added.await.unwrap().changed);
    let again = vms.add_health_check("a".into(), check("c", Probe::Process), change());
    assert!(!again.await.unwrap().changed);
    let other = vms.add_health_check("a".into(), check("c", console("", "x")), change());
    refused(other.await, Code::AlreadyExists);
    for number in 1..16 {
        let one = check(&format!("c{number}"), Probe::Process);
        vms.add_health_check("a".into(), one, change())
            .await
            .unwrap();
    }
    let many = vms.add_health_check("a".into(), check("d", Probe::Process), change());
    refused(many.await, Code::ResourceExhausted);
    let removed = soon(vms.remove_health_check("a".into(), "d".into(), change())).await;
    assert!(!removed.unwrap().changed);
    assert_eq!(
        vms.list_health_checks("a".into())
            .await
            .unwrap()
            .health_checks
            .len(),
        16
    );
    let none = Some(RecoveryPolicy::default());
    refused(
        vms.set_recovery("a".into(), none, change()).await,
        Code::InvalidArgument,
    );
}

/// The running machines of a node share a memory limit, and a stopped machine frees its memory.
#[tokio::test]
async fn running_machines_share_a_memory_limit() {
    if !blixard_harness::tools::installed(crate::vm::node::QEMU) {
        return;
    }
    let folder = crate::vm::node::Folder::new();
    let (config, host) = (folder.config(), HostConfig::default());
    let node = Node::hosted(folder, config, host.memory_bytes(100 << 20)).await;
    let vms = &node.vms;
    let start = async |name: &str| soon(vms.start(name.into(), change())).await;
    for name in ["a", "b", "c", "d"] {
        soon(vms.create(name.into(), nano(), change()))
            .await
            .unwrap();
    }
    for name in ["a", "b", "c"] {
        start(name).await.unwrap();
    }
    let before = vms.get("d".into()).await.unwrap();
    let said = refused(start("d").await, Code::ResourceExhausted);
    assert!(said.contains("d needs 32 MiB"), "{said}");
    assert!(said.contains("of the 100 MiB"), "{said}");
    assert!(
        said.contains("96 MiB are in use: stop or move another"),
        "{said}"
    );
    assert_eq!(vms.get("d".into()).await.unwrap(), before);
    // A machine that already has its memory can be started again.
    assert!(!start("a").await.unwrap().changed);
    until(vms, "a", VmState::Running).await;
    let found = vms.resources().await.unwrap();
    let memory = (found.memory_bytes, found.taken_memory_bytes);
    assert_eq!(memory, (100 << 20, 96 << 20));
    assert!(found.cpus > 0 && found.free_disk_bytes > 0, "{found:?}");
    let used = found.machines.iter().find(|it| it.name == "a").unwrap();
    assert!(
        used.memory_bytes > 1 << 20 && !used.cpu_time.is_zero(),
        "{used:?}"
    );
    let zero = Some(std::time::Duration::ZERO);
    soon(vms.restart("a".into(), zero, change())).await.unwrap();
    until(vms, "b", VmState::Running).await;
    soon(vms.stop("b".into(), zero, change())).await.unwrap();
    until(vms, "b", VmState::Stopped).await;
    start("d").await.unwrap();
    until(vms, "d", VmState::Running).await;
    refused(start("b").await, Code::ResourceExhausted);
}
