//! Checks whether a machine can run on this node, and builds the command line of QEMU. QEMU never interprets a value from a specification
//! as an option or as another kind of value.

use std::{
    ffi::OsString,
    fs,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use blixard_rpc::{Result, Status};

use super::{
    config::Accelerator,
    cpu,
    disk::{Bases, base, image, writable},
    nat,
    system::{CONSOLE_LOG, memory_bytes, socket},
};
use crate::vm::{
    api::{DiskFormat, Hardware, Network, ResetPolicy, VmSpec},
    backend::{MachineId, OwnDisk, is_own_file, slots},
};

/// Option whose value identifies the process of a machine.
pub(crate) const UUID: &str = "-uuid";
pub(crate) const CPU: &str = "-cpu";
pub(crate) const NETWORK: &str = "-netdev";
/// Start of the value of [`NETWORK`] for a guest with NAT.
pub(crate) const NAT: &str = "user,id=net0,restrict=off";
/// Start of that value for a guest on a bridge.
pub(crate) const TAP: &str = "tap,id=net0,script=no,downscript=no";

const MIB: u64 = 1 << 20;
const LEAST_MEMORY: u64 = 16 * MIB;

/// Checks whether a machine can run on this node. If `comes` is set, the machine is about to be received with its disks, which must not
/// exist yet.
pub(crate) fn check(spec: &VmSpec, images: &Path, bases: &Bases, comes: bool) -> Result<()> {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    if spec.cpus == 0 || spec.cpus as usize > cpus {
        return Err(Status::invalid_argument(format!(
            "a machine has 1 to {cpus} processors here, and not {}",
            spec.cpus
        )));
    }
    let memory = memory_bytes();
    if spec.memory_bytes < LEAST_MEMORY
        || spec.memory_bytes > memory
        || !spec.memory_bytes.is_multiple_of(MIB)
    {
        return Err(Status::invalid_argument(format!(
            "a machine has 16 to {} MiB of memory here, in whole MiB, and not {} bytes",
            memory / MIB,
            spec.memory_bytes
        )));
    }
    if spec.kernel.is_none() && spec.disks.is_empty() {
        return Err(Status::invalid_argument(
            "a machine needs a kernel or a disk to start from",
        ));
    }
    if let Some(kernel) = &spec.kernel {
        let mut files = vec![image::find(images, &kernel.kernel)?];
        if !kernel.initrd.is_empty() {
            let initrd = image::find(images, &kernel.initrd)?;
            // With some kernels, QEMU interprets the path as a list of files with arguments.
            if initrd
                .as_os_str()
                .as_bytes()
                .iter()
                .any(|byte| b", ".contains(byte))
            {
                return Err(Status::invalid_argument(format!(
                    "the path of an initrd must not contain a comma or a space: rename {}",
                    initrd.display()
                )));
            }
            files.push(initrd);
        }
        // QEMU reads these files completely into memory, whatever their size.
        let size = |path: &PathBuf| fs::metadata(path).map_or(0, |found| found.len());
        let loaded: u64 = files.iter().map(size).sum();
        if loaded > spec.memory_bytes {
            return Err(Status::invalid_argument(format!(
                "a kernel and its initrd of {loaded} bytes do not fit {} bytes of memory: give the machine more memory",
                spec.memory_bytes
            )));
        }
    }
    for disk in &spec.disks {
        if comes && is_own_file(disk) {
            writable::check_free(disk, images)?;
            continue;
        }
        let path = bases.file(disk, images)?;
        match disk.format {
            DiskFormat::Raw => {}
            DiskFormat::Qcow2 => {
                image::check_qcow2(&path, &format!("{}{}", disk.image, disk.base))?
            }
            _ => {
                return Err(Status::invalid_argument(format!(
                    "the disk {} needs a format: raw or qcow2",
                    disk.image
                )));
            }
        }
    }
    Ok(())
}

/// Checks the content of the files of a machine that is created or edited. A start does not repeat these checks, because a guest may write
/// anything to its disks.
pub(crate) fn check_content(spec: &VmSpec, images: &Path) -> Result<()> {
    if let Some(boot) = &spec.kernel {
        image::check_kernel(&image::find(images, &boot.kernel)?, &boot.kernel)?;
    }
    let mut seen: Vec<(PathBuf, bool)> = Vec::new();
    for disk in spec.disks.iter().filter(|disk| disk.base.is_empty()) {
        let path = image::find(images, &disk.image)?;
        if disk.format == DiskFormat::Raw {
            image::check_raw(&path, &disk.image)?;
        }
        if seen
            .iter()
            .any(|(other, read_only)| *other == path && !(*read_only && disk.read_only))
        {
            return Err(Status::invalid_argument(format!(
                "the machine would write to the file {:?}, which is also another of its disks: name the file once, or copy it",
                disk.image
            )));
        }
        seen.push((path, disk.read_only));
    }
    Ok(())
}

/// Returns the arguments for a machine.
///
/// For a guest from another node, `come` contains the temporary paths of its disks.
pub(crate) fn of(
    id: &MachineId,
    spec: &VmSpec,
    accelerator: Accelerator,
    (images, tap): (&Path, &str),
    hardware: &Hardware,
    bases: &Bases,
    come: Option<&[OwnDisk]>,
) -> Result<Vec<OsString>> {
    check(spec, images, bases, come.is_some())?;
    let mut arguments: Vec<OsString> = Vec::new();
    let mut add = |words: &[&str]| arguments.extend(words.iter().map(OsString::from));
    // The name of a machine contains neither a comma nor an equals sign.
    add(&["-name", &format!("guest={}", id.name)]);
    add(&[UUID, &id.uuid.to_string()]);
    add(&["-nodefaults", "-no-user-config", "-display", "none", "-S"]);
    add(&["-sandbox", SANDBOX]);
    match hardware.machine_type.as_str() {
        "" => add(&["-machine", "q35"]),
        machine_type => add(&["-machine", machine_type]),
    }
    if come.is_some() {
        add(&["-incoming", "defer"]);
    }
    match accelerator {
        Accelerator::Kvm => add(&["-accel", "kvm", CPU, "host"]),
        // By default, QEMU uses up to 1 GiB for its cache of translated code.
        _ => {
            let model = cpu::option(&hardware.cpu_model).ok_or_else(|| {
                Status::invalid_argument(
                    "this node does not know the processor model: edit the machine",
                )
            })?;
            add(&["-accel", "tcg,tb-size=64", CPU, model]);
        }
    }
    add(&["-smp", &spec.cpus.to_string()]);
    add(&["-m", &format!("{}M", spec.memory_bytes / MIB)]);
    add(&["-chardev", &listens("qmp", socket::QMP)]);
    add(&["-mon", "chardev=qmp,mode=control"]);
    // The log contains output from times without a daemon, and the last output before the process ended.
    let log = format!("logfile={CONSOLE_LOG},logappend=on");
    let console = listens("console", socket::CONSOLE);
    add(&["-chardev", &format!("{console},{log}")]);
    add(&["-serial", "chardev:console"]);
    add(&["-device", "pvpanic"]);
    add(&["-device", "virtio-serial-pci,addr=1"]);
    add(&["-chardev", &listens("agent", socket::AGENT)]);
    add(&[
        "-device",
        "virtserialport,chardev=agent,name=org.qemu.guest_agent.0",
    ]);
    // A suspended guest would neither run nor end.
    for sleep in ["disable_s3", "disable_s4"] {
        add(&["-global", &format!("ICH9-LPC.{sleep}=1")]);
    }
    let reset = match spec.on_reset {
        ResetPolicy::Fail => "shutdown",
        _ => "reset",
    };
    // After the guest has ended, the process stays until the daemon has asked for the reason.
    let action = format!("reboot={reset},shutdown=pause,panic=pause");
    add(&["-action", &action]);
    let slots = slots::of(spec, hardware);
    let card = format!("virtio-net-pci,addr={:x}", slots[spec.disks.len()]);
    for (index, disk) in spec.disks.iter().enumerate() {
        let comes = come
            .into_iter()
            .flatten()
            .find(|own| own.index as usize == index);
        let path = match comes.filter(|_| is_own_file(disk)) {
            Some(own) => own.file.clone(),
            None => bases.file(disk, images)?,
        };
        let path = path.to_str().ok_or_else(|| {
            Status::invalid_argument(format!(
                "the path of the image {} is not valid UTF-8",
                disk.image
            ))
        })?;
        let node = base::node(index, disk, path);
        add(&["-blockdev", &node.to_string()]);
        add(&[
            "-device",
            &format!("virtio-blk-pci,drive=disk{index},addr={:x}", slots[index]),
        ]);
    }
    let has_nat = hardware.network == Network::Nat;
    if hardware.network == Network::Bridge {
        add(&[NETWORK, &format!("{TAP},ifname={tap}")]);
        add(&[
            "-device",
            &format!("{card},netdev=net0,mac={}", hardware.mac_address),
        ]);
    } else if has_nat || !spec.ports.is_empty() {
        let mut network = if has_nat {
            NAT
        } else {
            "user,id=net0,restrict=on"
        }
        .to_owned();
        for port in &spec.ports {
            network.push_str(&format!(
                ",hostfwd=tcp:{}-:{}",
                hardware.listener(port.node_port),
                port.guest_port
            ));
        }
        add(&[NETWORK, &network]);
        for option in nat::OPTIONS.iter().filter(|_| has_nat) {
            add(&[NETWORK, option]);
        }
        let behind = if has_nat { nat::CARD } else { "net0" };
        add(&["-device", &format!("{card},netdev={behind}")]);
    }
    if let Some(kernel) = &spec.kernel {
        arguments.push("-kernel".into());
        arguments.push(image::find(images, &kernel.kernel)?.into());
        if !kernel.initrd.is_empty() {
            arguments.push("-initrd".into());
            arguments.push(image::find(images, &kernel.initrd)?.into());
        }
        if !kernel.command_line.is_empty() {
            arguments.push("-append".into());
            arguments.push((&kernel.command_line).into());
        }
    }
    Ok(arguments)
}

fn listens(id: &str, path: &str) -> String {
    format!("socket,id={id},path={path},server=on,wait=off")
}

/// Returns the canonical paths of all files that a specification names, except for those that do not exist.
pub(crate) fn named(spec: &VmSpec, images: &Path) -> Vec<PathBuf> {
    let kernel = spec.kernel.iter();
    let booted = kernel.flat_map(|kernel| [&kernel.kernel, &kernel.initrd]);
    let names = booted.chain(spec.disks.iter().map(|disk| &disk.image));
    names
        .filter_map(|name| image::find(images, name).ok())
        .collect()
}

/// Returns the names and paths of all files that a machine only reads: its kernel, its initrd and its read-only disks.
pub(crate) fn files(spec: &VmSpec, images: &Path) -> Result<Vec<(String, PathBuf)>> {
    spec.read_files()
        .map(|name| Ok((name.clone(), image::find(images, name)?)))
        .collect()
}

pub(crate) const SANDBOX: &str =
    "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny";
