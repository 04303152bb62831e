//! Migration of a machine: sends it to another node, or receives it from one.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use blixard_rpc::{Context, Result, Status};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::task::{Keeper, RETRY};
use crate::{
    database, loss,
    vm::{
        api::{
            Migration, MigrationMode, MigrationPhase, TransferAnswer, TransferOffer, TransferPart,
            TransferRecord, VmMoved, Vms,
        },
        backend::{Guest as _, GuestEvent, GuestState, Hypervisor, OwnDisk},
        machine::{Action, Observation},
        migration::{
            Arrival, Call, IncomingDisks, SILENCE_TIMEOUT, Tunnel, disks, offer, receive_machine,
            send_guest, until_copied,
        },
        records::{Record, RecordReceiver},
    },
};

impl<H: Hypervisor> Keeper<H> {
    /// Sends the machine to another node. Afterwards, the machine is gone, stays on this node, or is in the phase `Offered`.
    pub(crate) async fn send(&mut self, record: &Record) {
        let Some(migration) = record.life.migration.clone() else {
            return;
        };
        let record_rx = self.record_rx.clone();
        let denied = self.shared.nodes.clone().denied(migration.node.clone());
        let sent = tokio::select! {
            biased;
            () = cancelled(record_rx) => {
                Err((Status::cancelled("the migration was cancelled"), None))
            }
            status = denied => Err((status, None)),
            sent = self.try_send(record, &migration) => sent,
        };
        let (status, event) = match sent {
            Ok(held) => return self.remove_moved(&migration, held).await,
            Err(failed) => failed,
        };
        tracing::warn!(machine = %self.id.name, node = migration.node, %status, "a machine could not be sent");
        let now = self.record();
        let under_way = now.life.migration.as_ref();
        if under_way.is_some_and(|it| it.phase == MigrationPhase::Offered && !it.cancelled) {
            // From now on, the keeper asks the other node for the result.
            if let Some(event) = event {
                self.handle_event(event).await;
            }
            return;
        }
        self.end_sending(&migration, status.message(), event).await;
    }

    /// Sends the machine. Returns how long the guest was paused. An error includes the event of the guest that caused it, if there was one.
    async fn try_send(
        &mut self,
        record: &Record,
        migration: &Migration,
    ) -> Result<Option<Duration>, (Status, Option<GuestEvent>)> {
        let plain = |status| (status, None);
        let vms = self.shared.nodes.of(&migration.node).map_err(plain)?;
        let hypervisor = &self.shared.hypervisor;
        let live = migration.mode == MigrationMode::Live;
        let mut form = String::new();
        if let Some(guest) = &mut self.guest {
            form = guest.form().await.map_err(plain)?;
        } else if let Some(process) = hypervisor
            .traces()
            .map_err(plain)?
            .into_iter()
            .find_map(|(id, it)| it.filter(|_| id.uuid == self.id.uuid))
        {
            return Err(plain(Status::failed_precondition(format!(
                "it still runs as process {}: see `blixard node status`",
                process.pid
            ))));
        }
        hypervisor.settle(&self.id, &record.spec).map_err(plain)?;
        self.prove().await.map_err(plain)?;
        let disks = hypervisor.own_disks(&self.id, &record.spec);
        if live {
            let action = loss::Action::MoveGuest(record.name.clone());
            let remedy = "stop the machine and migrate it cold, or delete its snapshots";
            self.shared
                .check_lossless(action, record, remedy)
                .await
                .map_err(plain)?;
        }
        let offered: Result<Vec<_>> = disks.iter().map(|disk| disk.offer(live)).collect();
        let offered = offered.map_err(plain)?;
        let files = hypervisor.files(&record.spec);
        let offer = TransferOffer {
            migration: migration.id.clone(),
            mode: migration.mode,
            machine: encode(record).map_err(plain)?,
            form,
            files: files.await.map_err(plain)?,
            disks: offered.clone(),
        };
        let mut call = Call::offer(&vms, offer).await.map_err(plain)?;
        let mut held = None;
        if !live {
            for (disk, offered) in disks.iter().zip(offered) {
                let sent = call.disk(disk, offered, &self.shared.nodes.disks);
                sent.await.map_err(plain)?;
            }
        } else {
            let guest = self.guest.as_mut();
            let guest = guest.ok_or_else(|| plain(Status::unavailable("it has no process")))?;
            // The connections are closed when this set is dropped.
            let mut wires = JoinSet::new();
            for disk in &disks {
                let (name, id) = (self.id.name.clone(), migration.id.clone());
                let carried = Tunnel::begin(&vms, name, id).await.map_err(plain)?;
                let carry = |wire| drop(wires.spawn(carried.run(wire)));
                let copied = guest.copy_disk(&record.spec, disk.index, carry);
                copied.await.map_err(plain)?;
            }
            until_copied(guest, &mut call, disks.len()).await?;
            call.part(TransferPart::Memory).await.map_err(plain)?;
            let wire = guest.send(!disks.is_empty()).await.map_err(plain)?;
            let sent = timeout(MAX_TRANSFER_TIME, send_guest(guest, &mut call, wire)).await;
            held = Some(sent.unwrap_or_else(|_| {
                Err(plain(Status::deadline_exceeded(format!(
                    "the transfer did not complete within {MAX_TRANSFER_TIME:?}: the guest changes its memory faster than it can be sent"
                ))))
            })?);
        }
        // The disks were read by their paths.
        self.prove().await.map_err(plain)?;
        // From this commit on, the other node can take the machine.
        let nodes = &self.shared.nodes;
        nodes.check(&migration.node).map_err(plain)?;
        let offered = self.shared.records.observe_once(record, |record, now| {
            record.life.observe(Observation::Offered, None, now)
        });
        offered.await.map_err(plain)?;
        let record = self.record();
        let under_way = record.life.migration.as_ref();
        if under_way.is_none_or(|it| it.phase != MigrationPhase::Offered) {
            return Err(plain(Status::cancelled("the migration was cancelled")));
        }
        let take = TransferPart::Take(encode(&record).map_err(plain)?);
        call.part(take).await.map_err(plain)?;
        let taken = timeout(SILENCE_TIMEOUT, call.answer(TransferAnswer::Taken)).await;
        taken
            .unwrap_or_else(|_| {
                Err(Status::unavailable(
                    "the other node did not confirm the transfer",
                ))
            })
            .map_err(plain)?;
        // The machine is removed from this node only on the word of a node that still has its role.
        let nodes = &self.shared.nodes;
        nodes.check(&migration.node).map_err(plain)?;
        Ok(held.and_then(|since| SystemTime::now().duration_since(since).ok()))
    }

    /// Asks the other node which node owns the machine.
    pub(crate) async fn ask_owner(&mut self, record: &Record) -> Option<Duration> {
        let migration = record.life.migration.as_ref()?;
        if migration.cancelled {
            let why = "everything was sent, but a user has declared the other node lost";
            self.end_sending(migration, why, None).await;
            return None;
        }
        let question = async {
            let vms = self.shared.nodes.of(&migration.node)?;
            let cx = Context::with_deadline(ASK_TIMEOUT);
            let (name, id) = (self.id.name.clone(), migration.id.clone());
            let answer = vms.end_migration(&cx, name, id, false).await?;
            self.shared.nodes.check(&migration.node)?;
            Ok::<_, Status>(answer)
        };
        let record_rx = self.record_rx.clone();
        let answer = tokio::select! {
            () = cancelled(record_rx) => return None,
            answer = question => answer,
        };
        match answer {
            Ok(answer) if answer.has_it => {
                self.remove_moved(migration, None).await;
                None
            }
            Ok(_) => {
                let why = "the other node did not take it, although everything was sent";
                self.end_sending(migration, why, None).await;
                None
            }
            Err(status) => {
                tracing::warn!(machine = %self.id.name, node = migration.node, %status, "the owner of a machine is not known yet: the other node is asked again");
                Some(RETRY)
            }
        }
    }

    /// Removes the machine from this node, because the other node owns it.
    async fn remove_moved(&mut self, migration: &Migration, held: Option<Duration>) {
        self.close().await;
        let record = self.record();
        let reason = format!("it has moved to node {}", migration.node);
        while let Err(status) = self
            .remove_files(&record, self.unshared_disks(&record), reason.clone())
            .await
        {
            tracing::warn!(machine = %self.id.name, %status, "the files of a machine that has moved cannot be removed yet");
            sleep(RETRY).await;
        }
        let (name, uuid) = (self.id.name.clone(), self.id.uuid.to_string());
        let node = migration.node.clone();
        tracing::info!(machine = name, node, ?held, "a machine has moved");
        let moved = VmMoved {
            name: name.clone(),
            uuid,
            node,
            held,
        };
        self.shared.records.moved(&record, moved).await;
        let (vms, id) = (self.shared.nodes.of(&migration.node), migration.id.clone());
        tokio::spawn(async move {
            let cx = Context::with_deadline(ASK_TIMEOUT);
            if let Ok(vms) = vms
                && let Err(status) = vms.end_migration(&cx, name, id, true).await
            {
                // The other node then only keeps a small record longer than necessary.
                tracing::debug!(%status, "a node was not told that it may forget a migration");
            }
        });
    }

    /// Returns the disks of the machine that are neither used by another machine nor shared as an image.
    fn unshared_disks(&self, record: &Record) -> Vec<OwnDisk> {
        let hypervisor = &self.shared.hypervisor;
        let others = self.shared.records.all();
        let others = others.iter().filter(|other| other.uuid != record.uuid);
        let named: HashSet<_> = others
            .flat_map(|other| hypervisor.named(&other.spec))
            .collect();
        let mut disks = hypervisor.own_disks(&self.id, &record.spec);
        // A file that has replaced a disk was not sent.
        let faults = self.shared.inspect(record).faults;
        disks.retain(|disk| faults.iter().all(|it| it.file != disk.file));
        // A missing file does not have to be removed.
        disks.retain(|disk| {
            disk.file
                .canonicalize()
                .is_ok_and(|it| !named.contains(&it) && !hypervisor.is_image(&it))
        });
        disks
    }

    /// Ends the migration. The machine stays on this node and continues.
    pub(crate) async fn end_sending(
        &mut self,
        migration: &Migration,
        why: &str,
        event: Option<GuestEvent>,
    ) {
        let live = migration.mode == MigrationMode::Live;
        let mut message = format!("it did not move to {}: {why}", migration.node);
        let mut silent = None;
        if let Some(guest) = self.guest.as_mut().filter(|_| live) {
            match guest.stay().await {
                Ok(Some(said)) => message = format!("{message}; QEMU says: {said}"),
                Ok(None) => {}
                Err(status) => silent = Some(status),
            }
        }
        self.observe(Observation::NotMoved(message)).await;
        if let Some(event) = event {
            self.handle_event(event).await;
        } else if !live {
        } else if let Some(guest) = &mut self.guest {
            match guest.state().await {
                GuestState::Ended(reason) => self.handle_event(GuestEvent::Ended(reason)).await,
                GuestState::Paused(why) => self.observe(Observation::Paused(why)).await,
                GuestState::Running | GuestState::Prelaunch | GuestState::Unreachable(_) => {}
            }
            if let Some(status) = silent {
                self.report_unreachable(&status).await;
            }
        } else {
            // The guest ended before it was sent, or while the result was unknown.
            let lost = self.lost.take().unwrap_or_default();
            if !self.start_after_reboot(&lost).await {
                self.handle_event(GuestEvent::Ended(lost)).await;
            }
        }
    }

    /// Receives the machine from another node. Afterwards, this node owns it, or it is being removed.
    pub(crate) async fn receive(&mut self, record: &Record) {
        let arrived = self.shared.arrivals.take(&self.id.uuid.to_string());
        let Some((mut arrival, place)) = arrived else {
            let why = "the other node has stopped sending it".to_owned();
            return self.observe(Observation::NotReceived(why)).await;
        };
        let received = self.try_receive(record, &mut arrival).await;
        drop(place);
        let answered = match received {
            Ok(()) => arrival
                .answer(TransferAnswer::Taken)
                .await
                .map(|()| arrival.answers.finish()),
            Err(status) => {
                tracing::warn!(machine = %self.id.name, %status, "a machine was not received");
                let why = status.message().to_owned();
                // Record the failure before the sending node learns of it, because that node then continues to run the machine.
                self.observe(Observation::NotReceived(why)).await;
                arrival.answers.fail(status).await
            }
        };
        if let Err(status) = answered {
            tracing::debug!(machine = %self.id.name, %status, "the sending node has ended the call, and will ask for the result");
        }
    }

    /// Removes the partially received disks of a machine. Only call this after the failure was recorded, because the disks might still be
    /// needed before.
    pub(crate) fn remove_partial_disks(&self, record: &Record) {
        match self.shared.hypervisor.places(&self.id, &record.spec) {
            Ok(places) => disks::remove(&places),
            Err(status) => {
                tracing::warn!(machine = %self.id.name, %status, "the partially received disks of a machine cannot be removed");
            }
        }
    }

    async fn try_receive(&mut self, record: &Record, arrival: &mut Arrival) -> Result<()> {
        let migration = record.life.migration.clone().unwrap_or_default();
        let live = migration.mode == MigrationMode::Live;
        let hypervisor = &self.shared.hypervisor;
        self.shared.check_folders()?;
        let mut places = hypervisor.places(&self.id, &record.spec)?;
        let keep_free_bytes = self.shared.keep_free_bytes;
        let mut coming = IncomingDisks::new(&arrival.disks, places.clone(), keep_free_bytes, live)?;
        places.retain(|place| arrival.disks.iter().any(|it| it.index == place.index));
        if live {
            let (form, offered) = (&arrival.form, &arrival.disks);
            let hardware = record.hardware();
            let guest = hypervisor.receive_with(&self.id, &record.spec, &hardware, form, offered);
            self.take(guest.await?).await;
            disks::sync_created(places.clone()).await?;
        } else {
            disks::create(&places)?;
        }
        let marks = self.shared.mark_incoming(record, &places, None)?;
        arrival.answer(TransferAnswer::Ready).await?;
        let mut record_rx = self.record_rx.clone();
        let sent = tokio::select! {
            sent = receive_machine(self.guest.as_mut(), arrival, &mut coming) => sent?,
            // The sending node has ended the migration.
            _ = record_rx.wait_for(|record| record.life.action() != Some(Action::Receive)) => {
                return Err(Status::cancelled("the migration was ended"));
            }
        };
        let mut sent = offer::read_record(&sent)?;
        if (&sent.name, &sent.uuid, &sent.spec) != (&record.name, &record.uuid, &record.spec) {
            return Err(Status::invalid_argument(
                "the machine that was sent is not the machine that was offered",
            ));
        }
        // After the next commit, the sending node deletes its copy.
        sent.marks = self.shared.mark_incoming(record, &places, Some(&marks))?;
        let records = &self.shared.records;
        let permit = arrival.permit.clone();
        let received = records.received(record, sent, migration, move || permit.check());
        received.await?;
        if let Err(status) = self.shared.hypervisor.settle(&self.id, &record.spec) {
            tracing::warn!(machine = %self.id.name, %status, "the disks of a received machine could not be moved to their final paths");
        }
        if let Some(guest) = &mut self.guest
            && let Err(status) = guest.resume().await
        {
            // This node owns the machine in any case, and will try to resume it again.
            tracing::warn!(machine = %self.id.name, %status, "a received machine could not be resumed yet");
            if let GuestState::Ended(reason) = guest.state().await {
                self.observe(Observation::Running).await;
                self.handle_event(GuestEvent::Ended(reason)).await;
            }
        }
        Ok(())
    }
}

/// Encodes a record for the other node.
fn encode(record: &Record) -> Result<TransferRecord> {
    let record = database::encode(record)?.freeze();
    Ok(TransferRecord { record })
}

/// Waits until the migration is cancelled or has ended.
async fn cancelled(mut record_rx: RecordReceiver) {
    let cancelled =
        |record: &Arc<Record>| record.life.migration.as_ref().is_none_or(|it| it.cancelled);
    // This fails if the machine is gone. The migration has ended then as well.
    let _ = record_rx.wait_for(cancelled).await;
}

/// Maximum duration of a live transfer. If a guest changes its memory faster than it can be sent, the transfer is cancelled.
const MAX_TRANSFER_TIME: Duration = Duration::from_secs(30 * 60);
/// Time that another node has to answer which node owns a machine.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);
