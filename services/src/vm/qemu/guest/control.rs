//! [`QemuGuest`]: controls one QEMU process over QMP and translates its events.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use blixard_rpc::{Result, Status, status::OneLine};
use serde_json::{Value, json};
use tokio::{
    net::UnixStream,
    time::{Instant, sleep_until, timeout},
};

use super::{
    super::{
        args, cpu,
        system::{
            CONSOLE, CONSOLE_LOG, DISKS, LOADING, LOG, Process, WIRE, active_timeout, connect_to,
            listen_at, process, trim,
        },
    },
    agent::QemuAgent,
    connect::{ConnectError, POLL, ProcessInfo, connect, console, how_it_ended, open_qmp},
    copy_errors::CopyErrors,
    form::Form,
    qmp::{ANSWER_TIMEOUT, Qmp},
};
use crate::vm::{
    api::{Cause, Hardware, Network, Reason, VmProcess, VmSpec},
    backend::{Agent, CONSOLE_KEPT_BYTES, Console, Guest, GuestEvent, GuestState, Heard},
};

/// A machine that runs in QEMU. Dropping this value does not affect the process.
#[derive(Debug)]
pub struct QemuGuest {
    process: Process,
    place: ProcessInfo,
    /// `None` while the process does not answer.
    qmp: Option<Qmp>,
    console: Arc<Console>,
    agent: QemuAgent,
    /// Next time to reconnect.
    reconnect_at: Instant,
    /// Next time to check the size of the logs.
    trim: Instant,
    /// Reason that the guest gave for its end. It is reported again when the process ends.
    ended: Option<Reason>,
    /// Whether QEMU has paused the guest, and was not yet asked why.
    is_pause_unexplained: bool,
    /// Whether the guest is being sent. QEMU does not answer while it sends the rest of a paused guest.
    is_outgoing: bool,
    /// Time at which the guest was paused last.
    held: Option<SystemTime>,
    /// Whether the guest is still being received from another process.
    is_incoming: bool,
    /// Whether the process answers again and the state of its guest was not reported yet.
    is_unreported: bool,
    copy_errors: CopyErrors,
}

impl QemuGuest {
    /// Connects to a process that was started or found, and checks that it runs the expected machine.
    ///
    /// If the process does not answer within `patience`, the returned guest can only be killed.
    pub(crate) async fn connect(
        process: Process,
        place: ProcessInfo,
        heard: Heard,
        patience: Duration,
    ) -> Result<Self, ConnectError> {
        let connected = async {
            tokio::select! {
                biased;
                status = process.ended() => Err((true, how_it_ended(&process, status, &place.folder))),
                connected = connect(&place, process.identity().pid, heard) => {
                    connected.map_err(|why| (false, why))
                }
            }
        };
        let (qmp, console) = match active_timeout(patience, connected).await {
            Some(Ok((qmp, console))) => (Some(qmp), console),
            Some(Err((true, why))) => return Err(ConnectError::Ended(why)),
            Some(Err((false, why))) => return Err(ConnectError::Another(process, why)),
            None => {
                let (console, _) = Console::new(Heard::Later);
                console.close();
                (None, Arc::new(console))
            }
        };
        let now = Instant::now();
        Ok(Self {
            process,
            agent: QemuAgent::new(place.folder.clone()),
            place,
            qmp,
            console,
            reconnect_at: now + RECONNECT_DELAY,
            trim: now + TRIM,
            ended: None,
            is_pause_unexplained: false,
            is_outgoing: false,
            held: None,
            is_incoming: false,
            is_unreported: false,
            copy_errors: CopyErrors::new(),
        })
    }

    /// Returns whether the process answers.
    pub(crate) const fn answers(&self) -> bool {
        self.qmp.is_some()
    }

    /// Starts a new session with the guest agent. After a snapshot was restored, the agent does not know the commands that were started
    /// since the snapshot.
    pub(crate) fn forget_agent(&mut self) {
        self.agent = QemuAgent::new(self.place.folder.clone());
    }

    pub(crate) async fn command(&mut self, name: &str) -> Result<Value> {
        self.command_with(name, Value::Null).await
    }

    pub(crate) async fn command_with(&mut self, name: &str, arguments: Value) -> Result<Value> {
        let Some(qmp) = &mut self.qmp else {
            return Err(Status::unavailable(self.silent()));
        };
        let done = qmp.command(name, arguments).await;
        done.map_err(|error| {
            if error.kind() == io::ErrorKind::TimedOut {
                self.qmp = None;
            }
            Status::unavailable(format!("{name} failed: {error}")).with_source(error)
        })
    }

    /// Waits for a matching event. Events about pausing and resuming the guest are dropped, because they are part of the current work. All
    /// other events are kept for [`event`](Guest::event).
    pub(crate) async fn until(&mut self, is_it: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut others = Vec::new();
        let waited = loop {
            let Some(qmp) = &mut self.qmp else {
                break Err(Status::unavailable(self.silent()));
            };
            match qmp.event().await {
                Ok(event) if is_it(&event) => break Ok(event),
                Ok(event) if event["event"] == "STOP" || event["event"] == "RESUME" => {}
                Ok(event) => others.push(event),
                Err(error) => {
                    break Err(Status::unavailable(format!("{}: {error}", self.silent())));
                }
            }
        };
        if let Some(qmp) = &mut self.qmp {
            qmp.put_back(others);
        }
        waited
    }

    async fn capabilities(&mut self, all: &[(&str, bool)]) -> Result<()> {
        let all = all.iter();
        let all = all.map(|(name, state)| json!({ "capability": name, "state": state }));
        let all = json!({ "capabilities": all.collect::<Vec<Value>>() });
        self.command_with("migrate-set-capabilities", all)
            .await
            .map(drop)
    }

    /// Returns the errors that QEMU has reported for the current backup.
    pub(super) fn copy_errors(&mut self) -> &mut CopyErrors {
        for event in self
            .qmp
            .iter_mut()
            .flat_map(|it| it.take(CopyErrors::EVENT))
        {
            self.copy_errors.note(&event);
        }
        &mut self.copy_errors
    }

    /// Returns the hardware and the accelerator of the process, which another release may have started.
    pub(crate) async fn read_form(&mut self) -> Result<Form> {
        let machine = json!({ "path": "/machine", "property": "type" });
        let machine = self.command_with("qom-get", machine).await?;
        let machine = machine.as_str().unwrap_or_default();
        let kvm = self.command("query-kvm").await?;
        let argument = |option| process::argument(self.process.identity().pid, option);
        let model = argument(args::CPU).and_then(|option| cpu::model(&option));
        let network = match argument(args::NETWORK) {
            Some(it) if it.starts_with(args::NAT) => Network::Nat,
            Some(it) if it.starts_with(args::TAP) => Network::Bridge,
            _ => Network::Isolated,
        };
        let hardware = Hardware::default()
            .with_machine_type(machine.trim_end_matches("-machine"))
            .with_cpu_model(model.unwrap_or_default())
            .with_network(network);
        Ok(Form {
            hardware,
            kvm: kvm["enabled"].as_bool().unwrap_or(false),
        })
    }

    /// Kills the process, and waits until it has released its disks.
    pub(crate) async fn kill_with(&mut self, message: String) {
        self.end(Cause::Killed, message);
        self.process.kill();
        self.process.ended().await;
    }

    pub(crate) fn folder(&self) -> PathBuf {
        self.place.folder.clone()
    }

    fn silent(&self) -> String {
        format!(
            "QEMU, process {}, does not answer",
            self.process.identity().pid
        )
    }

    /// Translates an event of QEMU.
    fn read(&mut self, event: &Value) -> Option<GuestEvent> {
        let data = &event["data"];
        let text = |key: &str| data[key].as_str().unwrap_or_default().to_owned();
        match event["event"].as_str()? {
            "RESUME" => Some(GuestEvent::Running),
            // QEMU also pauses a guest that has ended. Only report the end.
            "STOP" if self.ended.is_none() => {
                self.held = Some(SystemTime::now());
                // `BLOCK_IO_ERROR` does not tell whether a disk is the cause. Since version 10, QEMU delays or drops that event.
                self.is_pause_unexplained = !self.is_outgoing;
                self.is_outgoing.then_some(GuestEvent::Paused(None))
            }
            "MIGRATION" => match data["status"].as_str()? {
                "completed" if self.is_incoming => {
                    self.is_incoming = false;
                    Some(GuestEvent::Received)
                }
                "pre-switchover" => Some(GuestEvent::Held),
                "completed" => Some(GuestEvent::Sent(self.held.unwrap_or_else(SystemTime::now))),
                // If receiving fails, QEMU ends, which is reported separately.
                "failed" if !self.is_incoming => Some(GuestEvent::NotSent),
                _ => None,
            },
            CopyErrors::EVENT => {
                self.copy_errors.note(event);
                None
            }
            "BLOCK_JOB_READY" => Some(GuestEvent::Copied),
            "BLOCK_JOB_COMPLETED" if Self::is_copy_error(event) => Some(GuestEvent::NotSent),
            "GUEST_PANICKED" => {
                Some(self.end(Cause::GuestPanic, "the guest reported a panic".to_owned()))
            }
            "SHUTDOWN" => {
                let why = text("reason");
                let (cause, message) = match why.as_str() {
                    "guest-shutdown" => (Cause::GuestShutdown, "the guest powered itself off"),
                    "guest-reset" => (
                        Cause::GuestReset,
                        "the guest was reset, by itself or by a fault",
                    ),
                    "guest-panic" => (Cause::GuestPanic, "the guest reported a panic"),
                    "host-qmp-quit" => (Cause::Requested, ""),
                    "host-signal" => (Cause::Killed, "QEMU was told to end by a signal"),
                    other => (Cause::Killed, other),
                };
                let message = message.to_owned();
                let guest = data["guest"].as_bool().unwrap_or(false);
                let event = self.end(cause, message);
                guest.then_some(event)
            }
            _ => None,
        }
    }

    /// Records the reason for the end of the guest. The first reason is kept.
    fn end(&mut self, cause: Cause, message: String) -> GuestEvent {
        let reason = self.ended.get_or_insert(Reason { cause, message });
        GuestEvent::Ended(reason.clone())
    }

    fn has_ended(&mut self, cause: Cause, message: &str) -> GuestState {
        let message = message.to_owned();
        let reason = self.ended.get_or_insert(Reason { cause, message });
        GuestState::Ended(reason.clone())
    }
}

impl Guest for QemuGuest {
    type Wire = UnixStream;

    fn process(&self) -> &VmProcess {
        self.process.identity()
    }

    fn console(&self) -> &Arc<Console> {
        &self.console
    }

    fn agent(&self) -> Arc<dyn Agent> {
        Arc::new(self.agent.clone())
    }

    async fn resume(&mut self) -> Result<()> {
        let disks = self.place.folder.join(DISKS);
        if disks.exists() {
            // The guest was received with its disks. The sending node must not write to them any more.
            self.command("nbd-server-stop").await?;
            let _ = fs::remove_file(disks);
        }
        self.command("cont").await.map(drop)
    }

    async fn pause(&mut self) -> Result<()> {
        self.command("stop").await.map(drop)
    }

    async fn use_base(&mut self, spec: &VmSpec, disk: usize, file: &Path) -> Result<()> {
        let path = file.to_str().ok_or_else(|| {
            Status::invalid_argument("the path of a base image is not valid UTF-8")
        })?;
        let name = format!("base{:.16}", uuid::Uuid::new_v4().simple().to_string());
        let [added, reopened] =
            super::super::disk::base::with_base(disk, &spec.disks[disk], path, &name);
        self.command_with("blockdev-add", added).await?;
        self.command_with(
            "blockdev-reopen",
            serde_json::json!({ "options": [reopened] }),
        )
        .await
        .map(drop)
    }

    async fn power_button(&mut self) -> Result<()> {
        self.command("system_powerdown").await.map(drop)
    }

    async fn quit(&mut self) -> Result<()> {
        self.command("quit").await.map(drop)
    }

    fn kill(&mut self) {
        self.process.kill();
    }

    async fn form(&mut self) -> Result<String> {
        Ok(self.read_form().await?.write())
    }

    async fn hardware(&mut self) -> Hardware {
        let form = self.read_form().await;
        form.map(|form| form.hardware).unwrap_or_default()
    }

    async fn copy_disk(
        &mut self,
        spec: &VmSpec,
        disk: u32,
        carry: impl FnOnce(UnixStream) + Send,
    ) -> Result<()> {
        let is_overlay = spec.disks.get(disk as usize);
        let is_overlay = is_overlay.is_some_and(|disk| !disk.base.is_empty());
        self.copy(disk, is_overlay, carry).await
    }

    async fn let_go(&mut self) -> Result<()> {
        self.end_copies().await?;
        let state = json!({ "state": "pre-switchover" });
        self.command_with("migrate-continue", state).await.map(drop)
    }

    async fn send(&mut self, copies: bool) -> Result<UnixStream> {
        let failed = |error: io::Error| {
            Status::unavailable(format!(
                "the socket for the migration cannot be created: {error}"
            ))
        };
        let on = |name| (name, true);
        let holds = ("pause-before-switchover", copies);
        self.capabilities(&[on("events"), on("auto-converge"), holds])
            .await?;
        let limits = json!({
            "max-bandwidth": MAX_BANDWIDTH,
            "downtime-limit": DOWNTIME.as_millis() as u64,
        });
        self.command_with("migrate-set-parameters", limits).await?;
        self.is_outgoing = true;
        let listener = listen_at(&self.place.folder, WIRE).map_err(failed)?;
        let to = json!({ "uri": format!("unix:{WIRE}") });
        self.command_with("migrate", to).await?;
        let accepted = active_timeout(ANSWER_TIMEOUT, listener.accept()).await;
        let accepted = accepted.ok_or_else(|| Status::unavailable(self.silent()))?;
        // The socket is connected, so its path is no longer needed.
        let _ = fs::remove_file(self.place.folder.join(WIRE));
        accepted.map(|(stream, _)| stream).map_err(failed)
    }

    async fn stay(&mut self) -> Result<Option<String>> {
        self.is_outgoing = false;
        let sent = self.command("query-migrate").await?;
        let why = match sent["status"].as_str() {
            Some("failed") => Some(
                sent["error-desc"]
                    .as_str()
                    .unwrap_or("QEMU does not say")
                    .to_owned(),
            ),
            _ => None,
        };
        self.command("migrate_cancel").await?;
        let until = Instant::now() + ANSWER_TIMEOUT;
        loop {
            let sent = self.command("query-migrate").await?;
            match sent["status"].as_str() {
                None | Some("none" | "completed" | "failed" | "cancelled") => break,
                Some(_) if Instant::now() < until => tokio::time::sleep(POLL).await,
                Some(other) => {
                    return Err(Status::unavailable(format!(
                        "QEMU does not end its migration, which is {other}"
                    )));
                }
            }
        }
        self.drop_copies().await?;
        // A guest that has ended cannot be resumed, and has a different status.
        let status = self.command("query-status").await?;
        if let Some("postmigrate" | "finish-migrate" | "paused") = status["status"].as_str() {
            self.command("cont").await?;
        }
        Ok(why)
    }

    async fn take_in(&mut self) -> Result<UnixStream> {
        self.capabilities(&[("events", true)]).await?;
        self.is_incoming = true;
        let from = json!({ "uri": format!("unix:{WIRE}") });
        self.command_with("migrate-incoming", from).await?;
        let stream = connect_to(&self.place.folder, WIRE).await;
        stream.map_err(|error| {
            Status::unavailable(format!("QEMU does not accept the guest: {error}"))
        })
    }

    async fn begin_backup(&mut self, spec: &VmSpec, folder: &Path) -> Result<()> {
        self.begin_copies(spec, folder).await
    }

    async fn is_backed_up(&mut self) -> Result<bool> {
        self.are_copies_over().await
    }

    async fn end_backup(&mut self) -> Result<()> {
        self.remove_copies().await
    }

    async fn state(&mut self) -> GuestState {
        let status = match self.command("query-status").await {
            Ok(status) => status,
            Err(status) => return GuestState::Unreachable(status.message().to_owned()),
        };
        let status = match status["status"].as_str().unwrap_or_default() {
            // QEMU keeps the status of a paused guest while it loads a snapshot.
            "paused" if self.place.folder.join(LOADING).exists() => "restore-vm",
            status => status,
        };
        match status {
            "prelaunch" => GuestState::Prelaunch,
            "running" => GuestState::Running,
            // QEMU reports the same status for a reset and for a power-off. Since it may have been a reset, treat it as a failure.
            "shutdown" if self.place.ends_by_reset => self.has_ended(
                Cause::Unspecified,
                "the guest was reset, or powered itself off, while the daemon was not connected",
            ),
            "shutdown" => self.has_ended(
                Cause::GuestShutdown,
                "the guest powered itself off while the daemon was not connected",
            ),
            "guest-panicked" => self.has_ended(
                Cause::GuestPanic,
                "the guest reported a panic while the daemon was not connected",
            ),
            // The guest is neither in its previous state nor in that of the snapshot.
            "restore-vm" => self.has_ended(
                Cause::Killed,
                "a snapshot could not be loaded completely: start the machine, which returns its disks to their previous state",
            ),
            "internal-error" => self.has_ended(Cause::Killed, "QEMU cannot run it: internal-error"),
            "io-error" => GuestState::Paused(Some(self.disk_error().await)),
            _ => GuestState::Paused(None),
        }
    }

    async fn event(&mut self) -> GuestEvent {
        loop {
            // If this is cancelled, the next call asks again.
            if self.is_pause_unexplained {
                let pause = self.explain_pause().await;
                self.is_pause_unexplained = false;
                if let Some(event) = pause {
                    return event;
                }
            }
            if self.is_unreported
                && let Some(event) = self.report_state().await
            {
                return event;
            }
            let Some(qmp) = &mut self.qmp else {
                tokio::select! {
                    biased;
                    status = self.process.ended() => return GuestEvent::Gone(self.gone(status)),
                    () = sleep_until(self.reconnect_at) => {}
                }
                self.trim();
                self.reconnect_at = Instant::now() + RECONNECT_DELAY;
                self.reconnect().await;
                continue;
            };
            let event = tokio::select! {
                // Read all events before the end of the process.
                biased;
                event = qmp.event() => event,
                status = self.process.ended() => {
                    // The reason may have arrived at the same moment.
                    let mut said = Vec::new();
                    while let Ok(Ok(event)) = timeout(LAST_WORDS, qmp.event()).await {
                        said.push(event);
                    }
                    for event in said {
                        self.read(&event);
                    }
                    return GuestEvent::Gone(self.gone(status));
                }
                () = sleep_until(self.trim) => {
                    self.trim();
                    continue;
                }
            };
            match event {
                Ok(event) => {
                    if let Some(event) = self.read(&event) {
                        return event;
                    }
                }
                Err(error) => {
                    self.qmp = None;
                    // In most cases, the connection was closed because the process has ended.
                    let end = timeout(LAST_WORDS, self.process.ended()).await;
                    return match end {
                        Ok(status) => GuestEvent::Gone(self.gone(status)),
                        Err(_) => GuestEvent::Unreachable(format!("{}: {error}", self.silent())),
                    };
                }
            }
        }
    }
}

impl QemuGuest {
    /// Returns the event for a pause, with the reason if a disk has caused it. The end of a guest has an event of its own.
    ///
    /// Returns `None` if the guest already runs again, as it does after a move has failed in its last moment.
    async fn explain_pause(&mut self) -> Option<GuestEvent> {
        let status = self.command("query-status").await.unwrap_or_default();
        match status["status"].as_str() {
            Some("running") => None,
            Some("io-error") => Some(GuestEvent::Paused(Some(self.disk_error().await))),
            _ => Some(GuestEvent::Paused(None)),
        }
    }

    /// Describes the disk error for which QEMU has paused the guest.
    async fn disk_error(&mut self) -> String {
        let disks = self.command("query-block").await.unwrap_or_default();
        let mut disks = disks.as_array().into_iter().flatten().enumerate();
        let failed = disks.find_map(|(index, disk)| match disk["io-status"].as_str()? {
            "nospace" => Some(format!(
                "its disk {index} cannot be written, because the disk of the node is full: make room, for example with `blixard trash purge`, then resume the machine"
            )),
            "failed" => Some(format!("its disk {index} failed: fix it, then resume the machine")),
            _ => None,
        });
        failed.unwrap_or_else(|| "a disk failed: fix it, then resume the machine".to_owned())
    }

    /// Reconnects to a process that did not answer, for example because it was stopped or was waiting for a disk.
    async fn reconnect(&mut self) {
        let pid = self.process.identity().pid;
        if let Ok(qmp) = open_qmp(&self.place, pid).await {
            self.qmp = Some(qmp);
            self.is_unreported = true;
            // The event with the error of a copy may be lost.
            self.copy_errors.first = Some("QEMU did not answer for some time".to_owned());
        }
    }

    /// Reports the state of a guest whose process answers again. If this is cancelled, the next call repeats it.
    async fn report_state(&mut self) -> Option<GuestEvent> {
        if self.console.is_closed()
            && let Ok(stream) = connect_to(&self.place.folder, CONSOLE).await
        {
            self.console = console(stream, Heard::Later, &self.place.folder);
        }
        let state = self.state().await;
        self.is_unreported = false;
        match state {
            GuestState::Running => Some(GuestEvent::Running),
            GuestState::Prelaunch => Some(GuestEvent::Paused(None)),
            GuestState::Paused(why) => Some(GuestEvent::Paused(why)),
            GuestState::Ended(reason) => Some(GuestEvent::Ended(reason)),
            GuestState::Unreachable(_) => {
                self.qmp = None;
                None
            }
        }
    }

    /// Truncates the logs if they are too long. A guest can write any amount of output and cause any number of warnings.
    fn trim(&mut self) {
        let now = Instant::now();
        if now < self.trim {
            return;
        }
        self.trim = now + TRIM;
        for (name, kept_bytes) in [(LOG, 0), (CONSOLE_LOG, CONSOLE_KEPT_BYTES as u64)] {
            let path = self.place.folder.join(name);
            if let Err(error) = trim(&path, kept_bytes) {
                tracing::debug!(log = ?path, error = %OneLine(&error), "a log cannot be truncated");
            }
        }
    }

    fn gone(&mut self, status: Option<String>) -> Reason {
        self.console.close();
        self.ended.take().unwrap_or_else(|| Reason {
            cause: Cause::Killed,
            message: how_it_ended(&self.process, status, &self.place.folder),
        })
    }
}

/// Delay between two attempts to reconnect.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Time to wait for the end of the process after its connection was closed, and for the last events after the process has ended.
const LAST_WORDS: Duration = Duration::from_millis(200);
/// Maximum transfer rate of a guest, in bytes per second. It is high enough that only the network limits the rate.
const MAX_BANDWIDTH: u64 = 10 << 30;
/// Time for which QEMU may pause the guest to send the rest of its memory.
const DOWNTIME: Duration = Duration::from_millis(100);
/// Interval at which the size of the logs is checked.
const TRIM: Duration = Duration::from_secs(5);
