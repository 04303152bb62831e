//! Fingerprints of the disks that a backup of 0.1.1 or 0.1.2 lacks. A restore recognises their copies with them.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::Path,
};

use blixard_rpc::internal::small_file;

/// Returns whether the file with this name in `images` has a fingerprint in `copy`, the folder with the machines of a node.
pub(crate) fn recognise(copy: &Path, images: &Path, name: &str) -> bool {
    let known = small_file::read_to_string(copy.join(FILE)).unwrap_or_default();
    fingerprint(images, name).is_ok_and(|it| known.contains(&it))
}

/// Hashes the name, the size, the head and evenly spread blocks of a disk. Reading all of a large
/// disk would take longer than the backup. The calculation is a stored format.
fn fingerprint(images: &Path, name: &str) -> io::Result<String> {
    let path = images.join(name);
    // Opening a pipe would block.
    if !fs::metadata(&path)?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut file = File::open(path)?;
    let (size_bytes, mut hash) = (file.metadata()?.len(), blake3::Hasher::new());
    hash.update(format!("{name}\0{size_bytes}\0").as_bytes());
    hash.update_reader((&file).take(HEAD_BYTES))?;
    let stride_bytes = (size_bytes / BLOCKS).max(BLOCK_BYTES);
    for block in 0..BLOCKS {
        file.seek(SeekFrom::Start(HEAD_BYTES + block * stride_bytes))?;
        hash.update_reader((&file).take(BLOCK_BYTES))?;
    }
    Ok(hash.finalize().to_string())
}

const FILE: &str = "fingerprints";
/// Covers the partition table, the first superblock, and the first tables of a qcow2 file.
const HEAD_BYTES: u64 = 4 << 20;
const BLOCK_BYTES: u64 = 64 << 10;
const BLOCKS: u64 = 256;

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, os::unix::fs::FileExt as _};

    use super::*;

    #[test]
    fn size_head_and_samples_change_the_fingerprint() {
        let folder = std::env::temp_dir().join(format!("fingerprint-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let (disk, mut seen) = (File::create(folder.join("disk")).unwrap(), BTreeSet::new());
        for (size_bytes, offsets) in [(16 << 20, [0, 9_999_999]), (1 << 30, [2 << 20, 512 << 20])] {
            disk.set_len(size_bytes).unwrap();
            seen.insert(fingerprint(&folder, "disk").unwrap());
            for offset in offsets {
                disk.write_all_at(b"x", offset).unwrap();
                seen.insert(fingerprint(&folder, "disk").unwrap());
            }
        }
        fs::remove_dir_all(folder).unwrap();
        assert_eq!(seen.len(), 6);
        // BLAKE3 of the name, the size and the whole smaller disk.
        assert!(seen.contains("8e26ab63bfbe592a529367b76af477befdd5e3793fab00ed775f83851e84c815"));
    }
}
