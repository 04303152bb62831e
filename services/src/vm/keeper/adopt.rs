//! Adoption of a machine after a restart of the daemon.

use super::{description, task::Keeper};
use crate::vm::{
    api::{Cause, DesiredState, Migration, MigrationPhase, Reason, VmState},
    backend::{Adoption, Guest, GuestEvent, GuestState, Hypervisor},
    machine::{Observation, Request},
    records::Record,
};

impl<H: Hypervisor> Keeper<H> {
    /// Completes a record that is older than the description beside its disks. It would lack the disks that were added since.
    pub(super) async fn catch_up(&self) {
        let (folder, record) = (self.shared.hypervisor.folder_of(&self.id), self.record());
        let described = folder
            .and_then(|it| description::read(&it, &record.uuid))
            .filter(|_| record.life.migration.is_none());
        if let Some(described) = described
            && self
                .shared
                .records
                .observe(&record, move |it, _| it.catch_up(&described))
                .await
        {
            tracing::warn!(machine = %self.id.name, "the record of a machine was outdated, and has got the settings that are stored beside its disks");
        }
    }

    /// Returns whether the record of the machine is a copy that the keeper has not dealt with yet.
    pub(super) fn is_copied(&self) -> bool {
        self.shared
            .copied
            .lock()
            .expect("no holder panics")
            .contains(&self.id.uuid.to_string())
    }

    /// Keeps a machine from starting on its own if its record is a copy. The original may still run.
    pub(super) async fn rest_if_copied(&self) {
        if self.is_copied() && self.guest.is_none() {
            let rests = |record: &mut Record, now| {
                let life = &mut record.life;
                if life.desired != DesiredState::Running
                    || !matches!(life.state, VmState::Starting | VmState::Failed)
                {
                    return false;
                }
                let reason = Reason {
                    cause: Cause::Lost,
                    message:
                        "the data folder is a copy: start the machine if it runs on no other host"
                            .to_owned(),
                };
                life.observe(Observation::Gone(reason.clone()), None, now);
                (life.desired, life.recover_at, life.reason) =
                    (DesiredState::Stopped, None, Some(reason));
                true
            };
            self.shared.records.observe(&self.record(), rests).await;
        }
        self.shared
            .copied
            .lock()
            .expect("no holder panics")
            .remove(&self.id.uuid.to_string());
    }

    /// Finds the process that a previous daemon has started for the machine. Returns `false` if the search was inconclusive and has to be
    /// repeated.
    pub(crate) async fn adopt(&mut self) -> bool {
        let mut record = self.record();
        let recorded = record.process.as_ref();
        if let Some(migration) = &record.life.migration
            && record.life.state == VmState::Migrating
            && migration.phase != MigrationPhase::Received
        {
            return self.adopt_migrating(&record, migration).await;
        }
        let hypervisor = &self.shared.hypervisor;
        // The previous daemon may have ended right after the machine was received, so its disks may still have to be moved. If the machine
        // was never received, its partial disks are removed instead.
        if !record.life.was_never_here()
            && let Err(status) = hypervisor.settle(&self.id, &record.spec)
        {
            tracing::warn!(machine = %self.id.name, %status, "the disks of a machine could not be moved to their final paths");
        }
        let found = hypervisor.adopt(&self.id, &record.spec, recorded).await;
        // Only a failed health check is recorded while its guest still runs. Any other such record is older than the guest, for example
        // from a backup.
        let is_unhealthy = record
            .life
            .reason
            .as_ref()
            .is_some_and(|it| it.cause == Cause::Unhealthy);
        if !record.life.is_active()
            && !is_unhealthy
            && matches!(
                found,
                Adoption::Found(_, GuestState::Running | GuestState::Paused(_))
            )
        {
            let runs = |record: &mut Record, now| {
                record.life.request(Request::Start, now).unwrap_or_default()
            };
            self.shared.records.observe(&record, runs).await;
            record = self.record();
        }
        match (found, record.life.is_active()) {
            (Adoption::Found(guest, state), true) => {
                tracing::info!(machine = %self.id.name, ?state, "a machine was adopted");
                self.take(guest).await;
                match state {
                    GuestState::Prelaunch => {
                        if record.life.state != VmState::Stopping
                            && let Some(guest) = &mut self.guest
                            && let Err(status) = guest.resume().await
                        {
                            self.report_unreachable(&status).await;
                        }
                    }
                    GuestState::Running => self.observe(Observation::Running).await,
                    GuestState::Paused(why) => {
                        // The guest ran before it was paused, but the previous daemon did not record that.
                        if record.life.state == VmState::Starting {
                            self.observe(Observation::Running).await;
                        }
                        self.observe(Observation::Paused(why)).await;
                    }
                    GuestState::Ended(reason) => {
                        // The guest must have run before it ended, but the previous daemon did not record that.
                        self.observe(Observation::Running).await;
                        self.handle_event(GuestEvent::Ended(reason)).await;
                    }
                    GuestState::Unreachable(message) => {
                        self.observe(Observation::Unreachable(message)).await;
                    }
                }
            }
            // The process belongs to a machine that has failed, or whose start was never recorded.
            (Adoption::Found(guest, _), false) => {
                self.guest = Some(guest);
                self.close().await;
            }
            (Adoption::Gone(_), true)
                if record.life.state == VmState::Starting && record.process.is_none() => {}
            (Adoption::Gone(found), true) => {
                tracing::warn!(machine = %self.id.name, found, "a machine has ended while the daemon was not running");
                let reason = Reason {
                    cause: Cause::Lost,
                    message: format!("while the daemon of the node was not running: {found}"),
                };
                if !self.start_after_reboot(&reason).await {
                    self.observe(Observation::Gone(reason)).await;
                }
            }
            (Adoption::Gone(_), false) => {}
            (Adoption::Unclear(found), active) => {
                tracing::warn!(machine = %self.id.name, found, "it is unknown whether a machine has a process");
                if active {
                    self.observe(Observation::Unreachable(found)).await;
                }
                // A machine that should not run needs no immediate result. The next start takes the lock, or reports which process holds
                // it.
                return !active && record.life.state != VmState::Deleting;
            }
        }
        true
    }

    /// Continues or ends a migration that was in progress when the previous daemon ended.
    async fn adopt_migrating(&mut self, record: &Record, migration: &Migration) -> bool {
        let uuid = self.id.uuid.to_string();
        if migration.phase == MigrationPhase::Receiving && self.shared.arrivals.is_waiting(&uuid) {
            return true;
        }
        let recorded = record.process.as_ref();
        let found = self
            .shared
            .hypervisor
            .adopt(&self.id, &record.spec, recorded)
            .await;
        match found {
            Adoption::Found(guest, _) if migration.phase == MigrationPhase::Receiving => {
                self.guest = Some(guest);
                self.close().await;
            }
            Adoption::Found(guest, _) => self.take(guest).await,
            Adoption::Gone(found) => {
                self.lost = Some(Reason {
                    cause: Cause::Lost,
                    message: format!("while the daemon of the node was not running: {found}"),
                });
            }
            Adoption::Unclear(found) => {
                tracing::warn!(machine = %self.id.name, found, "it is unknown whether a migrating machine has a process");
                return false;
            }
        }
        let why = "the daemon of the node was restarted during the migration";
        match migration.phase {
            MigrationPhase::Receiving => {
                self.observe(Observation::NotReceived(why.to_owned())).await;
            }
            MigrationPhase::Sending => self.end_sending(migration, why, None).await,
            _ => {}
        }
        true
    }
}
