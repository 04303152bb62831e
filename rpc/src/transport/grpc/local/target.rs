//! [`LocalTarget`]: a server that a client reaches without a network address.

use std::{
    fmt,
    hash::{Hash, Hasher},
    io,
    panic::AssertUnwindSafe,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{child::ChildPipes, stray_output::StrayOutput, system};
use crate::{
    call::GRACE,
    dispatch::BoxFuture,
    platform::{lock, timeout},
    status::{Result, Status},
    transport::grpc::socket::ByteStream,
};

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum LocalTarget {
    /// A Unix socket or a named pipe, and the scheme with which the program has named it.
    Socket {
        scheme: &'static str,
        path: Arc<str>,
    },
    /// A child process or a stream of the program. No text parses to this variant, because programs pass the tickets of strangers to
    /// `connect`.
    Stream(Arc<Opener>),
}

impl LocalTarget {
    /// Returns `None` unless the text begins with the scheme of a local socket.
    pub(crate) fn parse(text: &str) -> Result<Option<Self>> {
        let scheme = match text.split_once(':') {
            Some(("unix", _)) => "unix",
            Some(("local", _)) => "local",
            _ => return Ok(None),
        };
        Ok(Some(Self::Socket {
            scheme,
            path: socket_path(text)?.into(),
        }))
    }

    pub(crate) fn stream(name: String, open: Open) -> Self {
        Self::Stream(Arc::new(Opener {
            name,
            open: AssertUnwindSafe(open),
            streams: AssertUnwindSafe(TaskTracker::new()),
        }))
    }

    pub(crate) fn child(name: String, command: Command) -> Self {
        let command = Mutex::new(command.into());
        let start = move |running| {
            ChildPipes::start(&mut lock(&command), running).map(|it| Box::new(it) as ByteStream)
        };
        Self::stream(
            name,
            Box::new(move |it| Box::pin(std::future::ready(start(it)))),
        )
    }

    pub(crate) fn path(&self) -> Option<&str> {
        match self {
            Self::Socket { path, .. } => Some(path),
            Self::Stream(_) => None,
        }
    }

    /// Waits until all streams to the server are closed, and all its processes have exited.
    ///
    /// A call in flight keeps its stream open, so the wait has a limit. Otherwise a child is killed after [`GRACE`].
    pub(crate) async fn closed(&self) {
        if let Self::Stream(opener) = self {
            opener.streams.close();
            let _ = timeout(GRACE + Duration::from_secs(1), opener.streams.wait()).await;
        }
    }

    pub(crate) async fn open(&self) -> io::Result<ByteStream> {
        match self {
            Self::Socket { path, .. } => system::connect(path).await.map_err(|error| {
                let advice = match error.kind() {
                    io::ErrorKind::PermissionDenied => {
                        "by default, only the user of the server can connect"
                    }
                    _ => "is the server running, and is the path right?",
                };
                io::Error::new(error.kind(), format!("{error}; {advice}"))
            }),
            Self::Stream(opener) => {
                let io = (opener.open.0)(opener.streams.token()).await?;
                Ok(Box::new(StrayOutput::new(io, opener.streams.token())))
            }
        }
    }
}

impl fmt::Debug for LocalTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for LocalTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket { scheme, path } => {
                // `socket_path` drops two leading slashes.
                let slashes = if path.starts_with("//") { "//" } else { "" };
                write!(f, "{scheme}:{slashes}{path}")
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
        _ => ("local", text),
    };
    let path = match scheme {
        _ if name.is_empty() => {
            Err("the address has no path; expected local:NAME or unix:/run/server.sock")
        }
        "unix" if cfg!(unix) => Ok(name.to_owned()),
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

/// Opens the streams to one server. It is equal only to itself.
pub(crate) struct Opener {
    name: String,
    // `GrpcPeer` was released with the auto traits for unwinding.
    open: AssertUnwindSafe<Open>,
    /// Counts the open streams and the running children.
    streams: AssertUnwindSafe<TaskTracker>,
}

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
