//! Kills daemons and processes at random moments while a machine moves between nodes. Afterwards exactly one node has
//! the machine, one process runs it, and acknowledged changes are kept. The test prints its seed. `BLIXARD_SEED` sets
//! the seed, and `VM_KILLS` sets the number of kills.

use std::{
    env, fs,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use blixard_harness::{net::soon, seed::Seed, tools::installed};
use blixard_rpc::Code;
use blixard_services::vm::{
    Change, Disk, DiskFormat, HealthCheck, MigrationMode, Probe, RecoveryPolicy, Vm, VmSpec,
    VmState, Vms, VmsClient,
};
use tokio::time::{sleep, timeout};

use crate::vm::{
    killed::Daemon,
    node::{Folder, QEMU, kill, nano, processes_below, until, within_a_minute},
};

const NAME: &str = "web";

/// Two daemons in neighbouring folders, which find each other's address in a file.
struct Nodes {
    folder: Folder,
    daemons: [Option<Daemon>; 2],
}

impl Nodes {
    fn new() -> Self {
        let folder = Folder::new();
        for number in 0..2 {
            let images = folder.0.join(format!("{number}/images"));
            fs::create_dir_all(&images).unwrap();
            fs::copy(folder.0.join("images/nano.elf"), images.join("nano.elf")).unwrap();
        }
        let mut nodes = Self {
            folder,
            daemons: [None, None],
        };
        nodes.begin();
        nodes
    }

    fn folder(&self, number: usize) -> PathBuf {
        self.folder.0.join(number.to_string())
    }

    /// Starts the daemons that are not running.
    fn begin(&mut self) {
        for number in 0..2 {
            if self.daemons[number].is_none() {
                let folder = self.folder(number);
                let (daemon, address) = Daemon::begin_with(Command::new("env"), &folder);
                // The rename makes the file appear with its complete content.
                let written = self.folder.0.join("new");
                fs::write(&written, address.to_string()).unwrap();
                fs::rename(&written, self.folder.0.join(at(number))).unwrap();
                self.daemons[number] = Some(daemon);
            }
        }
    }

    fn vms(&self, number: usize) -> VmsClient {
        self.daemons[number].as_ref().unwrap().vms.clone()
    }

    fn kill(&mut self, number: usize) {
        if let Some(mut daemon) = self.daemons[number].take() {
            daemon.kill();
        }
    }

    fn kill_guests(&self, number: usize) {
        for pid in processes_below(&self.folder(number)) {
            kill(pid);
        }
    }

    /// Checks that node `now` has the complete disk, and that the other node has no part of it.
    fn check_disk(&self, now: usize, content: &[u8], what: &str) {
        let files = |number: usize| {
            let entries = fs::read_dir(self.folder(number).join("images")).unwrap();
            let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
            let mut names: Vec<String> = names.collect();
            names.sort();
            names
        };
        assert_eq!(files(now), ["disk", "nano.elf"], "{what}");
        assert_eq!(files(1 - now), ["nano.elf"], "{what}");
        let found = fs::read(self.folder(now).join("images/disk")).unwrap();
        assert!(found == content, "{what}");
    }

    /// Waits until exactly one node has the machine in this state, and no other process runs. Returns that node and the
    /// machine.
    async fn settled(&self, state: VmState) -> (usize, Vm) {
        let mut last = Vec::new();
        let settled = async {
            loop {
                let mut found = Vec::new();
                for number in 0..2 {
                    match soon(self.vms(number).get(NAME.into())).await {
                        Ok(response) => found.push((number, response.vm)),
                        Err(status) => assert_eq!(status.code(), Code::NotFound, "{status}"),
                    }
                }
                let processes = self.folder.processes();
                if let [(number, vm)] = &found[..]
                    && vm.state == state
                    && processes == Vec::from_iter(vm.process.iter().map(|it| it.pid as i32))
                {
                    return (*number, vm.clone());
                }
                last = found;
                sleep(Duration::from_millis(5)).await;
            }
        };
        match within_a_minute(settled).await {
            Some(settled) => settled,
            None => panic!("{last:?}, and processes {:?}", self.folder.processes()),
        }
    }
}

fn with_disk() -> VmSpec {
    let disk = Disk {
        image: "disk".into(),
        format: DiskFormat::Raw,
        ..Disk::default()
    };
    VmSpec {
        disks: vec![disk],
        ..nano()
    }
}

/// Returns the name under which the daemons know a node.
fn at(number: usize) -> String {
    format!("{number}.at")
}

fn check(name: &str) -> HealthCheck {
    HealthCheck {
        name: name.into(),
        probe: Probe::Process,
        // The check never runs during the test.
        interval: Duration::from_secs(3600),
        timeout: Duration::ZERO,
        failures: 0,
        successes: 0,
        disabled: false,
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    Sender,
    Receiver,
    Both,
    SentGuest,
    ReceivedGuest,
    Neither,
}

#[tokio::test]
async fn one_node_runs_the_machine_after_any_kill_during_a_move() {
    if !installed(QEMU) {
        return;
    }
    use Victim::{Both, Neither, ReceivedGuest, Receiver, Sender, SentGuest};
    let kills: usize = env::var("VM_KILLS").map_or(18, |it| it.parse().unwrap());
    let mut seed = Seed::of_this_run();
    let mut nodes = Nodes::new();
    let vms = nodes.vms(0);
    let policy = RecoveryPolicy {
        attempts: u32::MAX,
        max_delay: Duration::from_millis(1),
        ..RecoveryPolicy::default()
    };
    // The machine has a disk, which moves with it.
    let content: Vec<u8> = (0..1_u32 << 20).flat_map(u32::to_le_bytes).collect();
    fs::write(nodes.folder(0).join("images/disk"), &content).unwrap();
    soon(vms.create(NAME.into(), with_disk(), Change::default()))
        .await
        .unwrap();
    soon(vms.set_recovery(NAME.into(), Some(policy), Change::default()))
        .await
        .unwrap();
    soon(vms.start(NAME.into(), Change::default()))
        .await
        .unwrap();
    until(&vms, NAME, VmState::Running).await;

    let (mut moved, mut unclear) = (0, 0);
    let (mut from, mut before) = nodes.settled(VmState::Running).await;
    // Duration of a move. The kills are spread over this time.
    let mut takes = Duration::from_millis(100);
    for turn in 0..kills {
        let victim = [Sender, Receiver, Both, SentGuest, ReceivedGuest, Neither][turn % 6];
        let to = 1 - from;
        let vms = nodes.vms(from);
        let migrated = vms.migrate(NAME.into(), at(to), MigrationMode::Live, Change::default());
        let began = Instant::now();
        let mut version = soon(migrated).await.unwrap().vm.version;
        // Another change is made during the move, and may come too late.
        let name = format!("c{turn}");
        let after = Duration::from_micros(seed.within(0..takes.as_micros() as u64));
        let added = vms.add_health_check(NAME.into(), check(&name), Change::default());
        let added = timeout(after, added).await;
        if let Some(rest) = after.checked_sub(began.elapsed()) {
            sleep(rest).await;
        }
        match victim {
            Sender => nodes.kill(from),
            Receiver => nodes.kill(to),
            Both => {
                nodes.kill(from);
                nodes.kill(to);
            }
            SentGuest => nodes.kill_guests(from),
            ReceivedGuest => nodes.kill_guests(to),
            Neither => {}
        }
        nodes.begin();
        let (now, vm) = nodes.settled(VmState::Running).await;
        moved += usize::from(now != from);
        if victim == Neither {
            assert_eq!(now, to, "an undisturbed move must succeed: {vm:?}");
            takes = began.elapsed();
        }
        let what = format!("{victim:?} was killed after {after:?}, turn {turn}: {vm:?}");
        let mut kept: Vec<&str> = before
            .health_checks
            .iter()
            .map(|it| &*it.check.name)
            .collect();
        match &added {
            Ok(Ok(added)) => {
                version = added.vm.version;
                kept.push(&name);
            }
            Ok(Err(status)) => {
                let expected = [Code::FailedPrecondition, Code::NotFound];
                assert!(expected.contains(&status.code()), "{status}");
            }
            Err(_) => unclear += 1,
        }
        let mut found: Vec<&str> = vm.health_checks.iter().map(|it| &*it.check.name).collect();
        if added.is_err() {
            found.retain(|found| *found != name);
        }
        assert_eq!(found, kept, "{what}");
        assert!(vm.version > version, "{what}");
        assert_eq!(vm.uuid, before.uuid, "{what}");
        assert_eq!(vm.recovery, Some(policy), "{what}");
        let restarts = vm.recoveries - before.recoveries;
        let guest_killed = matches!(victim, SentGuest | ReceivedGuest);
        assert!(restarts <= u32::from(guest_killed), "{what}");
        nodes.check_disk(now, &content, &what);
        // A machine can have at most sixteen checks.
        if vm.health_checks.len() > 12 {
            for status in &vm.health_checks {
                let name = status.check.name.clone();
                let vms = nodes.vms(now);
                let removed = vms.remove_health_check(NAME.into(), name, Change::default());
                soon(removed).await.unwrap();
            }
        }
        (from, before) = nodes.settled(VmState::Running).await;
    }
    println!("{kills} moves with faults: {moved} completed, {unclear} with an unfinished call");
    assert!(moved > 0, "undisturbed moves complete");
}

/// A stopped machine with a disk: the node that has the machine has the complete disk, and the other node has no part
/// of it.
#[tokio::test]
async fn one_node_has_the_disk_after_any_kill_during_a_copy() {
    if !installed(QEMU) {
        return;
    }
    use Victim::{Both, Neither, Receiver, Sender};
    let kills: usize = env::var("VM_KILLS").map_or(8, |it| it.parse().unwrap());
    let mut seed = Seed::of_this_run();
    let mut nodes = Nodes::new();
    let content: Vec<u8> = (0..12_u32 << 20).flat_map(u32::to_le_bytes).collect();
    fs::write(nodes.folder(0).join("images/disk"), &content).unwrap();
    soon(
        nodes
            .vms(0)
            .create(NAME.into(), with_disk(), Change::default()),
    )
    .await
    .unwrap();
    let (mut from, mut moved) = (0, 0);
    let mut takes = Duration::from_millis(200);
    for turn in 0..kills {
        let victim = [Neither, Sender, Receiver, Both][turn % 4];
        let (to, vms) = (1 - from, nodes.vms(from));
        let migrated = vms.migrate(NAME.into(), at(to), MigrationMode::Cold, Change::default());
        let began = Instant::now();
        soon(migrated).await.unwrap();
        if victim != Neither {
            sleep(Duration::from_micros(
                seed.within(0..takes.as_micros() as u64),
            ))
            .await;
        }
        if [Sender, Both].contains(&victim) {
            nodes.kill(from);
        }
        if victim == Both {
            // The other daemon notices the loss, and is killed while it cleans up.
            sleep(Duration::from_micros(seed.within(0..10_000))).await;
        }
        if [Receiver, Both].contains(&victim) {
            nodes.kill(to);
        }
        nodes.begin();
        let (now, vm) = nodes.settled(VmState::Stopped).await;
        if victim == Neither {
            assert_eq!(now, to, "an undisturbed move must succeed: {vm:?}");
            takes = began.elapsed();
        }
        moved += usize::from(now != from);
        let what = format!("{victim:?} was killed, turn {turn}");
        nodes.check_disk(now, &content, &what);
        from = now;
    }
    println!("{kills} moves of a disk with faults: {moved} completed; a move takes {takes:?}");
}
