//! [`Process`]: a process of the operating system. It is held by a pidfd, so that a later process with the same number is never mistaken
//! for it.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_rpc::{Result, Status};
use rustix::process::{Pid, PidfdFlags, Signal, WaitId, WaitIdOptions};
use tokio::io::{Interest, unix::AsyncFd};

use crate::vm::api::VmProcess;

/// A process that is being watched. Dropping this value does not affect the process.
#[derive(Debug)]
pub(crate) struct Process {
    identity: VmProcess,
    pidfd: AsyncFd<OwnedFd>,
}

impl Process {
    /// Opens the process that currently has this number.
    pub(crate) fn hold(pid: u32) -> io::Result<Self> {
        let number = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let number = number.ok_or(io::ErrorKind::InvalidInput)?;
        // If the start time is the same before and after opening the pidfd, the pidfd refers to that process.
        let identity = identity(pid)?;
        let pidfd = rustix::process::pidfd_open(number, PidfdFlags::empty())?;
        if start_ticks(pid)? != identity.start_ticks {
            return Err(io::ErrorKind::NotFound.into());
        }

        #[allow(
            deprecated,
            reason = "it is unsound for types that change or close their descriptor; an OwnedFd keeps it, and the other way is unsafe"
        )]
        let pidfd = AsyncFd::with_interest(pidfd, Interest::READABLE)?;
        Ok(Self { identity, pidfd })
    }

    /// Opens a recorded process. Returns a description of what was found if that process no longer exists.
    pub(crate) fn hold_recorded(recorded: &VmProcess) -> Result<Self, String> {
        let pid = recorded.pid;
        if boot_id() != recorded.boot_id {
            return Err("the node was rebooted since".to_owned());
        }
        let process = match Self::hold(pid) {
            Ok(process) => process,
            Err(error) if is_gone(&error) => return Err(format!("process {pid} is gone")),
            Err(error) => return Err(format!("process {pid} cannot be opened: {error}")),
        };
        if process.identity.start_ticks != recorded.start_ticks {
            return Err(format!(
                "process {pid} is a different process now, started {} ticks after the boot instead of {}",
                process.identity.start_ticks, recorded.start_ticks
            ));
        }
        Ok(process)
    }

    pub(crate) const fn identity(&self) -> &VmProcess {
        &self.identity
    }

    /// Waits until the process has ended. Returns how it ended, if the process is a child of this one. This method is cancel safe.
    pub(crate) async fn ended(&self) -> Option<String> {
        // An error does not mean that the process has ended, but there is no other way to wait.
        let _ = self.pidfd.readable().await;
        let found = rustix::process::waitid(
            WaitId::PidFd(self.pidfd.as_fd()),
            WaitIdOptions::EXITED | WaitIdOptions::NOHANG,
        );
        let status = found.ok().flatten()?;
        match (status.exit_status(), status.terminating_signal()) {
            (Some(code), _) => Some(format!("ended with code {code}")),
            (_, Some(signal)) => Some(format!("was killed by signal {signal}")),
            _ => None,
        }
    }

    /// Kills the process and the processes that it has started. Only call this for a process that was started as the leader of its group
    /// and was not waited for, because its number may otherwise belong to another group.
    pub(crate) fn kill_group(&self) {
        kill_group(self.identity.pid);
    }

    pub(crate) fn kill(&self) {
        // This fails if the process has ended already.
        let _ = rustix::process::pidfd_send_signal(self.pidfd.as_fd(), Signal::KILL);
    }
}

/// Kills a process that was just identified.
pub(crate) fn kill(pid: u32) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // This fails if the process has ended already.
        let _ = rustix::process::kill_process(pid, Signal::KILL);
    }
}

/// Kills the group of a process that was started as the leader of the group and was not waited for.
pub(crate) fn kill_group(pid: u32) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // This fails if the processes have ended already.
        let _ = rustix::process::kill_process_group(pid, Signal::KILL);
    }
}

/// Returns the identity of the process that has this number now.
pub(crate) fn identity(pid: u32) -> io::Result<VmProcess> {
    Ok(VmProcess {
        pid,
        start_ticks: start_ticks(pid)?,
        boot_id: boot_id(),
    })
}

/// Returns the numbers of all processes.
pub(crate) fn all() -> impl Iterator<Item = u32> {
    fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// Returns all processes in whose command line `value` follows `option`.
pub(crate) fn with_arguments(option: &str, value: &str) -> Vec<u32> {
    all()
        .filter(|pid| argument(*pid, option).is_some_and(|it| it == value))
        .collect()
}

/// Returns the argument that follows an option in the command line of a process.
pub(crate) fn argument(pid: u32, option: &str) -> Option<String> {
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let mut arguments = arguments.split(|byte| *byte == 0);
    arguments.find(|it| *it == option.as_bytes())?;
    String::from_utf8(arguments.next()?.to_vec()).ok()
}

/// Opens the regular files that a process has open, and returns them with their last paths.
pub(crate) fn open_files(process: &VmProcess) -> Vec<(PathBuf, File)> {
    let links = fs::read_dir(format!("/proc/{}/fd", process.pid))
        .into_iter()
        .flatten()
        .flatten();
    let files = links
        .map(|it| it.path())
        .filter(|it| it.is_file())
        .filter_map(|link| {
            let (file, path) = (File::open(&link).ok()?, fs::read_link(link).ok()?);
            let deleted = path
                .to_str()
                .and_then(|it| it.strip_suffix(" (deleted)"))
                .filter(|_| !path.exists());
            Some((deleted.map_or_else(|| path.clone(), PathBuf::from), file))
        });
    let files = files.collect();
    // The number may belong to another process by now.
    usage(process).map(|_| files).unwrap_or_default()
}

/// Returns whether a file is the standard input of a process.
pub(crate) fn stdin_is(pid: u32, path: &Path) -> bool {
    fs::read_link(format!("/proc/{pid}/fd/0")).is_ok_and(|stdin| stdin == path)
}

/// Returns the identifier of the current boot of the node.
///
/// `ProcSubset=pid` hides the identifier of the kernel. The time at which `/sys` was created replaces it, because that time is the same
/// until the next boot, even if the clock is set. If the identifier changes without a reboot, machines are still found by their locks.
pub(crate) fn boot_id() -> String {
    if let Ok(id) = fs::read_to_string("/proc/sys/kernel/random/boot_id") {
        return id.trim().to_owned();
    }
    match fs::metadata("/sys") {
        Ok(sys) => format!("{}.{:09}", sys.mtime(), sys.mtime_nsec()),
        Err(_) => "unknown".to_owned(),
    }
}

/// Returns the processor time that a process has used and the memory in bytes that it occupies. Returns `None` if the process is gone.
pub(crate) fn usage(process: &VmProcess) -> Option<(Duration, u64)> {
    let [user, system, start, pages] = stat(process.pid, [14, 15, 22, 24]).ok()?;
    let ticks = (user + system) as f64 / rustix::param::clock_ticks_per_second() as f64;
    let bytes = pages * rustix::param::page_size() as u64;
    (start == process.start_ticks).then(|| (Duration::from_secs_f64(ticks), bytes))
}

/// Returns the start time of a process, in clock ticks since the node was booted.
fn start_ticks(pid: u32) -> io::Result<u64> {
    stat(pid, [22]).map(|[start]| start)
}

/// Reads fields from `/proc/PID/stat`, numbered as in its manual page. Parsing starts after the program name, which can contain any
/// characters.
fn stat<const N: usize>(pid: u32, fields: [usize; N]) -> io::Result<[u64; N]> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let rest = stat.rsplit_once(") ").map_or("", |(_, rest)| rest);
    let mut found = [0; N];
    for (found, field) in found.iter_mut().zip(fields) {
        let text = rest.split(' ').nth(field - 3);
        *found = text.and_then(|it| it.parse().ok()).ok_or_else(|| {
            io::Error::other(format!("/proc/{pid}/stat has an unexpected format"))
        })?;
    }
    Ok(found)
}

fn is_gone(error: &io::Error) -> bool {
    // The system reports a missing process as ESRCH, and its missing folder as ENOENT.
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(3)
}

pub(crate) fn not_spawned(binary: &Path, error: &io::Error) -> Status {
    let binary = binary.display();
    Status::failed_precondition(match error.kind() {
        io::ErrorKind::NotFound => format!(
            "there is no {binary}: install QEMU (`apt-get install qemu-system-x86 qemu-utils` on Debian), or say where it is"
        ),
        io::ErrorKind::PermissionDenied => format!("{binary} may not be run: {error}"),
        _ => format!("{binary} cannot be run: {error}"),
    })
}
