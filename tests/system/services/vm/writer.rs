//! A guest that writes to its disks without a pause, so that a copy which was not made at one instant can be recognised.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use blixard_services::vm::{Disk, DiskFormat, QemuConfig, Vm, VmSpec};

use crate::vm::node::{Folder, within_a_minute};

/// Boot sector that writes increasing numbers to two disks in turn. The number `n` is written to slot `n % 16`, at the start of the 64 KiB
/// block `1 + n % 16`. After a restart, the guest continues with the number in slot 0.
///
/// ```text
///     xor ax, ax;  mov ds, ax;  mov es, ax;  mov ss, ax;  mov sp, 0x7c00
///     mov ah, 0x42;  mov dl, 0x80;  mov si, packet;  int 0x13          ; read slot 0 of the first disk
/// next:
///     inc dword [0x8000];  mov eax, [0x8000];  and eax, 15;  inc eax;  shl eax, 7;  mov [sector], eax
///     mov dl, 0x80
/// disk:
///     mov ax, 0x4300;  mov si, packet;  int 0x13;  inc dl;  cmp dl, 0x82;  jne disk
///     jmp next
/// packet: db 16, 0;  dw 1, 0x8000, 0
/// sector: dq 128
/// ```
const BOOT_SECTOR: [u8; 78] = [
    0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xc0, 0x8e, 0xd0, 0xbc, 0x00, 0x7c, 0xb4, 0x42, 0xb2, 0x80, 0xbe,
    0x3e, 0x7c, 0xcd, 0x13, 0x66, 0xff, 0x06, 0x00, 0x80, 0x66, 0xa1, 0x00, 0x80, 0x66, 0x83, 0xe0,
    0x0f, 0x66, 0x40, 0x66, 0xc1, 0xe0, 0x07, 0x66, 0xa3, 0x46, 0x7c, 0xb2, 0x80, 0xb8, 0x00, 0x43,
    0xbe, 0x3e, 0x7c, 0xcd, 0x13, 0xfe, 0xc2, 0x80, 0xfa, 0x82, 0x75, 0xf1, 0xeb, 0xd6, 0x10, 0x00,
    0x01, 0x00, 0x00, 0x80, 0x00, 0x00, 0x80, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
];
const SLOTS: u32 = 16;
const BLOCK_BYTES: u32 = 64 << 10;

/// Creates the image that the guest boots from, and returns a configuration with this image.
pub(crate) fn with_image(folder: &Folder) -> QemuConfig {
    let base = folder.0.join("base");
    let mut sector = [0; 512];
    sector[..BOOT_SECTOR.len()].copy_from_slice(&BOOT_SECTOR);
    sector[510..].copy_from_slice(&[0x55, 0xaa]);
    let mut image = File::create(&base).unwrap();
    image.write_all(&sector).unwrap();
    image.set_len(256 << 20).unwrap();
    let find = move |_| std::future::ready(Ok(base.clone()));
    folder.config().bases(find, |_| false)
}

/// Returns a machine with two disks that runs the guest.
pub(crate) fn writer() -> VmSpec {
    let disk = || Disk {
        base: "07".repeat(32),
        format: DiskFormat::Raw,
        ..Disk::default()
    };
    VmSpec {
        cpus: 1,
        memory_bytes: 32 << 20,
        disks: vec![disk(), disk()],
        ..VmSpec::default()
    }
}

/// Returns the files of the two disks of a machine.
pub(crate) fn overlays(folder: &Path, vm: &Vm) -> [PathBuf; 2] {
    let folder = folder.join("run").join(vm.uuid.replace('-', ""));
    ["disk0.qcow2", "disk1.qcow2"].map(|name| folder.join(name))
}

/// Runs a `qemu-io` command on a qcow2 file, and returns its output.
pub(crate) fn io(file: &Path, arguments: &[&str]) -> String {
    let output = Command::new("qemu-io")
        .args(["-f", "qcow2"])
        .args(arguments)
        .arg(file)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the latest number on a disk, which may be in use.
pub(crate) fn latest(disk: &Path) -> u32 {
    numbers(disk).into_iter().max().unwrap()
}

/// Returns the latest number on a disk, and checks that the other slots contain the numbers before.
pub(crate) fn latest_of_instant(disk: &Path) -> u32 {
    let mut found = numbers(disk);
    found.sort_unstable();
    let last = found[found.len() - 1];
    let expected: Vec<u32> = (last + 1 - SLOTS..=last).collect();
    assert_eq!(
        found, expected,
        "the copy of {disk:?} mixes several instants"
    );
    last
}

fn numbers(disk: &Path) -> Vec<u32> {
    let reads = (1..=SLOTS).map(|slot| format!("read -v {} 4", slot * BLOCK_BYTES));
    let reads: Vec<String> = reads.flat_map(|read| ["-c".to_owned(), read]).collect();
    let arguments: Vec<&str> = ["-r", "-U"]
        .into_iter()
        .chain(reads.iter().map(String::as_str))
        .collect();
    let said = io(disk, &arguments);
    // The bytes follow their address: `00010000:  80 00 00 00  ....`
    let lines = said.lines().filter_map(|line| line.split_once(":  "));
    let numbers = lines.map(|(_, line)| {
        let bytes = line.split(' ').take(4);
        let bytes: Vec<u8> = bytes
            .map(|byte| u8::from_str_radix(byte, 16).unwrap())
            .collect();
        u32::from_le_bytes(bytes.try_into().unwrap())
    });
    numbers.collect()
}

/// Waits until the guest has written `more` further numbers.
pub(crate) async fn until_written(disk: &Path, more: u32) {
    let before = if disk.exists() { latest(disk) } else { 0 };
    let written = async {
        while !disk.exists() || latest(disk) < before + more {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(
        within_a_minute(written).await.is_some(),
        "the guest does not write"
    );
}

/// Returns all files below a folder.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        match entry.path() {
            path if path.is_dir() => found.extend(files(&path)),
            path => found.push(path),
        }
    }
    found
}
