//! Detects which accelerator runs guests on this node. KVM is only used if a test guest runs with it, because in a virtual machine
//! `/dev/kvm` may exist but not work.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use blixard_rpc::{Result, Status};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::Command,
    time::timeout,
};

use super::{
    args,
    config::{Accelerator, QemuConfig},
    system::{Limit, boot_id, not_spawned, process, write_file},
};

/// A test guest of a few hundred bytes. It prints `READY`, and `PONG` after it has received a `p`. Its source is next to the file.
pub(crate) const GUEST: &[u8] = include_bytes!("../../../guest/nano.elf");

/// State of `/dev/kvm`. The accelerator is detected again when it changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KvmDevice(Option<String>);

impl KvmDevice {
    /// Describes the device, if the daemon can open it.
    pub(crate) fn now() -> Self {
        let opened = fs::File::options().read(true).write(true).open("/dev/kvm");
        let found = opened.and_then(|device| device.metadata()).ok();
        Self(found.map(|it| format!("{}:{:o}:{}:{}", it.ino(), it.mode(), it.uid(), it.gid())))
    }
}

/// Returns the accelerator that was detected with this device since the node was booted, or detects it now.
pub(crate) async fn accelerator(
    config: &QemuConfig,
    limit: &Limit,
    device: &KvmDevice,
) -> Result<Accelerator> {
    let note = config.run.join(NOTE);
    let key = format!("{} {}", boot_id(), device.0.as_deref().unwrap_or("none"));
    let known = fs::read_to_string(&note).unwrap_or_default();
    let known = known.strip_prefix(FORMAT).unwrap_or_default();
    match known.strip_prefix(key.as_str()).map(str::trim) {
        Some("kvm") => return Ok(Accelerator::Kvm),
        Some("tcg") => return Ok(Accelerator::Tcg),
        _ => {}
    }
    let kvm = device.0.is_some();
    let mut found = None;
    if kvm && runs(config, limit, "kvm", KVM_PATIENCE).await?.is_none() {
        found = Some((Accelerator::Kvm, "kvm"));
    }
    if found.is_none() {
        match runs(config, limit, "tcg", TCG_PATIENCE).await? {
            None => found = Some((Accelerator::Tcg, "tcg")),
            Some(output) => {
                return Err(Status::failed_precondition(format!(
                    "{} cannot run a test guest with KVM or TCG: {output}",
                    config.binary.display()
                )));
            }
        }
    }
    let (accelerator, name) = found.unwrap_or((Accelerator::Tcg, "tcg"));
    // If the result cannot be stored, it is detected again next time.
    let _ = write_file(&note, format!("{FORMAT}{key} {name}\n").as_bytes());
    match (accelerator, kvm) {
        (Accelerator::Kvm, _) => tracing::info!("machines are started with KVM"),
        (_, true) => tracing::warn!(
            "machines are emulated, which is slow, because a test guest does not run with KVM"
        ),
        (_, false) => tracing::warn!(
            "machines are emulated, which is slow, because /dev/kvm cannot be opened: load the module of KVM, and add the user of the node to the group kvm"
        ),
    }
    Ok(accelerator)
}

/// Checks whether a test guest runs with this accelerator.
pub(crate) async fn check(
    config: &QemuConfig,
    limit: &Limit,
    accelerator: Accelerator,
) -> Result<()> {
    let (name, patience) = match accelerator {
        Accelerator::Kvm => ("kvm", KVM_PATIENCE),
        Accelerator::Auto | Accelerator::Tcg => ("tcg", TCG_PATIENCE),
    };
    match runs(config, limit, name, patience).await? {
        None => Ok(()),
        Some(output) => Err(Status::failed_precondition(format!(
            "{} cannot run a test guest with {name}: {output}",
            config.binary.display()
        ))),
    }
}

/// Checks whether QEMU starts.
pub(crate) async fn starts(config: &QemuConfig, limit: &Limit) -> Result<()> {
    let binary = &config.binary;
    let mut version = Command::new(binary);
    version.arg("--version").stdin(Stdio::null());
    let output = limit.read(&mut version).await;
    let output = output.map_err(|error| not_spawned(binary, &error))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.lines().last().unwrap_or("it says nothing");
    Err(Status::failed_precondition(format!(
        "{} does not start, {}: {said}",
        binary.display(),
        output.status
    )))
}

/// Ends the test guests of a daemon that was killed during a detection.
pub(crate) fn end_left_over(run: &Path) {
    let Some(kernel) = run.join(KERNEL).to_str().map(str::to_owned) else {
        return;
    };
    for pid in process::with_arguments("-kernel", &kernel) {
        process::kill(pid);
    }
}

/// Writes the test guest to a file and returns its path.
fn guest(config: &QemuConfig) -> Result<PathBuf> {
    let kernel = config.run.join(KERNEL);
    write_file(&kernel, GUEST).map_err(|error| {
        Status::unavailable(format!("{} cannot be written: {error}", kernel.display()))
    })?;
    Ok(kernel)
}

/// Runs the test guest. Returns `None` if it answers, otherwise the last error message.
async fn runs(
    config: &QemuConfig,
    limit: &Limit,
    accelerator: &str,
    patience: Duration,
) -> Result<Option<String>> {
    let binary = &config.binary;
    let mut command = Command::new(binary);
    command
        .args(["-nodefaults", "-no-user-config", "-display", "none"])
        .args(["-machine", "q35", "-accel", accelerator, "-m", "32"])
        .args(["-sandbox", args::SANDBOX, "-serial", "stdio", "-kernel"])
        .arg(guest(config)?)
        .stdin(Stdio::piped());
    let started = limit.start(&mut command).await;
    let mut program = started.map_err(|error| not_spawned(binary, &error))?;
    let (Some(mut input), Some(mut output)) = (program.stdin.take(), program.stdout.take()) else {
        return Ok(Some("it has no standard input".to_owned()));
    };
    let talks = async {
        let mut said = Vec::new();
        let mut buffer = [0; 512];
        for (word, then) in [("READY", "p"), ("PONG", "o")] {
            while !said.windows(word.len()).any(|part| part == word.as_bytes()) {
                match output.read(&mut buffer).await {
                    Ok(read @ 1..) => said.extend_from_slice(&buffer[..read]),
                    _ => return false,
                }
            }
            if input.write_all(then.as_bytes()).await.is_err() {
                return false;
            }
        }
        true
    };
    if timeout(patience, talks).await == Ok(true) {
        return Ok(None);
    }
    let said = program.kill().await;
    let said = String::from_utf8_lossy(&said);
    let said = said.lines().last().unwrap_or("its guest says nothing");
    Ok(Some(said.to_owned()))
}

const NOTE: &str = "accelerator";
/// First line of the note. With a note in another format, the accelerator is detected again.
const FORMAT: &str = "blixard accelerator note, format 1\n";
const KERNEL: &str = "probe.elf";
/// The result is usually kept until the node is rebooted. The time must be long enough that a busy node is not taken for a node without KVM.
const KVM_PATIENCE: Duration = Duration::from_secs(15);
const TCG_PATIENCE: Duration = Duration::from_secs(20);
