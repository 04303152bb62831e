//! Local sockets on Windows, which are named pipes. A pipe ends with its server, so none is ever stale.
//!
//! The server uses the crate `interprocess`, because tokio needs `unsafe` for the permissions of a pipe and the process of a client. For
//! the same reason, the client reads the owner of a pipe with `windows-permissions`.

use std::{
    env,
    ffi::OsString,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    time::Duration,
};

use interprocess::{
    local_socket::{self, GenericFilePath, ListenerOptions, tokio::prelude::*},
    os::windows::{local_socket::ListenerOptionsExt as _, security_descriptor::SecurityDescriptor},
};
use tokio::{
    net::windows::named_pipe::{ClientOptions, NamedPipeClient},
    time::sleep,
};
use widestring::{U16CStr, u16cstr};
use windows_permissions::{
    constants::{SeObjectType, SecurityInformation},
    utilities::current_process_sid,
    wrappers::GetSecurityInfo,
};

use crate::{
    call::Peer,
    platform::random_u64,
    transport::stream::{ByteStream, Listener},
};

/// A named pipe that refuses clients on other machines.
pub(crate) struct LocalListener {
    listener: local_socket::tokio::Listener,
    path: PathBuf,
}

impl LocalListener {
    pub(crate) async fn bind(path: &str, is_for_all_users: bool) -> io::Result<Self> {
        let in_use =
            || io::Error::other("it is in use; stop the other server, or choose another name");
        // Wine 8 would let two servers share the name.
        if ClientOptions::new().open(path).is_ok() {
            return Err(in_use());
        }
        let permissions = if is_for_all_users { ALL_USERS } else { OWNER };
        let listener = listen(path, permissions).map_err(|error| match error.kind() {
            // Windows denies a second creation of the first instance.
            ErrorKind::PermissionDenied | ErrorKind::AddrInUse => in_use(),
            _ => error,
        })?;
        Ok(Self {
            listener,
            path: path.into(),
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Listener for LocalListener {
    type Io = ByteStream;

    async fn accept(&mut self) -> io::Result<(ByteStream, Peer)> {
        let stream = self.listener.accept().await?;
        let process = stream.peer_creds().ok().and_then(|it| it.pid());
        Ok((
            Box::new(stream),
            process.map_or(Peer::Unknown, Peer::process),
        ))
    }
}

/// Returns the name of the pipe. As on Unix, a name belongs to its user, and a path is the same for all users.
pub(crate) fn path_of(name: &str) -> io::Result<OsString> {
    if name.starts_with(PIPES) {
        return Ok(name.into());
    }
    let name = if name.starts_with(['/', '\\']) {
        // `absolute` would add the current drive, which can differ between the server and its clients.
        name[1..].replace('/', r"\")
    } else if name.contains(['/', '\\']) {
        std::path::absolute(name)?.display().to_string()
    } else {
        format!("{}.{name}", env::var("USERNAME").unwrap_or_default())
    };
    Ok(format!("{PIPES}{name}").into())
}

pub(crate) async fn connect(path: &str) -> io::Result<NamedPipeClient> {
    const ERROR_PIPE_BUSY: i32 = 231;
    loop {
        // A pipe has no backlog. The time limit of the connector ends this loop.
        match ClientOptions::new().open(path) {
            Err(error) if error.raw_os_error() == Some(ERROR_PIPE_BUSY) => {
                sleep(Duration::from_millis(5)).await
            }
            opened => return opened,
        }
    }
}

/// Returns the owner of the pipe, unless it is this user, the administrators or the system. Any user can create a pipe with any name, but
/// cannot give it another owner.
pub(crate) fn stranger(_: &str, pipe: &NamedPipeClient) -> io::Result<Option<String>> {
    const ADMINISTRATORS: &str = "S-1-5-32-544";
    const SYSTEM: &str = "S-1-5-18";
    let owner = owner_of(pipe)?;
    let is_known = [ADMINISTRATORS, SYSTEM].contains(&&*owner)
        || owner == current_process_sid()?.to_string()
        || own_owner().is_ok_and(|own| own == owner);
    Ok((!is_known).then_some(owner))
}

/// Returns the owner that the pipes of this process get. Under Wine, that is a group instead of the user.
fn own_owner() -> io::Result<String> {
    let path = format!("{PIPES}blixard-owner-{:x}", random_u64());
    let _listener = listen(&path, OWNER)?;
    owner_of(&ClientOptions::new().open(path)?)
}

fn listen(path: &str, permissions: &U16CStr) -> io::Result<local_socket::tokio::Listener> {
    ListenerOptions::new()
        .name(path.to_fs_name::<GenericFilePath>()?)
        .security_descriptor(SecurityDescriptor::deserialize(permissions)?)
        .create_tokio()
}

/// Returns the SID of a pipe's owner.
fn owner_of(pipe: &NamedPipeClient) -> io::Result<String> {
    let security = GetSecurityInfo(
        pipe,
        SeObjectType::SE_KERNEL_OBJECT,
        SecurityInformation::Owner,
    )?;
    let owner = security.owner().map(ToString::to_string);
    owner.ok_or_else(|| io::Error::other("the pipe has no owner"))
}

pub(crate) const fn peer_of(_: &ByteStream) -> Peer {
    Peer::Unknown
}

const PIPES: &str = r"\\.\pipe\";

/// All rights for the owner, the system and administrators. The default would let everyone open the pipe for reading.
const OWNER: &U16CStr = u16cstr!("D:P(A;;GA;;;OW)(A;;GA;;;SY)(A;;GA;;;BA)");

/// In addition, authenticated users can read and write, but lack `FILE_CREATE_PIPE_INSTANCE`, with which they could pose as the server.
const ALL_USERS: &U16CStr = u16cstr!("D:P(A;;GA;;;OW)(A;;GA;;;SY)(A;;GA;;;BA)(A;;0x12019b;;;AU)");
