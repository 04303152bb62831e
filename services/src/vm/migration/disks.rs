//! Transfer of the disks of a stopped machine: [`read`] reads a file as a sequence of parts, and [`IncomingDisks`] writes the parts to a
//! file. Empty ranges are neither sent nor written.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::Path,
};

use blixard_rpc::{Result, Status, status::OneLine};
use bytes::{Bytes, BytesMut};
use rustix::fs::SeekFrom;
use tokio::sync::mpsc;

use crate::{
    disk::{header_of_qcow2, next_place},
    disk_space, private_files,
    vm::{
        api::{DiskFormat, TransferDisk, TransferPart},
        backend::OwnDisk,
    },
};

impl OwnDisk {
    /// Describes the disk for an offer. The size is that of the file, or for a `live` migration that of the disk as the guest sees it.
    pub(crate) fn offer(&self, live: bool) -> Result<TransferDisk> {
        let path = self.file.display();
        let failed = |error| Status::unavailable(format!("{path} cannot be read: {error}"));
        let found = fs::metadata(&self.file).map_err(failed)?;
        let mut size_bytes = found.len();
        if live && self.format == DiskFormat::Qcow2 {
            let size = header_of_qcow2(&header(&self.file).map_err(failed)?);
            size_bytes = size.map_err(|why| Status::unavailable(format!("{path} {why}")))?;
        }
        Ok(TransferDisk {
            index: self.index,
            size_bytes,
            data_bytes: found.len().min(found.blocks() * 512),
        })
    }
}

fn header(path: &Path) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    let file = File::open(path)?;
    file.take(HEADER_BYTES).read_to_end(&mut header)?;
    Ok(header)
}

/// Reads a file and sends its content as parts, followed by their hash. This function blocks.
pub(crate) fn read(path: &Path, parts: &mpsc::Sender<TransferPart>) -> Result<()> {
    let failed = |error: io::Error| {
        Status::unavailable(format!("{} cannot be read: {error}", path.display()))
    };
    let file = File::open(path).map_err(failed)?;
    let before = file.metadata().map_err(failed)?;
    let mut hasher = blake3::Hasher::new();
    let say = |hasher: &mut blake3::Hasher, part| {
        note(hasher, &part);
        // The receiver reports why the transfer has ended.
        parts
            .blocking_send(part)
            .map_err(|_| Status::cancelled("the transfer has ended"))
    };
    let (size, mut at, mut empty) = (before.len(), 0, 0);
    while at < size {
        let data = next_place(&file, SeekFrom::Data(at), size).map_err(failed)?;
        let end = next_place(&file, SeekFrom::Hole(data), size).map_err(failed)?;
        empty += data - at;
        at = data;
        while at < end {
            let mut block = BytesMut::zeroed((end - at).min(BLOCK_BYTES as u64) as usize);
            file.read_exact_at(&mut block, at).map_err(failed)?;
            at += block.len() as u64;
            if block[..] == EMPTY[..block.len()] {
                empty += block.len() as u64;
                // Reading zeros takes time as well. Send them regularly, because the receiving node gives up if nothing arrives.
                if empty >= MAX_ZERO_BYTES {
                    let part = TransferPart::Empty(std::mem::take(&mut empty));
                    say(&mut hasher, part)?;
                }
                continue;
            }
            if empty > 0 {
                let part = TransferPart::Empty(std::mem::take(&mut empty));
                say(&mut hasher, part)?;
            }
            say(&mut hasher, TransferPart::Data(block.freeze()))?;
        }
    }
    if empty > 0 {
        say(&mut hasher, TransferPart::Empty(empty))?;
    }
    let after = file.metadata().map_err(failed)?;
    let stamp = |it: &fs::Metadata| (it.len(), it.mtime(), it.mtime_nsec());
    if stamp(&after) != stamp(&before) {
        return Err(Status::failed_precondition(format!(
            "{} was modified while it was being sent: no other program may use it",
            path.display()
        )));
    }
    let whole = TransferPart::Whole(hash(&hasher));
    say(&mut hasher, whole)
}

/// Adds a part to the hash. Both nodes hash the same sequence of parts.
fn note(hasher: &mut blake3::Hasher, part: &TransferPart) {
    match part {
        TransferPart::Data(data) => {
            hasher.update(&(data.len() as u64).to_be_bytes());
            hasher.update(data);
        }
        TransferPart::Empty(bytes) => {
            hasher.update(&0_u64.to_be_bytes());
            hasher.update(&bytes.to_be_bytes());
        }
        _ => {}
    }
}

fn hash(hasher: &blake3::Hasher) -> Bytes {
    Bytes::copy_from_slice(hasher.finalize().as_bytes())
}

/// Disks that are being received with a machine.
#[derive(Debug)]
pub(crate) struct IncomingDisks {
    /// Disks that were not started yet, with their sizes in bytes.
    missing: BTreeMap<u32, (OwnDisk, u64)>,
    /// Disk that is being written.
    now: Option<DiskWriter>,
    keep_free_bytes: u64,
}

impl IncomingDisks {
    /// Checks the offered disks against the specification of the machine and the free space. `places` are the paths for all disks that the
    /// machine can have. The disks of a `live` migration arrive by separate calls.
    pub(crate) fn new(
        offered: &[TransferDisk],
        places: Vec<OwnDisk>,
        keep_free_bytes: u64,
        live: bool,
    ) -> Result<Self> {
        let mut places: BTreeMap<u32, OwnDisk> =
            places.into_iter().map(|it| (it.index, it)).collect();
        let mut missing = BTreeMap::new();
        for disk in offered {
            let place = places.remove(&disk.index).ok_or_else(|| {
                Status::invalid_argument(format!(
                    "disk {} was offered twice, or the machine does not write to it",
                    disk.index
                ))
            })?;
            missing.insert(disk.index, (place, disk.size_bytes));
        }
        if let Some((place, _)) = missing.values().next() {
            let bytes = offered.iter().map(|disk| disk.data_bytes);
            let bytes = bytes.fold(0, u64::saturating_add);
            has_room(&place.file, bytes, keep_free_bytes)?;
        }
        if live {
            missing.clear();
        }
        Ok(Self {
            missing,
            now: None,
            keep_free_bytes,
        })
    }

    /// Returns whether a disk is being written.
    pub(crate) const fn is_open(&self) -> bool {
        self.now.is_some()
    }

    /// Writes the next part. A disk is synced to the physical disk when it is complete.
    pub(crate) async fn take(&mut self, part: TransferPart) -> Result<()> {
        let unexpected_part = || Status::invalid_argument("received an unexpected part of a disk");
        if let TransferPart::Disk(disk) = part {
            let begun = self.missing.remove(&disk.index);
            let (place, size_bytes) = begun
                .filter(|_| self.now.is_none())
                .ok_or_else(unexpected_part)?;
            let keep_free_bytes = self.keep_free_bytes;
            let writing = blocking(move || DiskWriter::begin(place, size_bytes, keep_free_bytes));
            self.now = Some(writing.await??);
            return Ok(());
        }
        let mut writing = self.now.take().ok_or_else(unexpected_part)?;
        self.now = blocking(move || {
            let is_whole = writing.take(part)?;
            Ok::<_, Status>((!is_whole).then_some(writing))
        })
        .await??;
        Ok(())
    }

    /// Checks that all disks are complete.
    pub(crate) fn check_whole(&self) -> Result<()> {
        if self.missing.is_empty() && self.now.is_none() {
            return Ok(());
        }
        Err(Status::invalid_argument(
            "not all disks of the machine were received",
        ))
    }
}

/// Writes one disk.
#[derive(Debug)]
struct DiskWriter {
    place: OwnDisk,
    file: File,
    size_bytes: u64,
    at: u64,
    /// Position at which the data is synced, and the free space is checked, the next time.
    sync_at: u64,
    keep_free_bytes: u64,
    hasher: blake3::Hasher,
}

impl DiskWriter {
    fn begin(place: OwnDisk, size_bytes: u64, keep_free_bytes: u64) -> Result<Self> {
        let failed = |error| not_written(&place.file, &error);
        let file = private_files::create_file(&place.file).map_err(failed)?;
        file.set_len(size_bytes).map_err(failed)?;
        Ok(Self {
            place,
            file,
            size_bytes,
            at: 0,
            sync_at: 0,
            keep_free_bytes,
            hasher: blake3::Hasher::new(),
        })
    }

    /// Writes the next part. Returns whether the disk is complete.
    fn take(&mut self, part: TransferPart) -> Result<bool> {
        let left = self.size_bytes - self.at;
        let longer = || Status::invalid_argument("received more data of a disk than was offered");
        note(&mut self.hasher, &part);
        match part {
            TransferPart::Data(data) => {
                let bytes = data.len() as u64;
                left.checked_sub(bytes).ok_or_else(longer)?;
                if self.at >= self.sync_at {
                    // Syncing everything only at the end would take longer than the sending node waits.
                    let synced = self.file.sync_data();
                    synced.map_err(|error| not_written(&self.place.file, &error))?;
                    has_room(&self.place.file, bytes, self.keep_free_bytes)?;
                    self.sync_at = self.at + SYNC_EVERY_BYTES;
                }
                let written = self.file.write_all_at(&data, self.at);
                written.map_err(|error| not_written(&self.place.file, &error))?;
                self.at += bytes;
                Ok(false)
            }
            TransferPart::Empty(bytes) => {
                left.checked_sub(bytes).ok_or_else(longer)?;
                self.at += bytes;
                Ok(false)
            }
            TransferPart::Whole(sent) => {
                if left > 0 || sent != hash(&self.hasher) {
                    return Err(Status::data_loss(format!(
                        "disk {} was corrupted during the transfer: migrate the machine again",
                        self.place.index
                    )));
                }
                self.finish().map(|()| true)
            }
            _ => Err(Status::invalid_argument(
                "received an unexpected part in the middle of a disk",
            )),
        }
    }

    /// Syncs the file, and checks the header of a qcow2 file.
    fn finish(&self) -> Result<()> {
        let path = &self.place.file;
        let failed = |error| not_written(path, &error);
        self.file.sync_all().map_err(failed)?;
        sync_folders(path)?;
        if self.place.format != DiskFormat::Qcow2 {
            return Ok(());
        }
        header_of_qcow2(&header(path).map_err(failed)?)
            .map(drop)
            .map_err(|why| Status::invalid_argument(format!("disk {} {why}", self.place.index)))
    }
}

/// Creates the empty files of disks, which keep their identities while they are written.
pub(crate) fn create(disks: &[OwnDisk]) -> Result<()> {
    disks.iter().try_for_each(|it| {
        private_files::create_file(&it.file)
            .map(drop)
            .map_err(|error| not_written(&it.file, &error))
    })
}

/// Syncs the folders of disks, so that their files exist after a crash.
pub(crate) async fn sync_created(disks: Vec<OwnDisk>) -> Result<()> {
    blocking(move || disks.iter().try_for_each(|disk| sync_folders(&disk.file))).await?
}

/// Syncs the folder of a file and its parent, because the folder may be new as well.
fn sync_folders(path: &Path) -> Result<()> {
    for folder in path.ancestors().skip(1).take(2) {
        File::open(folder)
            .and_then(|folder| folder.sync_all())
            .map_err(|error| not_written(path, &error))?;
    }
    Ok(())
}

/// Removes the files of disks. Missing files are ignored.
pub(crate) fn remove(disks: &[OwnDisk]) {
    for OwnDisk { file, .. } in disks {
        match fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(?file, error = %OneLine(&error), "a disk that is no longer needed cannot be removed");
            }
            _ => {}
        }
    }
}

fn has_room(path: &Path, bytes: u64, keep_free_bytes: u64) -> Result<()> {
    let what = "the machine on the receiving node";
    disk_space::check_room(path.parent().unwrap_or(path), what, bytes, keep_free_bytes)
}

fn not_written(path: &Path, error: &io::Error) -> Status {
    let path = path.display();
    disk_space::failed(
        format_args!("{path} cannot be written on the receiving node"),
        error,
    )
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| {
        Status::internal("a blocking task on a disk did not complete").with_source(error)
    })
}

/// Maximum size of a part, in bytes.
const BLOCK_BYTES: usize = 256 << 10;
static EMPTY: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
/// Maximum number of zeros that are read before a part is sent, in bytes.
const MAX_ZERO_BYTES: u64 = 64 << 20;
/// Interval at which received data is synced and the free space is checked, in bytes.
const SYNC_EVERY_BYTES: u64 = 64 << 20;
const HEADER_BYTES: u64 = 104;

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use blixard_rpc::Code;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn place(name: &str) -> PathBuf {
        std::env::temp_dir().join(format!("blixard-disk-{}-{name}", std::process::id()))
    }

    fn own(file: &Path) -> OwnDisk {
        OwnDisk {
            index: 0,
            file: file.to_owned(),
            format: DiskFormat::Raw,
        }
    }

    /// Transfers a file, passing every part through `change`.
    async fn sent(
        name: &str,
        keep_free_bytes: u64,
        change: impl Fn(TransferPart) -> Option<TransferPart>,
    ) -> Result<(PathBuf, PathBuf)> {
        let (from, to) = (place(&format!("{name}-from")), place(&format!("{name}-to")));
        let file = File::create(&from).unwrap();
        file.set_len(64 * MIB + 5).unwrap();
        file.write_all_at(&[7; 300_000], 3 * MIB + 1).unwrap();
        file.write_all_at(&[0; 300_000], 9 * MIB).unwrap();
        file.write_all_at(&[9], 64 * MIB + 4).unwrap();
        let offered = own(&from).offer(false).unwrap();
        let (parts, mut read_parts) = mpsc::channel(2);
        let reading = from.clone();
        let reading = tokio::task::spawn_blocking(move || read(&reading, &parts));
        let taken = async {
            let mut coming =
                IncomingDisks::new(&[offered], vec![own(&to)], keep_free_bytes, false)?;
            coming.take(TransferPart::Disk(offered)).await?;
            while let Some(part) = read_parts.recv().await {
                if let Some(part) = change(part) {
                    coming.take(part).await?;
                }
            }
            coming.check_whole()
        };
        let taken = taken.await;
        drop(read_parts);
        let read = reading.await.unwrap();
        taken.and(read).map(|()| (from, to))
    }

    #[tokio::test]
    async fn a_transferred_disk_is_identical_and_sparse() {
        let (from, to) = sent("whole", 0, Some).await.unwrap();
        assert_eq!(fs::read(&from).unwrap(), fs::read(&to).unwrap());
        let room = fs::metadata(&to).unwrap().blocks() * 512;
        assert!(room < 2 * MIB, "{room}");
        remove(&[own(&from), own(&to)]);
        assert!(!to.exists());
    }

    #[test]
    fn long_runs_of_zeros_are_sent_in_steps() {
        let path = place("zeros");
        fs::write(&path, vec![0; 2 * MAX_ZERO_BYTES as usize + 1]).unwrap();
        let (parts, mut said) = mpsc::channel(4);
        read(&path, &parts).unwrap();
        for expected in [MAX_ZERO_BYTES, MAX_ZERO_BYTES, 1] {
            let part = said.blocking_recv();
            assert!(matches!(part, Some(TransferPart::Empty(bytes)) if bytes == expected));
        }
        remove(&[own(&path)]);
    }

    #[tokio::test]
    async fn lost_and_changed_parts_are_detected() {
        let lost = |part| match part {
            TransferPart::Data(data) if data[0] == 7 => {
                Some(TransferPart::Empty(data.len() as u64))
            }
            part => Some(part),
        };
        let status = sent("lost", 0, lost).await.unwrap_err();
        assert_eq!(status.code(), Code::DataLoss, "{status}");
        let cut = |part| (!matches!(part, TransferPart::Whole(_))).then_some(part);
        let status = sent("cut", 0, cut).await.unwrap_err();
        assert!(status.message().contains("not all"), "{status}");
        let long = |part| match part {
            TransferPart::Empty(_) => Some(TransferPart::Empty(u64::MAX)),
            part => Some(part),
        };
        let status = sent("long", 0, long).await.unwrap_err();
        assert!(status.message().contains("received more"), "{status}");
        for name in ["lost", "cut", "long"] {
            let files = ["from", "to"].map(|end| own(&place(&format!("{name}-{end}"))));
            remove(&files);
        }
    }

    #[tokio::test]
    async fn a_disk_without_enough_space_is_rejected() {
        let status = sent("full", u64::MAX, Some).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
        assert!(!place("full-to").exists());
        remove(&[own(&place("full-from"))]);
    }
}
