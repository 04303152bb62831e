//! Snapshots of a machine. The keeper carries out the work itself, so that nothing else happens to the machine at the same time.

use std::sync::Arc;

use blixard_rpc::{Code, Result, Status};

use super::{health::HealthChecks, host_state::SnapshotJob, task::Keeper};
use crate::disk_space::check_room;
use crate::vm::{
    api::{DesiredState, VmState},
    backend::{Guest, GuestEvent, GuestState, Hypervisor, SnapshotWork},
    records::{ChangeRequest, Record, blocking},
};

impl<H: Hypervisor> Keeper<H> {
    /// Carries out a job, once for each request id.
    pub(crate) async fn run_snapshot_job(&mut self, job: SnapshotJob) {
        let SnapshotJob {
            snapshot,
            work,
            request,
            done,
        } = job;
        // The job may be a retry that waited in the queue while the first request was carried out.
        let worked = match self.shared.records.previous_result(&request).await {
            Ok(None) => self.work(&snapshot, work, request).await,
            Ok(Some(changed)) => Ok(changed),
            Err(status) => Err(status),
        };
        // This fails if the caller has stopped waiting.
        let _ = done.send(worked);
    }

    async fn work(
        &mut self,
        snapshot: &str,
        work: SnapshotWork,
        request: ChangeRequest,
    ) -> Result<bool> {
        if self.backup.is_some() {
            return Err(Status::failed_precondition(
                "its disks are being copied for a backup: try again when the backup is complete",
            ));
        }
        self.prove().await?;
        let record = self.record();
        let life = &record.life;
        let runs = matches!(life.state, VmState::Running | VmState::Paused)
            && matches!(life.desired, DesiredState::Running | DesiredState::Paused);
        let is_stopped = !life.is_active() && life.desired != DesiredState::Deleted;
        if !request.change.purge && (is_stopped || runs && self.guest.is_some()) {
            self.keep_disks(&record, snapshot, work).await?;
        }
        let worked = if is_stopped {
            self.work_without_guest(&record, snapshot, work).await
        } else if runs && self.guest.is_some() {
            self.work_with_guest(&record, snapshot, work).await
        } else {
            Err(Status::failed_precondition(
                "its state is changing: wait until it is running, paused or stopped",
            ))
        };
        let proved = self.prove().await;
        let worked = worked.and_then(|changed| proved.map(|()| changed));
        match worked {
            Ok(changed) => {
                let is_another = work == SnapshotWork::Restore;
                let records = &self.shared.records;
                records
                    .record_result(&record, request, changed, is_another)
                    .await;
            }
            Err(ref status) => {
                tracing::warn!(machine = %self.id.name, ?work, %status, "work on a snapshot failed");
            }
        }
        worked
    }

    /// Puts a copy of the disks into the trash, if the work would discard data.
    async fn keep_disks(
        &mut self,
        record: &Arc<Record>,
        snapshot: &str,
        work: SnapshotWork,
    ) -> Result<()> {
        let reason = match work {
            SnapshotWork::Restore => format!("it has returned to its snapshot {snapshot}"),
            SnapshotWork::Create | SnapshotWork::Delete => {
                format!("its snapshot {snapshot} was deleted")
            }
        };
        let (shared, kept) = (self.shared.clone(), Arc::clone(record));
        let draft = blocking(move || shared.draft(&kept, reason, false)).await??;
        let hypervisor = &self.shared.hypervisor;
        let disks = hypervisor.own_disks(&self.id, &record.spec);
        let needed_bytes = disks
            .iter()
            .filter_map(|it| Some(it.offer(false).ok()?.data_bytes))
            .sum();
        let refused = |status: Status| match status.code() {
            Code::ResourceExhausted => Status::resource_exhausted(format!(
                "{}, or keep no copy with `--purge`",
                status.message()
            )),
            _ => status,
        };
        if work != SnapshotWork::Create {
            check_room(
                draft.folder(),
                "a copy of its disks",
                needed_bytes,
                self.shared.keep_free_bytes,
            )
            .map_err(refused)?;
        }
        let copied = hypervisor.keep_disks(
            &self.id,
            &record.spec,
            self.guest.as_mut(),
            (snapshot, work),
            draft.folder(),
        );
        if copied.await.map_err(refused)? {
            blocking(move || draft.commit()).await??;
        }
        Ok(())
    }

    async fn work_without_guest(
        &self,
        record: &Arc<Record>,
        snapshot: &str,
        work: SnapshotWork,
    ) -> Result<bool> {
        let hypervisor = Arc::clone(&self.shared.hypervisor);
        let (id, record, snapshot) = (self.id.clone(), Arc::clone(record), snapshot.to_owned());
        // The work must be completed even if this keeper is dropped.
        let worked = tokio::spawn(async move {
            let spec = &record.spec;
            hypervisor.snapshot(&id, spec, None, &snapshot, work).await
        });
        worked.await.map_err(|error| {
            Status::internal("a task that works on a snapshot did not complete").with_source(error)
        })?
    }

    /// Works on a snapshot of a machine with a process. The work is interrupted if the machine has to stop.
    async fn work_with_guest(
        &mut self,
        record: &Record,
        snapshot: &str,
        work: SnapshotWork,
    ) -> Result<bool> {
        let (hypervisor, mut record_rx) = (&self.shared.hypervisor, self.record_rx.clone());
        let to_stop = |record: &Arc<Record>| {
            let life = &record.life;
            life.state == VmState::Stopping
                || matches!(life.desired, DesiredState::Stopped | DesiredState::Deleted)
        };
        let guest = self.guest.as_mut();
        let worked = tokio::select! {
            worked = hypervisor.snapshot(&self.id, &record.spec, guest, snapshot, work) => Some(worked),
            _ = record_rx.wait_for(to_stop) => None,
        };
        // Discard the results of health checks from this time, because the guest was paused.
        self.health_checks =
            HealthChecks::new().with_exceptions(Arc::clone(&self.shared.health_check_addresses));
        if let Some(guest) = &mut self.guest
            && (worked.is_some() || work == SnapshotWork::Restore)
        {
            match guest.state().await {
                GuestState::Ended(reason) => self.handle_event(GuestEvent::Ended(reason)).await,
                // The pause for the snapshot is not reported. If the guest is still paused for another reason, that has to be reported.
                GuestState::Paused(Some(why)) => {
                    self.handle_event(GuestEvent::Paused(Some(why))).await
                }
                _ => {}
            }
        }
        worked.unwrap_or_else(|| Err(Status::aborted("it is being stopped")))
    }
}
