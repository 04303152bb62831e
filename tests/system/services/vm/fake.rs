//! A second hypervisor, which runs nothing. The test sets the state of its guests, and blocks its operations.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use blixard_rpc::{Channel, Memory, Result, Router, Status};
use blixard_services::vm::{
    Cause, Console, Heard, HostConfig, OwnDisk, Reason, Snapshot, TransferDisk, TransferFile,
    VmHost, VmProcess, VmSpec, VmsClient,
    backend::{
        Adoption, Agent, Guest, GuestEvent, GuestState, Hypervisor, MachineId, Ran, SnapshotWork,
    },
};
use tokio::{
    io::DuplexStream,
    sync::{mpsc, watch},
    time::sleep,
};

use crate::vm::node::Folder;

/// A handle to the hypervisor. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fake(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    resuming: Gate,
    quitting: Gate,
    working: Gate,
    launched: AtomicU32,
    worked: AtomicU32,
    busy: AtomicBool,
    /// The current process, and the state of its guest.
    runs: Mutex<Option<(VmProcess, GuestState)>>,
    /// Sends the events of the guest.
    events: Mutex<Option<mpsc::UnboundedSender<GuestEvent>>>,
}

/// A point at which a test can block an operation.
#[derive(Debug)]
pub(crate) struct Gate(watch::Sender<bool>);

impl Default for Gate {
    fn default() -> Self {
        Self(watch::Sender::new(true))
    }
}

impl Gate {
    pub(crate) fn close(&self) {
        self.0.send_replace(false);
    }

    pub(crate) fn open(&self) {
        self.0.send_replace(true);
    }

    async fn pass(&self) {
        let mut open = self.0.subscribe();
        open.wait_for(|open| *open).await.unwrap();
    }
}

impl Fake {
    /// Opens a host with this hypervisor in a folder.
    pub(crate) async fn host(&self, folder: &Folder) -> (VmHost<Self>, VmsClient) {
        self.host_with(folder, HostConfig::default()).await
    }

    pub(crate) async fn host_with(
        &self,
        folder: &Folder,
        config: HostConfig,
    ) -> (VmHost<Self>, VmsClient) {
        let host = VmHost::open_with(&folder.0, self.clone(), config).await;
        let host = host.unwrap();
        let router = Router::new().add(host.server());
        let vms = VmsClient::new(Channel::new(Memory::new(router)));
        (host, vms)
    }

    /// Blocks before a guest resumes.
    pub(crate) fn resuming(&self) -> &Gate {
        &self.0.resuming
    }

    /// Blocks before a process quits.
    pub(crate) fn quitting(&self) -> &Gate {
        &self.0.quitting
    }

    /// Blocks before work on a snapshot is done.
    pub(crate) fn working(&self) -> &Gate {
        &self.0.working
    }

    /// Returns how often a snapshot operation was requested.
    pub(crate) fn worked(&self) -> u32 {
        self.0.worked.load(Ordering::Relaxed)
    }

    /// Sets the state of the guest without sending an event.
    pub(crate) fn set_state(&self, state: GuestState) {
        if let Some((_, now)) = &mut *self.0.runs.lock().unwrap() {
            *now = state;
        }
    }

    /// Powers the guest off, and returns whether a task receives its events.
    pub(crate) fn power_off(&self) -> bool {
        let reason = Reason {
            cause: Cause::GuestShutdown,
            ..Reason::default()
        };
        self.set_state(GuestState::Ended(reason.clone()));
        let events = self.0.events.lock().unwrap();
        let events = events.as_ref();
        events.is_some_and(|it| it.send(GuestEvent::Ended(reason)).is_ok())
    }

    /// Makes the next press of the power button fail.
    pub(crate) fn fail_next_power_button(&self) {
        self.0.busy.store(true, Ordering::Relaxed);
    }

    fn state(&self) -> GuestState {
        let runs = self.0.runs.lock().unwrap();
        let gone = || GuestState::Unreachable("it is gone".into());
        runs.as_ref().map_or_else(gone, |(_, state)| state.clone())
    }

    fn guest(&self, process: VmProcess) -> FakeGuest {
        let (events, next) = mpsc::unbounded_channel();
        *self.0.events.lock().unwrap() = Some(events.clone());
        FakeGuest {
            fake: self.clone(),
            process,
            console: Arc::new(Console::new(Heard::FromStart).0),
            events,
            next,
        }
    }
}

pub(crate) struct FakeGuest {
    fake: Fake,
    process: VmProcess,
    console: Arc<Console>,
    events: mpsc::UnboundedSender<GuestEvent>,
    next: mpsc::UnboundedReceiver<GuestEvent>,
}

impl FakeGuest {
    fn says(&self, event: GuestEvent) {
        self.events.send(event).unwrap();
    }
}

fn unsupported<T>() -> Result<T> {
    Err(Status::unimplemented(
        "the fake hypervisor does not support this operation",
    ))
}

impl Hypervisor for Fake {
    type Guest = FakeGuest;

    async fn check(&self, _: &VmSpec, _: bool) -> Result<()> {
        Ok(())
    }

    async fn ready(&self) -> Result<()> {
        Ok(())
    }

    fn memory_bytes(&self) -> u64 {
        1 << 30
    }

    fn free_disk_bytes(&self) -> Result<u64> {
        Ok(1 << 30)
    }

    fn usage(&self, _: &VmProcess) -> Option<(Duration, u64)> {
        None
    }

    async fn launch(&self, _: &MachineId, _: &VmSpec) -> Result<FakeGuest> {
        let pid = 1 + self.0.launched.fetch_add(1, Ordering::Relaxed);
        let process = VmProcess {
            pid,
            ..VmProcess::default()
        };
        *self.0.runs.lock().unwrap() = Some((process.clone(), GuestState::Prelaunch));
        Ok(self.guest(process))
    }

    async fn receive(
        &self,
        _: &MachineId,
        _: &VmSpec,
        _: &str,
        _: &[TransferDisk],
    ) -> Result<FakeGuest> {
        unsupported()
    }

    async fn disk_wire(&self, _: &MachineId) -> Result<DuplexStream> {
        unsupported()
    }

    /// Hashing takes longer than a node waits without a message.
    async fn files(&self, _: &VmSpec) -> Result<Vec<TransferFile>> {
        sleep(Duration::from_secs(600)).await;
        Ok(Vec::new())
    }

    fn own_disks(&self, _: &MachineId, _: &VmSpec) -> Vec<OwnDisk> {
        Vec::new()
    }

    fn named(&self, _: &VmSpec) -> Vec<PathBuf> {
        Vec::new()
    }

    fn is_image(&self, _: &Path) -> bool {
        false
    }

    fn said(&self, _: &MachineId) -> Option<Vec<u8>> {
        None
    }

    fn places(&self, _: &MachineId, _: &VmSpec) -> Result<Vec<OwnDisk>> {
        Ok(Vec::new())
    }

    fn settle(&self, _: &MachineId, _: &VmSpec) -> Result<()> {
        Ok(())
    }

    async fn snapshots(&self, _: &MachineId, _: &VmSpec) -> Result<Vec<Snapshot>> {
        Ok(Vec::new())
    }

    async fn snapshot(
        &self,
        _: &MachineId,
        _: &VmSpec,
        _: Option<&mut FakeGuest>,
        _: &str,
        _: SnapshotWork,
    ) -> Result<bool> {
        self.0.worked.fetch_add(1, Ordering::Relaxed);
        self.0.working.pass().await;
        Ok(true)
    }

    async fn adopt(&self, _: &MachineId, _: &VmSpec, _: Option<&VmProcess>) -> Adoption<FakeGuest> {
        let runs = self.0.runs.lock().unwrap().clone();
        match runs {
            Some((process, state)) => Adoption::Found(self.guest(process), state),
            None => Adoption::Gone("there is none".into()),
        }
    }

    async fn remove(&self, _: &MachineId, _: &VmSpec) -> Result<()> {
        Ok(())
    }
}

impl Guest for FakeGuest {
    type Wire = DuplexStream;

    fn process(&self) -> &VmProcess {
        &self.process
    }

    fn console(&self) -> &Arc<Console> {
        &self.console
    }

    fn agent(&self) -> Arc<dyn Agent> {
        Arc::new(Silent)
    }

    async fn resume(&mut self) -> Result<()> {
        self.fake.0.resuming.pass().await;
        match self.fake.state() {
            GuestState::Running => {}
            GuestState::Ended(_) => return Err(Status::unavailable("it is at its end")),
            _ => {
                self.fake.set_state(GuestState::Running);
                self.says(GuestEvent::Running);
            }
        }
        Ok(())
    }

    async fn pause(&mut self) -> Result<()> {
        self.fake.set_state(GuestState::Paused(None));
        self.says(GuestEvent::Paused(None));
        Ok(())
    }

    async fn power_button(&mut self) -> Result<()> {
        if self.fake.0.busy.swap(false, Ordering::Relaxed) {
            return Err(Status::unavailable("it is busy"));
        }
        self.fake.power_off();
        Ok(())
    }

    async fn quit(&mut self) -> Result<()> {
        self.fake.0.quitting.pass().await;
        self.kill();
        Ok(())
    }

    fn kill(&mut self) {
        *self.fake.0.runs.lock().unwrap() = None;
        self.says(GuestEvent::Gone(Reason::default()));
    }

    async fn form(&mut self) -> Result<String> {
        unsupported()
    }

    async fn copy_disk(
        &mut self,
        _: &VmSpec,
        _: u32,
        _: impl FnOnce(DuplexStream) + Send,
    ) -> Result<()> {
        unsupported()
    }

    async fn send(&mut self, _: bool) -> Result<DuplexStream> {
        unsupported()
    }

    async fn let_go(&mut self) -> Result<()> {
        unsupported()
    }

    async fn stay(&mut self) -> Result<Option<String>> {
        unsupported()
    }

    async fn take_in(&mut self) -> Result<DuplexStream> {
        unsupported()
    }

    async fn state(&mut self) -> GuestState {
        self.fake.state()
    }

    async fn event(&mut self) -> GuestEvent {
        self.next.recv().await.unwrap()
    }
}

#[derive(Debug)]
struct Silent;

impl Agent for Silent {
    fn run(
        &self,
        _: String,
        _: String,
        _: Vec<String>,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<Ran>> + Send>> {
        Box::pin(async { unsupported() })
    }
}
