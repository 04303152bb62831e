//! Sends files from a node to a client that creates a backup.

use std::{
    fmt,
    fs::{self, File},
    io::{self, Cursor, Read},
    path::Path,
};

use blixard_raft_transport::openraft::StateExport;
use blixard_rpc::{Status, Streaming};
use blixard_services::{
    cluster::{BackUpResponse, BackupFile, BackupPart},
    image::ImageHost,
    vm::{Qemu, VmHost},
};
use tokio::{runtime::Handle, task::spawn_blocking};

use super::format::{IMAGES, file_path, image_path};

/// File that a node sends.
pub(crate) struct Provided {
    path: String,
    content: Box<dyn Read + Send>,
}

impl Provided {
    /// Provides a text.
    #[must_use]
    pub(crate) fn text(path: &str, text: String) -> Self {
        Self {
            path: path.to_owned(),
            content: Box::new(Cursor::new(text)),
        }
    }

    /// Provides the replicated data.
    #[must_use]
    pub(crate) fn state(path: &str, state: StateExport) -> Self {
        Self {
            path: path.to_owned(),
            content: Box::new(state),
        }
    }

    /// Provides all files in a folder, with paths that are relative to it.
    ///
    /// # Errors
    ///
    /// Returns an error if a file cannot be read.
    pub(crate) fn folder(folder: &Path) -> io::Result<Vec<Self>> {
        let (mut files, mut open) = (Vec::new(), vec![folder.to_owned()]);
        while let Some(next) = open.pop() {
            for entry in fs::read_dir(next)? {
                let path = entry?.path();
                if path.is_dir() {
                    open.push(path);
                    continue;
                }
                let name = path.strip_prefix(folder).map_err(io::Error::other)?;
                let file = File::open(&path)?;
                files.push(Self {
                    path: name.display().to_string(),
                    content: Box::new(file),
                });
            }
        }
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(files)
    }
}

impl fmt::Debug for Provided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provided")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// Copies the machines of a node to the folder `copy`. Returns the omissions that the records do not
/// show, and the open files, which stay readable after the folder was deleted.
pub(crate) async fn machines(
    machines: &VmHost<Qemu>,
    images: Option<&ImageHost>,
    copy: &Path,
) -> Result<(Vec<String>, Vec<Provided>), Status> {
    let (copied, mut files, mut others) = (machines.back_up(copy).await?, Vec::new(), Vec::new());
    for hash in &copied.bases {
        // The records show which images the archive lacks.
        if let Some(images) = images
            && let Ok((label, content)) = images.back_up(hash).await
        {
            files.push(Provided {
                path: format!("{IMAGES}/{hash}/item"),
                content: Box::new(Cursor::new(label)),
            });
            others.push((image_path(hash), content));
        }
    }
    others.extend(
        copied
            .files
            .into_iter()
            .map(|(name, path)| (file_path(&name), path)),
    );
    let copy = copy.to_owned();
    let opened = spawn_blocking(move || {
        files.splice(0..0, Provided::folder(&copy)?);
        for (path, file) in others {
            files.push(Provided {
                path,
                content: Box::new(File::open(file)?),
            });
        }
        Ok(files)
    });
    let files = opened.await.map_err(io::Error::other).flatten();
    let files = files.map_err(|error| {
        Status::data_loss(format!("the copy of the machines cannot be read: {error}"))
    })?;
    let faulty = copied.faulty_files.iter().map(|file| {
        format!("the real disk {file}, which is not in the image folder either: see `node status`")
    });
    let without = copied
        .without_snapshots
        .iter()
        .map(|name| format!("the snapshots of the machine {name}, because it runs"));
    Ok((faulty.chain(without).collect(), files))
}

/// Sends notices, and then files, one after the other. A single thread reads and sends them.
#[must_use]
pub(crate) fn send(notices: Vec<String>, files: Vec<Provided>) -> Streaming<BackUpResponse> {
    let (parts, stream) = Streaming::strict_channel(QUEUED);
    let runtime = Handle::current();
    spawn_blocking(move || {
        let send = |part| runtime.block_on(parts.send(BackUpResponse { part }));
        for notice in notices {
            send(BackupPart::Notice(notice))?;
        }
        for file in files {
            send(BackupPart::File(BackupFile { path: file.path }))?;
            let (mut content, mut size_bytes) = (file.content, 0);
            loop {
                let mut data = Vec::with_capacity(PART_BYTES);
                let mut part = content.by_ref().take(PART_BYTES as u64);
                if let Err(error) = part.read_to_end(&mut data) {
                    let status = Status::data_loss(format!("the backup cannot be read: {error}"));
                    return runtime.block_on(parts.fail(status));
                }
                if data.is_empty() {
                    break;
                }
                size_bytes += data.len() as u64;
                send(BackupPart::Data(data.into()))?;
            }
            send(BackupPart::End(size_bytes))?;
        }
        parts.finish();
        Ok(())
    });
    stream
}

/// Size of a part in bytes. It is copied several times, which costs little while it fits into the processor's cache.
const PART_BYTES: usize = 128 << 10;
/// Number of parts that wait for the client.
const QUEUED: usize = 16;
