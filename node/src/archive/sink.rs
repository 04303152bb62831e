//! [`Sink`]: the file or the pipe that receives an archive.

use std::{
    env,
    fs::{self, File},
    io::{self, IsTerminal as _, Seek as _, Write},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use super::direct_file::DirectFile;
use crate::durable;

#[derive(Debug)]
pub(super) enum Sink {
    /// The file has the name `draft` until it is complete, and is deleted on drop.
    File {
        out: DirectFile,
        draft: PathBuf,
        path: PathBuf,
    },
    /// tar needs the size of a file before its data, so each file waits in `spool`.
    Stdout { spool: File, size_bytes: u64 },
}

impl Sink {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        if path == Path::new("-") {
            return Self::stdout();
        }
        if path.try_exists()? {
            let problem = format!("{} exists already: choose another name", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, problem));
        }
        let mut draft = path.as_os_str().to_owned();
        draft.push(".part");
        let draft = PathBuf::from(draft);
        let mut options = File::options();
        // Truncated only when it is locked, because another backup may write it.
        options.write(true).create(true).truncate(false);
        options.mode(0o600);
        let file = options.open(&draft).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", draft.display()))
        })?;
        if file.try_lock().is_err() {
            let problem = format!("another backup is being written to {}", path.display());
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, problem));
        }
        file.set_len(0)?;

        Ok(Self::File {
            out: DirectFile::new(file),
            draft,
            path: path.to_owned(),
        })
    }

    fn stdout() -> io::Result<Self> {
        if io::stdout().is_terminal() {
            return Err(io::Error::other(
                "a backup is binary: redirect standard output, or name a file",
            ));
        }
        // /tmp is often in memory.
        let folder = PathBuf::from(env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into()));
        let path = folder.join(format!(
            "blixard-backup-{}",
            UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()
        ));
        let spool = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path);
        let spool = spool.map_err(|error| {
            io::Error::other(format!("{}: {error}; set TMPDIR", folder.display()))
        })?;
        fs::remove_file(path)?;
        Ok(Self::Stdout {
            spool,
            size_bytes: 0,
        })
    }

    pub(super) fn size_bytes(&self) -> u64 {
        match self {
            Self::File { out, .. } => out.size_bytes(),
            Self::Stdout { size_bytes, .. } => *size_bytes,
        }
    }

    pub(super) fn write_all(&mut self, data: &[u8]) -> io::Result<()> {
        match self {
            Self::File { out, .. } => out.write_all(data),
            Self::Stdout { spool, size_bytes } => {
                *size_bytes += data.len() as u64;
                spool.write_all(data)
            }
        }
    }

    /// Replaces the header of the current file, which begins at `offset`.
    pub(super) fn end_file(&mut self, offset: u64, header: &[u8]) -> io::Result<()> {
        match self {
            Self::File { out, .. } => out.overwrite(offset, header),
            Self::Stdout { spool, .. } => {
                spool.write_all_at(header, 0)?;
                pass_on(spool)
            }
        }
    }

    pub(super) fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::File { out, draft, path } => {
                out.finish()?;
                durable::rename(draft, path)
            }
            Self::Stdout { spool, .. } => pass_on(spool),
        }
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Self::File { draft, .. } = self {
            // Fails if the archive is complete.
            let _ = fs::remove_file(draft);
        }
    }
}

fn pass_on(spool: &mut File) -> io::Result<()> {
    let mut out = io::stdout().lock();
    spool.rewind()?;
    // Wrapped, because a splice would leave the pipe with pages that the truncation clears.
    io::copy(
        &mut io::BufReader::with_capacity(1 << 20, spool as &mut dyn io::Read),
        &mut out,
    )?;
    out.flush()?;
    spool.set_len(0)?;
    spool.rewind()
}
