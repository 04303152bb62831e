//! Backups of a machine. The hypervisor copies the disks of a running machine while the keeper continues to supervise it.

use std::{path::Path, time::SystemTime};

use blixard_rpc::{Code, Result, Status};
use tokio::sync::watch;

use super::{
    backup_job::{BackupJob, RunningBackup},
    task::Keeper,
};
use crate::vm::{
    api::{MigrationPhase, VmState},
    backend::{Guest, Hypervisor},
    machine::Action,
    records::Record,
};

impl<H: Hypervisor> Keeper<H> {
    /// Copies the disks of a stopped machine, or starts to copy those of a running machine.
    pub(crate) async fn begin_backup(&mut self, job: BackupJob) {
        let awaited = job.awaited.subscribe();
        // The job may have waited in the queue while the backup was cancelled.
        if !*awaited.borrow() {
            return;
        }
        let done = job.done;
        let record = self.record();
        let migration = record.life.migration.as_ref();
        let is_sent = migration.is_some_and(|it| it.phase != MigrationPhase::Received);
        let begun = match &mut self.guest {
            _ if record.life.state == VmState::Migrating && is_sent => {
                Err(Status::failed_precondition(
                    "it is being sent to another node: repeat the backup when the migration has ended",
                ))
            }
            Some(guest) => {
                let begun = guest.begin_backup(&record.spec, &job.folder).await;
                self.backup = Some(RunningBackup::new(done, awaited));
                if let Err(status) = begun {
                    self.end_backup(Err(status)).await;
                }
                return;
            }
            None if record.life.is_active() => Err(Status::unavailable(
                "it does not answer: stop it with force, which kills its process if necessary, and repeat the backup",
            )),
            None => Ok(()),
        };
        let copied = match begun {
            Ok(()) => self.copy_disks(&record, &job.folder, awaited).await,
            Err(status) => Err(status),
        };
        // If the copy was interrupted, the caller repeats it. This fails if the caller has stopped waiting.
        if copied
            .as_ref()
            .err()
            .is_none_or(|it| it.code() != Code::Aborted)
        {
            let _ = done.send(copied.map(|()| true));
        }
    }

    /// Copies the disks of a machine without a process. The copy ends early if the machine has to start, to move or to be deleted.
    async fn copy_disks(
        &self,
        record: &Record,
        folder: &Path,
        awaited: watch::Receiver<bool>,
    ) -> Result<()> {
        let record_rx = self.record_rx.clone();
        let is_awaited = move || {
            let rests = match record_rx.borrow().life.action() {
                Some(Action::Recover(at)) => at > SystemTime::now(),
                action => action.is_none(),
            };
            rests && *awaited.borrow()
        };
        let hypervisor = &self.shared.hypervisor;
        let before = self.shared.inspect(record).faults;
        hypervisor
            .back_up(&self.id, &record.spec, folder, is_awaited)
            .await?;
        // The backup names a disk that it lacks. It must not contain another file in its place.
        for disk in before.iter().chain(&self.shared.inspect(record).faults) {
            let copy = folder.join(&disk.copy_name);
            if copy.exists() {
                std::fs::remove_file(&copy).map_err(|error| {
                    Status::internal(format!("{} cannot be removed: {error}", copy.display()))
                })?;
            }
        }
        Ok(())
    }

    /// Checks whether the copies are complete, or not needed any more.
    pub(crate) async fn check_backup(&mut self) {
        let (Some(backup), Some(guest)) = (&self.backup, &mut self.guest) else {
            return;
        };
        let is_awaited = backup.is_awaited();
        match guest.is_backed_up().await {
            Ok(false) if is_awaited => {}
            Ok(_) => self.end_backup(Ok(false)).await,
            Err(status) => self.end_backup(Err(status)).await,
        }
    }

    /// Ends the copies, and tells the caller the result.
    async fn end_backup(&mut self, result: Result<bool>) {
        let (Some(backup), Some(guest)) = (&mut self.backup, &mut self.guest) else {
            return;
        };
        let ended = guest.end_backup().await;
        let is_removed = ended.is_ok();
        backup.answer(result.and_then(|has_snapshots| ended.map(|()| has_snapshots)));
        // Otherwise, the next check ends the copies again.
        if is_removed {
            self.backup = None;
        }
    }

    /// Ends the copies because the machine is about to be sent to another node. The caller repeats the backup.
    pub(crate) async fn interrupt_backup(&mut self) {
        if let (Some(_), Some(guest)) = (self.backup.take(), &mut self.guest)
            && let Err(status) = guest.end_backup().await
        {
            tracing::info!(machine = %self.id.name, %status, "a backup was interrupted by a migration");
        }
    }
}
