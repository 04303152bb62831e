//! Connects to the QMP socket and the console of a QEMU process.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use blixard_rpc::Result;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};
use uuid::Uuid;

use super::{
    super::system::{CONSOLE, CONSOLE_LOG, LOG, Process, QMP, connect_to, tail},
    qmp::Qmp,
};
use crate::vm::backend::{CONSOLE_KEPT_BYTES, Console, Heard};

/// Identifies the process of a machine, and contains what is known of it before it answers.
#[derive(Clone, Debug)]
pub(crate) struct ProcessInfo {
    /// Folder of the machine.
    pub(crate) folder: PathBuf,
    pub(crate) uuid: Uuid,
    /// Whether a reset of the guest ends the machine.
    pub(crate) ends_by_reset: bool,
}

/// Reason why a process was rejected.
#[derive(Debug)]
pub(crate) enum ConnectError {
    /// The process has ended.
    Ended(String),
    /// The process is not the expected one, and is still running.
    Another(Process, String),
}

/// Connects to QMP and the console, and retries until the process listens. Fails if another process answers.
pub(crate) async fn connect(
    place: &ProcessInfo,
    pid: u32,
    heard: Heard,
) -> Result<(Qmp, Arc<Console>), String> {
    loop {
        match open_qmp(place, pid).await {
            Ok(qmp) => {
                if let Ok(stream) = connect_to(&place.folder, CONSOLE).await {
                    return Ok((qmp, console(stream, heard, &place.folder)));
                }
            }
            Err(OpenError::Another(why)) => return Err(why),
            Err(OpenError::Nothing) => {}
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Reason why a QMP session could not be opened.
pub(crate) enum OpenError {
    /// The process does not answer, or does not listen yet.
    Nothing,
    /// The process is not the expected one.
    Another(String),
}

impl From<io::Error> for OpenError {
    fn from(_: io::Error) -> Self {
        Self::Nothing
    }
}

/// Opens a QMP session, and checks the number of the process and the UUID of its machine.
pub(crate) async fn open_qmp(place: &ProcessInfo, pid: u32) -> Result<Qmp, OpenError> {
    let stream = connect_to(&place.folder, QMP).await?;
    // The credentials belong to the process that created the socket. A wrapper around QEMU has a different process number.
    let peer = stream.peer_cred()?.pid();
    if peer.and_then(|peer| u32::try_from(peer).ok()) != Some(pid) {
        return Err(OpenError::Another(format!(
            "process {pid} is not the QEMU that answers for it, which is process {}: the program is to be QEMU itself, or to replace itself with QEMU by `exec`",
            peer.unwrap_or_default()
        )));
    }
    let mut qmp = Qmp::greet(stream).await?;
    let answer = qmp.command("query-uuid", Value::Null).await?;
    let found = answer["UUID"].as_str().and_then(|it| it.parse().ok());
    if found != Some(place.uuid) {
        return Err(OpenError::Another(format!(
            "process {pid} runs the machine {found:?}, and not {}",
            place.uuid
        )));
    }
    Ok(qmp)
}

/// Connects to the console, and forwards its output and input in a separate task until either end is closed. QEMU accepts one connection at
/// a time, so a second one waits for the first to end.
pub(crate) fn console(stream: UnixStream, heard: Heard, folder: &Path) -> Arc<Console> {
    let (console, mut typed) = match heard {
        Heard::FromStart => Console::new(heard),
        Heard::Later => Console::after(&said(folder).unwrap_or_default()),
    };
    let console = Arc::new(console);
    let (mut reader, mut writer) = stream.into_split();
    let written = Arc::downgrade(&console);
    tokio::spawn(async move {
        let reading = async {
            let mut buffer = vec![0; 4096];
            while let Ok(read @ 1..) = reader.read(&mut buffer).await {
                let Some(console) = written.upgrade() else {
                    return;
                };
                console.write(&buffer[..read]);
            }
            if let Some(console) = written.upgrade() {
                console.close();
            }
        };
        // This ends when the console is dropped, because the console owns the sender.
        let typing = async {
            while let Some(bytes) = typed.recv().await {
                if writer.write_all(&bytes).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = reading => {}
            () = typing => {}
        }
    });
    console
}

/// Returns the latest console output of a guest, if there is any.
pub(crate) fn said(folder: &Path) -> Option<Vec<u8>> {
    tail(&folder.join(CONSOLE_LOG), CONSOLE_KEPT_BYTES as u64).ok()
}

/// Describes for people how a process ended, including the last line of its log.
pub(crate) fn how_it_ended(process: &Process, status: Option<String>, folder: &Path) -> String {
    let pid = process.identity().pid;
    let status = status.unwrap_or_else(|| "is gone".to_owned());
    let tail = tail(&folder.join(LOG), MAX_SAID_BYTES).unwrap_or_default();
    let tail = String::from_utf8_lossy(&tail);
    let said: Vec<&str> = tail
        .lines()
        .filter(|line| !HARMLESS.iter().any(|part| line.contains(part)))
        .collect();
    match said.last() {
        Some(line) => format!("QEMU, process {pid}, {status}; it said: {line}"),
        None => format!("QEMU, process {pid}, {status}"),
    }
}

/// Delay between two attempts to reach the process.
pub(crate) const POLL: Duration = Duration::from_millis(2);
/// Warnings that do not explain why a process has ended.
const HARMLESS: [&str; 3] = [
    // The network card of a guest with NAT reaches its hub through sockets.
    "warning: hub 0 with no nics",
    "warning: host doesn't support requested feature",
    // QEMU assumes the correct size for the copies of a backup.
    "warning: The target block device doesn't provide information about the block size",
];
const MAX_SAID_BYTES: u64 = 1024;
