//! [`Guest`]: a machine that has a process.

use std::{fmt, path::Path, pin::Pin, sync::Arc, time::SystemTime};

use blixard_rpc::{Result, Status};
use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};

use super::console::Console;
use crate::vm::api::{Hardware, Reason, VmProcess, VmSpec};

/// State of a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestState {
    /// The guest has not started to run.
    Prelaunch,
    /// The guest runs.
    Running,
    /// The guest is paused. The value is the reason if the hypervisor paused the guest without a request.
    Paused(Option<String>),
    /// The guest has ended, but its process still exists.
    Ended(Reason),
    /// The process does not answer.
    Unreachable(String),
}

/// An event of a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestEvent {
    /// The guest runs.
    Running,
    /// The guest is paused. The value is the reason if the hypervisor paused the guest without a request.
    Paused(Option<String>),
    /// The guest has ended, but its process still exists.
    Ended(Reason),
    /// The process has ended. This is the last event.
    Gone(Reason),
    /// The process no longer answers.
    Unreachable(String),
    /// One more disk is identical in this process and in the process to which it is copied, and is kept identical.
    Copied,
    /// The guest is paused for the end of its transfer. The caller must now call [`let_go`](Guest::let_go).
    Held,
    /// The guest was sent completely. It has been paused since this time.
    Sent(SystemTime),
    /// The guest could not be sent.
    NotSent,
    /// The guest was received completely and is paused.
    Received,
}

/// Runs commands in a guest. It never runs commands on the node.
pub trait Agent: fmt::Debug + Send + Sync + 'static {
    /// Runs a command of a health check and waits until it ends.
    ///
    /// If the future is dropped, the command continues in the guest. It is not started again before it has ended. The next call returns its
    /// result.
    ///
    /// # Errors
    /// The guest does not answer, or the program does not exist in the guest.
    fn run(
        &self,
        check: String,
        program: String,
        arguments: Vec<String>,
    ) -> Pin<Box<dyn Future<Output = Result<Ran>> + Send>>;
}

/// Result of a command in a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ran {
    /// Exit code. `None` if the command was ended by a signal.
    pub code: Option<i64>,
    /// Output of the command, up to a limit.
    pub said: Bytes,
}

/// A machine that has a process. Dropping this value does not affect the process.
pub trait Guest: Send + Sync + 'static {
    /// Byte stream by which a guest is transferred from one process to another.
    type Wire: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// Returns the process.
    fn process(&self) -> &VmProcess;

    /// Returns the console.
    fn console(&self) -> &Arc<Console>;

    /// Returns the agent that runs commands in the guest.
    fn agent(&self) -> Arc<dyn Agent>;

    /// Runs or resumes the guest.
    ///
    /// # Errors
    /// The process does not answer.
    fn resume(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// Pauses the guest.
    ///
    /// # Errors
    /// The process does not answer.
    fn pause(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// Presses the power button of the machine.
    ///
    /// # Errors
    /// The process does not answer.
    fn power_button(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// Tells the process to quit.
    ///
    /// # Errors
    /// The process does not answer.
    fn quit(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// Kills the process.
    fn kill(&mut self);

    /// Returns the properties of the hypervisor that must be equal in another process that continues this guest.
    ///
    /// # Errors
    /// The process does not answer.
    fn form(&mut self) -> impl Future<Output = Result<String>> + Send;

    /// Returns the hardware with which the process runs. Fields that are not known are not set.
    fn hardware(&mut self) -> impl Future<Output = Hardware> + Send {
        async { Hardware::default() }
    }

    /// Starts to copy a disk to the process that receives the guest, while the guest continues to write to the disk.
    ///
    /// `carry` is called with the stream that connects the two processes. [`Copied`](GuestEvent::Copied) or
    /// [`NotSent`](GuestEvent::NotSent) reports the result.
    ///
    /// # Errors
    /// One of the two processes does not answer.
    fn copy_disk(
        &mut self,
        spec: &VmSpec,
        disk: u32,
        carry: impl FnOnce(Self::Wire) + Send,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Starts to send the guest, which continues to run. The returned stream contains the guest, and ends after it.
    ///
    /// [`Sent`](GuestEvent::Sent) or [`NotSent`](GuestEvent::NotSent) reports the result. If `copies` is set, because disks are being
    /// copied, [`Held`](GuestEvent::Held) comes first.
    ///
    /// # Errors
    /// The process does not answer, or cannot send this guest.
    fn send(&mut self, copies: bool) -> impl Future<Output = Result<Self::Wire>> + Send;

    /// Completes the copies of the disks, and continues to send the guest.
    ///
    /// # Errors
    /// The process does not answer, or a copy is incomplete.
    fn let_go(&mut self) -> impl Future<Output = Result<()>> + Send;

    /// Cancels the transfer, in any phase, and lets the guest continue in this process. Returns the error if the transfer failed in the
    /// hypervisor.
    ///
    /// # Errors
    /// The process does not answer.
    fn stay(&mut self) -> impl Future<Output = Result<Option<String>>> + Send;

    /// Returns the stream into which the guest must be written that this process [receives](super::Hypervisor::receive).
    /// [`Received`](GuestEvent::Received) reports that the guest is complete.
    ///
    /// # Errors
    /// The process does not answer.
    fn take_in(&mut self) -> impl Future<Output = Result<Self::Wire>> + Send;

    /// Starts to copy the writable disks of the machine to an empty folder, while the guest continues. All copies show
    /// the disks at the instant of this call, without their snapshots. They have the names of [`OwnDisk::copy_name`](super::OwnDisk::copy_name).
    ///
    /// Call [`end_backup`](Self::end_backup) in any case, also after an error.
    ///
    /// # Errors
    /// `UNIMPLEMENTED` if the hypervisor does not support backups. Other codes if the copies cannot be created, or if the process does not
    /// answer.
    fn begin_backup(
        &mut self,
        spec: &VmSpec,
        folder: &Path,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (spec, folder);
        async { Err(no_backups()) }
    }

    /// Returns whether all copies are complete, or one of them has failed.
    ///
    /// # Errors
    /// The process does not answer.
    fn is_backed_up(&mut self) -> impl Future<Output = Result<bool>> + Send {
        async { Ok(true) }
    }

    /// Ends the copies in any phase, and removes them from the process. Calling it again has no effect.
    ///
    /// # Errors
    /// A copy has failed or was incomplete, or the process does not answer.
    fn end_backup(&mut self) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Lets the process read the base image of a disk from another file with the same content.
    ///
    /// # Errors
    /// The process does not answer, or cannot open the file.
    fn use_base(
        &mut self,
        spec: &VmSpec,
        disk: usize,
        file: &Path,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (spec, disk, file);
        async { Ok(()) }
    }

    /// Returns the current state of the guest.
    fn state(&mut self) -> impl Future<Output = GuestState> + Send;

    /// Waits for the next event.
    ///
    /// # Cancel safety
    /// This method is cancel safe. No event is lost if the future is dropped.
    fn event(&mut self) -> impl Future<Output = GuestEvent> + Send;
}

pub(super) fn no_backups() -> Status {
    Status::unimplemented("the hypervisor does not support backups")
}

/// Waits for the next event of `guest`, or forever if there is none. This function is cancel safe.
pub(crate) async fn next<G: Guest>(guest: Option<&mut G>) -> GuestEvent {
    match guest {
        Some(guest) => guest.event().await,
        None => std::future::pending().await,
    }
}
