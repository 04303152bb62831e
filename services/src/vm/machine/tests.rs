//! Tests of the state machine: every request in every state, observations, and random walks.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use blixard_harness::seed::Seed;
use blixard_rpc::Code;

use super::*;
use crate::vm::api::{
    Cause,
    DesiredState::{self, Deleted},
    Migration, MigrationMode, Reason, RecoveryPolicy,
    VmState::{
        self, Created, Deleting, Failed, Migrating, Paused, Running, Starting, Stopped, Stopping,
    },
};

const STATES: [VmState; 10] = [
    VmState::Unspecified,
    Created,
    Starting,
    Running,
    Stopping,
    Stopped,
    Failed,
    Paused,
    Migrating,
    Deleting,
];

const GRACE: Duration = Duration::from_secs(5);

fn at(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000 + seconds)
}

fn life(state: VmState, desired: DesiredState) -> Life {
    let mut life = Life::new(at(0));
    life.state = state;
    life.desired = desired;
    if state == Stopping {
        life.plan(Some(GRACE), at(0));
    }
    life
}

fn because(cause: Cause) -> Reason {
    Reason {
        cause,
        message: "so".into(),
    }
}

/// Applies every request in every state. Each entry is the resulting state and requested state, or `=` if nothing changes, `+` if only
/// other fields change, or `-` if the request is rejected.
#[test]
fn every_request_in_every_state() {
    use DesiredState as D;
    // Columns: start, stop, pause, resume, restart, delete, delete with force.
    let requests = [
        Request::Start,
        Request::Stop(GRACE),
        Request::Pause,
        Request::Resume,
        Request::Restart(GRACE),
        Request::Delete { force: false },
        Request::Delete { force: true },
    ];
    let table: [(VmState, D, [&str; 7]); 17] = [
        (
            VmState::Unspecified,
            D::Running,
            [
                "-",
                "Stopping Stopped",
                "-",
                "-",
                "-",
                "-",
                "Stopping Deleted",
            ],
        ),
        (
            Created,
            D::Stopped,
            [
                "Starting Running",
                "=",
                "-",
                "-",
                "-",
                "Deleting Deleted",
                "Deleting Deleted",
            ],
        ),
        (
            Starting,
            D::Running,
            [
                "=",
                "Starting Stopped",
                "-",
                "-",
                "-",
                "-",
                "Starting Deleted",
            ],
        ),
        (
            Starting,
            D::Stopped,
            ["-", "+", "-", "-", "-", "-", "Starting Deleted"],
        ),
        (
            Running,
            D::Running,
            [
                "=",
                "Stopping Stopped",
                "Running Paused",
                "=",
                "Stopping Running",
                "-",
                "Stopping Deleted",
            ],
        ),
        (
            Running,
            D::Paused,
            [
                "-",
                "Stopping Stopped",
                "=",
                "Running Running",
                "Stopping Running",
                "-",
                "Stopping Deleted",
            ],
        ),
        (
            Stopping,
            D::Stopped,
            ["-", "=", "-", "-", "-", "-", "Stopping Deleted"],
        ),
        (
            Stopping,
            D::Running,
            [
                "=",
                "Stopping Stopped",
                "-",
                "-",
                "=",
                "-",
                "Stopping Deleted",
            ],
        ),
        (
            Stopped,
            D::Stopped,
            [
                "Starting Running",
                "=",
                "-",
                "-",
                "-",
                "Deleting Deleted",
                "Deleting Deleted",
            ],
        ),
        (Stopping, Deleted, ["-", "-", "-", "-", "-", "=", "="]),
        (
            Failed,
            D::Running,
            [
                "Starting Running",
                "Failed Stopped",
                "-",
                "-",
                "-",
                "Deleting Deleted",
                "Deleting Deleted",
            ],
        ),
        (
            Failed,
            D::Stopped,
            [
                "Starting Running",
                "=",
                "-",
                "-",
                "-",
                "Deleting Deleted",
                "Deleting Deleted",
            ],
        ),
        (Failed, Deleted, ["-", "-", "-", "-", "-", "=", "="]),
        (
            Paused,
            D::Paused,
            [
                "-",
                "Stopping Stopped",
                "=",
                "Paused Running",
                "Stopping Running",
                "-",
                "Stopping Deleted",
            ],
        ),
        (
            Paused,
            D::Running,
            [
                "-",
                "Stopping Stopped",
                "Paused Paused",
                "=",
                "Stopping Running",
                "-",
                "Stopping Deleted",
            ],
        ),
        (Migrating, D::Running, ["-", "-", "-", "-", "-", "-", "-"]),
        (Deleting, Deleted, ["-", "-", "-", "-", "-", "=", "="]),
    ];
    let covered: BTreeSet<VmState> = table.iter().map(|row| row.0).collect();
    assert_eq!(covered, BTreeSet::from(STATES));
    for (state, desired, expected) in table {
        for (request, expected) in requests.into_iter().zip(expected) {
            let before = life(state, desired);
            let mut after = before.clone();
            let found = match after.request(request, at(0)) {
                Ok(false) => "=".to_owned(),
                Ok(true) if (after.state, after.desired) == (state, desired) => "+".to_owned(),
                Ok(true) => format!("{:?} {:?}", after.state, after.desired),
                Err(status) => {
                    assert_eq!(status.code(), Code::FailedPrecondition);
                    assert!(!status.message().is_empty());
                    "-".to_owned()
                }
            };
            assert_eq!(
                found, expected,
                "{request:?} in {state:?}, wanted {desired:?}"
            );
            if matches!(expected, "=" | "-") {
                assert_eq!(before, after, "{request:?} in {state:?}");
            }
        }
    }
}

#[test]
fn a_guest_that_powers_off_has_stopped_and_one_that_crashes_has_failed() {
    for state in [Running, Paused] {
        let mut life = life(state, DesiredState::Running);
        assert!(life.observe(
            Observation::Ended(because(Cause::GuestShutdown)),
            None,
            at(1)
        ));
        assert_eq!(
            (life.state, life.desired),
            (Stopping, DesiredState::Stopped)
        );
        assert!(life.observe(Observation::Gone(because(Cause::Killed)), None, at(1)));
        assert_eq!(life.state, Stopped);
        assert_eq!(life.reason, Some(because(Cause::GuestShutdown)));
    }
    for cause in [
        Cause::GuestPanic,
        Cause::GuestReset,
        Cause::Killed,
        Cause::Lost,
    ] {
        for state in STATES {
            let mut life = life(state, DesiredState::Running);
            let active = life.is_active() && state != Stopping;
            assert_eq!(
                life.observe(Observation::Gone(because(cause)), None, at(1)),
                active || state == Stopping
            );
            if active {
                assert_eq!((life.state, &life.reason), (Failed, &Some(because(cause))));
                assert_eq!(life.action(), None, "there is no policy");
            }
        }
    }
}

/// A request to resume that arrives before the pause was observed stays valid after the pause is observed.
#[test]
fn the_latest_request_counts_and_an_unrequested_pause_stays() {
    let mut life = life(Running, DesiredState::Running);
    life.request(Request::Pause, at(0)).unwrap();
    life.request(Request::Resume, at(0)).unwrap();
    assert!(life.observe(Observation::Paused(None), None, at(1)));
    assert_eq!((life.state, life.action()), (Paused, Some(Action::Resume)));
    life.observe(Observation::Running, None, at(1));
    assert!(life.observe(Observation::Paused(Some("a disk".into())), None, at(2)));
    assert_eq!((life.state, life.action()), (Paused, None));
    assert_eq!(life.reason.as_ref().unwrap().cause, Cause::Hypervisor);
    assert!(life.request(Request::Resume, at(3)).unwrap());
    assert_eq!(life.action(), Some(Action::Resume));
}

#[test]
fn a_stop_has_phases() {
    let plan = StopPlan {
        began: at(10),
        grace: GRACE,
        gives_up: false,
    };
    let quit = QUIT_TIME;
    assert_eq!(plan.phase(at(10)), (StopPhase::PowerButton, Some(GRACE)));
    assert_eq!(
        plan.phase(at(14)),
        (StopPhase::PowerButton, Some(GRACE - Duration::from_secs(4)))
    );
    assert_eq!(plan.phase(at(15)), (StopPhase::Quit, Some(quit)));
    assert_eq!(plan.phase(at(16)), (StopPhase::Kill, None));
    assert_eq!(plan.phase(at(0)), (StopPhase::PowerButton, Some(GRACE)));
    let now = StopPlan {
        began: at(10),
        grace: Duration::ZERO,
        gives_up: false,
    };
    assert_eq!(now.phase(at(10)), (StopPhase::Quit, Some(quit)));
}

#[test]
fn only_a_grace_period_switches_a_guest_off() {
    for request in [Request::ShutDown, Request::Reboot] {
        let mut life = life(Running, DesiredState::Running);
        life.request(request, at(0)).unwrap();
        let plan = life.stop.unwrap();
        assert_eq!(plan.phase(at(9999)), (StopPhase::GiveUp, None));
        let mut forced = life.clone();
        assert!(life.observe(Observation::NotStopped(plan), None, at(30)));
        assert_eq!(
            (life.state, life.desired, life.stop),
            (Running, DesiredState::Running, None)
        );
        forced.request(Request::Stop(100 * GRACE), at(1)).unwrap();
        assert!(!forced.observe(Observation::NotStopped(plan), None, at(30)));
    }
}

#[test]
fn a_shorter_grace_counts_and_a_longer_one_does_not() {
    let mut life = life(Running, DesiredState::Running);
    assert!(life.request(Request::Stop(GRACE), at(0)).unwrap());
    assert!(!life.request(Request::Stop(GRACE * 2), at(0)).unwrap());
    assert!(life.request(Request::Stop(Duration::ZERO), at(1)).unwrap());
    assert_eq!(life.stop.unwrap().phase(at(1)).0, StopPhase::Quit);
    assert!(
        life.request(Request::Delete { force: true }, at(1))
            .unwrap()
    );
    // An extremely long grace period is capped and does not overflow the time.
    let mut life = self::life(Running, DesiredState::Running);
    life.request(Request::Stop(Duration::MAX), at(0)).unwrap();
    assert_eq!(life.stop.unwrap().grace, stop::MAX_GRACE);
}

#[test]
fn a_stop_while_it_starts_stops_it_when_it_runs() {
    let mut life = life(Created, DesiredState::Stopped);
    life.request(Request::Start, at(0)).unwrap();
    life.request(Request::Stop(GRACE), at(1)).unwrap();
    assert_eq!(life.action(), Some(Action::Launch));
    life.observe(Observation::Running, None, at(2));
    assert!(life.settle(at(2)));
    assert_eq!(life.state, Stopping);
    assert_eq!(life.stop.unwrap().grace, GRACE, "and not the usual one");
    assert!(!life.settle(at(2)));
}

#[test]
fn recovery_waits_longer_each_time_and_a_stop_ends_it() {
    let policy = RecoveryPolicy {
        attempts: 4,
        delay: Duration::from_secs(1),
        backoff: 3,
        max_delay: Duration::from_secs(10),
        well_after: Duration::from_secs(60),
    };
    let mut life = life(Running, DesiredState::Running);
    for wait in [1, 3, 9, 10] {
        assert!(life.observe(
            Observation::Gone(because(Cause::Killed)),
            Some(&policy),
            at(0)
        ));
        assert_eq!(life.action(), Some(Action::Recover(at(wait))));
        let mut stopped = life.clone();
        assert!(stopped.request(Request::Stop(GRACE), at(0)).unwrap());
        assert_eq!((stopped.state, stopped.action()), (Failed, None));
        assert!(!stopped.observe(Observation::RecoveryDue, Some(&policy), at(wait)));
        assert!(
            !life
                .clone()
                .observe(Observation::RecoveryDue, Some(&policy), at(wait - 1))
                || wait == 0
        );
        assert!(life.observe(Observation::RecoveryDue, Some(&policy), at(wait)));
        assert_eq!(life.action(), Some(Action::Launch));
        assert!(life.observe(Observation::Running, Some(&policy), at(wait)));
    }
    let mut spent = life.clone();
    spent.observe(
        Observation::Gone(because(Cause::Killed)),
        Some(&policy),
        at(0),
    );
    assert_eq!((spent.state, spent.action()), (Failed, None));
    // After the machine has recovered, the delays start again from the first.
    assert!(life.observe(Observation::Well, Some(&policy), at(0)));
    life.observe(
        Observation::Gone(because(Cause::Killed)),
        Some(&policy),
        at(0),
    );
    assert_eq!(life.action(), Some(Action::Recover(at(1))));
    // A start by the user also resets the number of restarts.
    assert!(spent.request(Request::Start, at(0)).unwrap());
    assert_eq!(spent.recoveries, 0);
}

#[test]
fn delays_stay_within_their_cap() {
    let policy = RecoveryPolicy {
        attempts: u32::MAX,
        delay: Duration::from_secs(u64::MAX / 2),
        backoff: u32::MAX,
        ..RecoveryPolicy::default()
    };
    for done in [0, 1, 7, u32::MAX - 1] {
        assert_eq!(delay(&policy, done), Some(Duration::from_secs(300)));
    }
    assert_eq!(delay(&policy, u32::MAX), None);
    assert_eq!(delay(&RecoveryPolicy::default(), 0), None);
    // A policy without delays uses the defaults.
    let usual = RecoveryPolicy {
        attempts: 3,
        ..RecoveryPolicy::default()
    };
    let seconds = [0, 1, 2].map(|done| delay(&usual, done).unwrap().as_secs());
    assert_eq!(seconds, [1, 2, 4]);
}

fn migration(mode: MigrationMode) -> Migration {
    Migration {
        id: "m".into(),
        node: "there".into(),
        mode,
        ..Migration::default()
    }
}

#[test]
fn running_machines_migrate_live_and_stopped_ones_cold() {
    use DesiredState as D;
    use MigrationMode::{Cold, Live, Unspecified};
    // Columns: result of a migration of unspecified kind, live, and cold. `-` means that the request is rejected.
    let table = [
        (Running, D::Running, ["live", "live", "-"]),
        (Created, D::Stopped, ["cold", "-", "cold"]),
        (Stopped, D::Stopped, ["cold", "-", "cold"]),
        (Failed, D::Stopped, ["cold", "-", "cold"]),
        (Failed, D::Running, ["cold", "-", "cold"]),
        (Running, D::Paused, ["-", "-", "-"]),
        (Paused, D::Paused, ["-", "-", "-"]),
        (Starting, D::Running, ["-", "-", "-"]),
        (Stopping, D::Stopped, ["-", "-", "-"]),
        (Stopping, Deleted, ["-", "-", "-"]),
        (Deleting, Deleted, ["-", "-", "-"]),
        (VmState::Unspecified, D::Running, ["-", "-", "-"]),
        (Migrating, D::Running, ["-", "-", "-"]),
    ];
    for (state, desired, expected) in table {
        for (mode, expected) in [Unspecified, Live, Cold].into_iter().zip(expected) {
            let mut life = life(state, desired);
            let found = match life.migrate(migration(mode), at(1)) {
                Ok(changed) => {
                    assert!(changed && life.state == Migrating);
                    assert_eq!(life.action(), Some(Action::Send));
                    match life.migration.as_ref().unwrap().mode {
                        Live => "live",
                        _ => "cold",
                    }
                }
                Err(status) => {
                    assert_eq!(status.code(), Code::FailedPrecondition);
                    assert_eq!(life, self::life(state, desired));
                    "-"
                }
            };
            assert_eq!(found, expected, "{mode:?} in {state:?}, wanted {desired:?}");
        }
    }
    // A machine with a pending restart cannot be migrated.
    let mut waits = life(Failed, D::Running);
    waits.recover_at = Some(at(9));
    waits.migrate(migration(Cold), at(1)).unwrap_err();
}

/// The sending node owns the machine until the other node confirms the transfer. Local observations do not change that.
#[test]
fn an_offered_machine_waits_for_the_other_node() {
    let mut life = life(Running, DesiredState::Running);
    assert!(life.migrate(migration(MigrationMode::Live), at(0)).unwrap());
    let again = migration(MigrationMode::Unspecified);
    assert!(!life.migrate(again, at(0)).unwrap(), "it is under way");
    let mut elsewhere = migration(MigrationMode::Live);
    elsewhere.node = "elsewhere".into();
    life.migrate(elsewhere, at(0)).unwrap_err();

    let mut cancelled = life.clone();
    assert!(cancelled.cancel_migration(false).unwrap());
    assert!(!cancelled.observe(Observation::Offered, None, at(1)));

    assert!(life.observe(Observation::Offered, None, at(1)));
    assert_eq!(life.action(), Some(Action::Ask));
    let before = life.clone();
    for seen in [
        Observation::Running,
        Observation::Paused(None),
        Observation::Ended(because(Cause::GuestShutdown)),
        Observation::Gone(because(Cause::Killed)),
        Observation::Unreachable("so".into()),
        Observation::Offered,
        Observation::Received,
        Observation::NotReceived("so".into()),
    ] {
        assert!(!life.observe(seen.clone(), None, at(2)), "{seen:?}");
    }
    assert!(!life.settle(at(2)));
    life.cancel_migration(false).unwrap_err();
    assert_eq!(life, before);
    assert!(life.cancel_migration(true).unwrap());
    assert!(life.observe(Observation::NotMoved("so".into()), None, at(3)));
    assert_eq!((life.state, life.migration.clone()), (Running, None));
    assert_eq!(life.reason.unwrap().cause, Cause::NotMoved);
}

#[test]
fn a_machine_belongs_to_this_node_once_it_was_received() {
    let receiving = || Life::receiving(migration(MigrationMode::Live), at(0));
    let mut life = receiving();
    assert_eq!(life.action(), Some(Action::Receive));
    for seen in [
        Observation::Running,
        Observation::Gone(because(Cause::Killed)),
        Observation::NotMoved("so".into()),
    ] {
        assert!(!life.observe(seen, None, at(1)));
    }
    assert!(life.observe(Observation::Received, None, at(1)));
    assert_eq!(life.action(), Some(Action::Resume));
    assert!(!life.observe(Observation::NotReceived("so".into()), None, at(1)));
    assert!(life.observe(Observation::Running, None, at(2)));
    assert_eq!((life.state, life.desired), (Running, DesiredState::Running));

    let mut ended = receiving();
    assert!(ended.observe(Observation::NotReceived("so".into()), None, at(1)));
    assert_eq!(ended.action(), Some(Action::Remove));
    assert!(!ended.observe(Observation::Received, None, at(2)));

    let mut cold = Life::receiving(migration(MigrationMode::Cold), at(0));
    assert!(cold.observe(Observation::Received, None, at(1)));
    assert_eq!((cold.state, cold.desired), (Stopped, DesiredState::Stopped));
    // A machine that was received can fail like any other.
    let mut lost = receiving();
    lost.observe(Observation::Received, None, at(1));
    assert!(lost.observe(Observation::Gone(because(Cause::Killed)), None, at(2)));
    assert_eq!(lost.state, Failed);
}

/// Makes random requests and reports random events. Every transition must be in the table, every state must have a way out, and the machine
/// must reach the requested state once the requests stop.
#[test]
fn random_walks() {
    for seed in 0..2000_u64 {
        let mut random = Seed::new(seed);
        let policy = (random.below(2) == 0).then_some(RecoveryPolicy {
            attempts: 3,
            delay: Duration::from_secs(2),
            ..RecoveryPolicy::default()
        });
        let mut now = 0;
        let mut life = Life::new(at(now));
        // Whether the simulated machine has a process.
        let mut process = false;
        let mut gone = false;
        let mut seen = life.state;
        let mut step = |life: &Life| {
            let took = (seen, Some(life.state));
            assert!(
                seen == life.state || VmState::STEPS.contains(&took),
                "seed {seed}: {took:?}"
            );
            seen = life.state;
        };
        for turn in 0..80 {
            now += random.below(4);
            let calm = turn >= 60;
            if !calm && random.below(2) == 0 {
                let request = match random.below(7) {
                    0 => Request::Start,
                    1 => Request::Stop(Duration::from_secs(random.below(5))),
                    2 => Request::Pause,
                    3 => Request::Resume,
                    4 => Request::Restart(Duration::from_secs(random.below(5))),
                    // Deletions are rare, because they end the walk.
                    _ => Request::Delete {
                        force: random.below(2) == 0,
                    },
                };
                if !matches!(request, Request::Delete { .. }) || random.below(8) == 0 {
                    let before = life.clone();
                    match life.request(request, at(now)) {
                        Ok(changed) => assert_eq!(changed, before != life, "seed {seed}"),
                        Err(_) => assert_eq!(before, life, "seed {seed}"),
                    }
                    step(&life);
                }
            }
            if !calm && random.below(8) == 0 {
                let before = life.clone();
                let result = match random.below(3) {
                    0 => life.cancel_migration(random.below(2) == 0),
                    1 => life.migrate(migration(MigrationMode::Live), at(now)),
                    _ => life.migrate(migration(MigrationMode::Unspecified), at(now)),
                };
                match result {
                    Ok(changed) => assert_eq!(changed, before != life, "seed {seed}"),
                    Err(_) => assert_eq!(before, life, "seed {seed}"),
                }
                step(&life);
            }
            while life.settle(at(now)) {
                step(&life);
            }
            // During a migration, events of the process are ignored.
            if !calm && process && life.migration.is_none() && random.below(6) == 0 {
                let cause = [Cause::GuestShutdown, Cause::GuestPanic, Cause::Killed]
                    [random.below(3) as usize];
                life.observe(Observation::Ended(because(cause)), policy.as_ref(), at(now));
                step(&life);
                life.observe(Observation::Gone(because(cause)), policy.as_ref(), at(now));
                step(&life);
                process = false;
                continue;
            }
            let observation = match life.action() {
                Some(Action::Launch) => {
                    assert!(!process, "seed {seed}: started twice");
                    process = calm || random.below(5) > 0;
                    if process {
                        Observation::Running
                    } else {
                        Observation::Gone(because(Cause::StartFailed))
                    }
                }
                Some(Action::Pause) => Observation::Paused(None),
                Some(Action::Resume) => Observation::Running,
                Some(Action::Stop(plan)) => match plan.phase(at(now)) {
                    (StopPhase::Kill, _) => {
                        process = false;
                        Observation::Gone(because(Cause::Killed))
                    }
                    (_, next) => {
                        assert!(next.is_some());
                        now += 2;
                        continue;
                    }
                },
                Some(Action::Recover(when)) => {
                    while at(now) < when {
                        now += 1;
                    }
                    Observation::RecoveryDue
                }
                Some(Action::Send) if life.migration.as_ref().unwrap().cancelled => {
                    Observation::NotMoved("so".into())
                }
                Some(Action::Send) => match random.below(2) {
                    0 => Observation::Offered,
                    _ => Observation::NotMoved("so".into()),
                },
                Some(Action::Ask) if random.below(2) == 0 => {
                    gone = true;
                    break;
                }
                Some(Action::Ask) => Observation::NotMoved("so".into()),
                Some(Action::Receive) => panic!("seed {seed}: no node sends it"),
                Some(Action::Remove) => {
                    assert!(!process, "seed {seed}: removed under a process");
                    break;
                }
                None => continue,
            };
            assert!(
                life.observe(observation, policy.as_ref(), at(now)),
                "seed {seed}: {life:?}"
            );
            step(&life);
        }
        if gone {
            continue;
        }
        while life.settle(at(now)) {}
        assert_eq!(process, life.is_active(), "seed {seed}: {life:?}");
        let wanted = match life.desired {
            DesiredState::Running => [Running, Failed].contains(&life.state),
            DesiredState::Stopped => [Created, Stopped, Failed].contains(&life.state),
            DesiredState::Paused => life.state == Paused,
            _ => life.state == Deleting,
        };
        assert!(wanted, "seed {seed}: {life:?}");
    }
}
