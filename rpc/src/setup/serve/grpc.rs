//! The gRPC part of a server: a TCP address, local sockets and byte streams, which share one [`GrpcServer`].

use std::{io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;

use super::{address::resolve, error::BindError};
use crate::platform::{Process, is_simulated};
use crate::{
    call::GRACE,
    message::{Result, Status},
    server::Router,
    transport::{
        grpc::{GrpcHandle, GrpcServer, Listener, Place, bind},
        local::{LocalListener, SingleConnection, socket_path, take_stdio},
        stream::ByteStream,
    },
};

/// Settings of gRPC.
pub(crate) struct GrpcPlan {
    pub(crate) address: Option<String>,
    /// The name of each socket, and whether all users may connect.
    pub(crate) sockets: Vec<(PathBuf, bool)>,
    pub(crate) streams: Vec<io::Result<ByteStream>>,
    /// Set to serve on standard input and output. The token is cancelled if the server does not start.
    pub(crate) stdio: Option<CancellationToken>,
    pub(crate) is_plaintext: bool,
    pub(crate) server: NewServer,
    #[cfg(feature = "grpc-connect")]
    pub(crate) routes: Option<crate::transport::web::Routes>,
}

type NewServer = Box<dyn FnOnce(Router) -> GrpcServer + Send>;

impl Default for GrpcPlan {
    fn default() -> Self {
        Self {
            address: None,
            sockets: Vec::new(),
            streams: Vec::new(),
            stdio: None,
            is_plaintext: false,
            server: Box::new(GrpcServer::new),
            #[cfg(feature = "grpc-connect")]
            routes: None,
        }
    }
}

impl GrpcPlan {
    /// Returns whether the plan has any way for a client to connect.
    pub(super) const fn is_configured(&self) -> bool {
        self.address.is_some() || self.has_local()
    }

    const fn has_local(&self) -> bool {
        self.stdio.is_some() || !self.sockets.is_empty() || !self.streams.is_empty()
    }

    /// Opens the sockets. `stop` is cancelled when the parent has gone, or when no client can arrive any more.
    pub(super) async fn bind(
        self,
        has_iroh: bool,
        grace: Duration,
        stop: &CancellationToken,
    ) -> Result<BoundGrpc, BindError> {
        if !self.is_configured() {
            return Err(Status::invalid_argument(
                "a server without iroh needs an address for gRPC: add `.grpc(\"127.0.0.1:50051\")`",
            )
            .into());
        }
        if (self.stdio.is_some() || !self.sockets.is_empty()) && is_simulated() {
            return Err(Status::invalid_argument(
                "a simulation has no local sockets and no standard input; use `.grpc(..)`",
            )
            .into());
        }
        let port = match &self.address {
            Some(address) => Some(TcpPort::open(resolve(address)?).await.map_err(|error| {
                let status =
                    Status::unavailable(format!("cannot open a TCP socket for gRPC: {error}"));
                BindError::of("grpc.listen", status)
            })?),
            None => None,
        };
        let mut sockets = Vec::new();
        for (name, is_for_all_users) in self.sockets {
            let name = name.to_str().ok_or_else(|| {
                Status::invalid_argument("the path of the local socket is not UTF-8")
            })?;
            let path = socket_path(name.trim())?;
            let socket = LocalListener::bind(&path, is_for_all_users).await;
            sockets.push(socket.map_err(|error| {
                Status::unavailable(format!("cannot open the local socket {path}: {error}"))
            })?);
            tracing::info!(path, "serving gRPC");
        }

        let has_only_streams =
            !has_iroh && port.is_none() && sockets.is_empty() && self.stdio.is_none();
        let guard = has_only_streams.then(|| Arc::new(stop.clone().drop_guard()));
        let mut streams = Vec::new();
        for stream in self.streams {
            let stream = stream.map_err(|error| Status::invalid_argument(error.to_string()))?;
            streams.push(SingleConnection::new(stream, guard.clone()));
        }
        if let Some(failed) = self.stdio {
            let stdio = take_stdio(grace.saturating_add(GRACE), failed).map_err(|error| {
                Status::failed_precondition(format!(
                    "cannot serve on standard input and output: {error}"
                ))
            })?;
            streams.push(SingleConnection::new(stdio, stop.clone().drop_guard()));
        }

        let mut server = self.server;
        #[cfg(feature = "grpc-connect")]
        if let Some(routes) = self.routes {
            server = Box::new(|router| server(router).routes(routes));
        }
        if self.is_plaintext {
            server = Box::new(|router| server(router).plaintext());
        }
        if is_simulated() {
            // No real host can reach a simulated one, which has neither loopback nor TLS.
            server = Box::new(|router| server(router.allow_everyone()).plaintext());
        }
        Ok(BoundGrpc {
            port,
            sockets,
            streams,
            server,
        })
    }
}

/// The open sockets of gRPC.
pub(super) struct BoundGrpc {
    port: Option<TcpPort>,
    sockets: Vec<LocalListener>,
    streams: Vec<SingleConnection>,
    server: NewServer,
}

impl BoundGrpc {
    pub(super) fn existing(listener: impl Listener, server: NewServer) -> Self {
        Self {
            port: Some(TcpPort::new(Place::of(&listener), listener)),
            sockets: Vec::new(),
            streams: Vec::new(),
            server,
        }
    }

    /// Creates the server, and checks that it suits the sockets. Returns the function that starts it.
    pub(super) fn prepare(
        self,
        router: Router,
    ) -> Result<impl FnOnce() -> (ServedGrpc, GrpcHandle)> {
        let server = (self.server)(router);
        if self.port.is_none() && server.has_tls() {
            return Err(Status::invalid_argument(
                "local sockets and byte streams have no TLS; remove it, or add a TCP address with `.grpc(..)`",
            ));
        }
        let port = self.port.as_ref().map(|port| &port.place);
        let sockets = Vec::from_iter(
            self.sockets
                .iter()
                .map(|it| Place::of_local_socket(it.path())),
        );
        server.prepare(&Vec::from_iter(port.into_iter().chain(&sockets)))?;
        let served = ServedGrpc {
            address: port.and_then(|place| place.address),
            has_tls: server.has_tls(),
            local_target: self
                .sockets
                .first()
                .map(|socket| format!("local:{}", socket.path().display())),
        };
        Ok(move || {
            let mut handle = match self.port {
                Some(port) => (port.start)(server),
                None => server.without_listener(),
            };
            for socket in self.sockets {
                handle.add_without_tls(socket);
            }
            for stream in self.streams {
                handle.add_without_tls(stream);
            }
            if let Some(tcp) = served.address {
                tracing::info!(?tcp, "serving gRPC");
            }
            (served, handle)
        })
    }
}

/// The addresses of a started gRPC server.
#[derive(Clone)]
pub(crate) struct ServedGrpc {
    pub(crate) address: Option<SocketAddr>,
    pub(crate) has_tls: bool,
    /// Target of the first local socket.
    pub(crate) local_target: Option<String>,
}

/// A listener of any type.
struct TcpPort {
    place: Place,
    start: Box<dyn FnOnce(GrpcServer) -> GrpcHandle + Send>,
}

impl TcpPort {
    fn new(place: Place, listener: impl Listener) -> Self {
        Self {
            place,
            start: Box::new(|server| server.start(listener)),
        }
    }

    async fn open(address: SocketAddr) -> io::Result<Self> {
        if let Some(process) = Process::current() {
            return simulated!(process, {
                let listener = process.listen_tcp(address.port())?;
                Ok(Self::new(Place::of(&listener), listener))
            });
        }
        let (listener, place) = bind(address).await?;
        Ok(Self::new(place, listener))
    }
}
