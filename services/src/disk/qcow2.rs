//! Reads the tables of a qcow2 file, so that no check depends on an installed tool. The layout is
//! specified in `docs/interop/qcow2.rst` of QEMU.

use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path};

/// An open qcow2 file.
pub(crate) struct Qcow2(File);

impl Qcow2 {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = Self(File::open(path)?);
        match file.bytes(0, 4)? == b"QFI\xfb" && (9..=21).contains(&file.number(20, 4)?) {
            true => Ok(file),
            false => Err(invalid()),
        }
    }

    /// Returns the ids and the names of the snapshots in the file.
    #[cfg(all(feature = "vm-host", target_os = "linux"))]
    pub(crate) fn snapshots(&self) -> io::Result<Vec<(String, String)>> {
        let (mut entry, mut all) = (self.number(64, 8)? & OFFSET, Vec::new());
        for _ in 0..self.number(60, 4)?.min(MAX_SNAPSHOTS) {
            let (id_bytes, name_bytes) = (self.number(entry + 12, 2)?, self.number(entry + 14, 2)?);
            let id = entry + 40 + self.number(entry + 36, 4)?;
            let text = |at, bytes| {
                self.bytes(at, bytes)
                    .map(|it| String::from_utf8_lossy(&it).into_owned())
            };
            all.push((text(id, id_bytes)?, text(id + id_bytes, name_bytes)?));
            entry = (id + id_bytes + name_bytes).next_multiple_of(8);
        }
        Ok(all)
    }

    /// Returns the position and the size in bytes of the table that maps the current content.
    pub(crate) fn first_level(&self) -> io::Result<(u64, u64)> {
        Ok((self.number(40, 8)? & OFFSET, self.number(36, 4)? * 8))
    }

    /// Checks that the file contains all clusters of its content. Fails with `UnexpectedEof` otherwise.
    #[cfg(all(feature = "image-host", unix))]
    pub(crate) fn check_complete(&self) -> io::Result<()> {
        const COMPRESSED: u64 = 1 << 62;
        const EXTENDED_ENTRIES: u64 = 1 << 4;
        let (size_bytes, cluster_bits) = (self.0.metadata()?.len(), self.number(20, 4)?);
        let is_extended = self.number(4, 4)? >= 3 && self.number(72, 8)? & EXTENDED_ENTRIES != 0;
        let (at, bytes) = self.first_level()?;
        let tables = self.bytes(at, bytes)?;
        let tables = tables
            .chunks(8)
            .map(|it| big_endian(it) & OFFSET)
            .filter(|it| *it != 0);
        // A valid file has each table once, so the work is limited by the size of the file.
        for table in std::collections::BTreeSet::from_iter(tables.map(|it| it >> cluster_bits)) {
            let entries = self.bytes(table << cluster_bits, 1 << cluster_bits)?;
            for entry in entries
                .chunks(if is_extended { 16 } else { 8 })
                .map(|it| big_endian(&it[..8]))
            {
                let position = match entry & COMPRESSED {
                    0 => entry & OFFSET,
                    _ => entry & ((1 << (70 - cluster_bits)) - 1),
                };
                if position >= size_bytes {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        Ok(())
    }

    fn number(&self, at: u64, bytes: u64) -> io::Result<u64> {
        self.bytes(at, bytes).map(|it| big_endian(&it))
    }

    fn bytes(&self, at: u64, bytes: u64) -> io::Result<Vec<u8>> {
        if bytes > MAX_TABLE_BYTES {
            return Err(invalid());
        }
        let mut read = vec![0; bytes as usize];
        self.0.read_exact_at(&mut read, at).map(|()| read)
    }
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is no valid qcow2 file")
}

/// Bits of a table entry that contain a position in the file.
const OFFSET: u64 = 0x00ff_ffff_ffff_ffff & !0x1ff;
/// Limits of QEMU.
const MAX_TABLE_BYTES: u64 = 32 << 20;
#[cfg(all(feature = "vm-host", target_os = "linux"))]
const MAX_SNAPSHOTS: u64 = 65_536;
