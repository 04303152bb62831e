//! Kills the daemon at random moments of a script, and restarts it: acknowledged changes are kept, no guest is lost,
//! and no guest is started twice. The test prints its seed. `BLIXARD_SEED` sets the seed, and `VM_KILLS` sets the
//! number of kills.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use blixard_harness::{net::soon, seed::Seed, tools::installed};
use blixard_rpc::{Channel, Code, Pool, Result, transport::grpc::GrpcConnector};
use blixard_services::vm::{Change, DesiredState, Vm, VmProcess, VmState, Vms, VmsClient};
use tokio::time::{Instant, sleep, timeout};

use crate::vm::node::{Folder, QEMU, nano, until_gone, until_vm};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// The daemon in a child process.
pub(crate) struct Daemon {
    child: Child,
    pub(crate) vms: VmsClient,
}

impl Daemon {
    pub(crate) fn begin(folder: &Folder) -> Self {
        Self::begin_with(Command::new("env"), &folder.0).0
    }

    /// Starts the daemon through a program that executes the command in its last arguments.
    pub(crate) fn begin_with(mut program: Command, folder: &Path) -> (Self, SocketAddr) {
        program.arg(env!("CARGO_BIN_EXE_service_host"));
        Self::begin_as(program, folder)
    }

    /// Starts the daemon with a program that is the daemon, or that executes the daemon.
    pub(crate) fn begin_as(mut program: Command, folder: &Path) -> (Self, SocketAddr) {
        let mut child = program
            .arg("vms")
            .arg(folder)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut address = String::new();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        output.read_line(&mut address).unwrap();
        let address: SocketAddr = address.trim().parse().unwrap();
        let channel = Pool::new(GrpcConnector::new()).channel(address.into());
        let daemon = Self {
            child,
            vms: VmsClient::new(Channel::new(channel)),
        };
        (daemon, address)
    }

    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // The process may have been killed already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[derive(Clone, Copy, Debug)]
enum Op {
    Create,
    Start,
    Stop,
    Pause,
    Resume,
    Restart,
    Delete,
}

/// A call that keeps its id when it is sent again.
#[derive(Clone, Debug)]
struct Call {
    name: &'static str,
    op: Op,
    id: String,
}

impl Call {
    async fn send(&self, vms: &VmsClient) -> Result<Vm> {
        let (name, change) = (self.name.to_owned(), Change::id(&self.id));
        let zero = Some(Duration::ZERO);
        Ok(match self.op {
            Op::Create => vms.create(name, nano(), change).await?.vm,
            Op::Start => vms.start(name, change).await?.vm,
            Op::Stop => vms.stop(name, zero, change).await?.vm,
            Op::Pause => vms.pause(name, change).await?.vm,
            Op::Resume => vms.resume(name, change).await?.vm,
            Op::Restart => vms.restart(name, zero, change).await?.vm,
            Op::Delete => vms.delete(name, true, change).await?.vm,
        })
    }
}

/// Acknowledged changes and observed processes.
#[derive(Default)]
struct Ledger {
    acknowledged: BTreeMap<&'static str, Vm>,
    /// Processes of machines that had reached their desired state, and that no call has changed since.
    untouched: BTreeMap<&'static str, VmProcess>,
}

impl Ledger {
    fn note(&mut self, call: &Call, vm: Vm) {
        self.acknowledged.insert(call.name, vm);
    }

    /// Checks that acknowledged changes are kept.
    async fn check(&self, vms: &VmsClient) {
        for (name, acknowledged) in &self.acknowledged {
            let found = soon(vms.get((*name).to_owned())).await;
            if acknowledged.desired == DesiredState::Deleted {
                match found {
                    Ok(response) => assert_eq!(response.vm.desired, DesiredState::Deleted),
                    Err(status) => assert_eq!(status.code(), Code::NotFound),
                }
                continue;
            }
            let vm = found.unwrap().vm;
            assert_eq!(vm.uuid, acknowledged.uuid);
            assert_eq!(vm.desired, acknowledged.desired, "{vm:?}\n{acknowledged:?}");
            assert!(
                vm.version >= acknowledged.version,
                "{vm:?}\n{acknowledged:?}"
            );
        }
        for (name, process) in &self.untouched {
            let vm = soon(vms.get((*name).to_owned())).await.unwrap().vm;
            assert_eq!(vm.process.as_ref(), Some(process), "{name} was restarted");
            assert!(
                matches!(vm.state, VmState::Running | VmState::Paused),
                "{vm:?}"
            );
        }
    }

    /// Waits until all machines reach their desired state, and records their processes.
    async fn settle(&mut self, vms: &VmsClient, folder: &Folder) {
        let mut pids = Vec::new();
        for (name, vm) in &self.acknowledged {
            if vm.desired == DesiredState::Deleted {
                until_gone(vms, name).await;
                continue;
            }
            let vm = until_vm(vms, name, |vm| match vm.desired {
                DesiredState::Running => vm.state == VmState::Running,
                DesiredState::Paused => vm.state == VmState::Paused,
                _ => matches!(vm.state, VmState::Stopped | VmState::Created),
            })
            .await;
            if let Some(process) = vm.process {
                pids.push(process.pid as i32);
                self.untouched.insert(name, process);
            }
        }
        let mut found = folder.processes();
        found.sort_unstable();
        pids.sort_unstable();
        assert_eq!(
            found, pids,
            "every process belongs to a machine, and no process is missing"
        );
        self.acknowledged
            .retain(|_, vm| vm.desired != DesiredState::Deleted);
    }
}

/// Checks that no machine has two processes.
fn check_unique_processes(folder: &Folder) {
    let mut uuids: Vec<Vec<u8>> = folder
        .processes()
        .into_iter()
        .filter_map(|pid| {
            let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
            let mut arguments = arguments.split(|byte| *byte == 0);
            arguments.find(|argument| *argument == b"-uuid")?;
            Some(arguments.next()?.to_vec())
        })
        .collect();
    let all = uuids.len();
    uuids.sort();
    uuids.dedup();
    assert_eq!(uuids.len(), all, "a machine was started twice");
}

#[tokio::test]
async fn a_killed_daemon_keeps_its_changes_and_its_guests() {
    if !installed(QEMU) {
        return;
    }
    let kills = env::var("VM_KILLS").map_or(50, |it| it.parse().unwrap());
    let mut seed = Seed::of_this_run();
    let folder = Folder::new();
    let mut ledger = Ledger::default();
    let mut daemon = Daemon::begin(&folder);
    let mut number = 0;
    let (mut lost, mut took) = (0, Duration::ZERO);
    for turn in 0..kills {
        let calls = 1 + seed.within(0..6);
        let mut in_flight = None;
        for nth in 0..=calls {
            let name = NAMES[seed.within(0..3) as usize];
            let op = match seed.within(0..12) {
                // Until the machine exists.
                _ if !ledger.acknowledged.contains_key(name) => Op::Create,
                0..=3 => Op::Start,
                4 | 5 => Op::Stop,
                6 | 7 => Op::Pause,
                8 | 9 => Op::Resume,
                10 => Op::Restart,
                _ => Op::Delete,
            };
            number += 1;
            let id = format!("change-{number}");
            let call = Call { name, op, id };
            // A call takes some milliseconds, and the work that it starts takes tens of milliseconds.
            let within = if seed.within(0..2) == 0 {
                5_000
            } else {
                60_000
            };
            let after = Duration::from_micros(seed.within(0..within));
            if nth == calls {
                // The kill happens before, during or after the call.
                let answered = timeout(after, call.send(&daemon.vms)).await;
                daemon.kill();
                match answered {
                    Ok(Ok(vm)) => {
                        ledger.untouched.remove(name);
                        // The work that the call starts may have begun.
                        ledger.note(&call, vm);
                    }
                    Ok(Err(status)) => check_refusal(&status),
                    Err(_) => {
                        ledger.untouched.remove(name);
                        in_flight = Some(call);
                        lost += 1;
                    }
                }
                break;
            }
            match soon(call.send(&daemon.vms)).await {
                Ok(vm) => {
                    ledger.untouched.remove(name);
                    ledger.note(&call, vm);
                }
                Err(status) => check_refusal(&status),
            }
            check_unique_processes(&folder);
            if seed.within(0..2) == 0 {
                sleep(after).await;
            }
            if seed.within(0..4) == 0 {
                ledger.settle(&daemon.vms, &folder).await;
            }
        }
        check_unique_processes(&folder);
        let began = Instant::now();
        daemon = Daemon::begin(&folder);
        took = took.max(began.elapsed());
        // A call with an unknown outcome is sent again with the same id.
        if let Some(call) = in_flight {
            match soon(call.send(&daemon.vms)).await {
                Ok(vm) => ledger.note(&call, vm),
                Err(status) => check_refusal(&status),
            }
        }
        ledger.check(&daemon.vms).await;
        check_unique_processes(&folder);
        if turn % 2 == 0 {
            ledger.settle(&daemon.vms, &folder).await;
        }
    }
    ledger.settle(&daemon.vms, &folder).await;
    println!(
        "killed {kills} times, {lost} of them during a call; the slowest restart took {took:?}"
    );
    for name in ledger.acknowledged.keys() {
        let deleted = daemon
            .vms
            .delete((*name).to_owned(), true, Change::default());
        soon(deleted).await.unwrap();
        until_gone(&daemon.vms, name).await;
    }
    assert_eq!(folder.processes(), Vec::<i32>::new());
}

/// A call may be refused in the current state of the machine. Any other error is a bug.
#[track_caller]
fn check_refusal(status: &blixard_rpc::Status) {
    let expected = [Code::FailedPrecondition, Code::NotFound];
    assert!(expected.contains(&status.code()), "{status}");
}
