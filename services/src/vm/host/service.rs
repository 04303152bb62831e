//! Implementation of the service for [`VmHost`].

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use blixard_rpc::{Context, Result, Status, Streaming};
use uuid::Uuid;

use super::{
    carry, console, edit, placeholder,
    receive::{self, sender},
    vm_host::VmHost,
};
use crate::loss::Action;
use crate::vm::{
    api::{
        AddHealthCheckResponse, CancelMigrationResponse, CarryRequest, CarryResponse, Change,
        CheckHardwareResponse, ConsoleRequest, ConsoleResponse, CreateResponse,
        CreateSnapshotResponse, CreateWithHardwareResponse, DeleteResponse, DeleteSnapshotResponse,
        DesiredState, EditResponse, EnableHealthCheckResponse, EndMigrationResponse,
        GetHardwareResponse, GetResponse, Hardware, HealthCheck, HealthCheckStatus,
        ListHealthChecksResponse, ListResponse, ListSnapshotsResponse, MigrateResponse, Migration,
        MigrationMode, MigrationPhase, PauseResponse, ReceiveRequest, ReceiveResponse,
        RecoveryPolicy, RemoveHealthCheckResponse, ResourcesResponse, RestartResponse,
        RestoreSnapshotResponse, ResumeResponse, SetRecoveryResponse, StartResponse, StopResponse,
        Vm, VmHealth, VmSpec, VmUsage, Vms, WatchResponse, validate,
    },
    backend::{Console, Hypervisor, SnapshotWork},
    machine::Request,
    records::{Answer, ChangeRequest, Record, missing},
};

impl<H: Hypervisor> VmHost<H> {
    async fn request(&self, name: String, request: Request, change: Change) -> Result<Answer> {
        validate::name("machine", &name)?;
        let is_gentle = match request {
            Request::ShutDown | Request::Reboot => true,
            Request::Stop(grace) | Request::Restart(grace) => !grace.is_zero(),
            _ => false,
        };
        if let Some(record) = self
            .0
            .shared
            .records
            .get(&name)
            .ok()
            .filter(|it| is_gentle && it.life.is_active())
        {
            let remedy = "bring it back with `blixard trash restore`, or stop the machine with `--force`, which keeps it in the trash";
            self.0
                .shared
                .check_lossless(Action::EndGuest(name.clone()), &record, remedy)
                .await?;
        }
        if matches!(request, Request::Reboot | Request::Restart(_))
            && let Ok(record) = self.0.shared.records.get(&name)
            && let Some(missing) = super::upkeep::missing_files(&self.0.shared, &record).first()
        {
            return Err(Status::failed_precondition(format!(
                "{name} would not start again: {missing}"
            )));
        }
        let content = format!("{request:?}");
        let named = name.clone();
        let edit = move |record: Option<&Record>, now| {
            let mut record = record.ok_or_else(|| missing(&named))?.clone();
            let changed = record.life.request(request, now);
            let changed = changed.map_err(|status| with_subject(&named, &status))?;
            Ok(changed.then_some(record))
        };
        self.0
            .shared
            .records
            .change(&name, change, &content, edit)
            .await
    }

    /// Works on a snapshot. The work continues if the call is cancelled.
    async fn snapshot(
        &self,
        name: String,
        snapshot: String,
        change: Change,
        work: SnapshotWork,
    ) -> Result<bool> {
        validate::name("machine", &name)?;
        // A disk from elsewhere can have snapshots with any names.
        let is_foreign = (1..=MAX_FOREIGN_NAME_BYTES).contains(&snapshot.len())
            && !snapshot.contains(|it: char| it.is_control() || it == '/');
        if work == SnapshotWork::Create || !is_foreign {
            validate::name("snapshot", &snapshot)?;
        }
        let request = ChangeRequest::new(&name, change, &format!("{work:?}Snapshot {snapshot}"))?;
        let shared = &self.0.shared;
        if let Some(changed) = shared.records.previous_result(&request).await? {
            return Ok(changed);
        }
        let uuid = shared.records.get(&name)?.uuid.clone();
        let worked = shared.disk_jobs.run(&uuid, snapshot, work, request).await;
        worked.map_err(|status| with_context(&name, &status))
    }

    /// Changes a setting of a machine that does not affect its state.
    async fn configure(
        &self,
        name: String,
        change: Change,
        content: String,
        edit: impl FnOnce(&mut Record) -> Result<bool> + Send + 'static,
    ) -> Result<Answer> {
        validate::name("machine", &name)?;
        let named = name.clone();
        let edit = move |record: Option<&Record>, _| {
            let mut record = record.ok_or_else(|| missing(&named))?.clone();
            // The other node may already own the machine. A change that is made only here would be lost.
            if let Some(migration) = record.life.migration.as_ref().filter(|it| {
                [MigrationPhase::Offered, MigrationPhase::Receiving].contains(&it.phase)
            }) {
                return Err(Status::failed_precondition(format!(
                    "{named} is being migrated between this node and {}: wait until the migration is complete",
                    migration.node
                )));
            }
            Ok(edit(&mut record)?.then_some(record))
        };
        self.0
            .shared
            .records
            .change(&name, change, &content, edit)
            .await
    }
}

/// Creates the response of a method from a changed machine.
macro_rules! changed_response {
    ($response:ident, $answer:expr) => {{
        let (vm, changed): (Vm, bool) = $answer;
        Ok($response { vm, changed })
    }};
}

impl<H: Hypervisor> Vms for VmHost<H> {
    async fn create(&self, name: String, spec: VmSpec, change: Change) -> Result<CreateResponse> {
        let created = self
            .create_with_hardware(name, spec, Hardware::default(), change)
            .await?;
        changed_response!(CreateResponse, (created.vm, created.changed))
    }

    async fn create_with_hardware(
        &self,
        name: String,
        spec: VmSpec,
        wanted: Hardware,
        change: Change,
    ) -> Result<CreateWithHardwareResponse> {
        validate::name("machine", &name)?;
        validate::hardware(&wanted)?;
        validate::spec(&spec)?;
        placeholder::check_spec(&spec)?;
        // The check only matters if the machine has to be created. An existing machine no longer needs its images, and a repeated request
        // gets the same response even if the images have changed since.
        let known = self.0.shared.records.get(&name);
        let hypervisor = &self.0.shared.hypervisor;
        let mut new = Record::new(name.clone(), spec.clone(), SystemTime::now());
        let mut possible = match &known {
            Ok(record) if record.spec == spec => Ok(()),
            _ => edit::check_machine(&self.0.shared, &new, &spec, &wanted).await,
        };

        if possible.is_ok() {
            new.set_hardware(
                hypervisor
                    .hardware(&new.id()?, &spec, &wanted.clone().or(&new.hardware()))
                    .await,
            );
        }
        let files = self
            .0
            .entry
            .reserve_files(&self.0.shared, &name, &spec)
            .await;
        possible = possible.and_then(|()| files.as_ref().map(drop).map_err(Status::clone));
        if known.is_err() && possible.is_ok() {
            possible = self.0.entry.before_create.run(&new).await;
        }
        let mut content = format!("Create {spec:?}");
        if wanted != Hardware::default() {
            content += &format!(" {wanted:?}");
        }
        let named = name.clone();
        let edit = move |record: Option<&Record>, _| match record {
            Some(record) if record.life.desired == DesiredState::Deleted => {
                Err(Status::failed_precondition(format!(
                    "{named} is being deleted: create it again when it is gone"
                )))
            }
            Some(record) if record.spec == spec && record.hardware().has(&wanted) => Ok(None),
            Some(_) => Err(Status::already_exists(format!(
                "there is a machine {named} with another spec or other hardware: edit or delete it, or use another name"
            ))),
            None => possible.map(|()| Some(new)),
        };
        let answer = self
            .0
            .shared
            .records
            .change(&name, change, &content, edit)
            .await?;
        changed_response!(CreateWithHardwareResponse, answer)
    }

    async fn start(&self, name: String, change: Change) -> Result<StartResponse> {
        changed_response!(
            StartResponse,
            self.request(name, Request::Start, change).await?
        )
    }

    async fn stop(
        &self,
        name: String,
        grace: Option<Duration>,
        change: Change,
    ) -> Result<StopResponse> {
        let request = grace.map_or(Request::ShutDown, Request::Stop);
        changed_response!(StopResponse, self.request(name, request, change).await?)
    }

    async fn pause(&self, name: String, change: Change) -> Result<PauseResponse> {
        changed_response!(
            PauseResponse,
            self.request(name, Request::Pause, change).await?
        )
    }

    async fn resume(&self, name: String, change: Change) -> Result<ResumeResponse> {
        changed_response!(
            ResumeResponse,
            self.request(name, Request::Resume, change).await?
        )
    }

    async fn restart(
        &self,
        name: String,
        grace: Option<Duration>,
        change: Change,
    ) -> Result<RestartResponse> {
        let request = grace.map_or(Request::Reboot, Request::Restart);
        changed_response!(RestartResponse, self.request(name, request, change).await?)
    }

    async fn delete(&self, name: String, force: bool, change: Change) -> Result<DeleteResponse> {
        let request = Request::Delete { force };
        changed_response!(DeleteResponse, self.request(name, request, change).await?)
    }

    async fn get(&self, name: String) -> Result<GetResponse> {
        validate::name("machine", &name)?;
        let vm = self.0.shared.records.get(&name)?.view();
        Ok(GetResponse { vm })
    }

    async fn list(&self, page: String) -> Result<ListResponse> {
        if !page.is_empty() {
            validate::name("machine", &page)?;
        }
        let (vms, next_page, version) = self.0.shared.records.list(&page, PAGE);
        Ok(ListResponse {
            vms,
            version,
            next_page,
        })
    }

    async fn watch(&self, from_version: Option<u64>) -> Result<Streaming<WatchResponse>> {
        self.0.shared.records.watch(from_version)
    }

    async fn resources(&self) -> Result<ResourcesResponse> {
        let shared = &self.0.shared;
        let (memory_bytes, taken_memory_bytes) = shared.records.memory();
        let machines = shared.records.all();
        let machines = machines.iter().filter_map(|record| {
            let (cpu_time, memory_bytes) = shared.hypervisor.usage(record.process.as_ref()?)?;
            Some(VmUsage {
                name: record.name.clone(),
                cpu_time,
                memory_bytes,
            })
        });
        Ok(ResourcesResponse {
            cpus: std::thread::available_parallelism().map_or(1, |it| it.get() as u32),
            memory_bytes,
            taken_memory_bytes,
            free_disk_bytes: shared.hypervisor.free_disk_bytes()?,
            machines: machines.collect(),
        })
    }

    async fn console(
        &self,
        mut input: Streaming<ConsoleRequest>,
    ) -> Result<Streaming<ConsoleResponse>> {
        let first =
            input.next().await.transpose()?.ok_or_else(|| {
                Status::invalid_argument("the first message must name the machine")
            })?;
        validate::name("machine", &first.name)?;
        let record = self.0.shared.records.get(&first.name)?;
        let shared = &self.0.shared;
        let console = match shared.consoles.of(&record.uuid) {
            Some(console) => console,
            None if record.life.is_active() => {
                return Err(Status::failed_precondition(format!(
                    "{} has no console yet: try again when it is running",
                    first.name
                )));
            }
            None => {
                let said = shared.hypervisor.said(&record.id()?).ok_or_else(|| {
                    Status::failed_precondition(format!(
                        "{} has no console output, because it has never run on this node: start it",
                        first.name
                    ))
                })?;
                let (console, _) = Console::after(&said);
                console.close();
                Arc::new(console)
            }
        };
        Ok(console::of(console, first, input))
    }

    async fn add_health_check(
        &self,
        name: String,
        health_check: HealthCheck,
        change: Change,
    ) -> Result<AddHealthCheckResponse> {
        validate::health_check(&health_check)?;
        placeholder::check_probe(&health_check)?;
        let content = format!("AddHealthCheck {health_check:?}");
        let exceptions = Arc::clone(&self.0.shared.health_check_addresses);
        let answer = self.configure(name, change, content, move |record| {
            let known = record.health_checks.iter();
            let mut known = known.map(|status| &status.check);
            if let Some(known) = known.find(|check| check.name == health_check.name) {
                if *known == health_check {
                    return Ok(false);
                }
                return Err(Status::already_exists(format!(
                    "{} has a different health check {}: remove it first",
                    record.name, health_check.name
                )));
            }
            validate::reach(&health_check.probe, &record.listeners(), &exceptions)?;
            if record.health_checks.len() >= validate::MAX_HEALTH_CHECKS {
                return Err(Status::resource_exhausted(format!(
                    "a machine has at most {} health checks: remove one first",
                    validate::MAX_HEALTH_CHECKS
                )));
            }
            record.health_checks.push(HealthCheckStatus {
                check: health_check,
                health: VmHealth::Unspecified,
                message: String::new(),
            });
            Ok(true)
        });
        changed_response!(AddHealthCheckResponse, answer.await?)
    }

    async fn remove_health_check(
        &self,
        name: String,
        health_check: String,
        change: Change,
    ) -> Result<RemoveHealthCheckResponse> {
        validate::name("health check", &health_check)?;
        let content = format!("RemoveHealthCheck {health_check}");
        let answer = self.configure(name, change, content, move |record| {
            let before = record.health_checks.len();
            record
                .health_checks
                .retain(|status| status.check.name != health_check);
            Ok(record.health_checks.len() < before)
        });
        changed_response!(RemoveHealthCheckResponse, answer.await?)
    }

    async fn enable_health_check(
        &self,
        name: String,
        health_check: String,
        enabled: bool,
        change: Change,
    ) -> Result<EnableHealthCheckResponse> {
        validate::name("health check", &health_check)?;
        let content = format!("EnableHealthCheck {health_check} {enabled}");
        let answer = self.configure(name, change, content, move |record| {
            let mut known = record.health_checks.iter_mut();
            let status = known
                .find(|status| status.check.name == health_check)
                .ok_or_else(|| {
                    Status::not_found(format!(
                        "{} has no health check {health_check}: add it first",
                        record.name
                    ))
                })?;
            let changed = status.check.disabled == enabled;
            status.check.disabled = !enabled;
            Ok(changed)
        });
        changed_response!(EnableHealthCheckResponse, answer.await?)
    }

    async fn list_health_checks(&self, name: String) -> Result<ListHealthChecksResponse> {
        validate::name("machine", &name)?;
        let health_checks = self.0.shared.records.get(&name)?.health_checks.clone();
        Ok(ListHealthChecksResponse { health_checks })
    }

    async fn set_recovery(
        &self,
        name: String,
        policy: Option<RecoveryPolicy>,
        change: Change,
    ) -> Result<SetRecoveryResponse> {
        if let Some(policy) = &policy {
            validate::recovery(policy)?;
        }
        let content = format!("SetRecovery {policy:?}");
        let answer = self.configure(name, change, content, move |record| {
            let changed = record.recovery != policy;
            record.recovery = policy;
            if policy.is_none() {
                record.life.recover_at = None;
            }
            Ok(changed)
        });
        changed_response!(SetRecoveryResponse, answer.await?)
    }

    async fn migrate(
        &self,
        name: String,
        node: String,
        mode: MigrationMode,
        change: Change,
    ) -> Result<MigrateResponse> {
        validate::name("machine", &name)?;
        if node.is_empty() || node.len() > MAX_NODE_BYTES {
            return Err(Status::invalid_argument(format!(
                "the name of a node has 1 to {MAX_NODE_BYTES} bytes"
            )));
        }
        if let MigrationMode::Other(number) = mode {
            return Err(Status::invalid_argument(format!(
                "this node does not know the migration mode {number}: it may run an older version"
            )));
        }
        let (target, known) = (
            self.0.shared.nodes.of(&node)?,
            self.0.shared.records.get(&name),
        );
        let checked = known.map(|it| it.hardware()).unwrap_or_default();
        // A repeated request gets its first response, so the refusal applies only to a new migration.
        let possible = target.ensure_supported(&checked).await.map_err(|it| {
            Status::failed_precondition(format!(
                "{name} cannot move to node {node}: {}",
                it.message()
            ))
        });
        let content = format!("Migrate {node} {mode:?}");
        let named = name.clone();
        let migration = Migration {
            id: Uuid::new_v4().to_string(),
            node,
            mode,
            ..Migration::default()
        };
        let edit = move |record: Option<&Record>, now| {
            let mut record = record.ok_or_else(|| missing(&named))?.clone();
            let changed = record
                .life
                .migrate(migration, now)
                .map_err(|status| with_subject(&named, &status))?;
            if changed && record.hardware().depends_on_node() {
                possible?;
                if !checked.depends_on_node() {
                    return Err(Status::aborted(format!(
                        "{named} was edited meanwhile: try again"
                    )));
                }
            }
            Ok(changed.then_some(record))
        };
        let records = &self.0.shared.records;
        let answer = records.change(&name, change, &content, edit).await?;
        changed_response!(MigrateResponse, answer)
    }

    async fn cancel_migration(
        &self,
        name: String,
        other_node_is_gone: bool,
        change: Change,
    ) -> Result<CancelMigrationResponse> {
        validate::name("machine", &name)?;
        let content = format!("CancelMigration {other_node_is_gone}");
        let named = name.clone();
        let edit = move |record: Option<&Record>, _| {
            let mut record = record.ok_or_else(|| missing(&named))?.clone();
            let changed = record.life.cancel_migration(other_node_is_gone);
            let changed = changed.map_err(|status| with_subject(&named, &status))?;
            Ok(changed.then_some(record))
        };
        let records = &self.0.shared.records;
        let answer = records.change(&name, change, &content, edit).await?;
        changed_response!(CancelMigrationResponse, answer)
    }

    async fn create_snapshot(
        &self,
        name: String,
        snapshot: String,
        change: Change,
    ) -> Result<CreateSnapshotResponse> {
        let work = self.snapshot(name, snapshot, change, SnapshotWork::Create);
        let changed = work.await?;
        Ok(CreateSnapshotResponse { changed })
    }

    async fn restore_snapshot(
        &self,
        name: String,
        snapshot: String,
        change: Change,
    ) -> Result<RestoreSnapshotResponse> {
        let work = self.snapshot(name, snapshot, change, SnapshotWork::Restore);
        let changed = work.await?;
        Ok(RestoreSnapshotResponse { changed })
    }

    async fn delete_snapshot(
        &self,
        name: String,
        snapshot: String,
        change: Change,
    ) -> Result<DeleteSnapshotResponse> {
        let work = self.snapshot(name, snapshot, change, SnapshotWork::Delete);
        let changed = work.await?;
        Ok(DeleteSnapshotResponse { changed })
    }

    async fn list_snapshots(&self, name: String) -> Result<ListSnapshotsResponse> {
        validate::name("machine", &name)?;
        let record = self.0.shared.records.get(&name)?;
        let hypervisor = &self.0.shared.hypervisor;
        let listed = hypervisor.snapshots(&record.id()?, &record.spec).await;
        let snapshots = listed.map_err(|status| with_context(&name, &status))?;
        Ok(ListSnapshotsResponse { snapshots })
    }

    async fn receive(
        &self,
        cx: &Context,
        parts: Streaming<ReceiveRequest>,
    ) -> Result<Streaming<ReceiveResponse>> {
        let images = (&self.0.fetch, &self.0.readers);
        receive::receive(&self.0.shared, Arc::clone(&self.0.entry), images, cx, parts).await
    }

    async fn carry(
        &self,
        cx: &Context,
        said: Streaming<CarryRequest>,
    ) -> Result<Streaming<CarryResponse>> {
        carry::from(&self.0.shared, sender(cx.peer()), said).await
    }

    async fn end_migration(
        &self,
        cx: &Context,
        name: String,
        migration: String,
        forget: bool,
    ) -> Result<EndMigrationResponse> {
        validate::name("machine", &name)?;
        let (records, from) = (&self.0.shared.records, sender(cx.peer()));
        let has_it = records.end_migration(name, migration, from, forget).await?;
        Ok(EndMigrationResponse { has_it })
    }

    async fn edit(
        &self,
        name: String,
        spec: VmSpec,
        hardware: Hardware,
        change: Change,
    ) -> Result<EditResponse> {
        let answer = edit::edit(&self.0.shared, &self.0.entry, name, spec, hardware, change);
        changed_response!(EditResponse, answer.await?)
    }

    async fn check_hardware(&self, hardware: Hardware) -> Result<CheckHardwareResponse> {
        validate::hardware(&hardware)?;
        self.0.shared.hypervisor.check_network(&hardware).await?;
        // Without this flag, a node of 0.2.0 moves no machine with slots to this node.
        Ok(CheckHardwareResponse { keeps_slots: true })
    }

    async fn get_hardware(&self, name: String) -> Result<GetHardwareResponse> {
        validate::name("machine", &name)?;
        let hardware = self.0.shared.records.get(&name)?.hardware();
        Ok(GetHardwareResponse { hardware })
    }
}

/// Prepends the name of the machine, as the subject of the message.
fn with_subject(name: &str, status: &Status) -> Status {
    Status::new(status.code(), format!("{name} {}", status.message()))
}

/// Prepends the name of the machine and a colon.
fn with_context(name: &str, status: &Status) -> Status {
    Status::new(status.code(), format!("{name}: {}", status.message()))
}

const MAX_NODE_BYTES: usize = 256;
/// QEMU's limit for the name of a snapshot.
const MAX_FOREIGN_NAME_BYTES: usize = 255;
/// Maximum number of machines on a page of `List`. A page of machines of the maximum size fits into one message.
const PAGE: usize = 200;
