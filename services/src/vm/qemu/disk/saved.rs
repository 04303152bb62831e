//! Reads the machine type from the memory that QEMU has saved in a qcow2 file. No tool of QEMU reports it. The layout is specified in
//! `docs/interop/qcow2.rst` of QEMU.

use std::{fs::File, os::unix::fs::FileExt as _, path::Path};

/// Returns the machine type of the latest snapshot that contains memory. Returns `None` if there is none, or if the file is not qcow2.
pub(crate) fn machine_type(disk: &Path) -> Option<String> {
    let file = File::open(disk).ok()?;
    let number = |base: u64, offset: u64, bytes: usize| {
        let mut number = [0; 8];
        let place = base.checked_add(offset)?;
        file.read_exact_at(&mut number[8 - bytes..], place).ok()?;
        Some(u64::from_be_bytes(number))
    };
    let cluster_bits = number(0, 20, 4)?;
    if number(0, 0, 4)? != QCOW2 || !(9..=21).contains(&cluster_bits) {
        return None;
    }
    let (mut entry, mut latest) = (number(0, 64, 8)?, None);
    for _ in 0..number(0, 60, 4)?.min(MAX_SNAPSHOTS) {
        // The extra data starts with the size of the memory and the size of the disk.
        let extra_bytes = number(entry, 36, 4)?;
        if extra_bytes >= 16 && number(entry, 40, 8)? > 0 {
            latest = Some(entry);
        }
        let bytes = 40 + extra_bytes + number(entry, 12, 2)? + number(entry, 14, 2)?;
        entry = entry.checked_add(bytes.next_multiple_of(8))?;
    }
    let entry = latest?;
    let is_extended = number(0, 4, 4)? >= 3 && number(0, 72, 8)? & EXTENDED_L2 != 0;
    let bytes_per_table = 1 << (2 * cluster_bits - if is_extended { 4 } else { 3 });
    // The memory starts at the first L1 entry after the end of the disk.
    let index = number(entry, 48, 8)?.div_ceil(bytes_per_table);
    let table = number(number(entry, 0, 8)?, index * 8, 8)? & OFFSET;
    let memory = number(table, 0, 8)? & OFFSET;
    if number(memory, 0, 4)? != MIGRATION_STREAM || number(memory, 8, 1)? != CONFIGURATION {
        return None;
    }
    let mut name = vec![0; number(memory, 9, 4)?.min(MAX_NAME_BYTES) as usize];
    file.read_exact_at(&mut name, memory + 13).ok()?;
    String::from_utf8(name).ok()
}

const QCOW2: u64 = u32::from_be_bytes(*b"QFI\xfb") as u64;
const MIGRATION_STREAM: u64 = u32::from_be_bytes(*b"QEVM") as u64;
/// Type of the first section of a migration stream, which contains the machine type.
const CONFIGURATION: u64 = 7;
/// Feature bit of files whose L2 entries have 16 bytes.
const EXTENDED_L2: u64 = 1 << 4;
/// Bits of an L1 or L2 entry that contain an offset in the file.
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const MAX_SNAPSHOTS: u64 = 65_536;
const MAX_NAME_BYTES: u64 = 64;
