//! [`Keeper`]: the task that supervises one machine.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use blixard_rpc::{Result, Status};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    backup_job::{RunningBackup, next_check},
    description,
    health::{HealthChecks, Verdict},
    host_state::{DiskJob, HostState},
    timers::Timers,
};
use crate::loss;
use crate::vm::{
    api::{Cause, DesiredState, Reason, VmHealth, VmState},
    backend::{Guest, GuestEvent, GuestState, Hypervisor, MachineId, next},
    machine::{Action, Observation, PRESS_INTERVAL, QUIT_TIME, StopPhase, StopPlan, delay},
    records::{Record, RecordReceiver, blocking},
};

/// Supervises one machine, from its creation until it is gone. Dropping the keeper does not affect the machine.
pub(crate) struct Keeper<H: Hypervisor> {
    pub(crate) shared: HostState<H>,
    pub(crate) record_rx: RecordReceiver,
    pub(crate) id: MachineId,
    pub(crate) guest: Option<H::Guest>,
    /// Reason for which the guest or its process ended during a migration. The reason is reported only if the machine stays on this node.
    pub(crate) lost: Option<Reason>,
    /// Plan and phase of the stop that were carried out last.
    stopped: Option<(StopPlan, StopPhase)>,
    timers: Timers,
    pub(crate) health_checks: HealthChecks,
    disk_jobs: mpsc::Receiver<DiskJob>,
    pub(crate) backup: Option<RunningBackup>,
    /// Task that returns the files of the base images that the process should read.
    pub(super) bases: JoinSet<Vec<(usize, PathBuf)>>,
    /// Whether the files of the current process are kept.
    is_holding: bool,
    /// Whether the disks of the machine are in the trash, so that they can be deleted.
    pub(super) is_set_aside: bool,
    /// Time at which the power button was pressed last.
    pressed: Instant,
}

impl<H: Hypervisor> Keeper<H> {
    pub(crate) fn new(shared: HostState<H>, record_rx: RecordReceiver) -> Result<Self> {
        let id = record_rx.borrow().id()?;
        let disk_jobs = shared.disk_jobs.begin(&id.uuid.to_string());
        let exceptions = Arc::clone(&shared.health_check_addresses);
        Ok(Self {
            shared,
            record_rx,
            id,
            guest: None,
            lost: None,
            stopped: None,
            timers: Timers::default(),
            health_checks: HealthChecks::new().with_exceptions(exceptions),
            disk_jobs,
            backup: None,
            bases: JoinSet::new(),
            is_holding: false,
            is_set_aside: false,
            pressed: Instant::now(),
        })
    }

    pub(crate) async fn run(mut self) {
        self.catch_up().await;
        while !self.adopt().await {
            sleep(RETRY).await;
        }
        self.rest_if_copied().await;
        let mut noted = None;
        // Run until the machine is gone or the records are closed.
        while self.record_rx.has_changed().is_ok() {
            let version = self.record().version;
            if noted.replace(version) != Some(version) {
                // A disk that hangs must not keep the machine from stopping.
                let _ = timeout(5 * RETRY, self.note_files()).await;
            }
            self.keep_files().await;
            let record = Arc::clone(&self.record_rx.borrow_and_update());
            if record.version != version {
                continue;
            }
            let console = self.guest.as_ref().map(Guest::console);
            let agent = || self.guest.as_ref().map(Guest::agent);
            self.health_checks.update(&record, console, agent);
            let Some(wake) = self.act(&record).await else {
                continue;
            };
            tokio::select! {
                // If the channel is closed, the loop ends above.
                _ = self.record_rx.changed() => {}
                event = next(self.guest.as_mut()) => self.handle_event(event).await,
                verdict = self.health_checks.next() => self.handle_verdict(verdict).await,
                Some(job) = self.disk_jobs.recv() => match job {
                    DiskJob::Snapshot(job) => self.run_snapshot_job(job).await,
                    DiskJob::Backup(job) => self.begin_backup(job).await,
                },
                () = next_check(self.backup.as_mut()) => self.check_backup().await,
                Some(Ok(bases)) = self.bases.join_next() => self.use_bases(bases).await,
                () = sleep(wake) => {}
            }
        }
    }

    /// Carries out the next action. Returns how long to wait for the next one, or `None` if the record has changed and has to be read
    /// again.
    async fn act(&mut self, record: &Record) -> Option<Duration> {
        match record.life.action() {
            Some(Action::Launch) if self.guest.is_none() => {
                self.launch(record).await;
                return None;
            }
            Some(Action::Pause) => {
                if let Some(guest) = &mut self.guest
                    && let Err(status) = guest.pause().await
                {
                    return Some(self.report_unreachable(&status).await);
                }
            }
            Some(Action::Resume) => {
                if let Some(guest) = &mut self.guest
                    && let Err(status) = guest.resume().await
                {
                    // The end of the guest may only have been reported as a pause.
                    if let GuestState::Ended(reason) = guest.state().await {
                        self.handle_event(GuestEvent::Ended(reason)).await;
                        return None;
                    }
                    return Some(self.report_unreachable(&status).await);
                }
            }
            Some(Action::Stop(plan)) => return self.stop(plan).await,
            Some(Action::Recover(at)) => {
                let left = self.timers.until_recovery(record, at, Instant::now());
                if !left.is_zero() {
                    return Some(left);
                }
                self.recover(at).await;
                return None;
            }
            Some(Action::Remove) => {
                self.close().await;
                if record.life.was_never_here() {
                    self.remove_partial_disks(record);
                }
                match self
                    .remove_files(record, Vec::new(), "it was deleted".to_owned())
                    .await
                {
                    Ok(()) => {
                        self.shared.records.remove(record).await;
                        return None;
                    }
                    Err(status) => {
                        tracing::warn!(machine = %self.id.name, %status, "the files of a deleted machine cannot be removed yet");
                        return Some(RETRY);
                    }
                }
            }
            Some(Action::Send) => {
                self.interrupt_backup().await;
                self.send(record).await;
                return None;
            }
            Some(Action::Ask) => return self.ask_owner(record).await,
            Some(Action::Receive) => {
                self.receive(record).await;
                return None;
            }
            Some(Action::Launch) | None => {}
        }
        if let Some(reason) = health_failure(record, &self.health_checks) {
            let action = loss::Action::EndGuest(record.name.clone());
            if let Err(status) = self
                .shared
                .check_lossless(action, record, "see `blixard node status`")
                .await
            {
                tracing::warn!(machine = %self.id.name, %status, "an unhealthy machine is not restarted");
                return Some(30 * RETRY);
            }
            tracing::info!(machine = %self.id.name, ?reason, "a machine is restarted because its health checks failed");
            // The state may have changed in the meantime, for example by a stop. The guest then keeps the grace period of that stop.
            if self.observe_change(Observation::Ended(reason)).await {
                self.close().await;
            }
            return None;
        }
        if record.life.state == VmState::Running
            && record.life.recoveries > 0
            && record.health() != VmHealth::Unhealthy
        {
            let left = self.timers.until_recovered(record, Instant::now());
            if !left.is_zero() {
                return Some(left);
            }
            self.observe(Observation::Well).await;
            return None;
        }
        Some(IDLE)
    }

    /// Restarts a failed machine. `at` is the recorded time of the restart, which may still be in the future if the clock was set back.
    async fn recover(&self, at: SystemTime) {
        let record = self.record();
        let recovers = self.shared.records.observe(&record, move |record, now| {
            if record.life.recover_at != Some(at) {
                return false;
            }
            record.life.recover_at = Some(now);
            let policy = record.recovery;
            record
                .life
                .observe(Observation::RecoveryDue, policy.as_ref(), now)
        });
        recovers.await;
    }

    async fn launch(&mut self, record: &Record) {
        let launched = match self.prove().await {
            Ok(()) => {
                let (hypervisor, spec) = (&self.shared.hypervisor, &record.spec);
                let hardware = hypervisor
                    .hardware(&self.id, spec, &record.hardware())
                    .await;
                hypervisor.launch_with(&self.id, spec, &hardware).await
            }
            Err(status) => Err(status),
        };
        let failed = match launched {
            Ok(guest) => {
                // Record the process before the guest runs.
                self.take(guest).await;
                self.keep_files().await;
                // The process has opened its disks by their paths, which may have changed since the first proof.
                match (self.prove().await, &mut self.guest) {
                    (Ok(()), Some(guest)) => guest.resume().await,
                    (proved, _) => proved,
                }
            }
            Err(status) => Err(status),
        };
        if let Err(status) = failed {
            self.close().await;
            tracing::warn!(machine = %self.id.name, %status, "a machine could not be started");
            self.observe(Observation::Gone(Reason {
                cause: Cause::StartFailed,
                message: status.message().to_owned(),
            }))
            .await;
        }
    }

    /// Handles a machine without a process if the node was rebooted since the process was recorded. Returns whether that is the case.
    pub(crate) async fn start_after_reboot(&self, reason: &Reason) -> bool {
        let (record, shared) = (self.record(), &self.shared);
        let process = record.process.as_ref();
        let has_rebooted =
            process.is_some_and(|it| shared.hypervisor.has_rebooted_since(it)) && !self.is_copied();
        if has_rebooted {
            shared
                .records
                .start_after_reboot(&record, reason.clone())
                .await;
        }
        has_rebooted
    }

    /// Checks that the machine has its disks. The hypervisor would replace a missing overlay by an empty one.
    pub(super) async fn prove(&self) -> Result<()> {
        self.shared.prove(&self.record()).await
    }

    /// Keeps the files of a new process, as soon as they have their final paths.
    async fn keep_files(&mut self) {
        if self.guest.is_some()
            && !self.is_holding
            && self.record().life.action() != Some(Action::Receive)
        {
            self.is_holding = true;
            // A disk that hangs must not keep the machine from stopping.
            let _ = timeout(5 * RETRY, self.hold_files()).await;
            self.await_bases();
        }
    }

    /// Updates the marks of the disks, and the description beside them.
    async fn note_files(&self) {
        if self.prove().await.is_ok()
            && let Some(folder) = self.shared.hypervisor.folder_of(&self.id)
        {
            let record = self.record();
            if let Err(status) = blocking(move || description::write(&folder, &record))
                .await
                .flatten()
            {
                tracing::warn!(machine = %self.id.name, %status, "the description of a machine cannot be written beside its disks");
            }
        }
    }

    /// Takes over a process and records it with its hardware.
    pub(crate) async fn take(&mut self, mut guest: H::Guest) {
        let hardware = guest.hardware().await;
        let process = guest.process().clone();
        self.shared
            .consoles
            .set(&self.id.uuid.to_string(), Some(guest.console()));
        self.guest = Some(guest);
        let record = self.record();
        let disks = self.shared.hypervisor.own_disks(&self.id, &record.spec);
        let disks = record.disks.max(disks.len() as u32);
        let before = record.hardware().machine_type;
        let hardware = hardware.or(&record.hardware());
        if !before.is_empty() && before != hardware.machine_type {
            tracing::warn!(machine = %self.id.name, before, now = hardware.machine_type, "the hypervisor does not support the machine type of a machine, which got another one: the memory of its earlier snapshots cannot be restored");
        }
        self.shared
            .records
            .observe(&record, move |record, _| {
                let changed = record.process.as_ref() != Some(&process)
                    || record.disks != disks
                    || record.hardware() != hardware;
                record.set_hardware(hardware.clone());
                record.process = Some(process.clone());
                record.disks = disks;
                changed
            })
            .await;
    }

    async fn stop(&mut self, plan: StopPlan) -> Option<Duration> {
        let (phase, next) = self.timers.stop_phase(plan, Instant::now());
        let Some(guest) = &mut self.guest else {
            self.observe(Observation::Gone(Reason::default())).await;
            return None;
        };
        if phase == StopPhase::GiveUp {
            let state = guest.state().await;
            self.observe(Observation::NotStopped(plan)).await;
            // The events of a machine that is stopping were not recorded.
            match state {
                GuestState::Ended(reason) => self.handle_event(GuestEvent::Ended(reason)).await,
                GuestState::Paused(why) => self.observe(Observation::Paused(why)).await,
                GuestState::Unreachable(why) => self.observe(Observation::Unreachable(why)).await,
                GuestState::Running | GuestState::Prelaunch => {}
            }
            return None;
        }
        let is_due = phase == StopPhase::PowerButton && self.pressed.elapsed() >= PRESS_INTERVAL;
        if self.stopped != Some((plan, phase)) || is_due {
            self.pressed = Instant::now();
            let told = match phase {
                StopPhase::PowerButton | StopPhase::GiveUp => {
                    // A paused guest does not react to the power button.
                    match guest.resume().await {
                        Ok(()) => guest.power_button().await,
                        refused => refused,
                    }
                }
                StopPhase::Quit => guest.quit().await,
                StopPhase::Kill => {
                    guest.kill();
                    Ok(())
                }
            };
            if let Err(status) = told {
                // The process may have been busy, so the command is repeated. The next phase starts on time in any case, and the last phase
                // cannot be refused.
                tracing::debug!(machine = %self.id.name, ?phase, %status, "a machine did not accept a command to stop");
                return Some(next.map_or(RETRY, |left| left.min(RETRY)));
            }
            self.stopped = Some((plan, phase));
        }
        Some(next.map_or(IDLE, |it| it.min(PRESS_INTERVAL)))
    }

    pub(crate) async fn handle_event(&mut self, event: GuestEvent) {
        // A process that did not answer for some time may have a new console.
        if let Some(guest) = &self.guest {
            self.shared
                .consoles
                .set(&self.id.uuid.to_string(), Some(guest.console()));
        }
        match event {
            GuestEvent::Running => self.observe(Observation::Running).await,
            GuestEvent::Paused(why) => {
                // The records may be on the same full disk, so the log does not wait for them.
                if let Some(why) = &why {
                    tracing::warn!(machine = %self.id.name, why, "the hypervisor has paused a machine");
                }
                self.observe(Observation::Paused(why)).await;
            }
            GuestEvent::Ended(reason) => {
                tracing::info!(machine = %self.id.name, ?reason, "a guest has ended");
                self.lost = Some(reason.clone());
                self.observe(Observation::Ended(reason.clone())).await;
                // A failed machine may already be starting again. Reporting the end of the old process would then be taken for the end of
                // the new one.
                let stopping = self.record().life.state == VmState::Stopping;
                self.close().await;
                if stopping {
                    self.observe(Observation::Gone(reason)).await;
                }
            }
            GuestEvent::Gone(reason) => {
                tracing::info!(machine = %self.id.name, ?reason, "a machine's process is gone");
                self.forget().await;
                self.lost = Some(reason.clone());
                self.observe(Observation::Gone(reason)).await;
            }
            GuestEvent::Unreachable(message) => {
                self.observe(Observation::Unreachable(message)).await;
            }
            // These events only matter during a migration, which has ended.
            GuestEvent::Copied
            | GuestEvent::Held
            | GuestEvent::Sent(_)
            | GuestEvent::NotSent
            | GuestEvent::Received => {}
        }
    }

    async fn handle_verdict(&mut self, verdict: Verdict) {
        let verdict = match verdict {
            Verdict::AskProcess(index) => {
                let Some(guest) = &mut self.guest else { return };
                let result = match guest.state().await {
                    GuestState::Running => Ok(()),
                    state => Err(format!("the process reports the state {state:?}")),
                };
                match self.health_checks.count(index, result) {
                    Some(verdict) => verdict,
                    None => return,
                }
            }
            verdict => verdict,
        };
        let Verdict::Health(check, health, message) = verdict else {
            return;
        };
        let record = self.record();
        self.shared
            .records
            .observe(&record, move |record, _| {
                let status = record
                    .health_checks
                    .iter_mut()
                    .find(|status| status.check.name == check);
                let Some(status) = status else { return false };
                let before = status.clone();
                status.health = health;
                status.message.clone_from(&message);
                if health == VmHealth::Healthy && status.check.is_heard_once() {
                    record.heard.push(status.check.name.clone());
                    return true;
                }
                *status != before
            })
            .await;
    }

    /// Records that the process does not answer. If the process has ended, a separate event reports that.
    pub(crate) async fn report_unreachable(&self, status: &Status) -> Duration {
        let message = status.message().to_owned();
        self.observe(Observation::Unreachable(message)).await;
        RETRY
    }

    /// Ends the process, if there is one. Kills it if it does not quit in time.
    pub(crate) async fn close(&mut self) {
        if let Some(guest) = &mut self.guest {
            let ended = async {
                // The process may have ended already.
                let _ = guest.quit().await;
                until_gone(guest).await;
            };
            if timeout(QUIT_TIME, ended).await.is_err() {
                guest.kill();
                until_gone(guest).await;
            }
        }
        self.forget().await;
    }

    async fn forget(&mut self) {
        self.backup = None;
        self.bases.abort_all();
        if let Some(guest) = self.guest.take() {
            guest.console().close();
        }
        if std::mem::take(&mut self.is_holding)
            && let Err(status) = self.release_files().await
        {
            tracing::error!(machine = %self.id.name, %status, "a deleted file of a machine exists only as long as this daemon runs");
        }
        self.shared.consoles.set(&self.id.uuid.to_string(), None);
        self.stopped = None;
        self.shared
            .hypervisor
            .release(&self.id, &self.record().hardware())
            .await;
    }

    pub(crate) async fn observe(&self, seen: Observation) {
        self.observe_change(seen).await;
    }

    /// Records an observation. Returns whether it changed anything.
    async fn observe_change(&self, seen: Observation) -> bool {
        let record = self.record();
        self.shared
            .records
            .observe(&record, move |record, now| {
                let policy = record.recovery;
                record.life.observe(seen.clone(), policy.as_ref(), now)
            })
            .await
    }

    pub(crate) fn record(&self) -> Arc<Record> {
        Arc::clone(&self.record_rx.borrow())
    }
}

impl<H: Hypervisor> Drop for Keeper<H> {
    fn drop(&mut self) {
        self.disk_jobs.close();
        self.shared.disk_jobs.end(&self.id.uuid.to_string());
    }
}

/// Returns the reason to restart a running machine whose health checks have failed, if its recovery policy has attempts left. Checks that
/// may not reach their address do not count, because a restart does not help.
fn health_failure(record: &Record, health_checks: &HealthChecks) -> Option<Reason> {
    let life = &record.life;
    let runs = (life.state, life.desired) == (VmState::Running, DesiredState::Running);
    delay(record.recovery.as_ref().filter(|_| runs)?, life.recoveries)?;
    let mut checks = record.health_checks.iter();
    let failed = checks.find(|it| {
        !it.check.disabled
            && it.health == VmHealth::Unhealthy
            && health_checks.reach(&it.check, record).is_ok()
    })?;
    Some(Reason {
        cause: Cause::Unhealthy,
        message: format!(
            "the health check {} failed: {}",
            failed.check.name, failed.message
        ),
    })
}

async fn until_gone<G: Guest>(guest: &mut G) {
    while !matches!(guest.event().await, GuestEvent::Gone(_)) {}
}

/// Delay before a failed operation is repeated.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// Maximum time between two checks of the record. Every event wakes the keeper earlier.
const IDLE: Duration = Duration::from_secs(3600);
