//! Local sockets on Unix: their paths, their permissions, and the replacement of stale ones.

use std::{
    env,
    ffi::OsString,
    fs::{self, DirBuilder, File, Permissions, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::geteuid;
use tokio::{
    net::{UnixListener, UnixSocket, UnixStream},
    time::{Instant, sleep},
};

use crate::{
    call::Peer,
    transport::stream::{BACKLOG, ByteStream, Listener, peer_of},
};

/// A listening socket, whose file is removed when the value is dropped.
pub(crate) struct LocalListener {
    listener: UnixListener,
    /// Absolute, because the program may change its working folder.
    absolute: PathBuf,
    /// The absolute path, or the given one if the absolute path is too long for the address of a socket.
    path: PathBuf,
    file: (u64, u64),
}

impl LocalListener {
    pub(crate) async fn bind(path: &str, is_for_all_users: bool) -> io::Result<Self> {
        let absolute = std::path::absolute(path)?;
        let folder = absolute.parent().unwrap_or(&absolute);
        if folder == user_folder() {
            // The check reports a failure. The umask may take rights from the owner too.
            if DirBuilder::new().mode(0o700).create(folder).is_ok() {
                fs::set_permissions(folder, Permissions::from_mode(0o700))?;
            }
            check_private(folder)?;
            if is_for_all_users && folder.metadata()?.mode() & 0o011 == 0 {
                return Err(io::Error::other(
                    "other users cannot enter its folder; give a path such as /run/app/control.sock",
                ));
            }
        }
        let _lock = lock_folder(folder).await;
        remove_stale(path).await?;
        let socket = UnixSocket::new_stream()?;
        socket.bind(path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => io::Error::other("its folder does not exist; create the folder"),
            _ => explained(error),
        })?;
        // Nobody can connect before `listen`, so the permissions hold from the first moment, whatever the umask.
        let mode = if is_for_all_users { 0o666 } else { 0o600 };
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        Ok(Self {
            listener: socket.listen(BACKLOG)?,
            file: file_id(&absolute)?,
            path: match std::os::unix::net::SocketAddr::from_pathname(&absolute) {
                Ok(_) => absolute.clone(),
                Err(_) => path.into(),
            },
            absolute,
        })
    }

    /// Returns the path with which clients connect.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Listener for LocalListener {
    type Io = ByteStream;

    async fn accept(&mut self) -> io::Result<(ByteStream, Peer)> {
        let stream: ByteStream = Box::new(self.listener.accept().await?.0);
        let peer = peer_of(&stream);
        Ok((stream, peer))
    }
}

impl Drop for LocalListener {
    fn drop(&mut self) {
        // The file may have been deleted, and another server may have taken its place.
        if file_id(&self.absolute).is_ok_and(|it| it == self.file) {
            let _ = fs::remove_file(&self.absolute);
        }
    }
}

pub(crate) fn path_of(name: &str) -> io::Result<OsString> {
    if name.contains('/') {
        return Ok(name.into());
    }
    Ok(user_folder().join(format!("{name}.sock")).into())
}

pub(crate) async fn connect(path: &str) -> io::Result<UnixStream> {
    if let Some(folder) = Path::new(path).parent().filter(|it| *it == user_folder()) {
        check_private(folder)?;
    }
    loop {
        // Linux reports a full backlog instead of waiting for room (connect(2)). The time limit of the connector ends this loop.
        match UnixStream::connect(path).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(BUSY_DELAY).await,
            connected => return connected.map_err(explained),
        }
    }
}

/// Returns another user who owns the socket or one of its folders in a place where everybody can create files, such as `/tmp`.
pub(crate) fn stranger(path: &str, _: &UnixStream) -> io::Result<Option<String>> {
    // The owner of a link decides where it leads, and the place to which it leads may be shared too.
    for path in [std::path::absolute(path)?, fs::canonicalize(path)?] {
        for (entry, folder) in path.ancestors().zip(path.ancestors().skip(1)) {
            let user = entry.symlink_metadata()?.uid();
            if user != 0 && user != geteuid().as_raw() && folder.metadata()?.mode() & 0o002 != 0 {
                return Ok(Some(user.to_string()));
            }
        }
    }
    Ok(None)
}

/// Returns the folder of the sockets that have a name instead of a path.
fn user_folder() -> PathBuf {
    let user = geteuid().as_raw();
    // cron sets no variable, and `su` keeps that of another user.
    let runtime = env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let mut folders = runtime
        .into_iter()
        .chain([format!("/run/user/{user}").into()]);
    folders
        .find(|it| it.is_absolute() && check_private(it).is_ok())
        .unwrap_or_else(|| env::temp_dir().join(format!("blixard-{user}")))
}

/// Checks that no other user can put a socket into the folder. Any user can create a folder in `/tmp` first.
fn check_private(folder: &Path) -> io::Result<()> {
    let metadata = folder.symlink_metadata()?;
    if metadata.is_dir() && metadata.uid() == geteuid().as_raw() && metadata.mode() & 0o022 == 0 {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "other users can change {}; remove it, or set XDG_RUNTIME_DIR to a private folder",
        folder.display()
    )))
}

/// Makes servers take turns. Otherwise one could remove a socket that the other has just created in place of a stale one.
///
/// Some file systems have no locks, and other programs may hold the lock of a shared folder. The server then starts without it.
async fn lock_folder(folder: &Path) -> Option<File> {
    let file = File::open(folder.join(".")).ok()?;
    let end = Instant::now() + LOCK_TIME;
    while Instant::now() < end {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => sleep(Duration::from_millis(10)).await,
            _ => break,
        }
    }
    Some(file)
}

/// Removes the socket of a server that has died, and nothing else.
async fn remove_stale(path: &str) -> io::Result<()> {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return Ok(());
    };
    if !metadata.file_type().is_socket() {
        return Err(io::Error::other(
            "a file of another kind has this name; remove it, or choose another name",
        ));
    }
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(error),
        _ => Err(io::Error::other(
            "it is in use; stop the other server, or choose another name",
        )),
    }
}

fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    path.symlink_metadata().map(|it| (it.dev(), it.ino()))
}

fn explained(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::InvalidInput && error.raw_os_error().is_none() {
        return io::Error::other(
            "the path of a socket has at most 107 bytes on Linux and 103 on macOS; use a shorter or a relative one",
        );
    }
    error
}

/// Longest wait for the lock of a folder.
const LOCK_TIME: Duration = Duration::from_secs(2);

/// Time between two attempts to connect to a busy server.
const BUSY_DELAY: Duration = Duration::from_millis(10);
