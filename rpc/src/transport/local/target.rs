//! [`LocalTarget`]: a server that a client reaches without a network address.

use std::{
    fmt,
    hash::{Hash, Hasher},
    io,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use percent_encoding::{percent_decode_str, percent_encode_byte};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{
    child::{ChildPipes, Fate},
    stray_output::StrayOutput,
    system,
};
use crate::{
    call::{BoxFuture, GRACE},
    message::{Result, Status},
    platform::{lock, timeout},
    transport::stream::ByteStream,
};

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum LocalTarget {
    /// A Unix socket or a named pipe, and the scheme with which the program has named it.
    Socket {
        scheme: &'static str,
        /// A name in the abstract namespace of Linux begins with a zero byte, as in the address of its socket.
        path: Arc<str>,
        /// Another user whose server the target accepts.
        owner: Option<Arc<str>>,
    },
    /// A child process or a stream of the program. No text parses to this variant, because programs pass the tickets of strangers to
    /// `connect`.
    Stream(Arc<Opener>),
}

impl LocalTarget {
    /// Returns `None` unless the text begins with the scheme of a local socket.
    pub(crate) fn parse(text: &str) -> Result<Option<Self>> {
        let (scheme, path, owner) = match text.split_once(':') {
            Some(("unix", _)) => ("unix", socket_path(text)?, None),
            Some((ABSTRACT, name)) => (ABSTRACT, abstract_path(name)?, None),
            Some(("local", _)) => match text.rsplit_once(OWNER) {
                Some((text, owner)) => ("local", socket_path(text)?, Some(owner.into())),
                None => ("local", socket_path(text)?, None),
            },
            _ => return Ok(None),
        };
        Ok(Some(Self::Socket {
            scheme,
            path: path.into(),
            owner,
        }))
    }

    pub(crate) fn stream(name: String, open: Open) -> Self {
        Self::opened_by(name, open, None)
    }

    /// A child has state, so a second one starts only if it `restarts`.
    pub(crate) fn child(name: String, command: Command, restarts: bool) -> Self {
        let (command, latest) = (Mutex::new(command.into()), Arc::<Latest>::default());
        let fates = Arc::clone(&latest);
        let start = move |running| {
            let mut fate = lock(&fates);
            let end = match &*lock(&fate) {
                Fate::NoServer | Fate::NotStarted(_) => None,
                Fate::Running | Fate::Succeeded => Some("has ended".to_owned()),
                Fate::Failed(how) => Some(how.clone()),
            };
            if let Some(how) = end.filter(|_| !restarts) {
                return Err(io::Error::other(format!(
                    "the program {how}, and a new one would lack its state; connect again, or use `restarting_child`"
                )));
            }
            *fate = Arc::default();
            let child = ChildPipes::start(&mut lock(&command), running, Arc::clone(&fate))?;
            Ok(Box::new(child) as ByteStream)
        };
        Self::opened_by(
            name,
            Box::new(move |it| Box::pin(std::future::ready(start(it)))),
            Some(latest),
        )
    }

    fn opened_by(name: String, open: Open, child: Option<Arc<Latest>>) -> Self {
        Self::Stream(Arc::new(Opener {
            name,
            open,
            streams: TaskTracker::new(),
            child,
        }))
    }

    /// Returns whether the program opens the streams itself, and may keep them in memory.
    pub(crate) fn is_own_stream(&self) -> bool {
        matches!(self, Self::Stream(opener) if opener.child.is_none())
    }

    /// Returns the path of a socket that has a file.
    pub(crate) fn path(&self) -> Option<&str> {
        match self {
            Self::Socket {
                scheme: ABSTRACT, ..
            }
            | Self::Stream(_) => None,
            Self::Socket { path, .. } => Some(path),
        }
    }

    /// Waits until all streams to the server are closed, and all its processes have exited.
    ///
    /// A call in flight keeps its stream open, so the wait has a limit. Otherwise a child is killed after [`GRACE`].
    ///
    /// # Errors
    /// Returns `UNKNOWN` unless the latest child has exited successfully.
    pub(crate) async fn closed(&self) -> Result<()> {
        let Self::Stream(opener) = self else {
            return Ok(());
        };
        opener.streams.close();
        let _ = timeout(GRACE + Duration::from_secs(1), opener.streams.wait()).await;
        let child = opener.child.as_ref();
        let fate = child.map_or_default(|it| lock(&lock(it)).clone());
        let how = match &fate {
            Fate::NoServer | Fate::Succeeded => return Ok(()),
            Fate::Running => "still runs, because it has calls in flight; end them before `close`",
            Fate::Failed(how) | Fate::NotStarted(how) => how,
        };
        Err(Status::unknown(format!(
            "{}: the program {how}",
            opener.name
        )))
    }

    pub(crate) async fn open(&self) -> io::Result<ByteStream> {
        match self {
            Self::Socket {
                scheme,
                path,
                owner,
            } => {
                let socket = system::connect(path).await.map_err(|error| {
                    let advice = match error.kind() {
                        io::ErrorKind::PermissionDenied => {
                            "by default, only the user of the server can connect"
                        }
                        _ => "is the server running, and is the path right?",
                    };
                    io::Error::new(error.kind(), format!("{error}; {advice}"))
                })?;
                // The other schemes mean the same as in every library of gRPC.
                if *scheme == "local"
                    && let Some(user) = system::stranger(path, &socket)?
                    && owner.as_deref() != Some(&user)
                {
                    return Err(io::Error::other(format!(
                        "the socket belongs to the user {user}, and any user could have taken its name; if your server runs as that \
                         user, connect to local:{path}{OWNER}{user}"
                    )));
                }
                Ok(Box::new(socket))
            }
            Self::Stream(opener) => {
                let io = (opener.open)(opener.streams.token()).await?;
                Ok(Box::new(StrayOutput::new(io, opener.streams.token())))
            }
        }
    }
}

impl fmt::Display for LocalTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket {
                scheme: ABSTRACT,
                path,
                ..
            } => write!(f, "{ABSTRACT}:{}", encode(&path[1..])),
            Self::Socket {
                scheme,
                path,
                owner,
            } => {
                // `socket_path` drops two leading slashes.
                let slashes = if path.starts_with("//") { "//" } else { "" };
                match (*scheme, owner) {
                    ("unix", _) => write!(f, "unix:{slashes}{}", encode(path)),
                    (_, Some(owner)) => write!(f, "{scheme}:{slashes}{path}{OWNER}{owner}"),
                    (_, None) => write!(f, "{scheme}:{slashes}{path}"),
                }
            }
            Self::Stream(opener) => f.write_str(&opener.name),
        }
    }
}

/// Returns the path of the socket for `local:NAME`, for `NAME` alone, or for `unix:PATH`.
pub(crate) fn socket_path(text: &str) -> Result<String> {
    let (scheme, name) = match text.split_once(':') {
        Some((scheme @ ("local" | "unix"), rest)) => {
            (scheme, rest.strip_prefix("//").unwrap_or(rest))
        }
        Some((ABSTRACT, _)) => {
            return Err(Status::invalid_argument(
                "a socket in the abstract namespace has no permissions, so every user could call; serve a name or a path instead",
            ));
        }
        _ => ("local", text),
    };
    let path = match scheme {
        _ if name.is_empty() => {
            Err("the address has no path; expected local:NAME or unix:/run/server.sock")
        }
        "unix" if cfg!(unix) => match decode(name)? {
            path if path.contains('\0') => Err(
                "a path cannot contain a zero byte; for the abstract namespace, write unix-abstract:NAME",
            ),
            path => Ok(path),
        },
        "unix" => Err("this system has no Unix sockets; use local:NAME"),
        _ if name.contains(char::is_control) => {
            Err("the name of a local socket cannot contain control characters")
        }
        _ => system::path_of(name)?
            .into_string()
            .map_err(|_| "the path of the local socket is not UTF-8"),
    };
    path.map_err(Status::invalid_argument)
}

/// Returns the address of the socket for `unix-abstract:NAME`.
fn abstract_path(name: &str) -> Result<String> {
    if !cfg!(any(target_os = "linux", target_os = "android")) {
        return Err(Status::invalid_argument(
            "only Linux has an abstract namespace for sockets; use local:NAME",
        ));
    }
    if name.is_empty() {
        return Err(Status::invalid_argument(
            "the address has no name; expected unix-abstract:NAME",
        ));
    }
    Ok(format!("\0{}", decode(name)?))
}

/// Decodes the path of a URI, which every [target of gRPC](https://github.com/grpc/grpc/blob/master/doc/naming.md) is.
fn decode(path: &str) -> Result<String> {
    let decoded = percent_decode_str(path).decode_utf8();
    decoded.map(String::from).map_err(|_| {
        Status::invalid_argument("the path of the socket is not UTF-8; write a percent sign as %25")
    })
}

/// Reverses [`decode`], and leaves characters unchanged unless the parser of targets would misread them.
fn encode(path: &str) -> String {
    let mut encoded = String::new();
    for letter in path.chars() {
        if letter == '%' || letter.is_whitespace() || letter.is_control() {
            encoded.extend(
                letter
                    .encode_utf8(&mut [0; 4])
                    .bytes()
                    .map(percent_encode_byte),
            );
        } else {
            encoded.push(letter);
        }
    }
    encoded
}

const ABSTRACT: &str = "unix-abstract";

/// Precedes the user at the end of a target.
const OWNER: &str = "?owner=";

/// Opens the streams to one server. It is equal only to itself.
pub(crate) struct Opener {
    name: String,
    open: Open,
    /// Counts the open streams and the running children.
    streams: TaskTracker,
    /// `None` for a stream of the program.
    child: Option<Arc<Latest>>,
}

/// The fate of the child that was started last.
type Latest = Mutex<Arc<Mutex<Fate>>>;

type Open =
    Box<dyn Fn(TaskTrackerToken) -> BoxFuture<'static, io::Result<ByteStream>> + Send + Sync>;

impl PartialEq for Opener {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Opener {}

impl Hash for Opener {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}
